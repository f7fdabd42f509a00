"""The messages in flight by channel, and the states of the cluster according to its messages.

A state belongs to one Raft group. It has each node's role, the rank of its term, and how far its commit and match index
are behind the highest (0, 1, a few, many). It also has the active faults and the rare kinds of recent messages. It does
not contain the nodes' names, so two nodes that swap their roles lead to the same state.
"""

from __future__ import annotations

import bisect
import hashlib
import sqlite3
from collections import deque
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from raftmon.driver.search.messages.steps import RelativeNames
from raftmon.monitor.control.client import TakenMessage
from raftmon.monitor.raft.message import LEADER_KINDS, STEADY_KINDS

LATELY_NS = 50_000_000
"""How long a message of a rare kind is part of the state."""
_NEAR, _FAR = 2, 10


class ObservedNode(NamedTuple):
    """The state of a node, as in the table ``states`` of the message database."""

    role: str
    term: int
    commit: int
    match: int


class Mark(NamedTuple):
    """A position in the message database: the last rowid of each table."""

    messages: int = 0
    states: int = 0


class ActiveFault(NamedTuple):
    """The name of a fault, and when it began and ended (CLOCK_MONOTONIC)."""

    name: str
    start_ns: int
    stop_ns: int


def _behind(value: int, furthest: int) -> int:
    """Return 0, 1, 2 (a few) or 3 (many)."""
    lag = furthest - value
    return lag if lag <= 1 else _NEAR if lag < _FAR else 3


def abstract(nodes: Iterable[ObservedNode], kinds: Iterable[str], faults: Iterable[str]) -> str:
    """Return a hash of the state. It is the same for states that differ only in the names of the nodes."""
    nodes = list(nodes)
    terms = sorted({node.term for node in nodes}, reverse=True)
    commit = max((node.commit for node in nodes), default=0)
    match = max((node.match for node in nodes), default=0)
    parts = sorted(
        (node.role, terms.index(node.term), _behind(node.commit, commit), _behind(node.match, match)) for node in nodes
    )
    text = repr((parts, sorted(set(kinds)), sorted(set(faults))))
    return hashlib.blake2b(text.encode(), digest_size=4).hexdigest()


def mark(record: sqlite3.Connection) -> Mark:
    """Return the current end of the message database."""
    tables = ("messages", "states")
    return Mark(*(record.execute(f"SELECT coalesce(max(rowid), 0) FROM {table}").fetchone()[0] for table in tables))


def states_since(record: sqlite3.Connection, since: Mark, faults: Sequence[ActiveFault] = ()) -> set[str]:
    """Return the hashes of all states of the cluster after ``since``. ``faults`` are those active at that time."""
    marks = ", ".join("?" * len(STEADY_KINDS))
    rare = record.execute(
        f"SELECT time_ns, kind FROM messages WHERE rowid > ? AND kind NOT IN ({marks}) ORDER BY time_ns",
        (since.messages, *STEADY_KINDS),
    ).fetchall()
    times = [time_ns for time_ns, _ in rare]
    groups: dict[str, dict[str, ObservedNode]] = {}
    found: set[str] = set()
    # What each node last was before the mark is where its group begins.
    before = "SELECT grp, node, role, term, commit_index, match_index FROM states WHERE rowid IN (SELECT max(rowid) "
    for grp, node, *state in record.execute(
        before + "FROM states WHERE rowid <= ? GROUP BY grp, node)", (since.states,)
    ):
        groups.setdefault(grp, {})[node] = ObservedNode(*state)
    rows = record.execute(
        "SELECT time_ns, grp, node, role, term, commit_index, match_index FROM states WHERE rowid > ? ORDER BY rowid",
        (since.states,),
    )
    for time_ns, grp, node, *state in rows:
        group = groups.setdefault(grp, {})
        group[node] = ObservedNode(*state)
        first, last = bisect.bisect_left(times, time_ns - LATELY_NS), bisect.bisect_right(times, time_ns)
        on = [window.name for window in faults if window.start_ns <= time_ns <= window.stop_ns]
        found.add(abstract(group.values(), (kind for _, kind in rare[first:last]), on))
    return found


_CANDIDATES = ("MsgVote", "MsgPreVote")
_LOGS = ("MsgApp", "MsgAppResp")


class WireStates:
    """The state of the cluster, according to the messages passed to ``see``."""

    def __init__(self) -> None:
        self._nodes: dict[str, ObservedNode] = {}

    def see(self, message: TakenMessage) -> None:
        """Update the role, term, commit and match of the message's sender."""
        before = self._nodes.get(message.source, ObservedNode("follower", 0, 0, 0))
        if message.term < before.term or not message.term:
            return
        kind = message.kind
        role = "leader" if kind in LEADER_KINDS else "candidate" if kind in _CANDIDATES else "follower"
        last = message.index + message.entries if kind in _LOGS else before.match
        self._nodes[message.source] = ObservedNode(role, message.term, max(before.commit, message.commit), last)

    def now(self, waiting: Collection[TakenMessage]) -> str:
        """Return the hash of the state. It includes the kinds of waiting messages that are rare or of an older term."""
        newest = max((node.term for node in self._nodes.values()), default=0)
        old = {f"old {one.kind}" for one in waiting if 0 < one.term < newest}
        return abstract(self._nodes.values(), old | {one.kind for one in waiting if one.kind not in STEADY_KINDS}, ())


_TIMERS = ("MsgHeartbeat",)


def channel_of(message: TakenMessage) -> str:
    """Return the name of a message's channel, which keeps the order: ``n1->n2``, with a star for etcd's appends."""
    return f"{message.source}->{message.target}{'*' if message.carrier == 'msgapp' else ''}"


class Flight:
    """The messages that were held and not yet delivered.

    ``channels`` has the names of each channel's messages, the oldest first. ``came`` has the names of all messages.
    ``down`` has the nodes that crashed. Unless ``beats``, periodic heartbeats are left out, because the player can send
    them at any time.
    """

    def __init__(self, names: RelativeNames, *, beats: bool = False) -> None:
        self._names, self._beats = names, beats
        self.came: list[str] = []
        self.channels: dict[str, deque[str]] = {}
        self._there: dict[str, deque[TakenMessage]] = {}
        self._delivered: dict[str, TakenMessage] = {}
        self._newest: dict[str, int] = {}  # number of the newest delivered message of each channel
        self._asked: set[tuple[str, str, int]] = set()
        self.leaders: dict[str, int] = {}  # the newest term in which each node was the leader
        self._acknowledged: dict[str, int] = {}  # the newest answer of each follower to an append
        self._most: dict[str, int] = {}  # the highest index that each follower acknowledged
        self._states = WireStates()
        self.down: set[str] = set()

    def add(self, messages: Iterable[TakenMessage]) -> list[str]:
        """Add new messages. Return the names of those that a schedule can deliver."""
        new = []
        for one in messages:
            self._states.see(one)
            if one.target in self.down:
                continue
            if one.kind in ("MsgApp", "MsgHeartbeat") and one.term:
                self.leaders[one.source] = one.term
            if one.kind == "MsgAppResp" and one.index:
                self._acknowledged[one.source] = one.index
                self._most[one.source] = max(self._most.get(one.source, 0), one.index)
            channel = channel_of(one)
            if one.kind in _TIMERS and not self._beats:
                # A leader repeats the context of a waiting read with every tick.
                if not one.context or (channel, one.context, one.term) in self._asked:
                    continue
                self._asked.add((channel, one.context, one.term))
            name = self._names.of(one)
            self.channels.setdefault(channel, deque()).append(name)
            self._there.setdefault(name, deque()).append(one)
            new.append(name)
        self.came += new
        return new

    def state(self) -> str:
        """Return the hash of the current state (``WireStates.now``)."""
        return self._states.now([one for messages in self._there.values() for one in messages])

    def waiting(self) -> list[tuple[str, TakenMessage]]:
        """Return the name and the content of every waiting message, in the order in which they were sent."""
        there = [(name, one) for name, messages in self._there.items() for one in messages]
        return sorted(there, key=lambda pair: pair[1].message)

    def take(self, name: str) -> TakenMessage | None:
        """Remove and return the oldest waiting message of this name. None if there is none."""
        there = self._there.get(name)
        if not there:
            return None
        found = there.popleft()
        self.channels[channel_of(found)].remove(name)
        self._delivered.setdefault(name, found)
        return found

    def is_late(self, message: TakenMessage) -> bool:
        """Whether a newer message of the channel was delivered before. Must be called once for each delivery."""
        channel = channel_of(message)
        newest = self._newest[channel] = max(self._newest.get(channel, message.message), message.message)
        return message.message < newest

    def crashed(self, node: str) -> None:
        """Drop all waiting and new messages to a node, until ``started`` is called."""
        self.down.add(node)
        for name, one in self.waiting():
            if one.target == node:
                self.take(name)

    def started(self, node: str) -> None:
        """Accept messages to a node again."""
        self.down.discard(node)

    def like(self, name: str) -> str:
        """Return ``name`` if that message waits, else the name of the oldest waiting one of its kind and link."""
        return _like(name, [there for there, messages in self._there.items() if messages])

    def delivered_like(self, name: str) -> str:
        """Return ``name`` if ``delivered`` knows it, else the name of such a message of its kind and link."""
        return _like(name, list(self._delivered))

    def delivered(self, name: str) -> TakenMessage | None:
        """Return the first message of this name that ``take`` removed, or None."""
        return self._delivered.get(name)

    def heads(self, aside: Collection[str] = ()) -> dict[str, str]:
        """Return the name of the next message of each channel, without those in ``aside``."""
        next_ones = {
            channel: next((one for one in names if one not in aside), None) for channel, names in self.channels.items()
        }
        return {channel: name for channel, name in next_ones.items() if name is not None}

    def taken_back(self, nodes: int) -> bool:
        """Whether a majority had an entry that, by the followers' last responses, a majority no longer has."""
        followers = nodes // 2  # that make a majority with the leader
        most = sorted(self._most.values(), reverse=True)
        if len(most) < followers:
            return False
        committed = most[followers - 1]
        return sum(index >= committed for index in self._acknowledged.values()) < followers


def _like(name: str, names: Sequence[str]) -> str:
    kind = name.split(" ")[:3]
    return name if name in names else next((one for one in names if one.split(" ")[:3] == kind), name)
