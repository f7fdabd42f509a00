"""The state of the nodes: one record for each process of a node, which says how it ended and who ended it.

Who ended a process follows from its exit code, and from the signals that were sent to that very process. So the answer
does not depend on when, or how often, anybody asks.
"""

from __future__ import annotations

import contextlib
import enum
import os
import select
import signal
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from raftmon.driver.storage.crashes import describe_crash
from raftmon.driver.storage.results import ExitKind, ExitRow
from raftmon.monitor.rules.node_signals import NodeAct
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.exit_codes import is_clean
from raftmon.setup.process.node import NodeProcess
from raftmon.setup.util import syscalls
from raftmon.setup.util.eventlog import EventLog
from raftmon.setup.util.events import NodeDied, NodeStopped, ProgramDied

_LONGEST_QUOTE = 300
_ENDINGS = {
    ExitKind.BY_ITSELF: "ended by itself",
    ExitKind.CRASH_IN_STOP: "crashed after SIGTERM",
    ExitKind.UNDECLARED_CODE_IN_STOP: "ended after SIGTERM",
}


class EndedBy(enum.Enum):
    """Who ended a process. Faults and tests act through the ``DRIVER``."""

    DRIVER = enum.auto()
    RULE = enum.auto()
    ITSELF = enum.auto()
    REMOVAL = enum.auto()  # it has exited without a crash, and is no longer a member


@dataclass(slots=True, eq=False)
class Death:
    """A program that has ended by itself: a node's server, whose ``program`` is the node's name, or one beside it.

    It ``is_claimed`` if a caller has taken it in order to report it, or because it expected it.
    ``Life.failed_stop`` has the same form, with another ``how``.
    """

    node: str
    program: str
    exit_code: int
    at_ns: int
    last_word: str
    log: Path
    how: ExitKind = ExitKind.BY_ITSELF
    grace_s: float = 0.0
    has_crashed: bool = True
    is_claimed: bool = False

    def describe(self) -> str:
        """Return a sentence with the exit code, and the line of the log that explains it best."""
        if self.how is ExitKind.HANG_IN_STOP:
            return f"{self.program} did not end within {self.grace_s:g} s of SIGTERM"
        return (
            f"{self.program} {_ENDINGS[self.how]}, with exit code {self.exit_code}; its last log line: {self.last_word}"
        )

    def describe_with_log(self) -> str:
        """Return a sentence that also names the log, for a cluster whose folder is kept."""
        return describe_crash(self.program, self.exit_code, self.last_word, self.log)

    def to_row(self, *, stayed_down: bool) -> ExitRow:
        """Return a row of ``exits`` in results.json."""
        return ExitRow(
            node=self.node,
            program=self.program,
            at_ns=self.at_ns,
            exit_code=self.exit_code,
            how=self.how,
            grace_s=self.grace_s,
            stayed_down=stayed_down,
            has_crashed=self.has_crashed,
        )


@dataclass(slots=True, eq=False)
class Life:
    """One process of a node, from its start to its end. ``number`` is its index in ``process.exit_codes``."""

    process: NodeProcess
    number: int
    pid: int | None  # None if it ended at once
    ending_signal: signal.Signals | None = None  # the driver's
    resumed_ns: int = 0  # by the driver, most recently
    ended_ns: int | None = None
    ended_by: EndedBy | None = None
    deaths: list[Death] = field(default_factory=list)
    failed_stop: Death | None = None  # if it did not end cleanly after SIGTERM

    def poll(self) -> int | None:
        """Return the exit code, or None while the process exists."""
        _ = self.process.alive  # notes the exit code
        codes = self.process.exit_codes
        return codes[self.number] if self.number < len(codes) else None


class NodeLives:
    """Starts and ends the nodes' processes, and keeps a ``Life`` for each. Thread-safe.

    ``fetch_rule_signals`` is ``RuleSignals.fetch_standing``. ``has_left`` returns whether a node that has just ended
    is no longer a member. ``clean_exit_codes`` are those of ``AdapterHooks``.
    """

    def __init__(
        self,
        processes: Mapping[str, NodeProcess],
        fetch_rule_signals: Callable[[], Mapping[int, NodeAct]],
        log: EventLog,
        has_left: Callable[[str], bool] = lambda _node: False,
        clean_exit_codes: Collection[int] = (),
    ) -> None:
        self._processes = processes
        self._fetch_rule_signals = fetch_rule_signals
        self._log = log
        self._has_left = has_left
        self._clean_exit_codes = clean_exit_codes
        self._lives: dict[str, list[Life]] = {}
        self._locks: dict[str, threading.RLock] = {}

    def start(self, node: str) -> None:
        """Start a process of a node, unless one is running."""
        with self._lock(node):
            life = self._settle(node)
            if life is not None and life.ended_by is None:
                return
            self._processes[node].start()
            self._settle(node)

    def kill(self, node: str) -> None:
        """End a node with SIGKILL."""
        self._end(node, signal.SIGKILL, self._processes[node].kill)

    def stop(self, node: str, grace_s: float = 5.0) -> None:
        """End a node with SIGTERM, and with SIGKILL after ``grace_s``."""
        process = self._processes[node]
        with self._lock(node):
            signalled_ns = time.monotonic_ns()
            life = self._end(node, signal.SIGTERM, lambda: process.stop(grace_s))
            if life is None:
                return

            exit_code = process.exit_codes[-1]
            was_killed = exit_code == -signal.SIGKILL
            has_crashed = process.has_crashed(self._clean_exit_codes)
            if has_crashed:
                how = ExitKind.CRASH_IN_STOP
            elif was_killed and time.monotonic_ns() - signalled_ns >= grace_s * 1e9:
                how = ExitKind.HANG_IN_STOP
            elif is_clean(exit_code, self._clean_exit_codes) or (was_killed and self._was_sent_by_rule(life, "killed")):
                return
            else:
                how = ExitKind.UNDECLARED_CODE_IN_STOP
            last_word = process.last_word()[:_LONGEST_QUOTE]
            life.failed_stop = Death(
                node, node, exit_code, signalled_ns, last_word, process.log, how, grace_s, has_crashed
            )

    def to_stop_event(self, node: str) -> NodeStopped:
        """Return the event for a node whose process the driver has just ended."""
        crash = self._lives[node][-1].failed_stop
        if crash is None or crash.how is not ExitKind.CRASH_IN_STOP:  # events are shared, logs not
            return NodeStopped(node=node, exit_code=self._processes[node].exit_codes[-1])
        return NodeStopped(node=node, exit_code=crash.exit_code, last_word=crash.last_word, log=_name_log(crash.log))

    def resume(self, node: str) -> None:
        """Continue a node, whoever has paused it."""
        with self._lock(node):
            if (life := self._settle(node)) is not None:
                life.resumed_ns = time.monotonic_ns()
            self._processes[node].resume()

    def is_killed_by_rule(self, node: str) -> bool:
        """Whether a rule has killed the node's latest process, which may still be dying."""
        life = self._settle(node)
        if life is None:
            return False
        if life.ended_by is None:
            return self._was_sent_by_rule(life, "killed")
        return life.ended_by is EndedBy.RULE

    def is_paused_by_rule(self, node: str) -> bool:
        """Whether a rule has paused the node's running process, and nobody has resumed it since."""
        life = self._settle(node)
        return life is not None and life.ended_by is None and self._was_sent_by_rule(life, "paused", life.resumed_ns)

    def list_deaths(self) -> list[Death]:
        """Return all deaths in the order of time."""
        nodes = list(self._processes)  # a fault may add a node meanwhile
        for node in nodes:
            self._settle(node)
        return _sort_deaths(life for node in nodes for life in self._lives[node])

    def list_lasting_deaths(self) -> list[Death]:
        """Return the deaths since the latest start of each node, in the order of time."""
        return _sort_deaths(filter(None, map(self._settle, list(self._processes))))

    def list_exits(self) -> list[Death]:
        """Return all deaths and failed stops in the order of time."""
        deaths = self.list_deaths()
        stops = [life.failed_stop for lives in list(self._lives.values()) for life in lives if life.failed_stop]
        return sorted([*deaths, *stops], key=lambda death: death.at_ns)

    def to_row(self, death: Death) -> ExitRow:
        """Return a row of ``exits`` in results.json."""
        latest = self._lives[death.node][-1]
        return death.to_row(stayed_down=death in (*latest.deaths, latest.failed_stop))

    def claim(self, death: Death) -> bool:
        """Take a death, so that nobody else reports it. Return False if it was taken before."""
        with self._lock(death.node):
            if death.is_claimed:
                return False
            death.is_claimed = True
        return True

    def _lock(self, node: str) -> threading.RLock:
        """Return a node's own lock, so that a slow stop delays no other node."""
        return self._locks.setdefault(node, threading.RLock())

    def _end(self, node: str, number: signal.Signals, send_and_wait: Callable[[], None]) -> Life | None:
        """End a node's programs. Return the life that the signal has ended, or None if the node was down."""
        with self._lock(node):
            life = self._settle(node)
            running = life if life is not None and life.ended_by is None else None
            if running is not None:
                running.ending_signal = number
            send_and_wait()
            self._settle(node)
            return running

    def _settle(self, node: str) -> Life | None:
        """Bring a node's records up to date, and return the latest. None if the node was never started."""
        with self._lock(node):
            lives = self._lives.setdefault(node, [])
            if lives:
                self._note_ends(lives[-1])

            process = self._processes[node]
            pid = process.pid
            was_started = pid is not None or bool(process.exit_codes)
            is_recorded = bool(lives) and lives[-1].process is process and lives[-1].number == process.restarts
            if was_started and not is_recorded:
                lives.append(Life(process, process.restarts, pid))
                _time_the_end(lives[-1])
                self._note_ends(lives[-1])
            return lives[-1] if lives else None

    def _note_ends(self, life: Life) -> None:
        """Record the ends of a life's programs that have not been recorded yet."""
        process = life.process
        node = process.name
        for program, status in process.fallen().items():
            if status and self._attribute_end(life, status) is EndedBy.ITSELF:
                last_word = process.last_word(program)[:_LONGEST_QUOTE]
                log = process.log_of(program)
                life.deaths.append(Death(node, f"{program} of {node}", status, time.monotonic_ns(), last_word, log))
                self._log.record(
                    ProgramDied(node=node, program=program, exit_code=status, last_word=last_word, log=_name_log(log))
                )

        if life.ended_by is not None or (exit_code := life.poll()) is None:
            return
        life.ended_by = self._attribute_end(life, exit_code)
        if life.ended_by is not EndedBy.ITSELF:
            return
        at_ns = life.ended_ns or time.monotonic_ns()
        last_word = process.last_word()[:_LONGEST_QUOTE]
        death = Death(node, node, exit_code, at_ns, last_word, process.log, has_crashed=process.has_crashed())
        if exit_code >= 0 and not death.has_crashed and self._has_left(node):
            life.ended_by = EndedBy.REMOVAL
        else:
            life.deaths.append(death)
        self._log_death(death, was_removed=life.ended_by is EndedBy.REMOVAL)

    def _attribute_end(self, life: Life, exit_code: int) -> EndedBy:
        if life.ending_signal is signal.SIGTERM:  # servers answer it with all kinds of exit codes
            return EndedBy.DRIVER
        if exit_code != -signal.SIGKILL:  # if a kill was sent, it came too late
            return EndedBy.ITSELF
        if life.ending_signal is signal.SIGKILL:
            return EndedBy.DRIVER
        with contextlib.suppress(RaftmonError):  # the monitor has died, which ends the run with its own error
            if self._was_sent_by_rule(life, "killed"):
                return EndedBy.RULE
        return EndedBy.ITSELF

    def _was_sent_by_rule(self, life: Life, what: str, since_ns: int = 0) -> bool:
        if life.pid is None:
            return False
        act = self._fetch_rule_signals().get(life.pid)
        return act is not None and act.what == what and act.done_ns > since_ns

    def _log_death(self, death: Death, *, was_removed: bool) -> None:
        event = NodeDied(
            node=death.node,
            exit_code=death.exit_code,
            last_word=death.last_word,
            log=_name_log(death.log),
            was_removed=was_removed,
            time_ns=death.at_ns,
        )
        self._log.record(event)


def _name_log(log: Path) -> str:
    """Return a log's path below the folder ``nodes``, which stays right if the run is moved."""
    return f"{log.parent.name}/{log.name}"


def _sort_deaths(lives: Iterable[Life]) -> list[Death]:
    return sorted((death for life in lives for death in life.deaths), key=lambda death: death.at_ns)


def _time_the_end(life: Life) -> None:
    """Have a thread note when the process ends. A crash that is found late would be excused by a later fault."""
    if life.pid is None:
        return
    try:
        pidfd = syscalls.pidfd_open(life.pid)
    except OSError:  # it has just ended
        return

    def wait() -> None:
        poller = select.poll()
        poller.register(pidfd, select.POLLIN)
        poller.poll()
        life.ended_ns = time.monotonic_ns()
        os.close(pidfd)

    threading.Thread(target=wait, name=f"end-of-{life.process.name}", daemon=True).start()
