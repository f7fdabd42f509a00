"""Finds the mistake behind a broken property of elections, in the messages that preceded the violation."""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence

from raftmon.driver.analysis.anomalies.evidence import ViolatingMessage

_SENT_BY_LEADER = "kind IN ('MsgApp', 'MsgHeartbeat')"


def find_origin(wire: sqlite3.Connection, rule: str | None, witnesses: Sequence[ViolatingMessage]) -> str:
    """Return a sentence about what led to a violation. Empty if the messages do not show that."""
    senders = [(witness.source, witness.term) for witness in witnesses if witness.source is not None]
    # The queries assume one Raft group.
    if not senders or _select_number(wire, "count(DISTINCT grp)", condition="1") > 1:
        return ""

    first_ns = min(witness.time_ns for witness in witnesses)
    last_ns = max(witness.time_ns for witness in witnesses)
    node, term = senders[-1]
    if rule in ("one_vote", "vote_own"):
        return _describe_cleared_vote(wire, node, term, first_ns, last_ns)
    if rule == "leader_majority":
        return _describe_old_vote(wire, node, term, first_ns, last_ns)
    if rule in ("election_safety", "one_role"):
        sentences = (_describe_deposed_leader(wire, sender, term, last_ns) for sender, _ in senders)
        return next(filter(None, sentences), "")
    return ""


def _select_number(wire: sqlite3.Connection, column: str, condition: str, *values: object) -> int:
    return int(wire.execute(f"SELECT {column} FROM messages WHERE {condition}", values).fetchone()[0] or 0)


def _describe_cleared_vote(wire: sqlite3.Connection, node: str, term: int, first_ns: int, last_ns: int) -> str:
    """Return a cause if the node responded to the term's leader between its two votes, else an empty text."""
    followed = "kind IN ('MsgAppResp', 'MsgHeartbeatResp') AND source = ? AND term = ? AND time_ns BETWEEN ? AND ?"
    if not _select_number(wire, "count(*)", followed, node, term, first_ns, last_ns):
        return ""
    return (
        f"{node} forgot its vote within term {term}: it answered that term's leader between its two votes. "
        "Clear votedFor only when the term rises"
    )


def _describe_old_vote(wire: sqlite3.Connection, node: str, term: int, first_ns: int, last_ns: int) -> str:
    """Return a cause if a candidate received a vote of an older term between the two times, else an empty text."""
    late = """
        kind = 'MsgVoteResp' AND NOT reject AND delivered IS NOT 0 AND target = ? AND term < ?
        AND time_ns BETWEEN ? AND ?
    """
    old_term = _select_number(wire, "max(term)", late, node, term, first_ns, last_ns)
    if not old_term:
        return ""
    return f"{node} counted a vote of term {old_term}, which arrived while it was a candidate of term {term}"


def _describe_deposed_leader(wire: sqlite3.Connection, node: str, term: int, until_ns: int) -> str:
    """Return a cause if a former leader acted as the leader of ``term`` without campaigning, else an empty text."""
    if _select_number(wire, "count(*)", "kind = 'MsgVote' AND source = ? AND term = ?", node, term):
        return ""

    # The node must have won the last term in which it campaigned or led.
    own = f"(kind = 'MsgVote' OR {_SENT_BY_LEADER}) AND source = ? AND term < ? AND time_ns <= ?"
    old_term = _select_number(wire, "max(term)", own, node, term, until_ns)
    led = _select_number(wire, "count(*)", f"{_SENT_BY_LEADER} AND source = ? AND term = ?", node, old_term)
    # Without any recorded request for votes in that term, the node's own one may be missing, too.
    if not led or not _select_number(wire, "count(*)", "kind = 'MsgVote' AND term = ?", term):
        return ""
    return (
        f"a deposed leader continued in the new term: {node} led term {old_term}, asked for no vote in term {term}, "
        "and sent appends with that term"
    )
