"""Types for ``http2.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t

cdef int64_t _DATA, _HEADERS, _RESET, _PUSH, _CONTINUATION, _END_STREAM, _END_HEADERS, _PADDED, _PRIORITY
cdef int64_t _FRAME_HEADER_BYTES, _MAX_FRAME, _MAX_BLOCK, _LARGEST_TYPE, _LAST_STATIC, _LARGEST_LIMIT, _OVERHEAD, _MAX_CACHED, _MAX_CACHED_BYTES
cdef int64_t _INDEXED, _LITERAL_ADDED, _SIZE_UPDATE, _LITERAL
cdef list _STATIC

cdef class HeaderFields:
    cdef list _entries, _sizes
    cdef int64_t _size, _limit
    cdef dict _cache
    cdef object _only

    @cython.locals(fields=dict, entries=list, offset=int64_t, size=int64_t, first=int64_t, mask=int64_t, index=int64_t, start=int64_t, changed=bint)
    cpdef dict decode(self, bytes block)
    @cython.locals(count=int64_t)
    cdef _evict(self)

cdef class Http2TapInPython:
    cdef object _streams, _out, _only, _block
    cdef bint _names_lost, _preface, _joining, _ends
    cdef bytearray _held
    cdef int64_t _need
    cdef HeaderFields _fields
    cdef readonly object mark

    @cython.locals(offset=int64_t, end=int64_t, size=int64_t, start=int64_t, stop=int64_t, kind=int64_t, flags=int64_t, stream=int64_t)
    cpdef data(self, bytes payload, object mark)
    cdef _report_frame(self, int64_t bytes_after)
    cdef _keep(self, bytes rest, int64_t need)
    cdef _clear_buffer(self)
    cdef _lose(self)
    cdef _handle_frame(self, int64_t kind, int64_t flags, int64_t stream, bytes body, object mark)
    cdef _handle_headers(self, int64_t stream, bytes block, bint promised)

@cython.locals(shift=int64_t, byte=int64_t)
cdef tuple _read_integer(bytes data, int64_t offset, int64_t value)
@cython.locals(first=int64_t, size=int64_t, stop=int64_t)
cdef tuple _read_string(bytes data, int64_t offset, bint read=*)
cdef int64_t _identify_form(int64_t first) noexcept
