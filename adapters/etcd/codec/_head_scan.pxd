"""Types for ``head_scan.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t, uint64_t

cdef int64_t _FLOWS, _SYN, _MASK, _HALF, _MAX_FRAME, _MSG_APP, _KIND_COUNT
cdef int64_t _IPV4_WITHOUT_OPTIONS, _TCP, _IP_HEADER_BYTES, _MIN_HEADER_BYTES, _APP_ENTRIES, _FULL_MESSAGE, _TYPE_TAG

cdef class _Flow:
    cdef int64_t next_seq
    cdef uint64_t term

cdef class _Link:
    cdef readonly uint64_t led_term, led_ns, term, heads

cdef class HeadScanInPython:
    cdef list _links
    cdef dict _flows
    cdef bytes _rest

    @cython.locals(buffer=bytes, offset=int64_t, header_size=int64_t, stop=int64_t, link=int64_t, size=int64_t, sent_size=int64_t, comment_size=int64_t)
    cpdef feed(self, bytes data)
    @cython.locals(offset=int64_t, total=int64_t, seq=int64_t, flow=_Flow, size=int64_t, digit=int64_t)
    cdef _scan_packet(self, uint64_t time_ns, int64_t link, bytes packet)
    @cython.locals(frame_type=int64_t, framing=int64_t, size=int64_t, kind=int64_t, target=uint64_t, term=uint64_t, field_offset=int64_t, tag=int64_t)
    cdef _scan_chunk(self, _Flow flow, _Link link, uint64_t time_ns, bytes packet, int64_t offset, int64_t stop)

cdef _record_message(_Link link, uint64_t time_ns, int64_t kind, uint64_t term)
@cython.locals(value=uint64_t, shift=int, byte=int64_t)
cdef _read_varint(bytes data, int64_t offset, int64_t end)
