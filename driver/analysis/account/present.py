"""Reads the end of a live run's account, quickly enough for every frame of a screen.

Raft's order shows which role of a node is its last, even if messages waited. So this needs no packets and no dates.
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterable
from typing import NamedTuple

from raftmon.driver.analysis.account.reading import read_raft
from raftmon.driver.analysis.account.record import Role
from raftmon.driver.storage.fault_record import CutPeriod
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.query import cluster_now
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.numeric_order import sort_numerically

_MESSAGES_PER_NODE = 1000
_COPY_NEWEST = "INSERT INTO newest SELECT * FROM messages WHERE +grp = ? AND +source = ? ORDER BY id DESC LIMIT ?"
_ANSWER = """
    SELECT 1 FROM messages WHERE time_ns > ? AND +source = ? AND +kind IN ('MsgAppResp', 'MsgHeartbeatResp')
        AND delivered IS NOT 0 LIMIT 1
"""
_UNACKNOWLEDGED = """
    SELECT 1 FROM messages WHERE time_ns BETWEEN ?1 AND ?2 AND +source IN (?3, ?4) AND +target IN (?3, ?4)
        AND arrival = 'unknown' LIMIT 1
"""


class PresentNode(NamedTuple):
    """The last that is known of a node in a Raft group. If it ``is_down``, ``role`` is the one that it had before."""

    group: str
    name: str
    role: Role
    term: int
    is_down: bool
    commit: int
    match: int
    last_seen_ns: int | None  # of its messages
    is_in_busiest_group: bool = True


def read_present(recording: Recording) -> list[PresentNode]:
    """Return the nodes of each group, in the order of their names. Raises InputError if the messages cannot be read."""
    with contextlib.closing(recording.open_messages()) as wire:
        groups = cluster_now(wire)
        samples = {(group, name): sample for group in groups for name, sample in groups[group]["nodes"].items()}
        _hide_older_messages(wire, samples)
        last_seen_ns = dict(wire.execute("SELECT source, MAX(time_ns) FROM messages GROUP BY source").fetchall())
        raft = read_raft(wire, None, recording.log)

    roles = group_pairs(((change.group, change.node), change) for change in raft.roles)

    nodes = []
    for (group, name), sample in sort_numerically(samples.items()):
        own = roles.get((group, name), [])
        last = next((each for each in reversed(own) if each.role is not Role.DOWN), None)
        node = PresentNode(
            group,
            name,
            role=Role.UNKNOWN if last is None else last.role,
            term=sample["term"] if last is None else last.term,
            is_down=bool(own) and own[-1].role is Role.DOWN,
            commit=sample["commit"],
            match=sample["match"],
            last_seen_ns=last_seen_ns.get(name),
            is_in_busiest_group=group == raft.group,
        )
        nodes.append(node)
    return nodes


def describe_absence(recording: Recording, node: str, leader: str, cut: CutPeriod) -> str:
    """Return that a node has answered no leader since a cut or a halt ended, and why. Empty if it has answered."""
    wire = recording.messages
    if wire.execute(_ANSWER, (cut.stop_ns, node)).fetchone():
        return ""
    if cut.ends == {node}:
        return "runs again, and has not answered yet"
    is_in_backoff = wire.execute(_UNACKNOWLEDGED, (cut.start_ns, cut.stop_ns, node, leader)).fetchone()
    return "has not reconnected yet" + (" (TCP's backoff)" if is_in_backoff else "")


def _hide_older_messages(wire: sqlite3.Connection, senders: Iterable[tuple[str, str]]) -> None:
    """Let a connection see only the newest messages of each (group, node), however long ago it sent them."""
    wire.execute("CREATE TEMP TABLE newest AS SELECT * FROM messages LIMIT 0")
    wire.executemany(_COPY_NEWEST, [(group, node, _MESSAGES_PER_NODE) for group, node in senders])
    wire.execute("CREATE INDEX newest_by_id ON newest (id)")
    wire.execute("DROP VIEW IF EXISTS temp.messages")  # of an older format
    wire.execute("CREATE TEMP VIEW messages AS SELECT * FROM newest")
