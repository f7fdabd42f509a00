"""Faults of clocks: a node's wall clock jumps, drifts, or jumps back and forth while the node runs.

They change what the node reads, in its own memory (``setup/process/clocks.py``), and not the machine's clock. A node
that is killed and restarted during the fault gets the same clock.

- Wall clock: a system that uses it for ordering or expiry may misbehave. Raft does not read it. The heal corrects it.
- Monotonic clock (``clock=monotonic`` or ``both``): timers and leases expire early. Programs rely on this clock never
  going back, so after the heal it stays ahead until the node is restarted.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random

from raftmon.adapters.capabilities import NodeClock
from raftmon.driver.run.cluster.acts import note_act
from raftmon.driver.run.faults.base import Effect, OnNodes, Receipt, Target, Unavailable
from raftmon.setup.process.clocks import ClockError, ShiftedClocks, why_not_clocks
from raftmon.setup.util.events import ClockShifted
from raftmon.setup.util.mechanisms import Mechanism

CLOCKS = ("wall", "monotonic", "both")
_TICK_S = 0.02
_ASK_S = 2.0
_REMEMBERED = 100
_TOLERANCE_S = 1.6  # an HTTP date has a resolution of one second


class ClockFault(OnNodes):
    """Shifts the clocks of the selected nodes by ``offset_s(seconds since the start)``, which may be negative.

    In addition, they gain ``rate`` of the time that goes by.
    """

    mechanisms = (Mechanism.CLOCK,)

    def __init__(
        self,
        name: str,
        node: str,
        offset_s: Callable[[float], float],
        words: str,
        clock: str = "wall",
        rate: float = 0.0,
    ) -> None:
        super().__init__(name, node)
        self._offset_s = offset_s
        self._rate = rate
        self._logged_step_s: float | None = None
        self._description = words
        self._clock = clock
        self._nodes: tuple[str, ...] = ()
        self._clocks: dict[int, ShiftedClocks] = {}
        self._started_s = 0.0
        # Several are kept, because a strobe may change between a request for the time and its response.
        self._recent_offsets_s: deque[float] = deque(maxlen=_REMEMBERED)
        self._lock = threading.Lock()
        self._failure: ClockError | None = None

    def available(self, target: Target) -> str | None:
        """See ``Fault``. The machine must support shifted clocks, and the cluster must have nodes."""
        return super().available(target) or why_not_clocks()

    def start(self, target: Target, random: Random) -> Effect:
        """Shift the clocks. A thread maintains the shift. Raises Unavailable if a node's clocks cannot be shifted."""
        self._nodes = self._select_alive(target, random)
        self._started_s = note_act() / 1e9
        try:
            self._apply(target)
        except ClockError as error:
            raise Unavailable(str(error)) from error
        self._background.repeat(_TICK_S, partial(self._maintain_shift, target))
        return self._describe_effect(self._nodes, f"{self._clock} clock of ", f": {self._description}")

    def _apply(self, target: Target) -> None:
        """Write the current offset into every process of the nodes, including new ones."""
        with self._lock:
            elapsed_s = time.monotonic() - self._started_s
            step_s = self._offset_s(elapsed_s)
            offset_s = step_s + elapsed_s * self._rate
            self._recent_offsets_s.append(offset_s)
            offset_ns = int(offset_s * 1e9)
            wall_ns = 0 if self._clock == "monotonic" else offset_ns
            monotonic_ns = 0 if self._clock == "wall" else offset_ns

            for node in self._nodes:
                for pid in target.processes(node):
                    if pid not in self._clocks:
                        self._clocks[pid] = ShiftedClocks(pid)
                    self._clocks[pid].shift(wall_ns, monotonic_ns)

            if self._clock != "monotonic" and step_s != self._logged_step_s:
                self._logged_step_s = step_s
                self._log_shift(target, wall_ns, self._rate)

    def _log_shift(self, target: Target, offset_ns: int, rate: float) -> None:
        """Record what is needed to read the times in the nodes' logs."""
        event = ClockShifted(nodes=list(self._nodes), offset_ns=offset_ns, rate=rate)
        for node in self._nodes:
            for path in target.folder.node(node).glob("*.log"):
                with contextlib.suppress(OSError):  # the server has just rotated it
                    event.log_bytes[f"{node}/{path.name}"] = path.stat().st_size
        target.log.record(event)

    def _maintain_shift(self, target: Target) -> None:
        try:
            self._apply(target)
            self._failure = None
        except ClockError as error:  # a process that is starting or ending; reported if it persists
            self._failure = error

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the nodes' time, as reported or in their memory, is shifted."""
        if self._failure is not None:
            return Receipt("mismatch", str(self._failure))

        # A node reports only its wall clock.
        node_clock = target.capability(NodeClock) if self._clock != "monotonic" else None
        receipts = [self._check_node(target, node, node_clock) for node in self._nodes]
        has_mismatch = any(receipt.verdict == "mismatch" for receipt in receipts)
        return Receipt("mismatch" if has_mismatch else "confirmed", "; ".join(receipt.sentence for receipt in receipts))

    def _check_node(self, target: Target, node: str, node_clock: NodeClock | None) -> Receipt:
        """Return the receipt for one node, from the time that it reports, or else from its memory."""
        if node not in target.alive():
            return Receipt("inconclusive", f"{node} is down")

        reported_s = None if node_clock is None else node_clock.node_time(target.topology.host(node), _ASK_S)
        if reported_s is None:
            return self._check_memory(target, node)

        ahead_s = reported_s - time.time()
        is_shifted = any(abs(ahead_s - applied_s) <= _TOLERANCE_S for applied_s in list(self._recent_offsets_s))
        node_time = time.strftime("%H:%M:%S", time.gmtime(reported_s))
        real_time = time.strftime("%H:%M:%S", time.gmtime())
        sentence = f"{node} said it was {node_time} when it was {real_time} (UTC)"
        return Receipt("confirmed" if is_shifted else "mismatch", sentence)

    def _check_memory(self, target: Target, node: str) -> Receipt:
        """Return a receipt that is confirmed if every process of the node has a shift in its memory."""
        shifts_s = [self._read_shift_s(pid) for pid in target.processes(node)]
        is_shifted = bool(shifts_s) and None not in shifts_s
        ahead = ", ".join(f"{shift_s:+.3f} s" for shift_s in shifts_s if shift_s is not None)
        sentence = f"{node} reads {ahead or 'the time unchanged'} (by its memory; it was not asked)"
        return Receipt("confirmed" if is_shifted else "mismatch", sentence)

    def _read_shift_s(self, pid: int) -> float | None:
        """Return how far a process's clock is shifted, or None if it is not shifted or cannot be read."""
        clocks = self._clocks.get(pid)
        try:
            shifts_ns = clocks.reads_shifted() if clocks is not None else None
        except ClockError:
            return None
        if shifts_ns is None:
            return None

        wall_ns, monotonic_ns = shifts_ns
        return (monotonic_ns if self._clock == "monotonic" else wall_ns) / 1e9

    def stop(self, target: Target) -> None:
        """Correct the wall clocks. Monotonic clocks stay ahead."""
        try:
            self._background.end()
        finally:
            self._restore(target)

    def _restore(self, target: Target) -> None:
        for pid, clocks in list(self._clocks.items()):
            if self._clock == "wall":
                clocks.restore()
            elif any(pid in target.processes(node) for node in self._nodes):
                # A monotonic clock must never go back, so it keeps its shift.
                _wall_ns, monotonic_ns = clocks.reads_shifted() or (0, 0)
                clocks.shift(0, monotonic_ns)
            del self._clocks[pid]
        if self._logged_step_s is not None:
            self._logged_step_s = None
            self._log_shift(target, 0, 0.0)
