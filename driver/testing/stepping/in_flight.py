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

from raftmon.driver.testing.stepping.steps import RelativeNames
from raftmon.monitor.control.client import TakenMessage
from raftmon.monitor.raft.message import LEADER_KINDS, STEADY_KINDS

LATELY_NS = 50_000_000
"""How long a message of a rare kind is part of the state."""
_FEW_BEHIND = 2
_MANY_BEHIND = 3
_LARGE_LAG = 10  # entries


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


class FaultInterval(NamedTuple):
    """The name of a fault, and when it began and ended (CLOCK_MONOTONIC)."""

    name: str
    start_ns: int
    stop_ns: int


def _classify_lag(value: int, furthest: int) -> int:
    """Return 0, 1, 2 (a few) or 3 (many)."""
    lag = furthest - value
    if lag <= 1:
        return lag
    return _FEW_BEHIND if lag < _LARGE_LAG else _MANY_BEHIND


def abstract(nodes: Iterable[ObservedNode], kinds: Iterable[str], faults: Iterable[str]) -> str:
    """Return a hash of the state. It is the same for states that differ only in the names of the nodes."""
    nodes = list(nodes)
    terms = sorted({node.term for node in nodes}, reverse=True)
    highest_commit = max((node.commit for node in nodes), default=0)
    highest_match = max((node.match for node in nodes), default=0)

    # Reduce each node to its role, the rank of its term, and roughly how far it lags. Sorting removes its identity.
    parts = sorted(
        (
            node.role,
            terms.index(node.term),
            _classify_lag(node.commit, highest_commit),
            _classify_lag(node.match, highest_match),
        )
        for node in nodes
    )
    text = repr((parts, sorted(set(kinds)), sorted(set(faults))))
    return hashlib.blake2b(text.encode(), digest_size=4).hexdigest()


def mark(record: sqlite3.Connection) -> Mark:
    """Return the current end of the message database."""
    tables = ("messages", "states")
    return Mark(*(record.execute(f"SELECT coalesce(max(rowid), 0) FROM {table}").fetchone()[0] for table in tables))


def states_since(record: sqlite3.Connection, since: Mark, faults: Sequence[FaultInterval] = ()) -> set[str]:
    """Return the hashes of all states of the cluster after ``since``. ``faults`` are those active at that time.

    Each recorded change of a node gives one state. It consists of the nodes of that Raft group, the rare kinds of
    messages just before the change, and the active faults.
    """
    placeholders = ", ".join("?" * len(STEADY_KINDS))
    rare_messages = record.execute(
        f"SELECT time_ns, kind FROM messages WHERE rowid > ? AND kind NOT IN ({placeholders}) ORDER BY time_ns",
        (since.messages, *STEADY_KINDS),
    ).fetchall()
    rare_times = [time_ns for time_ns, _kind in rare_messages]

    groups = _read_groups_at(record, since)
    changes = record.execute(
        "SELECT time_ns, grp, node, role, term, commit_index, match_index FROM states WHERE rowid > ? ORDER BY rowid",
        (since.states,),
    )

    hashes = set()
    for time_ns, group, node, *state in changes:
        nodes = groups.setdefault(group, {})
        nodes[node] = ObservedNode(*state)

        first = bisect.bisect_left(rare_times, time_ns - LATELY_NS)
        last = bisect.bisect_right(rare_times, time_ns)
        recent_kinds = [kind for _time_ns, kind in rare_messages[first:last]]
        active_faults = [fault.name for fault in faults if fault.start_ns <= time_ns <= fault.stop_ns]
        hashes.add(abstract(nodes.values(), recent_kinds, active_faults))
    return hashes


def _read_groups_at(record: sqlite3.Connection, position: Mark) -> dict[str, dict[str, ObservedNode]]:
    """Return each node's last state up to a position of the database, by Raft group and node."""
    rows = record.execute(
        "SELECT grp, node, role, term, commit_index, match_index FROM states "
        "WHERE rowid IN (SELECT max(rowid) FROM states WHERE rowid <= ? GROUP BY grp, node)",
        (position.states,),
    )
    groups: dict[str, dict[str, ObservedNode]] = {}
    for group, node, *state in rows:
        groups.setdefault(group, {})[node] = ObservedNode(*state)
    return groups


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

        if message.kind in LEADER_KINDS:
            role = "leader"
        elif message.kind in _CANDIDATES:
            role = "candidate"
        else:
            role = "follower"

        # Only appends and their responses reveal how long the sender's log is.
        match = message.index + message.entries if message.kind in _LOGS else before.match
        self._nodes[message.source] = ObservedNode(role, message.term, max(before.commit, message.commit), match)

    def now(self, waiting: Collection[TakenMessage]) -> str:
        """Return the hash of the state. It includes the kinds of waiting messages that are rare or of an older term."""
        newest_term = max((node.term for node in self._nodes.values()), default=0)
        old_kinds = {f"old {message.kind}" for message in waiting if 0 < message.term < newest_term}
        rare_kinds = {message.kind for message in waiting if message.kind not in STEADY_KINDS}
        return abstract(self._nodes.values(), old_kinds | rare_kinds, faults=())


_TIMERS = ("MsgHeartbeat",)


def channel_of(message: TakenMessage) -> str:
    """Return the name of a message's channel, which keeps the order: ``n1->n2``, with a star for etcd's appends."""
    return f"{message.source}->{message.target}{'*' if message.carrier == 'msgapp' else ''}"


class InFlightMessages:
    """The messages that were held and not yet delivered.

    ``channels`` has the names of each channel's messages, the oldest first. ``came`` has the names of all messages.
    ``down`` has the nodes that crashed. Unless ``beats``, periodic heartbeats are left out, as the executor can send
    them at any time.
    """

    def __init__(self, names: RelativeNames, *, beats: bool = False) -> None:
        self._names = names
        self._keeps_heartbeats = beats
        self.came: list[str] = []
        self.channels: dict[str, deque[str]] = {}
        self._waiting: dict[str, deque[TakenMessage]] = {}
        self._delivered: dict[str, TakenMessage] = {}
        self._newest: dict[str, int] = {}  # number of the newest delivered message of each channel
        self._seen_reads: set[tuple[str, str, int]] = set()
        self.leaders: dict[str, int] = {}  # the newest term in which each node was the leader
        self._acknowledged: dict[str, int] = {}  # the newest answer of each follower to an append
        self._highest_acknowledged: dict[str, int] = {}  # the highest index that each follower acknowledged
        self._states = WireStates()
        self.down: set[str] = set()

    def add(self, messages: Iterable[TakenMessage]) -> list[str]:
        """Add new messages. Return the names of those that a schedule can deliver."""
        names = []
        for message in messages:
            self._states.see(message)
            if message.target in self.down:
                continue

            self._track_sender(message)
            if self._skip_heartbeat(message):
                continue

            name = self._names.of(message)
            self.channels.setdefault(channel_of(message), deque()).append(name)
            self._waiting.setdefault(name, deque()).append(message)
            names.append(name)
        self.came += names
        return names

    def _track_sender(self, message: TakenMessage) -> None:
        """Note the term in which the sender is the leader, or the log index that it acknowledges as a follower."""
        sender = message.source
        if message.kind in ("MsgApp", "MsgHeartbeat") and message.term:
            self.leaders[sender] = message.term
        if message.kind == "MsgAppResp" and message.index:
            self._acknowledged[sender] = message.index
            self._highest_acknowledged[sender] = max(self._highest_acknowledged.get(sender, 0), message.index)

    def _skip_heartbeat(self, message: TakenMessage) -> bool:
        """Whether a message is a periodic heartbeat that schedules ignore. The first one for each read is kept."""
        if self._keeps_heartbeats or message.kind not in _TIMERS:
            return False

        # The context identifies a read that waits for confirmation. The leader repeats it with every heartbeat.
        read = (channel_of(message), message.context, message.term)
        if not message.context or read in self._seen_reads:
            return True
        self._seen_reads.add(read)
        return False

    def state(self) -> str:
        """Return the hash of the current state (``WireStates.now``)."""
        return self._states.now([message for messages in self._waiting.values() for message in messages])

    def waiting(self) -> list[tuple[str, TakenMessage]]:
        """Return the name and the content of every waiting message, in the order in which they were sent."""
        pairs = [(name, message) for name, messages in self._waiting.items() for message in messages]
        return sorted(pairs, key=lambda pair: pair[1].message)

    def take(self, name: str) -> TakenMessage | None:
        """Remove and return the oldest waiting message of this name. None if there is none."""
        queue = self._waiting.get(name)
        if not queue:
            return None
        message = queue.popleft()
        self.channels[channel_of(message)].remove(name)
        self._delivered.setdefault(name, message)
        return message

    def is_late(self, message: TakenMessage) -> bool:
        """Whether a newer message of the channel was delivered before. Must be called once for each delivery."""
        channel = channel_of(message)
        number = message.message  # ascends in the order of sending
        newest_delivered = max(self._newest.get(channel, number), number)
        self._newest[channel] = newest_delivered
        return number < newest_delivered

    def crashed(self, node: str) -> None:
        """Drop all waiting and new messages to a node, until ``started`` is called."""
        self.down.add(node)
        for name, message in self.waiting():
            if message.target == node:
                self.take(name)

    def started(self, node: str) -> None:
        """Accept messages to a node again."""
        self.down.discard(node)

    def similar_waiting(self, name: str) -> str:
        """Return ``name`` if that message waits, else the name of the oldest waiting one of its kind and link."""
        return _find_similar(name, [other for other, messages in self._waiting.items() if messages])

    def similar_delivered(self, name: str) -> str:
        """Return ``name`` if ``delivered`` knows it, else the name of such a message of its kind and link."""
        return _find_similar(name, list(self._delivered))

    def delivered(self, name: str) -> TakenMessage | None:
        """Return the first message of this name that ``take`` removed, or None."""
        return self._delivered.get(name)

    def next_messages(self, aside: Collection[str] = ()) -> dict[str, str]:
        """Return the name of the next message of each channel, without those in ``aside``."""
        next_messages = {}
        for channel, names in self.channels.items():
            for name in names:
                if name not in aside:
                    next_messages[channel] = name
                    break
        return next_messages

    def majority_lost_entry(self, nodes: int) -> bool:
        """Whether a majority had an entry that, by the followers' last responses, a majority no longer has."""
        followers_needed = nodes // 2  # that make a majority with the leader
        highest_indexes = sorted(self._highest_acknowledged.values(), reverse=True)
        if len(highest_indexes) < followers_needed:
            return False

        # The highest index that enough followers have ever acknowledged was committed.
        committed = highest_indexes[followers_needed - 1]
        followers_still_having_it = sum(index >= committed for index in self._acknowledged.values())
        return followers_still_having_it < followers_needed


def _find_similar(name: str, names: Sequence[str]) -> str:
    """Return ``name`` if it is among ``names``, else the first with its source, target and kind, else ``name``."""
    if name in names:
        return name
    link_and_kind = name.split(" ")[:3]
    return next((other for other in names if other.split(" ")[:3] == link_and_kind), name)
