"""A trial is one run that a command wants, described so that any machine can execute it."""

from __future__ import annotations

import abc
import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.sandbox_worker import SandboxCall, SandboxWorker, call_in_new_sandboxes
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.python_child import end_with_parent

Result = TypeVar("Result")
_GRACE_S = 15.0  # a run ends within 10 s of SIGTERM
_INTERRUPTED_GRACE_S = 5.0  # an interrupted command has only those 10 s itself


@dataclass(frozen=True, kw_only=True)
class Trial(abc.ABC):
    """``cell`` names the trial in a ledger. A trial that must run ``alone`` has no others beside it."""

    cell: Cell
    time_limit_s: float
    alone: bool = False

    @abc.abstractmethod
    def execute(self, store: Path, launcher: Launcher) -> RunRow:
        """Make the run, leave its folder in ``store``, and return its row. A worker calls this, on its own machine."""

    def describe_failure(self, error: RaftmonError) -> RunRow:
        """Return the row of a trial that raised an error."""
        return RunRow(verdict="error", sentence=str(error), exit_status=error.exit_status, disturbed=False)

    def may_be_spoiled(self, row: RunRow) -> bool:
        """Whether the load of other trials may explain this row."""
        return bool(row.disturbed)


class Launcher:
    """Starts the processes of one worker's trials, one at a time, and knows how to end them."""

    def __init__(self) -> None:
        self._command: subprocess.Popen[bytes] | None = None
        self._forker: SandboxWorker[SandboxCall, Any] | None = None
        self._is_killed = False

    def run_command(self, words: Sequence[str], time_limit_s: float) -> subprocess.CompletedProcess[bytes]:
        """Run a command, and return its output. If it takes too long, it is ended, and its errors say so."""
        self._command = process = subprocess.Popen(
            words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True, preexec_fn=end_with_parent
        )
        try:
            self._check_not_killed()
            output, errors = process.communicate(timeout=time_limit_s)
        except subprocess.TimeoutExpired:
            _terminate(process, _GRACE_S)
            output, errors = process.communicate()
            errors += f"\nit did not end within {time_limit_s:g} s".encode()
        except BaseException:
            _terminate(process, _INTERRUPTED_GRACE_S)
            process.communicate()
            raise
        return subprocess.CompletedProcess(words, process.returncode, output, errors)

    def call_in_sandbox(
        self, function: Callable[[], Result], time_limit_s: float, preload: Callable[[], object] | None = None
    ) -> Result:
        """Return the result of a picklable function, from a new sandbox. Raises as ``SandboxWorker.execute`` does."""
        if self._forker is None:
            self._forker = SandboxWorker(call_in_new_sandboxes, stays_outside=True)
        self._forker.timeout_s = time_limit_s
        try:
            self._check_not_killed()
            result: Result = self._forker.execute(SandboxCall(function, preload))
        except BaseException:
            self.close()
            raise
        return result

    def kill(self) -> None:
        """End the current process, and start no other. Another thread calls this."""
        self._is_killed = True
        if (command := self._command) is not None:
            _terminate(command, _INTERRUPTED_GRACE_S)
        if (forker := self._forker) is not None:
            forker.kill()

    def close(self) -> None:
        """End the process that is kept between trials."""
        forker, self._forker = self._forker, None
        if forker is not None:
            forker.close()

    def _check_not_killed(self) -> None:
        """Raise CancelledError after ``kill``, which misses a process that is just being started."""
        if self._is_killed:
            raise CancelledError


def _terminate(process: subprocess.Popen[bytes], grace_s: float) -> None:
    """Send SIGTERM, so that a run saves what it has. SIGKILL follows later, and also ends its sandbox."""

    def kill_group() -> None:
        if process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    if process.poll() is None:
        process.terminate()
        killer = threading.Timer(grace_s, kill_group)
        killer.daemon = True
        killer.start()
