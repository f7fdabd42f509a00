"""Types for ``skimmer.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t

cdef int64_t _IPV4_WITHOUT_OPTIONS, _IP_HEADER_BYTES, _FRAGMENT_BITS, _CONTROL, _SIZE_BYTES, _MAX_JOINED_SEGMENTS
cdef object _HEADERS, _FIRST_FIELDS, _SINGLE_PUT, _varint_values

@cython.final
cdef class Skimmer:
    cdef dict _editors, _splices, _reverse_splices, _gatherings
    cdef object _bypass_acknowledgements, _matched, _preview, _reach, _bypass, _heartbeat_term, _keyed, _find_key_part
    cdef object _always_complete, _open_gathering, _wait, _departure_ns
    cdef int64_t _acknowledgements

    @cython.locals(version=int64_t, fragment=int64_t, words=int64_t, flags=int64_t, start=int64_t, payload=bytes)
    cpdef skim(self, bytes packet, now_ns, departure_ns=*)
    cdef _skim_spliced(self, ports, seq, bytes payload, now_ns, departure_ns)
    @cython.locals(is_continued=bint, begins_frame=bint, body=bytes, ends=list, start=int64_t, end=int64_t)
    cdef _skim_frames(self, stream, scanner, ports, bytes packet, bytes payload, now_ns)
    cdef _must_wait(self, scanner, bytes body, int64_t start)
    @cython.locals(waits=bint)
    cdef _defer(self, stream, ports, bytes packet, bytes payload, missing, now_ns)
    cdef _hold(self, ports, bytes packet, bytes payload, now_ns)
    @cython.locals(heads=list, offset=int64_t, end=int64_t)
    cdef bint _preview_frames(self, scanner, bytes body, list ends, now_ns) except -1
    cdef tuple _read_first_fields(self, bytes packet, int64_t start, int64_t end)
