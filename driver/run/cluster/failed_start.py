"""Says what the recorded elections show about a cluster that did not become ready."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path

from raftmon.adapters.readiness import WAIT_LONGER
from raftmon.driver.quantities import counted
from raftmon.monitor.raft.database.contents import list_leaders
from raftmon.monitor.raft.database.query import busiest_group
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import InputError

_HOPELESS_ROUNDS = 5
"""After so many rounds of one candidate, or so many leaders, a longer wait is no remedy."""
_RECENT = "FROM messages WHERE grp = :group AND time_ns >= :since_ns"
_REQUESTS = f"""SELECT source, kind, count(*) AS rounds, min(term) AS first_term, max(term) AS last_term {_RECENT}
    AND kind IN ('MsgVote', 'MsgPreVote') GROUP BY source, target, kind ORDER BY rounds DESC LIMIT 1"""
_RESPONSES = f"SELECT count(*), coalesce(sum(reject), 0) {_RECENT} AND kind = :kind || 'Resp' AND target = :source"


def describe_elections(folder: Path, since_ns: int) -> str:
    """Describe the elections of a live run since a time. Empty if no message of a candidate or leader was decoded."""
    caught_up(folder)
    with contextlib.suppress(InputError, sqlite3.Error), open_messages(folder) as wire:
        group = busiest_group(wire)
        scope = {"group": group, "since_ns": since_ns}
        if leaders := list_leaders(wire, group, since_ns=since_ns):
            leader, term = leaders[-1]
            if len(leaders) >= _HOPELESS_ROUNDS:
                return f"{len(leaders)} terms had a leader, and none lasted; the last was {leader} in term {term}"
            return f"{leader} became the leader of term {term}; {WAIT_LONGER}"
        if requests := wire.execute(_REQUESTS, scope).fetchone():
            responses, refusals = wire.execute(_RESPONSES, scope | dict(requests)).fetchone()
            return _describe_candidacy(requests, responses, refusals)
    return ""


def _describe_candidacy(requests: sqlite3.Row, responses: int, refusals: int) -> str:
    candidate, kind, rounds, first_term, last_term = requests
    terms = f"term {first_term}" if first_term == last_term else f"terms {first_term} to {last_term}"
    votes = "votes" if kind == "MsgVote" else "pre-votes"
    result = f"was refused in {refusals:,} of {counted(responses, 'response')}" if responses else "got no response"
    text = f"no leader was elected: {candidate} asked for {votes} in {counted(rounds, 'round')} ({terms}), and {result}"
    return text if rounds >= _HOPELESS_ROUNDS else f"{text}; {WAIT_LONGER}"
