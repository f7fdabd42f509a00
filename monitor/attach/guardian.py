"""Removes an attached monitor's iptables chains however the monitor ends, even by SIGKILL.

``installed(plan)`` starts two child processes, the guardians, each with the reading end of a pipe. When the monitor
ends, the kernel closes the pipe, and the guardians remove the chains.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence

import orjson

from raftmon.monitor.attach.chains import IptablesPlan
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.commands import locate_system_command
from raftmon.setup.process.python_child import module_command

_COMMAND_S = 30.0
_GUARDIANS = 2
_END_S = 10.0  # that a guardian may take to remove the chains at the monitor's end
_MAX_RESTARTS = 1_000  # of one guardian; something that kills it more often is not to be outrun


def remove(commands: Sequence[Sequence[str]]) -> None:
    """Run all commands. Errors are ignored, because a chain may already be removed."""
    for command in commands:
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            subprocess.run(
                command,
                executable=locate_system_command(command[0]),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                timeout=_COMMAND_S,
                check=False,
            )


@contextlib.contextmanager
def installed(plan: IptablesPlan) -> Iterator[None]:
    """Install the plan's chains during the block. Raises RaftmonError if iptables refuses one."""
    remove(plan.remove)  # what a killed guardian left
    guardians = [_Guardian(plan.remove) for _ in range(_GUARDIANS)]
    try:
        for command in plan.install:
            _run(command)
        yield
    finally:
        for guardian in guardians:
            guardian.close()


class _Guardian:
    """A child that removes the chains when this process ends; started again when it is killed before that."""

    def __init__(self, commands: Sequence[Sequence[str]]) -> None:
        self._commands = commands
        self._lock = threading.Lock()
        self._closed = False
        self._child = self._start()
        self._watcher = threading.Thread(target=self._restart_when_killed, name="guardian", daemon=True)
        self._watcher.start()

    def close(self) -> None:
        """End the guardian, which removes the chains. If it hangs, kill it and remove them here."""
        with self._lock:
            self._closed = True
            _close_stdin(self._child)
        self._watcher.join(_END_S)
        if self._watcher.is_alive():  # it was stopped, say
            self._child.kill()
            self._watcher.join()
            remove(self._commands)

    def _start(self) -> subprocess.Popen[bytes]:
        # As an argument: sent through the pipe, the commands would be lost if this process died just before.
        command = module_command("raftmon.monitor.attach.guardian", orjson.dumps(self._commands).decode())
        return subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)

    def _restart_when_killed(self) -> None:
        for _ in range(_MAX_RESTARTS):
            self._child.wait()
            with self._lock:
                if self._closed:
                    return
                _close_stdin(self._child)
                try:
                    self._child = self._start()
                except OSError as error:
                    print(f"raftmon monitor: cannot replace a killed guardian: {error}", file=sys.stderr)
                    return
        self._child.wait()


def _close_stdin(child: subprocess.Popen[bytes]) -> None:
    assert child.stdin is not None
    with contextlib.suppress(BrokenPipeError):
        child.stdin.close()


def _run(command: Sequence[str]) -> None:
    executable = locate_system_command(command[0])
    try:
        result = subprocess.run(
            command, executable=executable, capture_output=True, text=True, timeout=_COMMAND_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RaftmonError(f"cannot run {command[0]}: {error}") from error
    if result.returncode:
        error_lines = result.stderr.strip().splitlines()
        raise RaftmonError(f"{' '.join(command)} failed: {error_lines[0] if error_lines else result.returncode}")


def main() -> int:
    """Run a guardian: wait for the end of the pipe, and run the commands in argv."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    while os.read(0, 4096):
        pass
    remove(orjson.loads(sys.argv[1]))
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
