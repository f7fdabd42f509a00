"""Keeps a node dead or paused until the last of several overlapping faults has released it."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from raftmon.adapters.capabilities import Members
from raftmon.adapters.hooks import hooks
from raftmon.driver.run.faults.base import Target


class NodeHolds:
    """The faults of one run that keep each node ``dead`` or ``paused``. ``changed`` guards both.

    Faults that ``are_nested`` share a thread, so none can wait for another. ``fresh_members`` has the nodes that will
    start with an empty data folder when they are released, with the members that they will join.
    """

    def __init__(self, *, are_nested: bool = False) -> None:
        self.are_nested = are_nested
        self.fresh_members: dict[str, Sequence[str]] = {}
        self.dead: defaultdict[str, set[HoldingTarget]] = defaultdict(set)
        self.paused: defaultdict[str, set[HoldingTarget]] = defaultdict(set)
        self.changed = threading.Condition()


class HoldingTarget:
    """The cluster as seen by one fault, which cannot end what another fault does to a node."""

    def __init__(self, target: Target, holds: NodeHolds) -> None:
        self._target = target
        self._holds = holds

    def kill(self, node: str, **options: bool | None) -> None:
        """Kill a node, and keep it dead until this fault starts it."""
        with self._holds.changed:
            self._holds.dead[node].add(self)
        self._target.kill(node, **options)

    def start(self, node: str) -> None:
        """Start a node, unless another fault keeps it dead. That fault then starts it."""
        with self._holds.changed:
            self._holds.dead[node].discard(self)
            self._holds.changed.notify_all()
            if self._holds.dead[node]:
                return
            if node in self._holds.fresh_members:
                self._target.start_fresh(node, self._holds.fresh_members.pop(node))
            else:
                self._target.start(node)
            self._restore_pause(node)

    def start_fresh(self, node: str, members: Sequence[str]) -> None:
        """Start a node with an empty data folder, as soon as no other fault keeps it dead."""
        with self._holds.changed:
            if not self._holds.are_nested:
                self._holds.changed.wait_for(lambda: self._holds.dead[node] <= {self})
            elif hooks(self._target.capability(Members)).joins_running:
                self._holds.dead[node].clear()  # the system adds no dead member; the other fault's receipt will warn
            self._holds.fresh_members[node] = members
            self.start(node)

    def _restore_pause(self, node: str) -> None:
        if pausers := self._holds.paused[node] - {self}:
            pausers.pop()._target.pause(node)  # the signal belongs to the fault that wants the pause

    def pause(self, node: str) -> None:
        """Pause a node, and keep it paused until this fault resumes it. That includes a new process of the node."""
        with self._holds.changed:
            self._holds.paused[node].add(self)
        self._target.pause(node)

    def resume(self, node: str) -> None:
        """Resume a node, unless another fault keeps it paused."""
        with self._holds.changed:
            self._holds.paused[node].discard(self)
            if not self._holds.paused[node]:
                self._target.resume(node)

    def release_nodes(self) -> None:
        """Leave all nodes to the other faults, in whatever state they are."""
        with self._holds.changed:
            for holders in (*self._holds.dead.values(), *self._holds.paused.values()):
                holders.discard(self)
            self._holds.changed.notify_all()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._target, name)
