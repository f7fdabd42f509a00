"""Types for ``copies.py`` compiled."""

cimport cython

cdef Py_ssize_t _NFULA_TIMESTAMP, _NFULA_PAYLOAD, _NFULA_SEQ, _BODY_OFFSET, _HEAD_BYTES, _LOW, _HIGH

cpdef list read_packets(messages)
@cython.locals(offset=Py_ssize_t, end=Py_ssize_t, size=Py_ssize_t, kind=Py_ssize_t)
cdef tuple _read_attributes(bytes logged)

cdef class Copies:
    cdef readonly object last_ns, lost, cut
    cdef dict _links
    cdef list _frames
    cdef object _next_number

    @cython.locals(data=bytes)
    cpdef add_packet(self, tuple packet, offset_ns, now_ns)
