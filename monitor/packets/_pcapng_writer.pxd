"""Types for ``pcapng_writer.py`` compiled."""

cimport cython

cdef Py_ssize_t _PACKET_BLOCK_OVERHEAD
cdef tuple _PADDING
cdef object _pack_packet_header, _pack_u32

cdef class PcapngWriter:
    cdef readonly object wall_offset_ns, header

    @cython.locals(size=Py_ssize_t, padding=bytes, options=bytes, total=Py_ssize_t)
    cpdef bytes packet(self, interface, time_ns, data, comment=*)
