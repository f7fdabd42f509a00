"""Watches the nodes' processes of a run from outside, in /proc. Times are CLOCK_MONOTONIC, as those of the run."""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from raftmon.monitor.rules.node_signals import start_ticks

MONITOR = "monitor"
"""The monitor is watched like a node, under this name."""
_LOG = re.compile(rf"/nodes/([^/]+)/stdout\.log$|/{MONITOR}\.log$")
_LONGEST_STRETCH_NS = 1_000_000_000


class Stretch(NamedTuple):
    """The first and the last of consecutive looks that found a node's process in one state, for at most a second.

    ``waited_ns`` is for how long its threads had waited for a CPU in all, at the first look.
    """

    node: str
    pid: int
    is_stopped: bool
    first_ns: int
    last_ns: int
    waited_ns: int = 0


class ProcessWatcher:
    """Finds the nodes among the descendants of a process: a node's standard output is its log.

    A server's helpers inherit that log, and may outlive it for a moment, as Erlang's do. They are older than its end.
    """

    def __init__(self, root_pid: int) -> None:
        self.stretches: list[Stretch] = []
        self._root_pid = root_pid
        self._nodes: dict[int, str] = {}
        self._latest: dict[int, int] = {}  # for each pid, its position in ``stretches``
        self._seen_ticks: dict[str, int] = {}  # for each node, a time at which it had a process, as ``start_ticks``

    def look(self) -> None:
        """Note the state of every node that has a process."""
        self._nodes.update(self._find_new_nodes(self._root_pid))
        for pid, node in list(self._nodes.items()):
            before_ns = time.monotonic_ns()
            before_ticks = int(time.clock_gettime(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK"))
            state = _read_state(pid)
            if state in "ZX":
                del self._nodes[pid]
                continue
            self._seen_ticks[node] = before_ticks
            position = self._latest.get(pid)
            if position is not None and self.stretches[position].is_stopped == (state == "T"):
                self.stretches[position] = self.stretches[position]._replace(last_ns=before_ns)
                if before_ns - self.stretches[position].first_ns < _LONGEST_STRETCH_NS:
                    continue
            self._latest[pid] = len(self.stretches)
            self.stretches.append(Stretch(node, pid, state == "T", before_ns, before_ns, _read_wait_ns(pid)))

    def _find_new_nodes(self, parent: int) -> Iterator[tuple[int, str]]:
        for pid in _list_children(parent):
            if pid in self._nodes:
                continue
            with contextlib.suppress(OSError):
                if log := _LOG.search(str(Path(f"/proc/{pid}/fd/1").readlink())):
                    node = log[1] or MONITOR
                    if start_ticks(pid) >= self._seen_ticks.get(node, 0):
                        yield pid, node
                    continue
            yield from self._find_new_nodes(pid)


def _list_children(pid: int) -> list[int]:
    children: list[int] = []
    with contextlib.suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                children += map(int, (thread / "children").read_bytes().split())
    return children


def _read_wait_ns(pid: int) -> int:
    total_ns = 0
    with contextlib.suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError, IndexError):
                total_ns += int((thread / "schedstat").read_bytes().split()[1])
    return total_ns


def _read_state(pid: int) -> str:
    """Return the letter of the process's state, or X if it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except (OSError, IndexError):
        return "X"
