"""Types for ``checksums.py`` compiled."""

cimport cython

cdef Py_ssize_t _TCP, _UDP, _NO_CHANGE, _HEADER_CHECKSUM_AT, _ADDRESSES_AT
cdef dict _MIN_HEADER_BYTES, _CHECKSUM_OFFSET
cdef object _IPV4_FOR_SUM

@cython.locals(word_sum=Py_ssize_t)
cpdef internet_checksum(bytes data)
@cython.locals(first_byte=Py_ssize_t, total_length=Py_ssize_t, fragment=Py_ssize_t, start=Py_ssize_t, length=Py_ssize_t, offset=Py_ssize_t)
cpdef bytes completed(bytes data, compute_checksum=*)
@cython.locals(total=Py_ssize_t, checksum=Py_ssize_t)
cdef _update_checksum(bytearray packet, Py_ssize_t offset, Py_ssize_t change)
@cython.locals(is_ipv4=bint, start=Py_ssize_t, end=Py_ssize_t, old=bytes, change=Py_ssize_t, packet=bytearray)
cpdef bytes readdress(bytes data, bytes addresses)
@cython.locals(protocol=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t)
cdef _update_transport_checksum(bytearray packet, Py_ssize_t change)
