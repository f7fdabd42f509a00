"""Keeps a node dead or paused until the last of several overlapping faults has released it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from raftmon.adapters.capabilities import Members
from raftmon.adapters.hooks import hooks
from raftmon.driver.run.cluster.acts import acting_for
from raftmon.driver.run.cluster.holds import STEPS, Holder
from raftmon.driver.run.faults.base import Target


class HoldingTarget:
    """The cluster as seen by one ``holder``, which cannot end what another one does to a node."""

    def __init__(self, target: Target, holder: Holder) -> None:
        self._target = target
        self._holds = target.holds
        self._holder = holder

    def kill(self, node: str, **options: bool | None) -> None:
        """Kill a node, and keep it dead until this holder starts it."""
        self._hold_dead(node)
        self._target.kill(node, **options)

    def stop(self, node: str, *arguments: float, **options: float) -> None:
        """End a node with SIGTERM, and keep it dead until this holder starts it."""
        self._hold_dead(node)
        self._target.stop(node, *arguments, **options)

    def _hold_dead(self, node: str) -> None:
        if not self._holder.is_step or node in self._target.alive():  # a step starts only a node that it has ended
            self._holds.note_dead(node, self._holder)

    def start(self, node: str) -> None:
        """Start a node, unless another holder keeps it dead. That one then starts it."""
        with self._holds.changed:
            if self._release_dead(node, self._holder.name):
                return
            for start in self._holds.deferred_starts.pop(node, [partial(self._target.start, node)]):
                start()
            self._restore_pause(node)

    def start_fresh(self, node: str, members: Sequence[str]) -> None:
        """Start a node with an empty data folder, as soon as no other fault keeps it dead."""
        with self._holds.changed:
            if self._holder.has_thread:
                self._release_dead(node, self._holder.name)
                self._holds.changed.wait_for(
                    lambda: not any(other.has_thread for other in self._holds.dead.get(node, {}).values())
                )
            is_held = self._release_dead(node, self._holder.name, STEPS)
            if is_held and hooks(self._target.capability(Members)).joins_running:
                self._holds.dead.pop(node, None)  # the system adds no dead member; the other fault's receipt will warn
            self._replace_process(node, partial(self._target.start_fresh, node, members))

    def upgrade(self, node: str, spec: str) -> None:
        """Start another release on a node's data, as soon as no other fault keeps the node dead."""
        self._replace_process(node, partial(self._target.upgrade, node, spec))

    def _replace_process(self, node: str, start: Callable[[], None]) -> None:
        """Start a node in a new way. A test that kills a node and then replaces or upgrades it wants it to run."""
        with self._holds.changed:
            if self._release_dead(node, self._holder.name, STEPS):
                self._holds.deferred_starts.setdefault(node, []).append(start)
                return
        start()
        self._restore_pause(node)

    def _release_dead(self, node: str, *names: str) -> bool:
        """End the holds of these names on a dead node, and return whether it has others."""
        holders = self._holds.dead.get(node, {})
        for name in names:
            holders.pop(name, None)
        self._holds.changed.notify_all()
        return bool(holders)

    def _restore_pause(self, node: str) -> None:
        with self._holds.changed:
            pausers = self._holds.paused.get(node, {}).values()
            others = [other for other in pausers if other.fault_id != self._holder.fault_id]
            if others:
                with acting_for(others[0].fault_id):  # the signal belongs to the fault that wants the pause
                    self._target.pause(node)

    def pause(self, node: str) -> None:
        """Pause a node, and keep it paused until this holder resumes it. That includes a new process of the node."""
        self._holds.note_paused(node, self._holder)
        self._target.pause(node)

    def resume(self, node: str) -> None:
        """Resume a node, unless another holder or a rule keeps it paused."""
        with self._holds.changed:
            if self._holds.release_pause(node, self._holder):
                self._target.resume(node)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._target, name)
