"""Types for ``steady.py`` compiled."""

cimport cython
from libc.stdint cimport int64_t

from raftmon.monitor.raft.voters cimport Candidacy, Voters
from raftmon.monitor.raft.group cimport CheckedAppend, CommittedEntry, Group, HighestAck, KnownEntry, SentEntry, ShownCommit, ShownTerm, new_CheckedAppend, new_CommittedEntry, new_SentEntry, new_ShownCommit, new_ShownTerm
from raftmon.monitor.raft.message cimport Channel, Entry, RaftMessage
from raftmon.monitor.raft.tracker cimport GroupState, NewestLeader, NodeState
from raftmon.monitor.raft.violations cimport Fact, new_Fact

cdef class SteadyTraffic:
    cdef dict _tracked_groups, _leader_heard_ns, _stream_terms, _stream_commits, _groups, _renamed
    cdef object _checker, _system, _variant, _sender, _receiver
    cdef tuple _stream
    cdef ShownTerm _stream_term
    cdef Fact _fact
    cdef bint _is_plain_raft, _delivered, _is_newer_connection
    cdef int64_t _terms_checked, _reconnected_terms_checked, _leader_messages_checked, _appends_checked, _entries_checked, _commits_checked, _acks_checked, _matching_acks_checked
    cdef RaftMessage _message
    cdef GroupState _tracked_group
    cdef NodeState _sender_state, _follower_state
    cdef Group _group
    cdef Voters _voters
    cdef int64_t _majorities_checked, _heartbeats_checked

    @cython.locals(message=RaftMessage, accepted=bint)
    cpdef bint feed(self, message, treatment, delivered) except -1
    @cython.locals(message=RaftMessage, channel=Channel, state=GroupState, group=Group)
    cdef bint _knows_parties(self) except -1
    @cython.locals(message=RaftMessage, channel=Channel, group=Group, stored=ShownTerm, shown_by=Fact, stream_term=ShownTerm)
    cdef bint _knows_term(self) except -1
    cdef _record_term(self)
    @cython.locals(newest=NewestLeader, follower=NodeState, leader=Fact)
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
    @cython.locals(message=RaftMessage, group=Group, entries=tuple, leader_log=dict, digests=list, entry=Entry, entry_term=ShownTerm, number=int64_t)
    cdef bint _try_append(self) except -1
    @cython.locals(message=RaftMessage, group=Group, stream_commit=ShownCommit, entry_term=ShownTerm, leader_log=dict, followed=dict)
    cdef bint _continues(self, committed_to) except -1
    @cython.locals(entry_term=ShownTerm, committed=CommittedEntry)
    cdef bint _fits(self, dict leader_log, index) except -1
    @cython.locals(entry=Entry, known=SentEntry, last_checked=CheckedAppend)
    cdef list _compute_digests(self, tuple entries, dict leader_log)
    @cython.locals(target=NodeState)
    cdef bint _is_from_follower(self) except -1
    @cython.locals(message=RaftMessage, group=Group, leader=Fact, entry_term=ShownTerm, acks=dict, followed=dict, answered=HighestAck, known=KnownEntry, log=dict)
    cdef bint _try_acknowledgement(self) except -1
