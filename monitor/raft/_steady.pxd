"""Types for ``steady.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t

from raftmon.monitor.raft.voters cimport Candidacy, Voters
from raftmon.monitor.raft.group cimport AnsweredAppend, Group, KnownEntry
from raftmon.monitor.raft.message cimport Channel, Entry, RaftMessage
from raftmon.monitor.raft.tracker cimport GroupState, NewestLeader, NodeState

cdef class SteadyTraffic:
    cdef dict _states, _heard, _terms, _commits, _groups, _renamed
    cdef object _checker, _system, _variant, _sender, _receiver
    cdef tuple _stream, _fact
    cdef bint _is_plain_raft, _delivered, _is_newer_connection
    cdef int64_t _in_terms, _remembered, _leads, _appends, _entries, _committed, _answers, _true_answers
    cdef RaftMessage _message
    cdef GroupState _state
    cdef NodeState _node, _follower
    cdef Group _group
    cdef Voters _voters
    cdef int64_t _majorities, _heartbeats

    @cython.locals(message=RaftMessage, accepted=bint)
    cpdef bint feed(self, message, treatment, delivered) except -1
    @cython.locals(message=RaftMessage, channel=Channel, state=GroupState, group=Group)
    cdef bint _knows_parties(self) except -1
    @cython.locals(message=RaftMessage, channel=Channel, group=Group, sender_term=tuple, stream_term=tuple)
    cdef bint _knows_term(self) except -1
    cdef _record_term(self)
    @cython.locals(newest=NewestLeader, follower=NodeState, leader=tuple)
    cdef bint _is_from_leader(self) except -1
    @cython.locals(candidacy=Candidacy)
    cdef bint _is_counted(self) except -1
    @cython.locals(message=RaftMessage, group=Group, acks=dict, copies=int64_t)
    cdef bint _has_majority(self) except -1
    @cython.locals(message=RaftMessage, node=NodeState, follower=NodeState)
    cdef _record_leader_message(self)
    @cython.locals(message=RaftMessage, group=Group)
    cdef bint _try_heartbeat(self) except -1
    @cython.locals(group=Group)
    cdef _record_heartbeat_response(self)
    @cython.locals(message=RaftMessage, group=Group, entries=tuple, leader_log=dict, digests=list, entry=Entry, held=tuple, number=int64_t)
    cdef bint _try_append(self) except -1
    @cython.locals(message=RaftMessage, group=Group, stream_commit=tuple, leader_log=dict, followed=dict)
    cdef bint _continues(self, committed_to) except -1
    @cython.locals(held=tuple, committed=tuple)
    cdef bint _fits(self, dict leader_log, index) except -1
    @cython.locals(entry=Entry, known=tuple)
    cdef list _compute_digests(self, tuple entries, dict leader_log)
    @cython.locals(target=NodeState)
    cdef bint _is_from_follower(self) except -1
    @cython.locals(message=RaftMessage, group=Group, leader=tuple, acks=dict, followed=dict, answered=AnsweredAppend, known=KnownEntry, log=dict)
    cdef bint _try_acknowledgement(self) except -1
