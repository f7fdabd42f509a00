"""Kills and pauses nodes for rules. The queue loop does it itself: a signal to a process group takes microseconds.

The program that started the nodes reports their pids (``know``). A separate thread reports what was done.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from raftmon.monitor.rules.actions.kinds import Freeze, Kill, Pause
from raftmon.monitor.rules.rule import RuleSet
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util import syscalls
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers
from raftmon.setup.util.numeric_order import sort_numerically

_SIGNAL_PROCESS_GROUP = 4  # PIDFD_SIGNAL_PROCESS_GROUP, Linux 6.9
_MAX_ACTS = 1000  # in one response
MAX_UNTAKEN_ACTS = 100_000
_LATEST_IN_SUMMARY = 50
_MAX_SERIES = 200
_LONGEST_DEATH_S = 5.0  # SIGKILL does not end a thread that waits for a stalled disk
_START_TIME_FIELD = 19  # of /proc/PID/stat, counted from the field after the command's name


class StopListener(Protocol):
    """The table of the program that can resume frozen nodes (``MessageTable``)."""

    @property
    def open(self) -> bool:
        """Whether such a program is connected."""

    def report_stop(self, rule: str, packet_ns: int, done_ns: int) -> None:
        """Report that a rule stopped all nodes."""


@dataclass(frozen=True, slots=True)
class NodeAct:
    """A signal that was sent. ``what`` is killed, paused, resumed or frozen.

    The causing packet came at ``packet_ns``, and the signal was sent at ``done_ns`` (CLOCK_MONOTONIC). They are equal
    if no packet caused it. Only a kill has ``peers``.
    """

    node: str
    what: str
    rule: str
    packet_ns: int
    done_ns: int
    peers: Peers | None = None


@dataclass(frozen=True, slots=True)
class ActBatch:
    """The oldest ``acts`` that were not taken before.

    ``standing`` has the pid of each node's current process that got a signal, with its kill, or else its last signal.
    ``to_start`` are the killed nodes that a user wants back.
    """

    acts: list[NodeAct]
    has_more: bool
    standing: list[tuple[int, NodeAct]]
    to_start: tuple[str, ...] = ()


def start_ticks(pid: int) -> int:
    """Return when a process started, in clock ticks since boot, which identifies it with its pid. Raises OSError."""
    text = Path(f"/proc/{pid}/stat").read_text()
    return int(text.rpartition(")")[2].split()[_START_TIME_FIELD])


class NodeSignals:
    """Sends signals to nodes, if their pids will be reported (``possible``). A thread of its own calls ``on_act``.

    ``peers`` applies to the kills that do not choose. ``silence`` lets a node's host send nothing to the other nodes.
    ``end_silence`` undoes that, and resets their connections.
    """

    def __init__(
        self,
        *,
        possible: bool,
        on_act: Callable[[NodeAct], None],
        peers: Peers = DEFAULT_PEERS,
        silence: Callable[[str], None] = lambda _node: None,
        end_silence: Callable[[str], object] = lambda _node: None,
    ) -> None:
        self._default_peers = peers
        self._silence = silence
        self._end_silence = end_silence
        self._deaths = ThreadPoolExecutor(thread_name_prefix="node-deaths")
        self._possible = possible
        self._on_act = on_act
        self._pidfds: dict[str, int] = {}
        self._pids: dict[str, int] = {}
        self._reports = ThreadPoolExecutor(1, "node-acts")
        self.acts: deque[NodeAct] = deque(maxlen=_MAX_ACTS)  # the latest
        self._untaken: deque[NodeAct] = deque(maxlen=MAX_UNTAKEN_ACTS)
        self._standing: dict[str, NodeAct] = {}
        self._to_start: set[str] = set()
        self._kept_paused: set[str] = set()
        self._series: dict[tuple[str, str, str], tuple[NodeAct, NodeAct]] = {}  # the first and the last of equal acts
        # Whoever sees a node die must find the signal here. Only packets that cause a signal take this lock.
        self._lock = threading.RLock()
        self.keeper: StopListener | None = None  # the program that can resume frozen nodes

    def check(self, rules: RuleSet) -> None:
        """Raise InputError if a rule acts on nodes and that is impossible."""
        for rule in rules:
            if isinstance(rule.action, Freeze) and not (self.keeper is not None and self.keeper.open):
                raise InputError(
                    f"the rule {rule.name!r} cannot freeze the nodes, because only raftmon step can resume them: use "
                    "the rule there"
                )
            if isinstance(rule.action, Kill | Pause) and not self._possible:
                verb = type(rule.action).__name__.lower()
                raise InputError(
                    f"the rule {rule.name!r} cannot {verb} a node: this monitor did not start the nodes; {verb} it "
                    "yourself when a trigger fires (raftmon ctl triggers), or use raftmon run"
                )

    def know(self, node: str, pid: int, started: int) -> None:
        """Set the current process of a node. Raises InputError if there is no such process."""
        try:
            pidfd = syscalls.pidfd_open(pid)
            if start_ticks(pid) != started:  # the pid has been reused
                os.close(pidfd)
                raise ProcessLookupError(f"pid {pid} is another process")
        except OSError as error:
            raise InputError(f"the process of {node} cannot be found: {error}") from error

        with self._lock:
            if (old_pidfd := self._pidfds.get(node)) is not None:
                os.close(old_pidfd)
            if self._pids.get(node) != pid:
                self._standing.pop(node, None)
                self._to_start.discard(node)
            self._pidfds[node] = pidfd
            self._pids[node] = pid

    def keep_paused(self, node: str, *, on: bool) -> None:
        """Note whether the program that started a node keeps it paused, even after a rule's pause has ended."""
        with self._lock:
            if on:
                self._kept_paused.add(node)
            else:
                self._kept_paused.discard(node)

    def take_acts(self) -> ActBatch:
        """Hand the next signals over to the program that started the nodes."""
        with self._lock:
            acts = [self._untaken.popleft() for _ in range(min(len(self._untaken), _MAX_ACTS))]
            standing = [(self._pids[node], act) for node, act in self._standing.items()]
            return ActBatch(acts, bool(self._untaken), standing, tuple(sorted(self._to_start)))

    def request_start(self, node: str | None = None) -> list[str]:
        """Bring back a node that a rule has killed or paused, or all such nodes, and return their names.

        A paused node resumes at once, unless it is kept paused. For a killed one, a new process is requested. Raises
        InputError for other nodes.
        """
        with self._lock:
            halted = sort_numerically(name for name, act in self._standing.items() if act.what != "resumed")
            if node is not None and node not in halted:
                raise InputError(
                    f"{node!r} is not a node that a rule has killed or paused (available: "
                    f"{', '.join(halted) or 'none'}); a fault starts its own nodes when it ends"
                )
            requested = halted if node is None else [node]
            for name in requested:
                if self._standing[name].what == "paused":
                    self._end_pause(name, self._pids[name], self._standing[name].rule)
                else:
                    self._to_start.add(name)
            return requested

    def summarize_acts(self) -> list[NodeAct]:
        """Return the latest signals, and the first and the last of each kind that a rule sent to a node, by time.

        A verdict is made from these, so one rule's many pauses must not displace a kill, or their own beginning.
        """
        with self._lock:
            acts = [act for ends in self._series.values() for act in ends]
            acts += list(self.acts)[-_LATEST_IN_SUMMARY:]
        return sorted(dict.fromkeys(acts), key=lambda act: act.done_ns)

    def ended(self, node: str) -> bool:
        """Whether the node's process has ended. False if its process is not known."""
        pidfd = self._pidfds.get(node)
        return pidfd is not None and bool(select.select([pidfd], [], [], 0)[0])

    def act(self, action: Kill | Pause, node: str, rule: str, packet_ns: int | None) -> bool:
        """Carry out ``kill``, ``pause`` or ``freeze``, on the loop's thread. Return False if that was impossible."""
        if isinstance(action, Freeze):
            return self._freeze(rule, packet_ns or 0)

        kills = isinstance(action, Kill)
        peers = (action.peers or self._default_peers) if isinstance(action, Kill) else None
        with self._lock:
            was_sent = self._send_kill(node, action) if isinstance(action, Kill) else self._send(node, signal.SIGSTOP)
            if not was_sent:
                return False
            done_ns = time.monotonic_ns()
            caused_ns = done_ns if packet_ns is None else packet_ns
            self._report(NodeAct(node, "killed" if kills else "paused", rule, caused_ns, done_ns, peers))

        if isinstance(action, Pause) and action.ms is not None:
            timer = threading.Timer(action.ms / 1000, self._end_pause, (node, self._pids[node], rule))
            timer.daemon = True
            timer.start()
        return True

    def _send_kill(self, node: str, kill: Kill) -> bool:
        """Send SIGKILL, and drop the node's packets as ``Kill`` says. Return False if its process is gone."""
        is_dead = self.ended(node) or (node in self._standing and self._standing[node].what == "killed")
        if kill.peers == "resets" or is_dead or not self._send(node, signal.SIGSTOP):
            return self._send(node, signal.SIGKILL)

        with contextlib.suppress(OSError, RaftmonError):  # it must not stay stopped
            self._silence(node)
        was_sent = self._send(node, signal.SIGKILL)
        if (kill.peers or self._default_peers) == "resets":
            self._deaths.submit(self._reset_after_death, node, self._pids[node], os.dup(self._pidfds[node]))
        return was_sent

    def _reset_after_death(self, node: str, pid: int, pidfd: int) -> None:
        """End the silence of a killed node's host when its process has ended, and close ``pidfd``."""
        select.select([pidfd], [], [], _LONGEST_DEATH_S)
        os.close(pidfd)
        if self._pids[node] == pid:  # a restart has ended the silence already
            self._end_silence(node)

    def kill(self, node: str, rule: str, peers: Peers | None = None) -> None:
        """Kill a node for a user's code, on any thread. Raises InputError if its process is not known."""
        if node not in self._pidfds:
            known = ", ".join(self._pidfds) or "none"
            raise InputError(f"rule {rule} cannot kill {node!r}: raftmon started no such node (available: {known})")
        self.act(Kill(node, peers), node, rule, packet_ns=None)

    def _freeze(self, rule: str, packet_ns: int) -> bool:
        """Stop all nodes, and tell the program that will resume them. Return False if none is connected."""
        if self.keeper is None or not self.keeper.open:
            return False

        for node in self._pidfds:
            self._send(node, signal.SIGSTOP)
        done_ns = time.monotonic_ns()
        self.keeper.report_stop(rule, packet_ns, done_ns)
        with self._lock:
            self._report(NodeAct(Freeze().node, "frozen", rule, packet_ns, done_ns))
        return True

    def close(self) -> None:
        """Report the remaining signals, and forget the nodes."""
        self._reports.shutdown()
        self._deaths.shutdown()
        for pidfd in self._pidfds.values():
            os.close(pidfd)
        self._pidfds.clear()

    def _end_pause(self, node: str, pid: int, rule: str) -> None:
        """End a rule's pause. If the node is kept paused, it only ceases to be ``standing``, and gets no signal."""
        with self._lock:
            if node not in self._kept_paused:
                self._resume(node, pid, rule)
            elif self._pids.get(node) == pid and node in self._standing and self._standing[node].what == "paused":
                del self._standing[node]

    def _resume(self, node: str, pid: int, rule: str) -> None:
        with self._lock:
            if self._pids.get(node) == pid and self._send(node, signal.SIGCONT):
                now_ns = time.monotonic_ns()
                self._report(NodeAct(node, "resumed", rule, now_ns, now_ns))

    def _send(self, node: str, number: signal.Signals) -> bool:
        """Send a signal to a node's process group. Return False if its process is unknown or has ended."""
        pidfd = self._pidfds.get(node)
        if pidfd is None:
            return False

        try:
            syscalls.pidfd_send_signal(pidfd, number, _SIGNAL_PROCESS_GROUP)
        except ProcessLookupError:
            return False
        except OSError:
            # Before Linux 6.9, a pidfd cannot signal a group. Signal 0 proves that the pid is still the node's.
            with contextlib.suppress(ProcessLookupError):
                syscalls.pidfd_send_signal(pidfd, 0)
                os.killpg(self._pids[node], number)
                return True
            return False
        return True

    def _report(self, act: NodeAct) -> None:
        self.acts.append(act)
        self._untaken.append(act)
        self._extend_series(act)
        earlier = self._standing.get(act.node)
        is_dead = earlier is not None and earlier.what == "killed"  # it accepts signals until its parent reaps it
        if act.node in self._pids and not is_dead:
            self._standing[act.node] = act
        self._reports.submit(self._on_act, act)

    def _extend_series(self, act: NodeAct) -> None:
        """Make an act the last of its series. If there are too many series, forget the one that ended first."""
        key = (act.rule, act.what, act.node)
        first, _ = self._series.pop(key, (act, act))
        self._series[key] = (first, act)
        if len(self._series) > _MAX_SERIES:
            del self._series[next(iter(self._series))]
