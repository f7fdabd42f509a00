"""Finds the mistake behind a broken rule of elections, in the messages that preceded the violation."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Sequence

from raftmon.driver.analysis.diagnosis.evidence import ViolatingMessage

_WITNESS = re.compile(r"Msg\w+ (\S+)->\S+ term (\d+)")
_LEADS = "kind IN ('MsgApp', 'MsgHeartbeat')"


def find_origin(wire: sqlite3.Connection, rule: str | None, witnesses: Sequence[ViolatingMessage]) -> str:
    """Return a sentence about what led to a violation. Empty if the messages do not show that."""
    senders = list(filter(None, map(_sender_and_term, witnesses)))
    if not senders or _ask(wire, "count(DISTINCT grp)", "1") > 1:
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


def _sender_and_term(witness: ViolatingMessage) -> tuple[str, int] | None:
    if witness.source is not None:
        return witness.source, witness.term
    match = _WITNESS.match(witness.sentence)  # an older recording
    return (match[1], int(match[2])) if match else None


def _ask(wire: sqlite3.Connection, column: str, condition: str, *values: object) -> int:
    return int(wire.execute(f"SELECT {column} FROM messages WHERE {condition}", values).fetchone()[0] or 0)


def _describe_cleared_vote(wire: sqlite3.Connection, node: str, term: int, first_ns: int, last_ns: int) -> str:
    followed = "kind IN ('MsgAppResp', 'MsgHeartbeatResp') AND source = ? AND term = ? AND time_ns BETWEEN ? AND ?"
    if not _ask(wire, "count(*)", followed, node, term, first_ns, last_ns):
        return ""
    return (
        f"{node} forgot its vote within term {term}: it answered that term's leader between its two votes. "
        "Clear votedFor only when the term rises"
    )


def _describe_old_vote(wire: sqlite3.Connection, node: str, term: int, first_ns: int, last_ns: int) -> str:
    late = """
        kind = 'MsgVoteResp' AND NOT reject AND delivered IS NOT 0 AND target = ? AND term < ?
        AND time_ns BETWEEN ? AND ?
    """
    old_term = _ask(wire, "max(term)", late, node, term, first_ns, last_ns)
    if not old_term:
        return ""
    return f"{node} counted a vote of term {old_term}, which arrived while it was a candidate of term {term}"


def _describe_deposed_leader(wire: sqlite3.Connection, node: str, term: int, until_ns: int) -> str:
    if _ask(wire, "count(*)", "kind = 'MsgVote' AND source = ? AND term = ?", node, term):
        return ""

    own = f"(kind = 'MsgVote' OR {_LEADS}) AND source = ? AND term < ? AND time_ns <= ?"
    old_term = _ask(wire, "max(term)", own, node, term, until_ns)
    led = _ask(wire, "count(*)", f"{_LEADS} AND source = ? AND term = ?", node, old_term)
    if not led or not _ask(wire, "count(*)", "kind = 'MsgVote' AND term = ?", term):
        return ""
    return (
        f"a deposed leader continued in the new term: {node} led term {old_term}, asked for no vote in term {term}, "
        "and sent appends with that term"
    )
