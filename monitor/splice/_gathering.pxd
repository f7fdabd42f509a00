"""Types for ``gathering.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t

cdef int64_t _PATIENCE_NS, _MAX_HALVINGS

@cython.final
cdef class Gathering:
    cdef readonly object room, last_packet, departure_ns, due_ns, attach
    cdef readonly bytearray data
    cdef readonly int64_t largest_size
    cdef object _sizes, _finishes, _departures_ns
    cdef int64_t _decided_size, _last_growth_ns, _stalls

    cdef _pass_decided(self, now_ns)
    cdef _finish_first(self, passes, now_ns)
