"""Each rule that a single node must keep, as one record. Sections are those of Ongaro's thesis (2014)."""

from __future__ import annotations

from raftmon.monitor.raft.cluster_invariants import CLUSTER_INVARIANTS
from raftmon.monitor.raft.rule_record import ANY_KIND, APPENDS, Part, Rule, always
from raftmon.monitor.raft.variant import Variant

__all__ = ["ALL_RULES", "RULES", "SENT_ALL", "UNSEEN", "WHOLE_RECORD", "Part", "Rule", "Variant"]

SENT_ALL = "sent_all"
"""The rule that is asked of a complete record (``raftmon.monitor.raft.database.unsent``)."""


NODE_RULES = (
    Rule(
        name="vote_asked",
        statement="a vote is granted only to a candidate that asked for it in that term (3.4)",
        unseen="votes whose request may have been sent before the record began",
        applies=always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.VOTES,),
        relies_on_content=("MsgVote",),
        relies_on_loss=(),
    ),
    Rule(
        name="vote_own",
        statement="a candidate votes for no other node in its term (3.4)",
        unseen="candidates whose requests were not sent; those that may have restarted, and did not win",
        applies=always,
        occasion="a candidate responded to another candidate of its term",
        needs_whole_record=False,
        relies_on_parts=(Part.VOTES,),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="vote_log",
        statement="a vote is granted only to a candidate whose log is at least as good (3.6.1)",
        unseen="entries that no message of the voter showed, and those that a later leader may have replaced",
        applies=lambda _variant, channel: channel.answers_bear_own_term,
        occasion="a node that was free to vote responded to a candidate with a worse log",
        needs_whole_record=False,
        relies_on_parts=(Part.LOG_ENDS, Part.ACKS),
        relies_on_content=(*APPENDS, "MsgVote", "MsgPreVote"),
        relies_on_loss=(),
    ),
    Rule(
        name="leader_majority",
        statement="a candidate becomes the leader only with the votes of a majority of the voters (3.4)",
        unseen="elections whose requests are not in the record; voters that were not asked",
        applies=always,
        occasion="a candidate did not become the leader",
        needs_whole_record=True,
        relies_on_parts=(Part.VOTES,),
        relies_on_content=("MsgVoteResp",),
        relies_on_loss=(),
    ),
    Rule(
        name="commit_majority",
        statement="a leader commits an entry only when a majority of the voters has it (3.5, 4.2.1)",
        unseen="terms whose election is not in the record; a commit that no message announces",
        applies=lambda variant, _channel: variant.acks_match or variant.acks_indexed,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.ACKS, Part.COMMITS),
        relies_on_content=(*APPENDS, "MsgAppResp"),
        relies_on_loss=(),
    ),
    Rule(
        name="commit_matched",
        statement="a follower is told to commit only entries that are known to match the leader's (3.5)",
        unseen="systems whose heartbeats carry the leader's full commit index",
        applies=lambda variant, _channel: variant.heartbeats_match,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=(*APPENDS, "MsgAppResp"),
        relies_on_loss=(),
    ),
    Rule(
        name="previous_entry",
        statement="a follower accepts an append only if it has the entry before it, with the same term (3.5)",
        unseen="followers whose conflicting entry no message showed",
        applies=lambda variant, _channel: variant.acks_match,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.LOG_ENDS, Part.ACKS),
        relies_on_content=APPENDS,
        relies_on_loss=APPENDS,
    ),
    Rule(
        name="log_kept",
        statement="a node keeps the entries that it acknowledged, even across a restart (3.5, 3.8)",
        unseen="nodes that ask for no vote before a later leader reaches them",
        applies=lambda variant, _channel: variant.acks_match,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.LOG_ENDS, Part.ACKS),
        relies_on_content=APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="log_true",
        statement="a candidate's log ends with an entry that it created or was sent (3.5, 3.6.1)",
        unseen="committed entries; entries of a term whose election is not in the record; a leader's unsent entries",
        applies=lambda variant, _channel: variant.acks_match,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.LOG_ENDS, Part.ENTRIES),
        relies_on_content=APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="learner_passive",
        statement="a learner starts no election (4.2.1)",
        unseen="learners that were added before the record began",
        applies=lambda variant, _channel: variant.changes_typed,
        occasion="an election took place while there was a learner",
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="term_remembered",
        statement="a node's term never goes back, even across a restart (3.8)",
        unseen=(
            "connections that were open before the restart; systems that queue messages until they connect; terms "
            "that only a request for votes showed"
        ),
        applies=lambda variant, _channel: bool(variant.sends_connected),
        occasion="a node connected again, as it does after a restart",
        needs_whole_record=False,
        relies_on_parts=(Part.VOTES,),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="old_term",
        statement="a node that announced a later term accepts no append and grants no vote of an earlier term (3.3)",
        unseen="answers on another connection than the later term; systems whose answers carry no term of their own",
        applies=lambda variant, _channel: variant.acks_match,
        occasion="a node responded to the leader of an earlier term",
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="commit_own_term",
        statement="a leader commits by counting only entries of its own term (3.6.2)",
        unseen="entries of a term whose election is not in the record",
        applies=always,
        occasion="a majority acknowledged an uncommitted entry of an earlier term, and none of the leader's",
        needs_whole_record=True,
        relies_on_parts=(Part.LOG_ENDS, Part.ACKS, Part.COMMITS),
        relies_on_content=(*APPENDS, "MsgAppResp"),
        relies_on_loss=("MsgAppResp",),
    ),
    Rule(
        name="ack_true",
        statement="a follower acknowledges no more than its leader sent it (3.5)",
        unseen="systems whose answers carry the end of the log or no term",
        applies=lambda variant, _channel: variant.acks_match,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.ACKS,),
        relies_on_content=APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="ack_kept",
        statement="a follower does not reject what it has acknowledged in the same term (3.5, 3.8)",
        unseen="systems whose answers do not name the append that they reject",
        applies=lambda variant, _channel: variant.acks_match and variant.rejects_name_append,
        occasion="a follower connected again to the leader whose entries it had acknowledged",
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="one_role",
        statement="a node that was a follower in a term does not lead that term (3.3)",
        unseen="followers that acknowledged nothing",
        applies=always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="first_entry",
        statement="a leader's first entry is empty (6.4)",
        unseen="systems that begin a term otherwise; a term whose first entry was not sent",
        applies=lambda variant, _channel: variant.empty_first,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="transfer",
        statement="only the leader of a term sends TimeoutNow (3.10)",
        unseen="terms whose election is not in the record; candidates that lost",
        applies=always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="pre_vote",
        statement="a term rises only after a pre-vote was won (9.6)",
        unseen=(
            "terms in which no node asked for a pre-vote; a candidate that had a pre-vote for the term before; nodes "
            "that may run without pre-votes"
        ),
        applies=lambda variant, _channel: variant.pre_vote,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=(ANY_KIND,),
        relies_on_loss=(),
    ),
    Rule(
        name="snapshot",
        statement="a snapshot covers only what may be committed (5.1)",
        unseen="acknowledgements before the record began; a snapshot that may be a restored backup",
        applies=always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.ACKS,),
        relies_on_content=(*APPENDS, "MsgAppResp"),
        relies_on_loss=("MsgAppResp",),
    ),
    Rule(
        name="membership",
        statement="one change of membership at a time (4.1)",
        unseen="changes of a cluster's first configuration",
        applies=lambda variant, _channel: variant.changes_typed,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=(*APPENDS, "MsgAppResp"),
        relies_on_loss=("MsgAppResp",),
    ),
    Rule(
        name="read_index",
        statement="a read is answered only after a quorum acknowledged a heartbeat newer than it (6.4)",
        unseen="reads at the leader itself: they are not sent",
        applies=lambda variant, _channel: variant.reads_asked,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=("MsgHeartbeat", "MsgHeartbeatResp", "MsgReadIndex"),
        relies_on_loss=("MsgHeartbeatResp",),
    ),
    Rule(
        name="read_current",
        statement="a read waits for all that was committed before it, and for an entry of the leader's term (6.4)",
        unseen="reads at the leader itself; whether a node waits until it has applied the index",
        applies=lambda variant, _channel: variant.reads_asked,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=(*APPENDS, "MsgAppResp", "MsgHeartbeatResp", "MsgReadIndex"),
        relies_on_loss=(),
    ),
    Rule(
        name=SENT_ALL,
        statement="a follower is sent each committed entry, or a snapshot that covers it (3.5)",
        unseen=(
            "entries from before the record began, and the last ones; nodes whose links may not all be recorded; logs "
            "from which the server removes entries"
        ),
        applies=always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.ACKS, Part.COMMITS),
        relies_on_content=(*APPENDS, "MsgAppResp"),
        relies_on_loss=(),
    ),
)
"""The rules on single nodes, which ``ConformanceChecker`` checks."""

ALL_RULES = {rule.name: rule for rule in (*CLUSTER_INVARIANTS, *NODE_RULES)}
"""The records of both kinds, by name."""

RULES: dict[str, str] = {rule.name: rule.statement for rule in NODE_RULES}
"""Each rule on single nodes, with its section."""
UNSEEN: dict[str, str] = {rule.name: rule.unseen for rule in NODE_RULES}
"""What each of them cannot detect."""
WHOLE_RECORD = tuple(rule.name for rule in NODE_RULES if rule.needs_whole_record)
"""Those that are checked only while the recording is complete."""
