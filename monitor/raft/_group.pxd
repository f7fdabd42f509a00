"""Types for ``group.py`` compiled."""

cimport cython

from raftmon.monitor.raft.evidence cimport CheckedAppend, HighestAck, KnownEntry, ShownTerm
from raftmon.monitor.raft.message cimport Channel, Entry, RaftMessage
from raftmon.monitor.raft.variant cimport Variant
from raftmon.monitor.raft.voters cimport Candidacy, Voters

cdef class Group:
    cdef public dict leaders, votes, first_acks, entries, leader_logs, last_inherited_index, committed_entries
    cdef public dict commit_indexes, links, stored_terms, last_term_led, last_leader_term_seen, pre_votes_requested
    cdef public dict pre_votes_granted, highest_index_sent, highest_acks, match_indexes, dropped_match_indexes
    cdef public dict last_acked_entries, candidate_log_ends, last_overwriting_term, conflicts, read_requests
    cdef public dict first_heartbeats, confirmed_heartbeats, newest_streams, delivered
    cdef public set nodes, transfer_targets
    cdef public object commit_index, highest_term, highest_pre_vote_term
    cdef public long long message_count
    cdef public Voters voters
    cdef public CheckedAppend last_checked_append

    cpdef add_link(self, source, target, Channel channel)
    cpdef get_delivered(self, node)
    @cython.locals(candidacy=Candidacy)
    cpdef leader_of(self, term)
    cpdef bint is_from_deposed_leader(self, RaftMessage message, source) except -1
    @cython.locals(leader_log=dict, entry=ShownTerm)
    cpdef find_entry_term(self, leader_term, index)
    @cython.locals(stored=ShownTerm)
    cpdef learn(self, Variant variant, RaftMessage message, source, target, fact, bint lost, bint own)
    cdef _learn_from_leader(self, Variant variant, RaftMessage message, leader, follower)
    cdef _record_index_sent(self, RaftMessage message, leader, follower)
    @cython.locals(entry=Entry)
    cdef _record_inherited_entries(self, RaftMessage message)
    @cython.locals(acks=dict, log_end=KnownEntry, last_ack=HighestAck, last_entry=KnownEntry)
    cdef _learn_acknowledgement(self, Variant variant, RaftMessage message, source, target, fact, bint lost)

cdef _highest_index_in(RaftMessage message)
