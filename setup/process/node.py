"""Starts, kills, pauses, resumes and stops the processes of a node, and waits until it is ready.

A node has one main program and optional others, all in one process group. Signals reach the whole group, and
descendants that left it. The main program logs to ``stdout.log`` in the node's folder, the others to ``NAME.log``. A
line marks each start.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.crash_reports import find_error, has_crashed
from raftmon.setup.process.environment import build_environment
from raftmon.setup.process.exit_codes import choose_gravest
from raftmon.setup.process.limits import describe_size_limits
from raftmon.setup.process.orphans import adopting_orphans
from raftmon.setup.process.signals import is_pending
from raftmon.setup.redaction import redact
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.shell_commands import describe_command
from raftmon.setup.util.waiting import until

Popen = Callable[..., "subprocess.Popen[Any]"]
_TAIL_LINES = 15
_LINE_BYTES = 270
MAIN_LOG = "stdout.log"
START_MARKER = "--- start "  # precedes the output of each start
_TRACE_LINES = 3000  # of all goroutines
_DAEMON_ADVICE = ": if it went into the background, tell it to stay in the foreground (a script: exec it)"
_OWN_COLUMN, _REMOTE_COLUMN, _STATE_COLUMN = 1, 2, 3  # of /proc/net/tcp
_ESTABLISHED = "01"
_LISTEN = "0A"
_LONGEST_STOP_S = 5.0
_LONGEST_KILL_S = 30.0  # a process in uninterruptible sleep on a slow disk; past this the machine is at fault


class NodeStartError(RaftmonError):
    """A node ended before it was ready, or was not ready in time. The message quotes its log."""


def stands_still(pid: int) -> bool:
    """Whether every thread of a process is stopped or gone (state T, t, Z or X in /proc)."""
    return _read_states(pid) <= set("TtZX")


def is_paused(pid: int) -> bool:
    """Whether a process stands still, except for threads that wait for a disk (state D), and will stop after that."""
    states = _read_states(pid)
    return states <= set("TtZXD") and ("D" not in states or "T" in states or is_pending(pid, signal.SIGSTOP))


def _read_states(pid: int) -> set[str]:
    return {stat.rpartition(b")")[2].split()[0].decode() for stat in of_threads(pid, "stat")}


def of_threads(pid: int, name: str) -> Iterator[bytes]:
    """Yield the content of this file in /proc for each thread of a process, except those that have ended."""
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{thread}/{name}", "rb", buffering=0) as file:
                if content := file.read(512):
                    yield content


class NodeProcess:
    """A node's process, with all its restarts.

    ``popen`` starts the argument vector in the right place (``functools.partial(network.popen, "n1")``), and must make
    it the leader of its own process group. Several threads may call the methods, which are carried out one at a time.
    ``beside`` are further programs of the node by name, which start after the main program. The node lives as long as
    the main program. ``restarts`` is the number of starts after the first. ``exit_codes`` has the exit code of each
    life (negative: the signal).
    """

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
        env: Mapping[str, str],
        folder: Path,
        popen: Popen = subprocess.Popen,
        clock: Callable[[], float] = time.monotonic,
        beside: Mapping[str, Sequence[str]] | None = None,
    ) -> None:
        self.name = name
        self.log = folder / MAIN_LOG
        self.restarts = 0
        self.exit_codes: list[int] = []
        self.paused = False
        self._argv = list(argv)
        self._env = dict(env)
        self._popen = popen
        self._clock = clock
        self._process: subprocess.Popen[Any] | None = None
        self._side_commands = {name: list(argv) for name, argv in (beside or {}).items()}
        self._side_processes: dict[str, subprocess.Popen[Any]] = {}
        self._group = 0
        self._starts = 0
        self._was_told_to_end = False
        self._log_size_at_stop = 0
        self._may_have_wrappers_code = False
        self._lock = threading.RLock()

    def start(self) -> None:
        """Start the node, unless it is running. Raises RaftmonError if the command or its log cannot be opened."""
        with self._lock:
            if self.alive:
                return
            self._kill()  # survivors would be in the way of their successors

            # Programs can share a process group only within one session.
            new_group = (
                {"start_new_session": False, "process_group": 0} if self._side_commands else {"start_new_session": True}
            )
            self._process = self._launch(self._argv, self.log, **new_group)
            self._group = self._process.pid
            for name, argv in self._side_commands.items():
                group = {"start_new_session": False, "process_group": self._group}
                self._side_processes[name] = self._launch(argv, self.log_of(name), **group)

            self.restarts = self._starts
            self._starts += 1
            self._was_told_to_end = False
            self._may_have_wrappers_code = False
            self.paused = False

    def _launch(self, argv: list[str], log: Path, **how: Any) -> subprocess.Popen[Any]:
        """Start a program with its output appended to ``log``, after a line that marks this start."""
        try:
            log.parent.mkdir(parents=True, exist_ok=True)
            with log.open("ab") as output:
                command = describe_command(argv)
                output.write(f"{START_MARKER}{self._starts + 1} of {self.name}: {command}\n".encode())
                output.flush()
                streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": subprocess.STDOUT}
                return self._popen(argv, env=build_environment(self._env), **streams, **how)
        except OSError as error:
            raise RaftmonError(f"cannot start {self.name} ({argv[0]}): {error}") from error

    def output(self) -> str:
        """Return what the main program has printed in all its starts, without the lines that mark them."""
        marker = rf"{START_MARKER}\d+ of {re.escape(self.name)}: .*\n"
        return re.sub(marker, "", self.log.read_bytes().decode(errors="replace")).replace("\r\n", "\n")

    def log_of(self, name: str) -> Path:
        """Return the log of one of the further programs."""
        return self.log.with_name(f"{name}.log")

    def replace(
        self, argv: Sequence[str], env: Mapping[str, str], beside: Mapping[str, Sequence[str]] | None = None
    ) -> None:
        """Set what the next start runs, such as another version of the server."""
        with self._lock:
            self._argv = list(argv)
            self._env = dict(env)
            self._side_commands = {name: list(argv) for name, argv in (beside or {}).items()}

    def fallen(self) -> dict[str, int]:
        """Return the further programs that ended by themselves since the last call, with their exit codes."""
        with self._lock:
            codes = {name: process.poll() for name, process in self._side_processes.items()}
            ended = {name: code for name, code in codes.items() if code is not None}
            for name in ended:
                del self._side_processes[name]
            return ended

    @property
    def pid(self) -> int | None:
        """The main program's process id, or None if it is not running."""
        return self._process.pid if self._process is not None and self.alive else None

    @property
    def pids(self) -> list[int]:
        """The process ids of the node and all its descendants. Empty if it is not running."""
        with self._lock:
            return [process.pid for process in self._process_tree()] if self.alive else []

    @property
    def alive(self) -> bool:
        """Whether the process exists, even if it is paused. Records the exit code if it has just ended."""
        with self._lock:
            if self._process is None:
                return False
            code = self._process.poll()
            if code is None:
                return True
            self.exit_codes.append(code)
            self._process = None
            return False

    @property
    def is_held(self) -> bool:
        """Whether the node was paused, stopped or killed, also by a rule's signal. A crashed node is not held."""
        with self._lock:
            if (pid := self.pid) is not None:
                return "T" in _read_states(pid) or is_pending(pid, signal.SIGSTOP)
            return self._was_told_to_end or self.exit_codes[-1:] == [-signal.SIGKILL]

    def count_listeners(self) -> int:
        """Return the number of listening TCP sockets in the node's network namespace. 0 if it is not running."""
        return sum(row[_STATE_COLUMN] == _LISTEN for row in self._list_sockets())

    def list_ports(self) -> set[int]:
        """Return the TCP ports on which the node listens."""
        addresses = [row[_OWN_COLUMN] for row in self._list_sockets() if row[_STATE_COLUMN] == _LISTEN]
        return {int(address.rpartition(":")[2], 16) for address in addresses}

    def is_connected(self, own_port: int, remote_port: int) -> bool:
        """Whether the node runs, and has an established TCP connection between these ports."""
        return any(
            row[_STATE_COLUMN] == _ESTABLISHED
            and row[_OWN_COLUMN].endswith(f":{own_port:04X}")
            and row[_REMOTE_COLUMN].endswith(f":{remote_port:04X}")
            for row in self._list_sockets()
        )

    def _list_sockets(self) -> list[list[str]]:
        rows = []
        if (pid := self.pid) is not None:
            for table in ("tcp", "tcp6"):
                with contextlib.suppress(OSError):
                    rows += Path(f"/proc/{pid}/net/{table}").read_text().splitlines()
        return [row.split() for row in rows]

    def kill(self) -> None:
        """Send SIGKILL, like a power cut for the process. Returns when the node and its descendants are dead."""
        with self._lock:
            self._kill()

    def stop(self, grace_s: float = 5.0) -> None:
        """Send SIGTERM, then SIGKILL after ``grace_s``. Returns when the node and its descendants are dead.

        The life's exit code is the gravest in the whole tree, so that a start script hides nothing.
        """
        with self._lock:
            if self.paused:
                self.resume()  # a stopped process would not react to SIGTERM
            with contextlib.suppress(OSError):
                self._log_size_at_stop = self.log.stat().st_size
            with adopting_orphans():
                self._terminate(grace_s)

    def pause(self) -> None:
        """Send SIGSTOP to the whole group. The node stops answering, its kernel does not (as in a long GC pause)."""
        with self._lock:
            if self.alive:
                tree = self._process_tree()
                self._signal(tree, signal.SIGSTOP)
                # SIGSTOP reaches a thread in a system call late.
                until(lambda: all(is_paused(process.pid) for process in tree), _LONGEST_STOP_S, 0.001)
                self.paused = True

    def freeze(self) -> None:
        """Send SIGSTOP to the group without waiting for it, so that a node uses no CPU time before it is killed."""
        with self._lock:
            if self.alive and self._process is not None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(self._process.pid, signal.SIGSTOP)

    def resume(self) -> None:
        """Send SIGCONT to the whole group."""
        with self._lock:
            if self.alive:
                self._signal(self._process_tree(), signal.SIGCONT)
            self.paused = False

    def wait_ready(
        self, ask: Callable[[], bool], timeout_s: float, poll_s: float = 0.05, advice: Callable[[], str] = lambda: ""
    ) -> None:
        """Call ``ask`` until it returns true. Each call should take no longer than about a second.

        Raises NodeStartError, with the end of the node's log, if the node ends before that or ``timeout_s`` is
        exceeded. ``advice`` then returns the text that follows "was not ready after 60 s".
        """
        deadline = self._clock() + timeout_s
        pause = threading.Event()
        while True:
            if not self.alive:
                raise NodeStartError(f"{self.name} {self._describe_early_end()}; {self._describe_start()}")
            for name, code in self.fallen().items():
                if code:
                    log = self.log_of(name)
                    raise NodeStartError(
                        f"{name} of {self.name} ended with exit code {code} before the node was ready; {log} ends:\n"
                        f"{self.tail(name)}"
                    )

            if ask():
                return
            if self._clock() >= deadline:
                raise NodeStartError(
                    f"{self.name} was not ready after {timeout_s:.3g} s{advice()}; {self._describe_start()}"
                )
            pause.wait(poll_s)

    def _describe_early_end(self) -> str:
        """Say how a node that never became ready has ended. Exit code 0 suggests that it went into the background."""
        if not self.exit_codes:
            return "was never started before it was ready"
        code = self.exit_codes[-1]
        advice = _DAEMON_ADVICE if code == 0 else describe_size_limits()
        return f"ended with exit code {code} before it was ready{advice}"

    def _describe_start(self) -> str:
        """Return where to find help, what the log says, and the command unless those lines have it."""
        tail = self.tail()
        if START_MARKER in tail:
            return f"see {locate('docs/troubleshooting.md')}; {self.log} ends:\n{tail}"

        # A stack trace or a usage text may have pushed the reason out of the tail.
        reason = self.last_word()
        context = f"see {locate('docs/troubleshooting.md')}; its command is `{describe_command(self._argv)}`"
        if reason not in tail:
            return f'its log says "{reason}"; {context}; the log is {self.log}'
        return f"{context}; {self.log} ends:\n{tail}"

    def tail(self, beside: str | None = None, lines: int = _TAIL_LINES, offset: int = 0) -> str:
        """Return the last lines after the byte ``offset`` of the node's or a further program's log, without secrets."""
        log = self.log if beside is None else self.log_of(beside)
        try:
            with log.open("rb") as file:
                file.seek(max(offset, log.stat().st_size - lines * _LINE_BYTES))
                return redact("\n".join(file.read().decode(errors="replace").splitlines()[-lines:]))
        except OSError as error:
            return f"(no log: {error.strerror})"

    def last_word(self, beside: str | None = None) -> str:
        """Return the log line since the last start that best explains the node's end."""
        lines = self._read_last_lines(beside)
        return find_error(lines) if lines else "nothing"

    def has_crashed(self, clean_exit_codes: Collection[int] = ()) -> bool:
        """Whether the main program's last end was a crash. After SIGTERM, only its later output counts."""
        lines = self._read_last_lines(None, self._log_size_at_stop)
        return has_crashed(
            self.exit_codes[-1], lines, may_be_wrappers=self._may_have_wrappers_code, declared=clean_exit_codes
        )

    def _read_last_lines(self, beside: str | None, offset: int = 0) -> list[str]:
        """Return the last lines of a log since the last start."""
        _, started, text = self.tail(beside, _TRACE_LINES, offset).rpartition(START_MARKER)
        lines = text.strip().splitlines()
        return lines[1:] if started else lines  # without the rest of the marker's line

    def _process_tree(self, known: Sequence[psutil.Process] = ()) -> list[psutil.Process]:
        """Return the node's programs and all their descendants, parents first, and other members of their group.

        The group may still have members after its leader has ended. An orphan that left the group is found only if it
        is ``known`` from before.
        """
        roots = []
        for program in self._list_programs():
            with contextlib.suppress(psutil.NoSuchProcess):
                roots.append(psutil.Process(program.pid))

        by_pid: dict[int, psutil.Process] = {}
        for root in (*roots, *known):
            with contextlib.suppress(psutil.NoSuchProcess):
                if root.pid not in by_pid:
                    by_pid |= {member.pid: member for member in (root, *root.children(recursive=True))}

        for pid in self._group_members():
            with contextlib.suppress(psutil.NoSuchProcess):
                by_pid.setdefault(pid, psutil.Process(pid))
        return list(by_pid.values())

    def _group_members(self) -> list[int]:
        """Return the members of the process group. Its number is not reused while it has a member."""
        members = []
        for pid in psutil.pids() if self._group else ():
            with contextlib.suppress(OSError):
                if os.getpgid(pid) == self._group:
                    members.append(pid)
        # If the group's leader is not our process, the number was reused by another group.
        has_leader = self._group in members
        leader_is_ours = self._process is not None and self._process.pid == self._group
        return [] if has_leader and not leader_is_ours else members

    def _signal(self, tree: list[psutil.Process], number: signal.Signals) -> None:
        """Send a signal to each process once. Many programs take a second SIGTERM as the order to exit at once."""
        signalled_groups = set()
        if self._process is not None:
            signalled_groups.add(self._group)
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._group, number)

        for process in tree:
            with contextlib.suppress(psutil.NoSuchProcess, ProcessLookupError):
                group = os.getpgid(process.pid)
                if group in signalled_groups:
                    continue
                if group == process.pid and process.is_running():  # psutil notices a pid that was reused
                    signalled_groups.add(group)
                    os.killpg(group, number)  # also reaches a child that was started after the tree was listed
                else:
                    process.send_signal(number)

    def _terminate(self, grace_s: float) -> None:
        """Send SIGTERM to all processes of the node, wait for all of them, and kill those that outlast ``grace_s``."""
        deadline = time.monotonic() + grace_s
        was_running = self.alive
        self._was_told_to_end = True
        tree = self._process_tree()
        self._signal(tree, signal.SIGTERM)

        exit_codes: list[int] = []
        programs = {program.pid: program for program in self._list_programs()}
        has_unseen_code = False
        try:
            while tree:
                # Parents come first, so each process has either been reaped by its parent, or is an orphan of ours.
                for process in tree:
                    left_s = max(0.0, deadline - time.monotonic())
                    if process.pid in programs:
                        exit_codes.append(programs[process.pid].wait(left_s))
                    elif (code := process.wait(left_s)) is not None:
                        exit_codes.append(int(code))
                    else:  # its parent has got the code, and may be a script that drops it
                        has_unseen_code = True
                _ = self.alive  # notes the exit code
                self._side_processes.clear()
                tree = self._process_tree()  # a shutdown may start further programs
        except (subprocess.TimeoutExpired, psutil.TimeoutExpired):
            exit_codes.append(-signal.SIGKILL.value)

        self._kill(tree)
        if was_running:
            self.exit_codes[-1] = choose_gravest([self.exit_codes[-1], *exit_codes])
            self._may_have_wrappers_code = has_unseen_code

    def _list_programs(self) -> list[subprocess.Popen[Any]]:
        return [program for program in (self._process, *self._side_processes.values()) if program is not None]

    def _kill(self, known: Sequence[psutil.Process] = ()) -> None:
        """Send SIGKILL to the node's processes, and to those ``known`` from before, and wait until they are dead."""
        self._was_told_to_end = True
        tree = self._process_tree(known)
        if self.alive or tree:
            self._signal(tree, signal.SIGKILL)

        programs = self._list_programs()
        for program in programs:
            try:
                program.wait(_LONGEST_KILL_S)
            except subprocess.TimeoutExpired as error:
                raise RaftmonError(f"{self.name} (pid {program.pid}) did not die of SIGKILL") from error

        # None of the descendants may still write to the data when this returns.
        reaped = {program.pid for program in programs}
        psutil.wait_procs([process for process in tree if process.pid not in reaped], timeout=_LONGEST_KILL_S)
        self._side_processes.clear()
        _ = self.alive  # notes the exit code
        self.paused = False
