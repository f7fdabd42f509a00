"""Reads a recording's messages in bursts, each with the times at which it was written, seen and received."""

from __future__ import annotations

import sqlite3
import sys
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple, TypeVar

import orjson

from raftmon.driver.analysis.account.altered import AlteredMessage, list_altered
from raftmon.driver.analysis.messages.arrivals import Arrivals
from raftmon.driver.analysis.messages.voters import RecordedVoters
from raftmon.driver.histories.operation import NEVER
from raftmon.monitor.raft.database.reading import read_message
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.util.events import Status
from raftmon.setup.util.run_log import RunLog

_T = TypeVar("_T")
RESPONSES = ("MsgAppResp", "MsgHeartbeatResp")
_BURST_NS = 50_000_000
_SLICE_NS = 1200 * _BURST_NS
IS_RAFT_GROUP = "(grp != 'election' OR NOT EXISTS (SELECT 1 FROM channels WHERE system = 'zookeeper-election'))"
"""A condition in SQL. The terms of ZooKeeper's elections are rounds of notifications, which nobody answers or wins."""
_NEXT_TIME = "SELECT MIN(time_ns) FROM messages WHERE time_ns >= ?"
_BURSTS = f"""
    SELECT MIN(id), MAX(id), grp, source, target, kind, term, reject, channel, MIN(last_packet), MIN(time_ns),
        MAX(time_ns), MAX(COALESCE(last_index, log_index)), MAX(log_term), MAX(commit_index),
        MAX(context IS CAST('CampaignTransfer' AS BLOB))
    FROM messages WHERE time_ns >= ?2 AND time_ns < ?3 AND source IS NOT NULL AND action IS NOT 'forge'
        AND {IS_RAFT_GROUP}
        AND +kind NOT IN ('MsgProp', 'MsgReadIndex', 'MsgReadIndexResp')
    GROUP BY time_ns / {_BURST_NS}, channel, kind, term, reject, grp, source, target, arrival,
        last_packet IN (SELECT value FROM json_each(?1))
    ORDER BY MIN(time_ns), 1
"""


class Burst(NamedTuple):
    """Alike messages that follow each other closely. They were written between ``written_ns`` and ``last_seen_ns``."""

    first_id: int
    last_id: int
    group: str
    source: str
    target: str
    kind: str
    term: int
    reject: bool
    channel: int
    packet: int
    seen_ns: int
    last_seen_ns: int
    entry: int  # the highest that they carry or name
    log_term: int
    commit: int
    is_transfer: bool
    written_ns: int

    @property
    def has_waited(self) -> bool:
        """Whether it says nothing about its sender at the time when it was seen."""
        return self.written_ns < self.seen_ns


class GroupTraffic:
    """The ``bursts`` of one Raft group in the order in which they were seen, also by sender and by receiver."""

    def __init__(
        self,
        bursts: Sequence[Burst],
        connection: sqlite3.Connection,
        arrivals: Arrivals,
        log: RunLog,
    ) -> None:
        self.name = bursts[0].group
        self.bursts = bursts
        self.connection = connection
        self.log = log
        self.sent: dict[str, list[Burst]] = defaultdict(list)
        self.addressed: dict[str, list[Burst]] = defaultdict(list)
        self.by_term: dict[int, list[Burst]] = defaultdict(list)
        self.leaders: dict[int, Burst] = {}  # the first of each term's leader
        self._arrivals = arrivals
        self._received_ns: dict[int, int | None] = {}
        for burst in bursts:
            self.sent[burst.source].append(burst)
            self.addressed[burst.target].append(burst)
            self.by_term[burst.term].append(burst)
            if burst.kind in LEADER_KINDS:
                self.leaders.setdefault(burst.term, burst)

    def list_voters(self, time_ns: int) -> set[str]:
        """Return the nodes that had a vote at a time."""
        members = {node for table in (self.sent, self.addressed) for node in table if node}
        return self._voters.select(members, self.name, time_ns)

    @cached_property
    def _voters(self) -> RecordedVoters:
        return RecordedVoters(self.connection)

    def list_altered(self, node: str, since_ns: int, until_ns: int) -> list[AlteredMessage]:
        """Return the messages to a node that the monitor forged, or whose term it rewrote, between two times."""
        period_ns = (since_ns, min(until_ns, NEVER))
        return list(list_altered(self.connection, self.name, node, period_ns, self.find_received_ns))

    def find_received_ns(self, message_id: int) -> int | None:
        """Return when a message's receiver could read it, or None. A paused process reads when it resumes."""
        if message_id not in self._received_ns:
            self._received_ns[message_id] = self._look_up_received_ns(message_id)
        return self._received_ns[message_id]

    def _look_up_received_ns(self, message_id: int) -> int | None:
        message = read_message(self.connection, message_id)
        arrived_ns = self._arrivals.find_time_ns(message)
        if arrived_ns is None:
            return None
        for pause in self.log.pauses:
            if pause.node == message["target"] and pause.contains(arrived_ns):
                return pause.stop_ns
        return arrived_ns


def select_between(records: Sequence[_T], since_ns: int, until_ns: int, key: Callable[[_T], int]) -> Iterator[_T]:
    """Yield the records from one time to just before another. They must be in the order of ``key``, their time."""
    first, stop = (bisect_left(records, time_ns, key=key) for time_ns in (since_ns, until_ns))
    return (records[position] for position in range(first, stop))


def walk_forward(bursts: Sequence[Burst], since_ns: int, until_ns: int = NEVER) -> Iterator[Burst]:
    """Yield the bursts that were seen from one time to just before another."""
    return select_between(bursts, since_ns, until_ns, key=lambda burst: burst.seen_ns)


def walk_back(bursts: Sequence[Burst], before_ns: int) -> Iterator[Burst]:
    """Yield the bursts that were seen before a time, the newest first."""
    stop = bisect_left(bursts, before_ns, key=lambda burst: burst.seen_ns)
    return (bursts[position] for position in reversed(range(stop)))


def read_groups(
    connection: sqlite3.Connection, waits_ns: Mapping[int, int], arrivals: Arrivals, log: RunLog
) -> list[GroupTraffic]:
    """Return the traffic of each Raft group. ``waits_ns`` is that of a ``SendBacklog``."""
    groups: dict[str, list[Burst]] = defaultdict(list)
    for row in _query_bursts(connection, orjson.dumps(list(waits_ns)).decode()):
        written_ns = row["MIN(time_ns)"] - waits_ns.get(row["MIN(last_packet)"], 0)
        values = (sys.intern(value) if type(value) is str else value for value in row)  # a third of a burst's memory
        groups[row["grp"]].append(Burst._make((*values, written_ns)))
    if len(groups) == 1:  # otherwise, the nodes may report on another group
        groups = {name: list(_backdate_requests(bursts, log)) for name, bursts in groups.items()}
    return [GroupTraffic(bursts, connection, arrivals, log) for bursts in groups.values()]


def _query_bursts(connection: sqlite3.Connection, waiting_packets: str) -> Iterator[sqlite3.Row]:
    """Yield the rows of ``_BURSTS`` a minute at a time, because SQLite sorts all messages of a query in memory."""
    end_ns = -NEVER
    while (first_ns := connection.execute(_NEXT_TIME, (end_ns,)).fetchone()[0]) is not None:
        end_ns = (first_ns // _SLICE_NS + 1) * _SLICE_NS
        yield from connection.execute(_BURSTS, (waiting_packets, first_ns, end_ns))


def _backdate_requests(bursts: Sequence[Burst], log: RunLog) -> Iterator[Burst]:
    """Yield the bursts. Those that a former leader sent after it had reported that it follows have waited inside it."""
    leaderships = {(each.node, each.term): each for each in log.leaderships}
    reports_ns = {(each.node, each.time_ns) for each in log.select(Status) if each.role == "follower"}
    for burst in bursts:
        led = leaderships.get((burst.source, burst.term)) if burst.kind in LEADER_KINDS else None
        if (
            led
            and (led.node, led.stop_ns) in reports_ns
            and not led.contains(burst.seen_ns)
            and led.start_ns < burst.seen_ns
        ):
            yield burst._replace(written_ns=min(burst.written_ns, led.start_ns))
        else:
            yield burst
