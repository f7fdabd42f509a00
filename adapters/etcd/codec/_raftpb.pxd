"""Types for ``raftpb.py`` compiled. Offsets stay Python's integers, because a field may claim any size."""

cimport cython

cdef object _WHOLE, _TAIL, _ENTRY, _varint_values

@cython.locals(kind=bytes)
cpdef read_entry(bytes data, place, end)
@cython.locals(groups=tuple, kind=bytes)
cpdef read_message(bytes data, place, end)
cdef _read_context(bytes data, offset, end, size)
