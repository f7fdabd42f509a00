"""Packs each change of the nodes' logs, so that ``web/logs.js`` can draw them at any moment.

The changes have only numbers and the names of nodes, and neither keys nor values.
"""

from __future__ import annotations

import sqlite3
from itertools import accumulate, islice
from typing import Any

from raftmon.driver.analysis.account.record import RaftAccount
from raftmon.driver.analysis.logs.entry_terms import Spans
from raftmon.driver.analysis.logs.grid import NodeLog
from raftmon.driver.analysis.logs.reading import SLICE_NS, list_log_changes
from raftmon.driver.analysis.report.message_list import BLOCK_ROWS, pack_block
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import count_messages
from raftmon.setup.process.limits import uncollected
from raftmon.setup.util.numeric_order import sort_numerically

MAX_MESSAGES = 30_000  # they take about a second, which delays the end of a run
_SLICES = f"""
    SELECT time_ns / {SLICE_NS}, COUNT(*), MAX(kind = 'MsgSnap'), MAX(reject OR arrival NOTNULL)
    FROM messages GROUP BY 1
"""


def pack_logs(recording: Recording, raft: RaftAccount, zero_ns: int) -> dict[str, Any] | None:
    """Return the ``nodes``, the table of ``changes``, and the ``spans`` that it names by position. None without any.

    If there are too many messages, the changes hold only in some ``periods``, which are in microseconds.
    """
    with DamageGuard("the grid of logs"), uncollected():
        return _pack_changes(recording, raft, zero_ns)
    return None


def _pack_changes(recording: Recording, raft: RaftAccount, zero_ns: int) -> dict[str, Any] | None:
    slices = _choose_slices(recording, raft) if count_messages(recording.messages) > MAX_MESSAGES else None
    numbers: dict[Spans, int] = {}
    nodes: set[str] = set()
    blocks = []
    changes = list_log_changes(recording, slices)
    while rows := list(islice(changes, BLOCK_ROWS)):
        times_ns, logs = zip(*rows, strict=True)
        columns: dict[str, Any] = dict(zip(NodeLog._fields, zip(*logs, strict=True), strict=True))
        columns["spans"] = [numbers.setdefault(spans, len(numbers)) for spans in columns["spans"]]
        columns["microseconds"] = [(time_ns - zero_ns + 500) // 1000 for time_ns in times_ns]
        nodes.update(columns["node"])
        blocks.append(pack_block(columns, len(rows)))

    periods = [[(edge * SLICE_NS - zero_ns) // 1000 for edge in (each, each + 1)] for each in slices or ()]
    packed = {"nodes": sort_numerically(nodes), "changes": blocks, "spans": list(numbers), "periods": periods}
    return packed if blocks else None


def _choose_slices(recording: Recording, raft: RaftAccount) -> list[int]:
    """Return the last slice, those at and beside changes of roles and snapshots, and then others that fit."""
    rows = recording.messages.execute(_SLICES).fetchall()
    last = rows[-1][0]
    events = {role.latest_ns // SLICE_NS for role in raft.roles} | {
        number for number, _, has_snapshot, _ in rows if has_snapshot
    }

    def rank(row: sqlite3.Row) -> tuple[bool, ...]:
        number, _, _, is_troubled = row
        return number != last, number not in events, events.isdisjoint((number - 1, number + 1)), not is_troubled

    ranked = sorted(rows, key=rank)
    totals = accumulate(count for _, count, *_ in ranked)
    return sorted(row[0] for row, total in zip(ranked, totals, strict=True) if total <= MAX_MESSAGES or row[0] == last)
