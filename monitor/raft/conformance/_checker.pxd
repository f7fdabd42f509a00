"""Types for ``checker.py`` compiled. They name the methods that most messages pass."""

cimport cython

from raftmon.monitor.raft._group cimport Group
from raftmon.monitor.raft._invariants cimport InvariantChecker
from raftmon.monitor.raft.conformance._stakes cimport Stakes
from raftmon.monitor.raft.evidence cimport ShownTerm
from raftmon.monitor.raft.message cimport Channel, Entry, RaftMessage
from raftmon.monitor.raft.variant cimport Variant
from raftmon.monitor.raft.violations cimport Fact
from raftmon.monitor.raft.voters cimport Candidacy

cpdef bint own_term(RaftMessage message) except -1

cdef class ConformanceChecker(InvariantChecker):
    cdef public dict variants, deviations, unproven, _pre_candidacies, _coverage_doubts
    cdef public bint complete, is_foreign, _has_replays
    cdef public object missing, tampering
    cdef public Stakes stakes

    cpdef list feed(self, RaftMessage message, treatment=*)
    @cython.locals(variant=Variant)
    cdef _check(self, Group group, RaftMessage message, Fact fact, treatment)
    @cython.locals(leader=Candidacy, entry=Entry)
    cdef _track_members(self, Group group, Variant variant, RaftMessage message, source, Fact fact)
    cdef _track_conflict(self, Group group, Variant variant, RaftMessage message, target, bint lost)
    cdef _check_by_kind(self, Group group, Variant variant, RaftMessage message, source, target)
    cdef _check_leader_message(self, Group group, Variant variant, RaftMessage message, source, target)
    cdef _check_one_role(self, Group group, RaftMessage message, source)
    cdef _check_commit(self, Group group, Variant variant, RaftMessage message, source)
    cdef _check_heartbeat(self, Group group, RaftMessage message, source, target)
    @cython.locals(entry=Entry)
    cdef _check_new_entries(self, Group group, Variant variant, RaftMessage message, source)
    cdef _check_term(self, Group group, Variant variant, RaftMessage message, source)
    @cython.locals(newest=ShownTerm)
    cdef _check_accepting_term(self, RaftMessage message, source)
    @cython.locals(stored=ShownTerm, channel=Channel)
    cdef _check_term_remembered(self, Group group, Variant variant, RaftMessage message, source)
    cdef _check_append_response(self, Group group, Variant variant, RaftMessage message, source, target)
    cdef _check_ack_was_sent(self, Group group, RaftMessage message, source, target)
    cdef _check_ack_was_delivered(self, Group group, Variant variant, RaftMessage message, source, target)
    cdef _check_previous_entry(self, Group group, RaftMessage message, source)
