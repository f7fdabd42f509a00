"""Faults on processes: nodes are killed, restarted, paused or throttled, and clients paused.

``throttle`` leaves nodes a share of the CPU time, and ``stutter`` pauses them at random. With a control group's quota,
all threads run until the node has used its share of each period of 0.1 s, and then wait. The node is slow throughout.
That needs root, or a delegated group: v2 an ancestor of this process's group that delegates the controller ``cpu``
(systemd: ``Delegate=cpu``), v1 the hierarchy of ``cpu``.

Elsewhere, SIGSTOP and SIGCONT in turn simulate a machine whose CPU is taken away for some time (a noisy neighbour, a
virtual machine with steal time), however little the node needs.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

from raftmon.adapters.raft_traits import find_stop_grace_s
from raftmon.driver.run.faults.base import Effect, OnNodes, Receipt, Target, Unavailable, select
from raftmon.setup.errors import InputError
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.waiting import until


class NodeFault(OnNodes):
    """Base class of faults on the processes of nodes."""

    instant_receipt = True

    def __init__(self, name: str, node: str) -> None:
        super().__init__(name, node)
        self._affected: list[str] = []

    def available(self, target: Target) -> str | None:
        """See ``Fault``. The cluster must have enough nodes for the selector."""
        count = len(target.topology.nodes)
        if self._selector == "minority" and 0 < count < 3:
            return f"a cluster of {count} has no minority that it can lose"
        if self._selector == "follower" and count == 1:
            return "a cluster of one node has no follower"
        return super().available(target)


def _receipt_of_nodes(nodes: Sequence[str], verb: str, running: Sequence[str], effect: str) -> Receipt:
    """Return the receipt of a fault that should keep ``nodes`` from running, of which ``running`` do run."""
    if not nodes:
        return Receipt("inconclusive", f"no node was {verb}")
    if running:
        return Receipt("mismatch", f"{', '.join(running)} ran although {verb}")
    return Receipt("confirmed", f"{', '.join(nodes)} {effect} until the heal")


class KillFault(NodeFault):
    """Kills nodes with SIGKILL. They restart on their own data when the fault ends.

    ``host`` is that of ``Target.kill``.
    """

    mechanisms = (Mechanism.KILL,)
    verb = "killed"

    def __init__(self, name: str, node: str, *, host: bool | None = None) -> None:
        super().__init__(name, node)
        self._kills_host = host

    def _choose_nodes(self, target: Target, random: Random) -> Sequence[str]:
        return select(self._selector, target, random)

    def start(self, target: Target, random: Random) -> Effect:
        """Kill the selected nodes that are alive."""
        nodes = self._choose_nodes(target, random)
        for node in nodes:
            if node in target.alive():
                self._affected.append(node)
                self._end(target, node)
        if not self._affected:
            return Effect(f"{self.verb} no node, because {', '.join(nodes)} had no process")
        return self._describe_effect(self._affected, f"{self.verb} ")

    def _end(self, target: Target, node: str) -> None:
        target.kill(node, host=self._kills_host)

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the nodes have no processes."""
        running = [node for node in self._affected if node in target.alive()]
        return _receipt_of_nodes(self._affected, verb=self.verb, running=running, effect="had no process")

    def stop(self, target: Target) -> None:
        """Restart every node that was killed."""
        while self._affected:
            target.start(self._affected[-1])
            self._affected.pop()


class StopFault(KillFault):
    """Ends nodes in turn with SIGTERM, as an operator does. They restart on their own data when the fault ends."""

    verb = "stopped"

    def _end(self, target: Target, node: str) -> None:
        target.stop(node, find_stop_grace_s(target.adapter))


class KillN(KillFault):
    """Kills the first ``count`` nodes in the topology's order, as reckon's ``kill-n`` does."""

    def __init__(self, name: str, count: int, *, host: bool | None = None) -> None:
        super().__init__(name, f"the first {count}", host=host)
        self._count = count

    def available(self, target: Target) -> str | None:
        """See ``Fault``. The cluster must have at least ``count`` nodes."""
        nodes = len(target.topology.nodes)
        return f"{self.name} shall kill {self._count} nodes; this cluster has {nodes}" if nodes < self._count else None

    def _choose_nodes(self, target: Target, _random: Random) -> Sequence[str]:
        return target.topology.node_names()[: self._count]


class Restart(KillFault):
    """Kills nodes with SIGKILL, and restarts them immediately."""

    verb = "restarted"
    _restarted: tuple[str, ...] = ()

    def start(self, target: Target, random: Random) -> Effect:
        """Kill all selected nodes, then restart them."""
        effect = super().start(target, random)
        self._restarted = tuple(self._affected)
        self.stop(target)
        return effect

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the nodes were killed and run again."""
        if not self._restarted:
            return Receipt("inconclusive", "no node was alive to be restarted")
        down = [node for node in self._restarted if node not in target.alive()]
        if down:
            return Receipt("mismatch", f"{', '.join(down)} did not come up again")
        return Receipt("confirmed", f"{', '.join(self._restarted)} ended by SIGKILL and run again as new processes")


_STOPS_WITHIN_S = 3.0


class PauseFault(NodeFault):
    """Stops nodes with SIGSTOP until the fault ends. They do not notice that time has passed."""

    mechanisms = (Mechanism.PAUSE,)

    def _pause(self, target: Target, names: Sequence[str]) -> None:
        for name in names:
            self._affected.append(name)
            target.pause(name)

    def start(self, target: Target, random: Random) -> Effect:
        """Stop the processes of the selected nodes that are alive. Raises Unavailable if none is."""
        selected = select(self._selector, target, random)
        nodes = [node for node in selected if node in target.alive()]
        if not nodes:
            raise Unavailable(f"no process could be paused, because {', '.join(selected)} had none")
        self._pause(target, nodes)
        return self._describe_effect(nodes, "paused ")

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if all threads are stopped (state T in /proc)."""
        return self._receipt_within(target, _STOPS_WITHIN_S)

    def _receipt_within(self, target: Target, timeout_s: float) -> Receipt:
        # A thread stops only when it gets a CPU or returns from the disk, so a short pause may not show yet.
        until(lambda: all(map(target.stopped, self._affected)), timeout_s)
        running = [node for node in self._affected if not target.stopped(node)]
        return _receipt_of_nodes(self._affected, "paused", running, "stood still")

    def stop(self, target: Target) -> None:
        """Let the processes continue."""
        while self._affected:
            target.resume(self._affected[-1])
            self._affected.pop()


_PREFIX = "raftmon-"
_PERIOD_US = 100_000
_SMALLEST_QUOTA_US = 1000  # the kernel refuses less
_LEAVE_S = 2.0
_OLD_S = 3600.0


@dataclass(frozen=True, slots=True)
class CpuParent:
    """The folder in which groups can be created, the version of control groups, and this process's current group."""

    folder: Path
    version: int
    own: Path


def cpu_parent(
    own_groups: str | None = None, mounts: str | None = None, writable: bool | None = None
) -> CpuParent | None:
    """Return where this process may create a group with a CPU quota, or None.

    Tests pass the contents of ``/proc/self/cgroup`` and ``/proc/self/mounts``, and whether folders are writable.
    """
    if own_groups is None:
        own_groups = Path("/proc/self/cgroup").read_text()
    if mounts is None:
        mounts = Path("/proc/self/mounts").read_text()

    for candidate in _cpu_parents(own_groups, mounts):
        is_writable = _is_writable_group(candidate.folder) if writable is None else writable
        if is_writable:
            return candidate
    return None


def _is_writable_group(folder: Path) -> bool:
    return os.access(folder, os.W_OK) and os.access(folder / "cgroup.procs", os.W_OK)


def _cpu_parents(own_groups: str, mounts: str) -> Iterator[CpuParent]:
    """Yield this process's control groups, and their ancestors, whose children can have a CPU quota.

    The arguments are the contents of ``/proc/self/cgroup`` and ``/proc/self/mounts``.
    """
    for line in own_groups.splitlines():
        _, controllers, path = line.split(":", 2)  # version 2 lists no controllers
        for mount in mounts.splitlines():
            _, mount_point, filesystem, options, *_ = mount.split()
            own = Path(mount_point) / path.lstrip("/")

            if filesystem == "cgroup" and "cpu" in controllers.split(",") and "cpu" in options.split(","):
                yield CpuParent(own, version=1, own=own)
            elif filesystem == "cgroup2" and not controllers:
                for group in (own, *own.parents):
                    delegated = _read_or_empty(group / "cgroup.subtree_control").split()
                    if group.is_relative_to(mount_point) and "cpu" in delegated:
                        yield CpuParent(group, version=2, own=own)


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


class CpuGroup:
    """A new control group under ``parent``. Raises OSError if the kernel refuses it."""

    def __init__(self, parent: CpuParent, name: str) -> None:
        self._parent = parent
        _remove_old(parent.folder)
        self.folder = parent.folder / f"{_PREFIX}{secrets.token_hex(8)}-{name}"  # two sandboxes have the same pids
        self.folder.mkdir()

    def limit(self, share: float, processors: int) -> None:
        """Limit all processes of the group together to ``share`` of the time of ``processors`` CPUs."""
        quota_us = max(_SMALLEST_QUOTA_US, int(share * processors * _PERIOD_US))
        if self._parent.version == 2:
            (self.folder / "cpu.max").write_text(f"{quota_us} {_PERIOD_US}")
        else:
            (self.folder / "cpu.cfs_period_us").write_text(str(_PERIOD_US))
            (self.folder / "cpu.cfs_quota_us").write_text(str(quota_us))

    def take(self, pids: Iterable[int]) -> None:
        """Move processes into the group. Processes that have ended are skipped."""
        members = set(self.pids())
        for pid in set(pids) - members:
            with contextlib.suppress(ProcessLookupError):
                (self.folder / "cgroup.procs").write_text(str(pid))

    def pids(self) -> list[int]:
        """Return the processes in the group."""
        return [int(line) for line in _read_or_empty(self.folder / "cgroup.procs").split()]

    def throttled(self) -> tuple[int, float]:
        """Return (periods in which the quota was used up, seconds for which processes had to wait)."""
        counters = dict(line.split() for line in _read_or_empty(self.folder / "cpu.stat").splitlines())
        # Version 2 counts microseconds, and version 1 nanoseconds.
        waited_s = int(counters.get("throttled_usec", 0)) / 1e6 + int(counters.get("throttled_time", 0)) / 1e9
        return int(counters.get("nr_throttled", 0)), waited_s

    def close(self) -> None:
        """Move the group's processes to the driver's group, and remove the group. Raises OSError if that fails."""
        deadline = time.monotonic() + _LEAVE_S
        while True:
            for pid in self.pids():
                with contextlib.suppress(ProcessLookupError):
                    (self._parent.own / "cgroup.procs").write_text(str(pid))

            try:
                self.folder.rmdir()
                return
            except FileNotFoundError:
                return
            except OSError:  # a process has forked since the group was read
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.01)


def _remove_old(folder: Path) -> None:
    """Remove the empty groups of killed drivers. A young one may be another run's that has yet to fill it."""
    for old in folder.glob(f"{_PREFIX}*"):
        with contextlib.suppress(OSError):
            if time.time() - old.stat().st_mtime > _OLD_S:
                old.rmdir()


PERIOD_S = 0.1
WAYS = ("auto", "cgroup", "signals")
_KEEP_S = 0.05


class DutyCycle(OnNodes):
    """Stops and continues nodes in turn. ``off_s`` and ``on_s`` draw the length of each period, in seconds."""

    mechanisms = (Mechanism.PAUSE,)
    instant_receipt = True

    def __init__(
        self, name: str, node: str, off_s: Callable[[Random], float], on_s: Callable[[Random], float], words: str
    ) -> None:
        super().__init__(name, node)
        self._draw_pause_s = off_s
        self._draw_run_s = on_s
        self._description = words
        self._nodes: tuple[str, ...] = ()
        self._pauses = 0

    def start(self, target: Target, random: Random) -> Effect:
        """Start the thread that stops and continues the nodes."""
        self._nodes = select(self._selector, target, random)
        self._background.begin(partial(self._stop_and_go, target, random))
        return self._describe_effect(self._nodes, "", f": {self._description}")

    def _stop_and_go(self, target: Target, random: Random) -> None:
        """Pause and resume the nodes in turn until the fault is over."""
        while not self._background.over.is_set():
            try:
                for node in self._nodes:
                    target.pause(node)
                self._pauses += 1
                self._background.over.wait(self._draw_pause_s(random))
            finally:
                for node in self._nodes:
                    target.resume(node)
            self._background.over.wait(self._draw_run_s(random))

    def receipt(self, _target: Target) -> Receipt:
        """Return a receipt that is confirmed if there was at least one pause."""
        if self._pauses:
            return Receipt("confirmed", f"{', '.join(self._nodes)} stopped {self._pauses} times")
        return Receipt("inconclusive", "it was over before the first pause")


class Throttle(OnNodes):
    """Limits the selected nodes to ``share`` of the CPU time. ``by`` is one of ``WAYS``."""

    mechanisms = (Mechanism.PAUSE,)
    instant_receipt = True

    def __init__(self, name: str, node: str, share: float, by: str) -> None:
        if by not in WAYS:
            raise InputError(f"--fault {name}: by={by} is unknown (available: {', '.join(WAYS)})")
        super().__init__(name, node)
        self._share = share
        self._method = by
        self._duty_cycle: DutyCycle | None = None
        self._groups: dict[str, CpuGroup] = {}

    def available(self, target: Target) -> str | None:
        """See ``Fault``. With ``by=cgroup``, it must be possible to create a control group."""
        if target.topology.nodes and self._method == "cgroup" and cpu_parent() is None:
            return (
                "no control group with a processor quota can be made here (it takes root, or Delegate=cpu of systemd)"
            )
        return super().available(target)

    def start(self, target: Target, random: Random) -> Effect:
        """Limit the nodes by a control group, or by signals if that is requested or no control group can be created."""
        parent = cpu_parent() if self._method != "signals" else None
        if parent is None:
            return self._start_with_signals(target, random)

        nodes = select(self._selector, target, random)
        processors = len(os.sched_getaffinity(0))
        try:
            for node in nodes:
                self._groups[node] = CpuGroup(parent, f"{node}-{random.getrandbits(32):08x}")
                self._groups[node].limit(self._share, processors)
            self._add_processes(target)
        except OSError:
            self._remove_groups()
            if self._method == "cgroup":
                raise
            return self._start_with_signals(target, random)

        self._background.repeat(_KEEP_S, partial(self._add_processes, target))  # a restarted node keeps its share
        return self._describe_effect(nodes, "", f": {self._share:.0%} of the processor (control group)")

    def _start_with_signals(self, target: Target, random: Random) -> Effect:
        """Throttle the nodes by stopping them for a fixed part of every period."""
        off_s = PERIOD_S * (1 - self._share)
        on_s = PERIOD_S * self._share
        description = f"{self._share:.0%} of the processor (SIGSTOP and SIGCONT)"
        self._duty_cycle = DutyCycle(
            self.name, self._selector, lambda _random: off_s, lambda _random: on_s, description
        )
        return self._duty_cycle.start(target, random)

    def _add_processes(self, target: Target) -> None:
        """Add the nodes' processes to the control groups, unless they are there already."""
        for node, group in self._groups.items():
            group.take(target.processes(node))

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the time that the kernel made the nodes wait, or with the number of pauses."""
        if self._duty_cycle is not None:
            return self._duty_cycle.receipt(target)
        throttled = {node: group.throttled() for node, group in self._groups.items()}
        if not sum(count for count, _ in throttled.values()):
            return Receipt("inconclusive", "the nodes never used their share up")

        waits = ", ".join(
            f"{node} waited {wait_s:.2f} s in {count} periods" for node, (count, wait_s) in throttled.items()
        )
        return Receipt("confirmed", f"{waits} of 0.1 s, by the kernel's count")

    def stop(self, target: Target) -> None:
        """Remove the limit. Raises the thread's exception, if there was one."""
        if self._duty_cycle is not None:
            self._duty_cycle.stop(target)
        try:
            super().stop(target)
        finally:
            self._remove_groups()

    def _remove_groups(self) -> None:
        while self._groups:
            node = next(iter(self._groups))
            self._groups[node].close()
            del self._groups[node]
