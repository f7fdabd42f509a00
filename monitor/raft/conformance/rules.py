"""The rules of the specification, with their sections in Ongaro's thesis (2014)."""

from __future__ import annotations

from raftmon.monitor.raft.variant import Variant

__all__ = ["RULES", "SENT_ALL", "UNSEEN", "WHOLE_RECORD", "Variant"]

SENT_ALL = "sent_all"
"""The rule that is asked of a complete record (``raftmon.monitor.raft.database.unsent``)."""

RULES: dict[str, str] = {
    "vote_asked": "a vote is granted only to a candidate that asked for it in that term (3.4)",
    "vote_own": "a candidate votes for nobody else in its term (3.4)",
    "vote_log": "a vote is granted only to a candidate whose log is at least as good (3.6.1)",
    "leader_majority": "a candidate becomes the leader only with the votes of a majority of the voters (3.4)",
    "commit_majority": "a leader commits an entry only when a majority of the voters has it (3.5, 4.2.1)",
    "commit_matched": "a follower is told to commit only entries that are known to match the leader's (3.5)",
    "previous_entry": "a follower accepts an append only if it has the entry before it, with the same term (3.5)",
    "log_kept": "a node keeps the entries that it acknowledged, also over a restart (3.5, 3.8)",
    "learner_passive": "a learner starts no election (4.2.1)",
    "term_remembered": "a node's term never goes back, over a restart neither (3.8)",
    "old_term": "who said that it is in a later term accepts no append and grants no vote of an earlier one (3.3)",
    "commit_own_term": "a leader commits by counting only entries of its own term (3.6.2)",
    "ack_true": "a follower acknowledges no more than its leader sent it (3.5)",
    "ack_kept": "a follower does not reject what it has acknowledged in the same term (3.5, 3.8)",
    "one_role": "who follows in a term does not lead in it (3.3)",
    "first_entry": "a leader's first entry is empty (6.4)",
    "transfer": "only who acted as the leader of its term tells a node to stand at once (3.10)",
    "pre_vote": "a term rises only after a pre-vote was won (9.6)",
    "snapshot": "a snapshot covers only what may be committed (5.1)",
    "membership": "one change of membership at a time (4.1)",
    "read_index": "a read is answered only after a quorum acknowledged a heartbeat newer than it (6.4)",
    "read_current": "a read waits for all that was committed before it, and for an entry of the leader's term (6.4)",
    SENT_ALL: "a follower is sent each committed entry, or a snapshot that covers it (3.5)",
}
"""Each rule, with its section."""

UNSEEN: dict[str, str] = {
    "vote_asked": "votes whose request may have been sent before the record began",
    "vote_own": "candidates whose requests were not sent; those that may have restarted, and did not win",
    "vote_log": "entries that no message of the voter showed, and those that a later leader may have replaced",
    "leader_majority": "elections whose requests are not in the record; voters that were not asked",
    "commit_majority": "terms whose election is not in the record; a commit that no message announces",
    "commit_matched": "systems whose heartbeats carry the leader's full commit index",
    "previous_entry": "followers whose conflicting entry no message showed",
    "log_kept": "nodes that ask for no vote before a later leader reaches them",
    "learner_passive": "learners that were added before the record began",
    "term_remembered": (
        "connections that were open before the restart; systems that queue messages until they connect; "
        "terms that only a request for votes showed"
    ),
    "old_term": "answers on another connection than the later term; systems whose answers carry no term of their own",
    "commit_own_term": "entries of a term whose election is not in the record",
    "ack_true": "systems whose answers carry the end of the log or no term",
    "ack_kept": "systems whose answers do not name the append that they reject",
    "one_role": "followers that acknowledged nothing",
    "first_entry": "systems that begin a term otherwise; a term whose first entry was not sent",
    "transfer": "messages before the record began",
    "pre_vote": "terms in which nobody asked for a pre-vote; a candidate that had a pre-vote for the term before",
    "snapshot": "acknowledgements before the record began",
    "membership": "changes of a cluster's first configuration",
    "read_index": "reads at the leader itself: they are not sent",
    "read_current": "reads at the leader itself; whether a node waits until it has applied the index",
    "sent_all": "entries from before the record began, and the last ones; asked when the record is complete",
}
"""What each rule cannot detect."""

WHOLE_RECORD = (
    "vote_asked",
    "ack_true",
    "transfer",
    "pre_vote",
    "snapshot",
    "membership",
    "read_index",
    "sent_all",
    "leader_majority",
    "commit_majority",
    "commit_own_term",
    "commit_matched",
    "previous_entry",
    "log_kept",
    "learner_passive",
    "read_current",
)
"""Rules about messages that were *not* sent. They are checked only while the recording is complete."""
