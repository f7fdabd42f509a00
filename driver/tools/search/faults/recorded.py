"""Reads the faults that took place in a run, and finds messages that can trigger them instead of a time."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass, replace

from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.message import STEADY_KINDS
from raftmon.setup.errors import RaftmonError

_LOOK_BACK_NS = 2_000_000_000
_MAX_RARE_MESSAGES = 2
_MIN_FAULT_S = 0.05
_COUNT_OF_KIND = "SELECT count(*) FROM messages WHERE kind = ? AND time_ns BETWEEN ? AND ?"
_NEWEST_MESSAGES = (
    "SELECT kind, source, target FROM messages WHERE time_ns BETWEEN ? AND ? AND source IS NOT NULL "
    "AND target IS NOT NULL AND {condition} GROUP BY kind, source, target ORDER BY max(time_ns) DESC LIMIT ?"
)


@dataclass(frozen=True, slots=True)
class _PrecedingMessage:
    """A message shortly before a fault. It was the ``nth`` of its kind on all links."""

    kind: str
    source: str
    target: str
    nth: int


def recorded_faults(config: RunConfig, results: Results) -> list[tuple[PlannedFault, FaultRecord]]:
    """Return the faults that took place, each with its record in the results. Second 0 is the first operation."""
    began_ns = results.began_ns
    if began_ns is None:
        return []

    records = [record for record in results.faults if record.did and record.has_begun]
    return [(_plan_again(record, began_ns, config.duration_s), record) for record in records]


def _plan_again(record: FaultRecord, began_ns: int, duration_s: float) -> PlannedFault:
    """Return a fault with the times and the node that its record in a run's results has."""
    start_s = max(0.0, ((record.requested_ns or record.start_ns) - began_ns) / 1e9)
    stop_s = duration_s if record.stop_ns is None else (record.stop_ns - began_ns) / 1e9
    if record.when:  # its times count from the trigger
        stop_s -= start_s
        start_s = 0.0
    stop_s = max(min(stop_s, duration_s), start_s + _MIN_FAULT_S)

    name = record.name
    options = dict(record.options)
    nodes = record.nodes
    if len(nodes) == 1:  # replace a random choice with the node that was chosen
        if name.endswith("-one"):
            name = f"{name.removesuffix('-one')}-{nodes[0]}"
        options = {key: nodes[0] if value in ("one", "follower") else value for key, value in options.items()}

    return PlannedFault(name, round(start_s, 3), round(stop_s, 3), options, record.when)


def trigger_variants(folder: RunFolder, fault: PlannedFault, record: FaultRecord) -> Iterator[PlannedFault]:
    """Yield variants of a fault that wait for a message instead of a time, at most three.

    The messages are the newest rare ones of the 2 s before the fault, and then the newest one of any kind. The
    ``record`` is that of the fault in the run in ``folder``.
    """
    if fault.when is not None:
        return
    for message in _find_preceding_messages(folder, record, began_ns=0):
        yield _with_trigger(fault, f"{message.source}->{message.target} {message.kind}")


def with_nth_trigger(folder: RunFolder, fault: PlannedFault, record: FaultRecord, began_ns: int) -> PlannedFault | None:
    """Return the fault with a trigger: the message that preceded it, counted from the first operation.

    This is the newest rare message of the last 2 s, or else an append. It may be on any link, because another node may
    be the leader next time. Returns None if there was no message.
    """
    for message in _find_preceding_messages(folder, record, began_ns):
        if message.nth == 1:
            return _with_trigger(fault, message.kind)
        if message.nth > 1:
            return _with_trigger(fault, f"{message.kind} nth {message.nth}")
    return None


def _with_trigger(fault: PlannedFault, when: str) -> PlannedFault:
    return replace(fault, start_s=0.0, stop_s=fault.stop_s - fault.start_s, when=when)


def _find_preceding_messages(folder: RunFolder, record: FaultRecord, began_ns: int) -> list[_PrecedingMessage]:
    """Return the newest rare messages before a fault, then the newest of all. ``nth`` counts from ``began_ns``."""
    start_ns = record.requested_ns
    if start_ns is None:
        return []

    window = (start_ns - _LOOK_BACK_NS, start_ns)
    steady_kinds = ", ".join(f"'{kind}'" for kind in STEADY_KINDS)
    rare_query = _NEWEST_MESSAGES.format(condition=f"kind NOT IN ({steady_kinds})")
    any_query = _NEWEST_MESSAGES.format(condition="TRUE")

    messages = []
    try:
        with open_messages(folder.path) as database:
            newest = database.execute(rare_query, (*window, _MAX_RARE_MESSAGES)).fetchall()
            newest += database.execute(any_query, (*window, 1)).fetchall()
            for kind, source, target in newest:
                (count,) = database.execute(_COUNT_OF_KIND, (kind, began_ns, start_ns)).fetchone()
                messages.append(_PrecedingMessage(kind, source, target, nth=count))
    except (RaftmonError, sqlite3.Error):  # the run has no readable messages
        return []
    return messages
