"""Types for ``checksums.py`` compiled."""

cimport cython

cdef Py_ssize_t _TCP, _UDP, _NO_CHANGE, _TOTAL_LENGTH_AT, _FRAGMENT_AT, _PROTOCOL_AT, _HEADER_CHECKSUM_AT, _ADDRESSES_AT
cdef dict _MIN_HEADER_BYTES, _CHECKSUM_OFFSET
cdef object _pack_word

@cython.locals(word_sum=Py_ssize_t)
cpdef internet_checksum(bytes data)
@cython.locals(size=Py_ssize_t, start=Py_ssize_t, protocol=Py_ssize_t, pseudo_header_sum=Py_ssize_t, offset=Py_ssize_t)
cpdef bytes completed(bytes data, compute_checksum=*)
cdef Py_ssize_t _read_word(bytes data, Py_ssize_t offset) except -1
@cython.locals(total=Py_ssize_t, checksum=Py_ssize_t)
cdef _update_checksum(bytearray packet, Py_ssize_t offset, Py_ssize_t change)
@cython.locals(is_ipv4=bint, start=Py_ssize_t, end=Py_ssize_t, old=bytes, change=Py_ssize_t, packet=bytearray)
cpdef bytes readdress(bytes data, bytes addresses)
@cython.locals(protocol=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t)
cdef _update_transport_checksum(bytearray packet, Py_ssize_t change)
