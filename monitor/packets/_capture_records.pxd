"""Types for ``capture_records.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

ctypedef const unsigned char *Text

cdef int64_t MAX_PACKET
cdef uint64_t _MAX_TICKS

@cython.locals(value=uint32_t)
cdef uint64_t _u32(Text data, int64_t at, bint little) noexcept
@cython.locals(start=int64_t)
cdef bint _is_plain(Text data, int64_t at, int64_t size, int64_t skipped) noexcept
@cython.locals(packets=list, raw=Text, end=int64_t, plain=int64_t, size=int64_t, original_size=int64_t, time_ns=uint64_t, frame=int64_t, data=bytes)
cpdef tuple pcap(bytes buffer, int64_t offset, int64_t before, bint little, uint64_t tick_ns, int64_t number, int64_t skipped, other)
@cython.locals(packets=list, raw=Text, end=int64_t, length=int64_t, index=int64_t, size=int64_t, skipped=int64_t, tick_ns=uint64_t, ticks=uint64_t, data=bytes)
cpdef tuple pcapng(bytes buffer, int64_t offset, bint little, int64_t number, list interfaces)
