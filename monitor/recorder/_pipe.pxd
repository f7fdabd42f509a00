"""Types for ``pipe.py`` compiled."""

cimport cython

cdef class FrameDecoder:
    cdef bytes _rest

    @cython.locals(buffer=bytes, frames=list, offset=Py_ssize_t, end=Py_ssize_t, header_size=Py_ssize_t, data_length=Py_ssize_t, sent_length=Py_ssize_t, comment_length=Py_ssize_t, data_end=Py_ssize_t, sent_end=Py_ssize_t, stop=Py_ssize_t)
    cpdef list feed(self, bytes data)
