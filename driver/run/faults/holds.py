"""Keeps a node dead or paused until the last of several overlapping faults has released it."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from raftmon.driver.run.faults.base import Target


class NodeHolds:
    """The faults of one run that keep each node ``dead`` or ``paused``. ``changed`` guards both."""

    def __init__(self) -> None:
        self.dead: defaultdict[str, set[HoldingTarget]] = defaultdict(set)
        self.paused: defaultdict[str, set[HoldingTarget]] = defaultdict(set)
        self.changed = threading.Condition()


class HoldingTarget:
    """The cluster as seen by one fault, which cannot end what another fault does to a node."""

    def __init__(self, target: Target, holds: NodeHolds) -> None:
        self._target = target
        self._holds = holds

    def kill(self, node: str, **options: bool) -> None:
        """Kill a node, and keep it dead until this fault starts it."""
        with self._holds.changed:
            self._holds.dead[node].add(self)
        self._target.kill(node, **options)

    def start(self, node: str) -> None:
        """Start a node, unless another fault keeps it dead. That fault then starts it."""
        with self._holds.changed:
            self._holds.dead[node].discard(self)
            self._holds.changed.notify_all()
            if not self._holds.dead[node]:
                self._target.start(node)
                self._restore_pause(node)

    def start_fresh(self, node: str, members: Sequence[str]) -> None:
        """Wait until no other fault keeps a node dead, and start it with an empty data folder."""
        with self._holds.changed:
            self._holds.changed.wait_for(lambda: self._holds.dead[node] <= {self})
            self._holds.dead[node].clear()
            self._target.start_fresh(node, members)
            self._restore_pause(node)

    def _restore_pause(self, node: str) -> None:
        if self._holds.paused[node] - {self}:
            self._target.pause(node)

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
