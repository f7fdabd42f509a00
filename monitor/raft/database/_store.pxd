"""Types for ``store.py`` compiled."""

cimport cython

from raftmon.monitor.raft.message cimport Entry, RaftMessage

cdef object _NULL

cdef class _RowBatch:
    cdef object _connection, _insert_one, _insert_many
    cdef Py_ssize_t _width
    cdef list _values

    cdef add(self, tuple row)

cdef class MessageStore:
    cdef readonly object path, messages, waiting
    cdef readonly dict ranges
    cdef readonly bint skips
    cdef object _connection, _committed
    cdef _RowBatch _message_rows, _entry_rows, _run_rows
    cdef bint _live, _in_transaction
    cdef list _queued
    cdef readonly set labels
    cdef dict _effects, _entry_numbers, _next_numbers, _recent

    cpdef add(self, RaftMessage message, treatment=*, delivered=*)
    cdef _update_ranges(self, RaftMessage message)
    @cython.locals(entries=tuple, earlier=tuple, runs=list, position=Py_ssize_t)
    cdef _add_entries(self, message_id, RaftMessage message)
    cdef _number_entry(self, message_id, position, Entry entry, tuple sequence)

@cython.locals(entries=tuple)
cdef tuple _make_row(message_id, RaftMessage message, treatment, delivered)
