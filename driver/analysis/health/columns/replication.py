"""Reads what each leader sent to each follower and what came back, and measures the delays between them."""

from __future__ import annotations

import itertools
import sqlite3
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from raftmon.driver.analysis.health.columns.series import Column, Interval, Series, group_rows

_APPEND, _HEARTBEAT, _APPEND_RESPONSE, _HEARTBEAT_RESPONSE = range(4)
_LINKS = "SELECT DISTINCT source, target FROM messages WHERE source != target"
_MESSAGES = f"""
    SELECT time_ns, last_packet, term,
        CASE kind WHEN 'MsgApp' THEN {_APPEND} WHEN 'MsgHeartbeat' THEN {_HEARTBEAT}
            WHEN 'MsgAppResp' THEN {_APPEND_RESPONSE} ELSE {_HEARTBEAT_RESPONSE} END,
        CASE WHEN kind = 'MsgAppResp' AND NOT reject THEN log_index ELSE COALESCE(last_index, 0) END, commit_index,
        COALESCE(LENGTH(context), 0) > 0, reject
    FROM messages
    WHERE source = ? AND target = ? AND grp = ?
        AND +kind IN ('MsgApp', 'MsgHeartbeat', 'MsgAppResp', 'MsgHeartbeatResp')
    ORDER BY time_ns
"""


@dataclass(frozen=True)
class Messages(Series):
    """Appends and heartbeats, or their responses."""

    is_heartbeat: Column
    index: Column  # the last entry that it carries or acknowledges, or 0
    commit: Column
    has_context: Column  # a heartbeat that confirms a read has one


@dataclass(frozen=True)
class Replication:
    """The messages between a leader and a follower in one term. There is at least one request."""

    leader: str
    follower: str
    term: int
    requests: Messages
    responses: Messages
    termless_responses: Messages  # some systems state no term in a response, so it may be late for an older one

    @cached_property
    def appends(self) -> Messages:
        """The appends with entries that were not sent before."""
        highest = np.maximum.accumulate(self.requests.index)
        return self.requests[np.diff(highest, prepend=0) > 0]

    def find_ack_times(self, indexes: Column) -> Column:
        """Return when the follower acknowledged each entry, or infinity."""
        return merge_progress([(self.responses, self.responses.index)]).find_times(indexes)


@dataclass(frozen=True)
class Progress(Series):
    """A log index that only rises."""

    index: Column

    def at(self, time_s: float) -> int:
        """Return the index at a time, or 0 if it is not known yet."""
        row = self.time_s.searchsorted(time_s, "right")
        return int(self.index[row - 1]) if row else 0

    def find_times(self, indexes: Column) -> Column:
        """Return when each index was reached, or infinity."""
        rows = self.index.searchsorted(indexes)
        times_s = np.full(len(rows), np.inf)
        times_s[rows < len(self)] = self.time_s[rows[rows < len(self)]]
        return times_s


def merge_progress(parts: list[tuple[Series, Column]]) -> Progress:
    """Return the moments at which the highest index rose. Each part has messages and the index in each."""
    nothing = Progress(np.empty(0), np.empty(0, int), np.empty(0, int))
    merged = Progress.merge([nothing, *(Progress(each.time_s, each.packet, indexes) for each, indexes in parts)])
    return merged[np.diff(np.maximum.accumulate(merged.index), prepend=0) > 0]


def read_replications(database: sqlite3.Connection, group: str, zero_ns: int, period: Interval) -> list[Replication]:
    """Return the replications of a Raft group in a period, ordered by their start."""
    requests: dict[tuple[str, str, int], Messages] = {}
    responses: dict[tuple[str, str, int], Messages] = {}
    tables = {}
    for link in database.execute(_LINKS).fetchall():
        cursor = database.execute(_MESSAGES, (*link, group))
        cursor.row_factory = None
        tables[tuple(link)] = np.fromiter(itertools.chain.from_iterable(cursor), np.int64).reshape(-1, 8).T

    for (source, target), (time_ns, packet, terms, kind, index, commit, has_context, reject) in tables.items():
        if (target, source) in tables:  # a refusal answers the last request, but may state the term of an old entry
            asked_ns, _, asked_terms, asked_kind, *_ = tables[target, source]
            asked, refused = asked_kind < _APPEND_RESPONSE, (reject > 0) & (terms > 0)
            last_terms = np.append(0, asked_terms[asked])[asked_ns[asked].searchsorted(time_ns[refused])]
            terms[refused] = np.maximum(terms[refused], last_terms)
        is_heartbeat = (kind == _HEARTBEAT) | (kind == _HEARTBEAT_RESPONSE)
        messages = Messages((time_ns - zero_ns) / 1e9, packet, is_heartbeat, index, commit, has_context > 0)

        for term, rows in group_rows(terms):
            is_request = kind[rows] < _APPEND_RESPONSE
            requests[source, target, term] = messages[rows[is_request]].during(period)
            responses[target, source, term] = messages[rows[~is_request]].during(period)

    replications = []
    for (leader, follower, term), sent in requests.items():
        if sent:
            termless = responses.get((leader, follower, 0), sent[:0]).during(sent.period) if term else sent[:0]
            answers = responses.get((leader, follower, term), sent[:0])
            replications.append(Replication(leader, follower, term, sent, answers, termless))
    return sorted(replications, key=lambda replication: replication.requests.period)
