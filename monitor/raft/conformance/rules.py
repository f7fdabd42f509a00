"""Each invariant and each rule of Raft as one record. Sections are those of Ongaro's thesis (2014)."""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass

from raftmon.monitor.raft.message import Channel
from raftmon.monitor.raft.variant import Variant

__all__ = [
    "ALL_RULES",
    "INVARIANTS",
    "LIMITS",
    "RULES",
    "SENT_ALL",
    "UNSEEN",
    "WHOLE_RECORD",
    "Part",
    "Rule",
    "Variant",
]

SENT_ALL = "sent_all"
"""The rule that is asked of a complete record (``raftmon.monitor.raft.database.unsent``)."""
ANY_KIND = "any"
"""Stands for all kinds of messages in ``Rule.relies_on_content``."""

_APPENDS = ("MsgApp", "MsgSnap", "MsgHeartbeat")


class Part(enum.Enum):
    """A part of the messages that a codec may be unsure of."""

    VOTES = "the requests for votes, and their responses"
    LOG_ENDS = "the last entry in a request for a vote"
    ENTRIES = "the entries of an append, and their position"
    ACKS = "the index that a response acknowledges"
    COMMITS = "the commit index"


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """All that raftmon knows about an invariant or a rule, except its check. No field has a default.

    - ``statement``: what must hold.
    - ``unseen``: what the check cannot detect.
    - ``applies``: whether a system has the features that the check needs.
    - ``occasion``: when the rule is at stake, which ``Stakes`` must count. None if that is whenever it is checked.
    - ``needs_whole_record``: the check concludes from a message that was *not* sent, so a gap in the recording ends it.
    - ``relies_on_parts``: the rule is not checked if the codec is unsure of one of these.
    - ``relies_on_content``: kinds of messages. After a forged or rewritten one, a correct node may seem to break it.
    - ``relies_on_loss``: the same for a message that was recorded as dropped, and delivered later.
    """

    name: str
    statement: str
    unseen: str
    applies: Callable[[Variant, Channel], bool]
    occasion: str | None
    needs_whole_record: bool
    relies_on_parts: tuple[Part, ...]
    relies_on_content: tuple[str, ...]
    relies_on_loss: tuple[str, ...]


def _always(_variant: Variant, _channel: Channel) -> bool:
    return True


CLUSTER_INVARIANTS = (
    Rule(
        name="election_safety",
        statement="at most one leader a term",
        unseen="a leader that sent nothing is not seen",
        applies=_always,
        occasion="a term had a second candidate",
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="one_vote",
        statement="at most one vote a node and term",
        unseen="a candidate's vote for itself is not sent; votes that do not carry the request's term",
        applies=_always,
        occasion="a node that had voted responded to another candidate of that term",
        needs_whole_record=False,
        relies_on_parts=(Part.VOTES,),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="leader_append_only",
        statement="a leader never changes an entry of its own log",
        unseen="only entries that were sent",
        applies=_always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(Part.LOG_ENDS, Part.ENTRIES),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="log_matching",
        statement="index and term determine an entry and the one before it",
        unseen="only entries that were sent; entries that a snapshot replaced are not compared",
        applies=_always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(Part.ENTRIES,),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="leader_completeness",
        statement="a committed entry is in the log of every later leader",
        unseen="only places of the log that a later leader sent or named as the previous entry",
        applies=_always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(Part.COMMITS,),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="state_machine_safety",
        statement="a committed entry never changes",
        unseen="what a node applies is not sent: the leaders' commit index stands for it",
        applies=_always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(Part.COMMITS,),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="terms_monotonic",
        statement="the term of a node's messages on one stream never goes back",
        unseen="messages on different connections may overtake each other, so only those of one are compared",
        applies=_always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="commit_monotonic",
        statement="the commit index of a leader's appends on one stream never goes back",
        unseen="only appends of one connection are compared; heartbeats carry the smaller of commit and match",
        applies=_always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="no_stale_append",
        statement="a node accepts appends only from the leader of its term",
        unseen="an answer names its receiver, not the append it answers",
        applies=lambda _variant, channel: channel.answers_bear_own_term,
        occasion="a node responded to the leader of an earlier term",
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=_APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="named_leader",
        statement="a partition is led by the node that the cluster's metadata name",
        unseen="only Kafka's partitions, whose leader is named in entries that were sent",
        applies=lambda variant, _channel: variant.in_sync,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="in_sync_leader",
        statement="a partition's new leader was in sync with the one before, or eligible",
        unseen="as above; a leader that was chosen at the price of losing records is not asked",
        applies=lambda variant, _channel: variant.in_sync,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="in_sync_complete",
        statement="every node in sync has what is committed",
        unseen="only Kafka's followers that are sent what they lack",
        applies=lambda variant, _channel: variant.in_sync,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="no_cut_below_commit",
        statement="no follower is told to cut committed entries from its log",
        unseen="only Kafka's leaders say where to cut, and only entries that were sent are known",
        applies=lambda variant, _channel: variant.in_sync,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
)
"""The safety properties of a whole cluster, which ``InvariantChecker`` checks."""

NODE_RULES = (
    Rule(
        name="vote_asked",
        statement="a vote is granted only to a candidate that asked for it in that term (3.4)",
        unseen="votes whose request may have been sent before the record began",
        applies=_always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.VOTES,),
        relies_on_content=("MsgVote",),
        relies_on_loss=(),
    ),
    Rule(
        name="vote_own",
        statement="a candidate votes for nobody else in its term (3.4)",
        unseen="candidates whose requests were not sent; those that may have restarted, and did not win",
        applies=_always,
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
        relies_on_content=(*_APPENDS, "MsgVote", "MsgPreVote"),
        relies_on_loss=(),
    ),
    Rule(
        name="leader_majority",
        statement="a candidate becomes the leader only with the votes of a majority of the voters (3.4)",
        unseen="elections whose requests are not in the record; voters that were not asked",
        applies=_always,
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
        relies_on_content=(*_APPENDS, "MsgAppResp"),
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
        relies_on_content=(*_APPENDS, "MsgAppResp"),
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
        relies_on_content=_APPENDS,
        relies_on_loss=_APPENDS,
    ),
    Rule(
        name="log_kept",
        statement="a node keeps the entries that it acknowledged, also over a restart (3.5, 3.8)",
        unseen="nodes that ask for no vote before a later leader reaches them",
        applies=lambda variant, _channel: variant.acks_match,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.LOG_ENDS, Part.ACKS),
        relies_on_content=_APPENDS,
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
        relies_on_content=_APPENDS,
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
        relies_on_content=_APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="term_remembered",
        statement="a node's term never goes back, over a restart neither (3.8)",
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
        statement="who said that it is in a later term accepts no append and grants no vote of an earlier one (3.3)",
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
        applies=_always,
        occasion="a majority acknowledged an uncommitted entry of an earlier term, and none of the leader's",
        needs_whole_record=True,
        relies_on_parts=(Part.LOG_ENDS, Part.ACKS, Part.COMMITS),
        relies_on_content=(*_APPENDS, "MsgAppResp"),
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
        relies_on_content=_APPENDS,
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
        relies_on_content=_APPENDS,
        relies_on_loss=(),
    ),
    Rule(
        name="one_role",
        statement="who follows in a term does not lead in it (3.3)",
        unseen="followers that acknowledged nothing",
        applies=_always,
        occasion=None,
        needs_whole_record=False,
        relies_on_parts=(),
        relies_on_content=_APPENDS,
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
        statement="only who acted as the leader of its term tells a node to stand at once (3.10)",
        unseen="messages before the record began",
        applies=_always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(),
        relies_on_content=(),
        relies_on_loss=(),
    ),
    Rule(
        name="pre_vote",
        statement="a term rises only after a pre-vote was won (9.6)",
        unseen="terms in which nobody asked for a pre-vote; a candidate that had a pre-vote for the term before",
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
        unseen="acknowledgements before the record began",
        applies=_always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.ACKS,),
        relies_on_content=(*_APPENDS, "MsgAppResp"),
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
        relies_on_content=(*_APPENDS, "MsgAppResp"),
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
        relies_on_content=(*_APPENDS, "MsgAppResp", "MsgHeartbeatResp", "MsgReadIndex"),
        relies_on_loss=(),
    ),
    Rule(
        name=SENT_ALL,
        statement="a follower is sent each committed entry, or a snapshot that covers it (3.5)",
        unseen="entries from before the record began, and the last ones; asked when the record is complete",
        applies=_always,
        occasion=None,
        needs_whole_record=True,
        relies_on_parts=(Part.ACKS, Part.COMMITS),
        relies_on_content=(*_APPENDS, "MsgAppResp"),
        relies_on_loss=(),
    ),
)
"""The rules on single nodes, which ``ConformanceChecker`` checks."""

ALL_RULES = {rule.name: rule for rule in (*CLUSTER_INVARIANTS, *NODE_RULES)}
"""The records of both kinds, by name."""

INVARIANTS: dict[str, str] = {invariant.name: invariant.statement for invariant in CLUSTER_INVARIANTS}
"""The statement of each invariant of the cluster."""
LIMITS: dict[str, str] = {invariant.name: invariant.unseen for invariant in CLUSTER_INVARIANTS}
"""What the check of each invariant cannot detect."""
RULES: dict[str, str] = {rule.name: rule.statement for rule in NODE_RULES}
"""Each rule on single nodes, with its section."""
UNSEEN: dict[str, str] = {rule.name: rule.unseen for rule in NODE_RULES}
"""What each of them cannot detect."""
WHOLE_RECORD = tuple(rule.name for rule in NODE_RULES if rule.needs_whole_record)
"""Those that are checked only while the recording is complete."""
