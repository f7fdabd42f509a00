"""One instance of the user's application, through all its restarts."""

from __future__ import annotations

import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.applications.reports import parse_report
from raftmon.driver.run.applications.journal import ApplicationJournal
from raftmon.driver.run.applications.output import TimedLineReader
from raftmon.driver.run.applications.users import UnixUser, prepare_launcher
from raftmon.driver.storage.applications import ApplicationEvent, EventKind
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.node import NodeProcess, Popen
from raftmon.setup.util.secret_variables import name_program, reveal_in_argument
from raftmon.setup.util.waiting import eventually

GRACE_S = 5.0
MAX_LOG_BYTES = 256 << 20
_DRAIN_NS = 2_000_000_000
"""How long the output of an ended program is awaited if its children keep the pipe full."""
_RECORD_S = 30.0
_SHELL_SIGNAL_BASE = 128
_AFTER_SIGTERM = (0, -signal.SIGTERM, _SHELL_SIGNAL_BASE + signal.SIGTERM, -signal.SIGKILL)


@dataclass(frozen=True, slots=True)
class InstanceSpec:
    """How an instance is run.

    If ``check`` is false, any exit status is accepted. ``echo`` gets each line of output that is not a report.
    Without a ``user``, the program runs as the sandbox's root.
    """

    host: str
    argv: Sequence[str]
    env: Mapping[str, str] = field(default_factory=dict)
    check: bool = True
    echo: Callable[[str], None] | None = None
    inherits_stdin: bool = False
    user: UnixUser | None = None


@dataclass(slots=True)
class _Life:
    """One process of an instance. ``ending`` is why raftmon ends it, and ``end`` its recorded end."""

    process: subprocess.Popen[bytes]
    ending: EventKind | None = None
    end: ApplicationEvent | None = None


class Application:
    """A program on a client host. ``name`` is the host's name, or ``c1.2`` for the second program on c1."""

    def __init__(self, name: str, spec: InstanceSpec, folder: Path, popen: Popen, journal: ApplicationJournal) -> None:
        self.name = name
        self.host = spec.host
        self._spec = spec
        self._popen = popen
        self._journal = journal
        self._processes = NodeProcess(name, spec.argv, spec.env, folder, self._launch)
        self._life: _Life
        self._failure: OSError | None = None

    @property
    def alive(self) -> bool:
        """Whether the process exists, even if it is paused."""
        return self._processes.alive

    @property
    def pids(self) -> list[int]:
        """The ids of the process and its descendants."""
        return self._processes.pids

    @property
    def end(self) -> ApplicationEvent | None:
        """The event that ended the latest process, or None if it is still running.

        Raises RaftmonError if its output could not be saved.
        """
        if self._failure is not None:
            raise RaftmonError(f"the output of {self.name} cannot be saved: {self._failure}") from self._failure
        return self._life.end

    @property
    def actions(self) -> int:
        """How often the instance has reported an action as the holder of a lock."""
        return self._journal.count_actions(self.name)

    def output(self) -> str:
        """Return the standard output and standard error of all starts."""
        return self._processes.output()

    def wait(self, timeout_s: float = 60.0) -> int:
        """Return the exit status, which is negative for a signal. Raises AssertionError after ``timeout_s``."""
        return eventually(lambda: self.end, f"the end of the program on {self.name}", timeout_s).status or 0

    def start(self) -> None:
        """Start the program, unless it is already running."""
        self._processes.start()

    def pause(self) -> None:
        """Send SIGSTOP to the process and its descendants, and wait until they are stopped."""
        self._processes.pause()

    def resume(self) -> None:
        """Send SIGCONT to the process and its descendants."""
        self._processes.resume()

    def kill(self) -> None:
        """End the process and its descendants with SIGKILL."""
        self._finish(EventKind.KILLED, self._processes.kill)

    def stop(self, *, timed_out: bool = False) -> None:
        """Send SIGTERM, and SIGKILL after GRACE_S."""
        self._finish(EventKind.TIMED_OUT if timed_out else EventKind.STOPPED, lambda: self._processes.stop(GRACE_S))

    def _finish(self, ending: EventKind, send_signals: Callable[[], None]) -> None:
        """End the current process for the reason ``ending``, and wait until its output and its end are recorded."""
        life = self._life
        if life.process.poll() is None:
            life.ending = ending
        send_signals()
        eventually(lambda: life.end or self.end, f"the last output of {self.name}", _RECORD_S)

    def _launch(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start a process, and a thread that records its output."""
        options["stdout"] = subprocess.PIPE
        launcher: Sequence[str] = ()
        if (user := self._spec.user) is not None:
            launcher = prepare_launcher(user)
            options["env"] |= {"USER": user.name, "LOGNAME": user.name, **self._spec.env}
        if self._spec.inherits_stdin:
            options["stdin"] = None

        started_ns = time.monotonic_ns()
        life = _Life(self._popen([*launcher, *map(reveal_in_argument, argv)], **options))
        self._life = life
        program = shlex.quote(name_program(argv))
        self._journal.record(ApplicationEvent(EventKind.STARTED, self.name, started_ns, f"started: {program}"))
        threading.Thread(target=self._follow, args=(life, started_ns), name=f"output-{self.name}", daemon=True).start()
        return life.process

    def _follow(self, life: _Life, started_ns: int) -> None:
        """Record the output and the end of a process. Its children may go on printing after its end."""
        assert life.process.stdout is not None
        reader = TimedLineReader(life.process.stdout.fileno(), started_ns)
        try:
            with life.process.stdout:
                while not reader.is_closed and life.process.poll() is None:
                    self._copy_lines(reader)

                status = life.process.wait()
                ended_ns = time.monotonic_ns()
                # Its output is complete once the pipe was seen empty after its end.
                deadline_ns = ended_ns + _DRAIN_NS
                while not reader.is_closed and reader.empty_ns < ended_ns and time.monotonic_ns() < deadline_ns:
                    self._copy_lines(reader)
                self._copy_lines(reader)  # the end of the pipe completes a line without a line end

                kind, text = self._classify(life.ending, status)
                ending = life.ending if kind is EventKind.FAILED else None
                end = ApplicationEvent(kind, self.name, ended_ns, text, status, ending=ending)
                self._journal.record(end)
                life.end = end

                while not reader.is_closed:
                    self._copy_lines(reader)
        except OSError as error:
            self._failure = error

    def _copy_lines(self, reader: TimedLineReader) -> None:
        """Append the new lines to the log. Record those that report on a lock, and echo the others."""
        lines = reader.read()
        for line, times in lines:
            text = line.decode(errors="replace")
            if report := parse_report(text, self.name, times):
                self._journal.record(report)
            elif self._spec.echo is not None:
                self._spec.echo(text)

        if lines:
            with self._processes.log.open("ab") as log:
                if log.tell() > MAX_LOG_BYTES:
                    log.truncate(0)
                    log.write(b"--- earlier output was removed, because the log was too large\n")
                log.writelines(line + b"\n" for line, _ in lines)

    def _classify(self, ending: EventKind | None, status: int) -> tuple[EventKind, str]:
        """Return the kind and the description of an exit. ``ending`` is why raftmon ended the process, if it did."""
        if ending is EventKind.TIMED_OUT:
            return ending, "was stopped at its time limit"
        if ending is EventKind.KILLED and status == -signal.SIGKILL:
            return ending, "was killed"
        if ending is EventKind.STOPPED and status in _AFTER_SIGTERM:
            return ending, "was stopped"

        text = f"exited with status {status}" if status >= 0 else f"died of signal {-status}"
        if ending is EventKind.STOPPED:
            text += " after SIGTERM"
        # Its output is private, and is not quoted: a program that refuses an argument prints it.
        return EventKind.EXITED if status == 0 or not self._spec.check else EventKind.FAILED, text
