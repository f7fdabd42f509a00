"""Types for ``invariants.py`` compiled. They name the methods that most messages pass."""

cimport cython

from raftmon.monitor.raft._group cimport Group
from raftmon.monitor.raft.evidence cimport CheckedAppend, CommittedEntry, SentEntry, ShownCommit, ShownTerm
from raftmon.monitor.raft.message cimport Channel, Entry, RaftMessage, VariableEntry
from raftmon.monitor.raft.violations cimport Fact

cdef class InvariantChecker:
    cdef public list violations
    cdef public dict checked, left_out, _groups, _stream_terms, _stream_commits, _undecided
    cdef public object forgotten, _renamed, _incarnations, _reported, _in_sync
    cdef public Py_ssize_t _entry_count, _named

    @cython.locals(group=Group, count_before=Py_ssize_t)
    cpdef list feed(self, RaftMessage message, treatment=*)
    cdef _check(self, Group group, RaftMessage message, Fact fact, treatment)
    cpdef _name(self, node)
    cdef bint _same(self, first, second) except -1
    @cython.locals(last=ShownTerm)
    cdef _check_monotonic(self, RaftMessage message, Fact fact)
    @cython.locals(last=ShownCommit)
    cdef _check_commit_monotonic(self, RaftMessage message, stream, Fact fact)
    @cython.locals(first=Fact)
    cdef _check_single_leader(self, Group group, RaftMessage message, Fact fact)
    @cython.locals(accepted=dict, leader=Fact)
    cdef _check_accepted_leader(self, Group group, RaftMessage message, Fact fact)
    cdef _check_append(self, Group group, RaftMessage message, Fact fact)
    @cython.locals(entry=Entry, known=SentEntry)
    cdef _check_log_matching(self, Group group, RaftMessage message, Fact fact)
    @cython.locals(first=ShownTerm, committed=CommittedEntry)
    cdef _check_leader_entry(self, Group group, RaftMessage message, index, term, Fact fact)
    @cython.locals(leader_log=dict, first=CommittedEntry)
    cdef _mark_committed(self, Group group, RaftMessage message, Fact fact)

cdef Fact _fact_of(RaftMessage message)
@cython.locals(entries=tuple, entry=Entry)
cdef list _digest_entries(RaftMessage message)
cdef _select_fixed_part(Entry entry)
