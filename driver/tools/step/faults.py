"""The own time of a session's cluster: its faults, and its records without the pauses.

Each fault starts at a time of the cluster's own clock, or at a message that triggers it.

Only faults that begin and end at one moment are possible. Others, such as a slow disk, a wrong clock or a delay in the
monitor, would continue while the cluster is stopped.

When the session ends, the times of all records are rewritten as if the cluster had never been stopped. The verdict,
report, timeline, latencies and Wireshark then need no special case for pauses.
"""

from __future__ import annotations

import contextlib
import math
import sqlite3
import struct
from bisect import bisect_right
from collections.abc import Callable, Collection, Sequence
from itertools import accumulate
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import orjson

from raftmon.driver.run.cluster.leadership import WIRE, LeaderSeen
from raftmon.driver.run.faults.base import Target
from raftmon.driver.run.faults.injector import Injection
from raftmon.driver.run.faults.links import Cut, MessageFault, Partition
from raftmon.driver.run.faults.nodes import KillFault, KillN, PauseFault, Restart
from raftmon.driver.run.faults.registry import fault_kind, make_fault
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.faults.worker import FaultWorkers
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import read_wall_offset_ns
from raftmon.monitor.raft.database.location import locate_messages
from raftmon.monitor.raft.database.times import convert_message_times
from raftmon.monitor.stored_counters import COUNTERS_FILE
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole, written_whole

_FREEZABLE_FAULTS = (Cut, Partition, MessageFault, KillFault, KillN, Restart, PauseFault)


def check_faults(planned: Sequence[PlannedFault], nodes: tuple[str, ...]) -> None:
    """Raise InputError for the first fault that would continue while the cluster is stopped."""
    for fault in planned:
        kind = fault_kind(fault.name, nodes)
        if type(make_fault(fault.name, fault.options, nodes)) not in _FREEZABLE_FAULTS or kind.client_traffic:
            raise InputError(
                f"--fault {fault.name}: it would go on while the cluster stands still; raftmon step has partitions, "
                "cut, hold-messages, lose-messages, and what kills, pauses or restarts nodes"
            )


class _RunningFault(NamedTuple):
    """An active fault, and the cluster's time at which it ends."""

    injection: Injection
    until_ns: int


class SessionFaults(FaultWorkers):
    """Executes the faults of a session, without threads. Times are the cluster's own, in ns.

    ``leader`` returns the leader or None. It is known from the messages, so no node is queried.
    """

    def __init__(
        self, target: Target, planned: Sequence[PlannedFault], seed: str, leader: Callable[[], str | None]
    ) -> None:
        self._announcements: list[str] = []
        super().__init__(target, planned, seed, self._announcements.append, have_threads=False)
        self._get_leader = leader
        self._waiting: list[PlannedFault] = []  # not begun yet
        self._running: list[_RunningFault] = []
        self._zero_ns = 0  # the time from which the faults' start times count
        self._hurried.set()  # do not wait for recovery after a fault, because a stopped cluster cannot recover

    def find_leader(self) -> LeaderSeen | None:
        node = self._get_leader()
        return None if node is None else LeaderSeen(node, 0, WIRE)

    def begin(self, at_ns: int) -> None:
        """Schedule all faults again. Their start times count from ``at_ns``."""
        self._waiting = list(self._planned)
        self._zero_ns = at_ns

    @property
    def triggers(self) -> list[str]:
        """Return the triggers of the faults that have not begun."""
        return [planned.when for planned in self._waiting if planned.when is not None]

    @property
    def paused(self) -> Collection[str]:
        """Return the nodes that a fault pauses. They stay stopped when the cluster continues."""
        pauses = (injection for injection, _ in self._running if isinstance(injection.fault, PauseFault))
        return {node for pause in pauses for node in pause.record.nodes}

    def act(self, now_ns: int, fired: str | None = None) -> list[str]:
        """End and begin the faults that are due, or that waited for trigger ``fired``. Describe each new one."""
        self._heal_all(now_ns)
        # Each fault that begins appends its description to this list.
        self._announcements.clear()
        for planned in list(self._waiting):
            if self._is_due(planned, now_ns, fired):
                self._waiting.remove(planned)
                self._begin_fault(planned, now_ns)
        return list(self._announcements)

    def _is_due(self, planned: PlannedFault, now_ns: int, fired: str | None) -> bool:
        """Whether a fault's time or trigger has come, and there is a leader if the fault needs one."""
        if planned.when is None and now_ns - self._zero_ns < planned.start_s * 1e9:
            return False
        if planned.when is not None and planned.when != fired:
            return False

        needs_leader = fault_kind(planned.name, self._names).asks_for_leader(planned.options)
        return not needs_leader or self._get_leader() is not None

    def _begin_fault(self, planned: PlannedFault, now_ns: int) -> None:
        """Inject a fault, record it, and note when it has to be healed."""
        record = self._make_record(planned)
        injection = self._injector.prepare(self.make(planned), record)
        self.records.append(record)

        duration_ns = round((planned.stop_s - planned.start_s) * 1e9)
        self._running.append(_RunningFault(injection, until_ns=now_ns + duration_ns))
        with self._recording_errors(record):
            self._start(injection, self._planned.index(planned))

    def heal(self) -> None:
        """End all active faults, and cancel those that have not begun."""
        self._waiting.clear()
        self._heal_all()

    def _heal_all(self, until_ns: float = math.inf) -> None:
        for running in [running for running in self._running if running.until_ns <= until_ns]:
            self._running.remove(running)
            self._heal(running.injection)


_LINES = ("history.jsonl", "events.jsonl")
_PACKET_BLOCK = 6  # an enhanced packet block of pcapng
_BLOCK_HEADER = struct.Struct("<5I")
_STAMP_AT = 12  # offset of the time in this block, in two halves
_TIMES = "_ns"  # how the name of a time ends
_WALL_NS = 1 << 60  # times since boot are less, those since 1970 more


def own_time(pauses: Sequence[tuple[int, int]]) -> Callable[[int], int]:
    """Return a function from CLOCK_MONOTONIC to the cluster's time, in ns. ``pauses`` are (begin, end), in order."""
    begins = [begin for begin, _ in pauses]
    paused_before = [0, *accumulate(end - begin for begin, end in pauses)]

    def to_own_time(time_ns: int) -> int:
        """Return a time minus all pauses before it. ``paused_before[n]`` is the total length of the first n pauses."""
        pauses_begun = bisect_right(begins, time_ns)
        if not pauses_begun:
            return time_ns

        begin, end = pauses[pauses_begun - 1]
        if time_ns < end:  # during a pause, the time stays at its beginning
            return begin - paused_before[pauses_begun - 1]
        return time_ns - paused_before[pauses_begun]

    return to_own_time


def remove_pauses(folder: Path, pauses: Sequence[tuple[int, int]]) -> None:
    """Remove the pauses from all times in a run's folder. Its monitor must have ended."""
    if not pauses:
        return

    convert = own_time(pauses)
    for name in _LINES:
        path = folder / name
        if path.exists():
            with written_whole(path) as partial, path.open("rb") as lines, partial.open("wb") as out:
                out.writelines(orjson.dumps(convert_times(orjson.loads(line), convert)) + b"\n" for line in lines)

    if counters := Recording.open(folder).counters:
        # The monitor's freezes of the nodes were these pauses.
        counters = msgspec.structs.replace(
            counters, node_acts=[act for act in counters.node_acts if act.what != "frozen"]
        )
        moved = convert_times(msgspec.json.decode(msgspec.json.encode(counters)), convert)
        write_whole(folder / COUNTERS_FILE, msgspec.json.format(msgspec.json.encode(moved)))

    if locate_messages(folder).exists():
        offset_ns = _move_messages(locate_messages(folder), convert)
        _move_packets(folder / "packets.pcapng", convert, offset_ns)


def convert_times(value: Any, convert: Callable[[int], int], name: str = "") -> Any:
    """Return a JSON value with all monotonic times converted. ``name`` is the key of ``value`` in its object."""
    if isinstance(value, dict):
        return {key: convert_times(member, convert, key) for key, member in value.items()}
    if isinstance(value, list):
        return [convert_times(element, convert, name) for element in value]

    is_monotonic_time = name.endswith(_TIMES) and type(value) is int and value < _WALL_NS
    return convert(value) if is_monotonic_time else value


def _move_messages(path: Path, convert: Callable[[int], int]) -> int:
    """Convert the times of the message database. Return the offset from its times to wall time, in ns."""
    with contextlib.closing(sqlite3.connect(path)) as record, record:
        record.row_factory = sqlite3.Row
        convert_message_times(record, convert)
        return read_wall_offset_ns(record)


def _move_packets(path: Path, convert: Callable[[int], int], offset_ns: int) -> None:
    """Convert each packet's time in a pcapng file, in place. ``offset_ns`` is wall time minus monotonic time."""
    block_offset = 0
    with path.open("r+b") as packets:
        while len(header := packets.read(_BLOCK_HEADER.size)) == _BLOCK_HEADER.size:
            kind, length, _interface, high, low = _BLOCK_HEADER.unpack(header)
            if kind == _PACKET_BLOCK:
                wall_ns = high << 32 | low  # pcapng stores the time in two 32-bit halves
                stamp = convert(wall_ns - offset_ns) + offset_ns
                packets.seek(block_offset + _STAMP_AT)
                packets.write(struct.pack("<II", stamp >> 32, stamp & 0xFFFFFFFF))
            block_offset += length
            packets.seek(block_offset)
