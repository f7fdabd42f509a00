"""Types for ``tcp_table.py`` compiled. They name the methods that most packets pass."""

cimport cython
from libc.stdint cimport int64_t

cdef int64_t _HALF, _MASK, _FIN, _SYN, _RST, _ACK

cdef class HalfStream:
    cdef public object acked_to, budget, duplicate_bytes, limit, next_seq, pending_bytes, stray_end, strays
    cdef public bint is_edited
    cdef public list pending

    cpdef list acknowledge(self, ack)
    cpdef int64_t _ahead(self, int64_t seq) except? -1

cdef class _Half(HalfStream):
    cdef public object consumer, first_seq
    cdef public bint closed
    cdef public _Half peer

cdef class StreamTable:
    cdef public object budget, duplicate_bytes, forgotten, hole_bytes, _failed, _max_halves, _open
    cdef public dict _closed, _halves

    @cython.locals(bits=int64_t, total_length=int64_t, payload_start=int64_t, payload=bytes, half=_Half, peer=_Half)
    cpdef packet(self, bytes packet, number)
