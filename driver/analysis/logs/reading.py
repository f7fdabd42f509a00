"""Replays a recording's messages, roles and losses of data into a ``LogTracker``."""

from __future__ import annotations

import heapq
import math
import sqlite3
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from operator import itemgetter
from typing import Any

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.logs.grid import LogGrid, NodeLog
from raftmon.driver.analysis.logs.tracker import LogTracker, find_arrival_ns
from raftmon.driver.analysis.messages.arrivals import find_arrival, may_be_stopped
from raftmon.driver.analysis.messages.reader import MessageReader
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import is_from_capture
from raftmon.monitor.raft.database.query import Filter, busiest_group, select_forged
from raftmon.monitor.raft.message import name_group
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import NodeDataChanged, NodeLostPower

SLICE_NS = 100_000_000

# The logs need neither keys nor values, and reading them would take most of the time.
_MESSAGES = f"""
    SELECT id, time_ns, kind, source AS "from", target AS "to", term, log_term, log_index AS "index",
        commit_index AS "commit", last_index, reject, reject_hint, snapshot_index, snapshot_term, delivered, action,
        arrival, late_ns, kind = 'MsgApp' AND entries AND (log_term != term OR NOT log_index) AS has_other_terms
    FROM messages WHERE +grp = :group AND +time_ns <= :until_ns AND +kind IN
        ('MsgApp', 'MsgAppResp', 'MsgHeartbeat', 'MsgHeartbeatResp', 'MsgSnap', 'MsgVote', 'MsgPreVote')
        AND (:slices IS NULL OR time_ns / {SLICE_NS} IN (SELECT value FROM json_each(:slices)) OR +id IN (
            SELECT MAX(id) FROM messages GROUP BY time_ns / {SLICE_NS}, grp, source, target, kind, term, reject, arrival
        ))
    ORDER BY id
"""
_FORGED = Filter("MsgApp or MsgHeartbeat")
_TERMS = "SELECT term, MIN(log_index), MAX(log_index) FROM entries WHERE message = ? GROUP BY term ORDER BY 2"
_MAX_S = 1e9

_Step = tuple[int, Callable[[], None], tuple[str, ...], float]
"""A time, what the tracker learns then, the nodes that this concerns, and when a message arrives."""


def read_logs(recording: Recording, at_s: float | None = None, group: str | None = None) -> LogGrid:
    """Return the logs at a second, by default at the end. The default group is the busiest.

    Raises InputError if ``at_s`` is no number, or if no message of the group shows a log.
    """
    if at_s is not None and not (isinstance(at_s, int | float) and abs(at_s) < _MAX_S):
        raise InputError(f"{at_s!r} is no moment of a recording: give its seconds, such as the at_s of a message")
    if not any(_read_messages(recording.messages, _choose_group(recording, group), sys.maxsize)):
        raise InputError(f"no decoded message shows a log{name_group(group or '')}: see raftmon messages --stats")

    tracker = _make_tracker(recording)
    # Listings round to microseconds, and the seconds of a message are to include that message.
    until_ns = sys.maxsize if at_s is None else recording.zero_ns + round(at_s * 1e6) * 1000 + 499
    for _, learn, _, _ in _list_steps(recording, tracker, group, until_ns):
        learn()
    return tracker.read_grid(until_ns + 1)


def list_log_changes(recording: Recording, slices: Sequence[int] | None = None) -> Iterator[tuple[int, NodeLog]]:
    """Yield each new state of a log in the busiest group with its time. ``read_logs`` has the last one of each node.

    With ``slices``, the states hold only at times whose quotient by ``SLICE_NS`` is among them. Of other slices, only
    the last messages of each link are read, which carry the logs over to the next.
    """
    tracker = _make_tracker(recording)
    shown: dict[str, NodeLog] = {}
    arrivals: list[tuple[float, str]] = []  # a heap of the messages in flight, with their receivers
    shared = None

    def compare(time_ns: int, nodes: tuple[str, ...]) -> Iterator[tuple[int, NodeLog]]:
        for node in nodes:
            if (log := tracker.read(node, time_ns + 1)) != shown.get(node):
                shown[node] = log
                yield time_ns, log

    for time_ns, learn, nodes, arrival_ns in _list_steps(recording, tracker, None, sys.maxsize, slices):
        while arrivals and arrivals[0][0] < time_ns:
            earlier_ns, receiver = heapq.heappop(arrivals)
            yield from compare(int(earlier_ns), (receiver,))
        learn()
        if time_ns < arrival_ns < math.inf:
            heapq.heappush(arrivals, (arrival_ns, nodes[-1]))
        was_shared, shared = shared, (tracker.terms.version, tracker.leader)
        yield from compare(time_ns, nodes if shared == was_shared else tuple(tracker.nodes))
    for later_ns, receiver in sorted(arrivals):
        yield from compare(int(later_ns), (receiver,))


def _choose_group(recording: Recording, group: str | None) -> str:
    return busiest_group(recording.messages) if group is None else group


def _make_tracker(recording: Recording) -> LogTracker:
    return LogTracker(sees_all_links=not is_from_capture(recording.messages) and not recording.is_attached)


def _list_steps(
    recording: Recording, tracker: LogTracker, group: str | None, until_ns: int, slices: Sequence[int] | None = None
) -> Iterator[_Step]:
    wire = recording.messages
    group = _choose_group(recording, group)
    steps: list[_Step] = [
        (role.since_ns, partial(tracker.set_role, role.node, role.role.value, role.term), (role.node,), 0)
        for role in recall_raft(recording).list_known_roles()
        if role.group == group
    ]
    for event in recording.log.events:
        if isinstance(event, NodeDataChanged | NodeLostPower):
            steps.append((event.time_ns, partial(tracker.forget, event.node), (event.node,), 0))
    for forged in map(MessageReader(recording).read, select_forged(wire, _FORGED)):
        steps.append((forged["time_ns"], partial(tracker.feed, forged), (), 0))
    steps = sorted((step for step in steps if step[0] <= until_ns), key=itemgetter(0))

    messages = (
        (each["time_ns"], partial(tracker.feed, each), (each["from"], each["to"]), find_arrival_ns(each))
        for each in _read_messages(wire, group, until_ns, slices)
        if each["from"] and each["to"]
    )
    return iter(heapq.merge(messages, steps, key=itemgetter(0)))


def _read_messages(
    wire: sqlite3.Connection, group: str, until_ns: int, slices: Sequence[int] | None = None
) -> Iterator[dict[str, Any]]:
    """Yield the fields that the tracker reads. ``operations`` has only the first and the last entry of each term."""
    cursor = wire.execute(_MESSAGES, {"group": group, "until_ns": until_ns, "slices": slices and str(list(slices))})
    names = [name for name, *_ in cursor.description]
    for row in cursor:
        message: dict[str, Any] = dict(zip(names, row, strict=True), operations=(), late_ms=None)
        if may_be_stopped(message["arrival"], message["delivered"], message["action"]) and (fate := find_arrival(row)):
            message |= {"arrival": fate.fate, "late_ms": fate.late_ns / 1e6}
        if message["has_other_terms"]:
            spans = wire.execute(_TERMS, (message["id"],))
            message["operations"] = [{"term": term, "index": index} for term, *ends in spans for index in ends]
        yield message
