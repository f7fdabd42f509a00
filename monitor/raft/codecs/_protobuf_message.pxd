"""Types for ``protobuf_message.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t

@cython.locals(values=dict, offset=int64_t, stop=int64_t, tag=int64_t, start=int64_t, number=int64_t, shift=int64_t, byte=int64_t)
cpdef message_in_python(bytes data)
