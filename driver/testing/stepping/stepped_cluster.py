"""A cluster that works in steps. Frozen tests, ``raftmon step`` and the search of message orders all drive one."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from typing import Protocol, TypeVar

from raftmon.driver.testing.stepping.controlled_network import ControlledNetwork
from raftmon.monitor.control.client import TakenMessage

T = TypeVar("T")


class Watcher(Protocol):
    """Sees when processes have finished their work. A search needs a quick one, and a frozen test an exact one."""

    def watch(self, pids: Collection[int] | None = None) -> None:
        """Watch these processes and no others. Without ``pids``, update the threads of the same processes."""

    def reached(self, within_s: float) -> bool:
        """Wait until all are idle. Return False if they are not within ``within_s``."""

    def close(self) -> None:
        """Stop watching."""


class SteppedCluster:
    """Act on ``network``, and then ``settle``. ``list_pids`` returns the processes that a step may wake.

    ``is_idle`` is whether they had all finished their work at the end of the last ``settle``.
    """

    def __init__(
        self, network: ControlledNetwork, quiescence: Watcher, list_pids: Callable[[], Collection[int]]
    ) -> None:
        self.network = network
        self.is_idle = False
        self._quiescence = quiescence
        self._list_pids = list_pids
        self.watch_processes()

    def watch_processes(self) -> None:
        """Find the processes again, because a node has started."""
        self._quiescence.watch(self._list_pids())

    def watch_threads(self) -> None:
        """Find the threads of the known processes again."""
        self._quiescence.watch()

    def settle(self, receive: Callable[[list[TakenMessage]], list[T]], within_s: float) -> list[T]:
        """Wait until all processes sleep and no new message comes. Return what ``receive`` makes of the new ones."""
        received: list[T] = []
        now_s = time.monotonic()

        deadline = now_s + within_s
        naps_end_s = now_s + self.network.naps_s
        while True:
            self.is_idle = self._quiescence.reached(deadline - now_s)
            new = receive(self.network.new())
            received += new
            now_s = time.monotonic()
            # A node that polls may sleep although it has work, so wait for one more nap after each message.
            if new:
                naps_end_s = now_s + self.network.naps_s
            if now_s >= min(naps_end_s, deadline):
                return received
            self.network.wait(naps_end_s - now_s)

    def close(self) -> None:
        """Stop watching the processes."""
        self._quiescence.close()
