"""Types for ``record_path.py`` compiled."""

cimport cython

from raftmon.monitor.packets._checksums cimport completed, internet_checksum
from raftmon.monitor.recorder._pipe cimport FrameDecoder

cdef Py_ssize_t _LARGE_BYTES

cdef class RecordPath:
    cdef readonly object dropped
    cdef readonly Py_ssize_t waiting_bytes
    cdef object _book, _writer
    cdef FrameDecoder _decoder
    cdef list _blocks

    @cython.locals(first_number=Py_ssize_t, size=Py_ssize_t, arrived=bytes, block=bytes)
    cpdef feed(self, bytes data, Py_ssize_t number)
