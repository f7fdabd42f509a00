"""Checks the property ``sent_all`` on a complete recording: a node was sent every committed entry that it acknowledged.

A follower that acknowledges an entry has all entries before it (Ongaro 2014, section 3.5; for Zab Junqueira, Reed and
Serafini 2011, section III). So each committed entry up to there was sent to it, was covered by a snapshot, or was its
own. Entries that a node had before the recording began are assumed to be correct. An entry counts as sent whatever
happened to the message, and whenever it was sent, unless a snapshot came in between.
``ConformanceChecker.upholds_unsent`` verifies the premises.

Pure: ``Coverage`` gets the appends, snapshots and acknowledgements of one recording in their order.
"""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from raftmon.monitor.raft.conformance.rules import SENT_ALL
from raftmon.monitor.raft.database.reading import open_messages, read_message
from raftmon.monitor.raft.directory import Incarnations
from raftmon.monitor.raft.spans import Spans
from raftmon.monitor.raft.violations import Violation, Witness


class MissedEntries(NamedTuple):
    """Committed entries between ``first`` and ``last`` that a node was never sent, although it was sent later ones.

    ``entries`` is their number. ``message`` is the id of the message in which the node acknowledged the latest entry.
    """

    node: str
    first: int
    last: int
    entries: int
    message: int


@dataclass(slots=True)
class _Leadership:
    """The entries that the leader of one term sent to any node, and its commit index."""

    leader: str
    sent: Spans = field(default_factory=Spans)
    commit: int = 0


@dataclass(slots=True)
class _NodeCoverage:
    """What a node was sent and acknowledged. Its log is taken as correct up to ``known_from`` (None: not known yet)."""

    known_from: int | None = None
    received: Spans = field(default_factory=Spans)
    acked_index: int = 0
    ack_message: int = 0  # the id of that acknowledgement


class Coverage:
    """The coverage of one Raft group. Only the order of the messages matters, not their times."""

    def __init__(self) -> None:
        self._terms: dict[int, _Leadership] = {}
        self._nodes: dict[str, _NodeCoverage] = {}
        self.checked = 0

    def append(self, leader: str, follower: str, term: int, previous: int, first: int, last: int, commit: int) -> None:
        """Record that a leader sent the entries from ``first`` to ``last``, after that at ``previous`` (0: unknown).

        An entry may be a batch of records. Then ``first`` is its last record, and the others follow ``previous``.
        """
        first = min(first, previous + 1) if previous else first
        leadership = self._terms.get(term)
        if leadership is None:
            leadership = self._terms[term] = _Leadership(leader)
        leadership.sent.add(first, last)
        leadership.commit = max(leadership.commit, commit)

        node = self._nodes.get(follower)
        if node is None:
            node = self._nodes[follower] = _NodeCoverage()
        if node.known_from is None:
            node.known_from = previous or first - 1  # its log up to here is older than the recording
        node.received.add(first, last)

    def commits(self, term: int, commit: int) -> None:
        """Record a leader's commit index. It is ignored if the leader has sent no entries."""
        if (leadership := self._terms.get(term)) is not None and commit > leadership.commit:
            leadership.commit = commit

    def acknowledge(self, follower: str, index: int, message: int) -> None:
        """Record that a node acknowledged all entries up to ``index``."""
        node = self._nodes.setdefault(follower, _NodeCoverage())
        if index > node.acked_index:
            node.acked_index = index
            node.ack_message = message

    def snapshot(self, follower: str, index: int) -> Iterator[MissedEntries]:
        """Record that a node was sent a snapshot of all entries up to ``index``. Yield what it had missed before."""
        node = self._nodes.setdefault(follower, _NodeCoverage())
        yield from self._find_missed(follower, node)
        node.known_from = max(node.known_from or 0, index)

    def replaced(self, name: str) -> None:
        """Record that another node uses this name from now on, or that the node has other data."""
        self._nodes.pop(name, None)

    def missed(self) -> Iterator[MissedEntries]:
        """Yield what each node has missed at the end of the recording."""
        for name, node in self._nodes.items():
            yield from self._find_missed(name, node)

    def _find_missed(self, name: str, node: _NodeCoverage) -> Iterator[MissedEntries]:
        """Yield the committed entries that a node has acknowledged but was never sent, if there are any."""
        first = (node.known_from or 0) + 1
        last = min(node.acked_index, node.received.last)

        # Collect what other leaders sent to any node and committed, but this node did not receive.
        unsent_entries = Spans()
        for leadership in self._terms.values():
            if leadership.leader == name:
                continue
            for start, stop in leadership.sent.within(first, min(last, leadership.commit)):
                self.checked += 1
                for gap in node.received.lacking(start, stop):
                    unsent_entries.add(*gap)

        # A node has the entries that it sent as the leader.
        for leadership in self._terms.values():
            if leadership.leader == name:
                unsent_entries = unsent_entries.without(leadership.sent)

        if spans := list(unsent_entries.within(first, last)):
            count = sum(stop - start + 1 for start, stop in spans)
            yield MissedEntries(name, first=spans[0][0], last=spans[-1][1], entries=count, message=node.ack_message)


_MAX_MESSAGES = 5_000_000
"""The maximum number of messages to check. Reading them takes some seconds at the end of a run."""
# Most messages are of these kinds: by the index on kinds, SQLite would have to sort them.
_QUERY = """
    SELECT
        id, time_ns, kind, source, target, term, log_index, commit_index, first_index, last_index, snapshot_index, grp
    FROM messages NOT INDEXED WHERE kind IN ('MsgApp', 'MsgAppResp', 'MsgSnap') AND NOT reject ORDER BY id LIMIT ?
"""


def unsent(
    path: Path,
    renamed: Mapping[str, str],
    incarnations: Incarnations,
    upholds: Callable[[str, str, int], bool] = lambda _group, _node, _last_index: True,
) -> tuple[list[Violation], int]:
    """Check in a database that nodes were sent the committed entries that they acknowledged.

    Returns the violations and the number of checks. ``renamed`` maps ids to the names that nodes got later.
    ``upholds`` says whether the recording can prove that a node missed entries.
    """
    groups: defaultdict[str, Coverage] = defaultdict(Coverage)
    with open_messages(path) as connection:
        gaps = list(_feed(connection, groups, renamed, incarnations))  # those found at snapshots
        gaps += [(name, missed) for name, group in groups.items() for missed in group.missed()]
        proven = [(group, missed) for group, missed in gaps if upholds(group, missed.node, missed.last)]
        violations = [_violation(connection, group, missed) for group, missed in proven]
    return violations, sum(group.checked for group in groups.values())


def continuous(ranges: Mapping[tuple[str, str | None], tuple[int, int]], renamed: Mapping[str, str]) -> bool:
    """Whether the entries that each node was sent have no gap.

    ``ranges`` maps (group, receiver) to (index before the first entry, index of the last). A node that was ``renamed``
    has one range under each name, and these must join.
    """
    reached: dict[tuple[str, str | None], int] = {}
    for (group, name), (previous_index, last) in ranges.items():
        receiver = group, renamed.get(name or "", name)
        if previous_index > reached.get(receiver, previous_index):
            return False
        reached[receiver] = max(last, reached.get(receiver, last))
    return True


def _feed(
    connection: sqlite3.Connection,
    groups: Mapping[str, Coverage],
    renamed: Mapping[str, str],
    incarnations: Incarnations,
) -> Iterator[tuple[str, MissedEntries]]:
    """Pass each group its messages, and yield what a node had missed when it was sent a snapshot."""
    cursor = connection.cursor()
    cursor.row_factory = None
    replacements = incarnations.began()  # (time, name) of nodes that were replaced, oldest first
    for row in cursor.execute(_QUERY, (_MAX_MESSAGES,)):
        message_id, time_ns, kind, source, target, term, index, commit, first, last, snapshot, name = row
        while replacements and replacements[0][0] <= time_ns:
            _, replaced_node = replacements.pop(0)
            for group in groups.values():
                group.replaced(replaced_node)
        if source is None or target is None:
            continue

        group = groups[name]
        target = renamed.get(target, target)
        if kind == "MsgAppResp":
            if index:
                group.acknowledge(renamed.get(source, source), index, message_id)
        elif kind == "MsgSnap":
            # Some systems name no index. The snapshot has at most what is committed.
            for missed in group.snapshot(target, snapshot or commit):
                yield name, missed
        elif first:  # an append with entries
            group.append(renamed.get(source, source), target, term, index, first, last, commit)
        else:
            group.commits(term, commit)


def _violation(connection: sqlite3.Connection, group: str, missed: MissedEntries) -> Violation:
    """Return the violation, with the append that sent the first missed entry elsewhere and the acknowledgement."""
    first = connection.execute(
        "SELECT * FROM messages WHERE kind = 'MsgApp' AND grp = ? AND first_index <= ? AND last_index >= ? LIMIT 1",
        (group, missed.first, missed.first),
    ).fetchone()
    ack = read_message(connection, missed.message)

    span = (
        _format_index(missed.first)
        if missed.entries == 1
        else f"{_format_index(missed.first)} to {_format_index(missed.last)}"
    )
    entries = "a committed entry" if missed.entries == 1 else f"{missed.entries:,} committed entries"
    acknowledged = _format_index(ack["log_index"])
    sentence = f"{missed.node} was never sent {entries} ({span}), nor a snapshot, and acknowledged {acknowledged}"

    witnesses = [] if first is None else [_witness(first)]
    witnesses.append(_witness(ack)._replace(source=missed.node))  # the row may have an earlier name of the node
    return Violation(SENT_ALL, sentence, tuple(witnesses), group)


def _format_index(index: int) -> str:
    """Format an index as its system writes it: ZooKeeper's zxids are hexadecimal."""
    return hex(index) if index >> 32 else str(index)


def _witness(row: sqlite3.Row) -> Witness:
    span = f", {row['entries']} entries {_format_index(row['first_index'])}.." if row["first_index"] else ""
    index = f", index {_format_index(row['log_index'])}" if row["log_index"] else ""
    sentence = f"{row['kind']} {row['source']}->{row['target']} term {row['term']}{index}{span}"
    return Witness(row["time_ns"], row["first_packet"], row["last_packet"], sentence, row["source"], row["term"])
