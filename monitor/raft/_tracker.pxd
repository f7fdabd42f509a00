"""Types for ``tracker.py`` compiled. They name the methods that most messages pass."""

cimport cython

from raftmon.monitor.raft.cluster_state cimport GroupState, NewestLeader, NodeState
from raftmon.monitor.raft.message cimport Entry, RaftMessage

cdef class Tracker:
    cdef public dict groups, last_transfer, _undecided, _candidacies, _pre_votes, _pre_vote_terms, _leader_heard
    cdef public list elections

    @cython.locals(group=GroupState, node=NodeState)
    cpdef list feed(self, RaftMessage message, delivered=*)
    @cython.locals(target=NodeState)
    cdef _update_roles(self, GroupState group, NodeState node, RaftMessage message, list changes, bint delivered)
    cdef _set_role(self, NodeState node, role, RaftMessage message, list changes)
    @cython.locals(follower=NodeState)
    cdef _handle_leader_message(self, GroupState group, NodeState node, RaftMessage message, list changes)
