"""Types for ``store.py`` compiled."""

cimport cython

from raftmon.monitor.raft.message cimport Entry, RaftMessage

cdef class MessageStore:
    cdef readonly object path, messages, waiting, entries_left_out
    cdef readonly dict ranges
    cdef readonly bint skips
    cdef object _connection, _final_indexes, _committed
    cdef bint _live, _in_transaction
    cdef list _queued
    cdef set _labels
    cdef dict _effects, _times_written
    cdef tuple _exhausted_entries

    cpdef add(self, RaftMessage message, treatment=*, delivered=*)
    cdef _update_ranges(self, RaftMessage message)
    @cython.locals(entry=Entry, entries=tuple)
    cdef _add_entries(self, message_id, RaftMessage message)

@cython.locals(entries=tuple)
cdef tuple message_row(message_id, RaftMessage message, treatment, delivered)
