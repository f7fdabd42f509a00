"""Runs whose workload ends when the test has seen enough, since a slow machine does less within a ``--duration``."""

from __future__ import annotations

import json
import subprocess
import tempfile
from pathlib import Path

from raftmon.driver.storage.run_folder import FINISH
from raftmon.testing import eventually
from tests.support.command_line import command_line

_WAIT_S = 300


class OpenEndedRun:
    """A ``raftmon run`` without faults, in a store without other runs. It lasts as long as its ``with`` block."""

    def __init__(self, store: Path, *options: object, cwd: Path | None = None) -> None:
        self.folder = store / "latest"
        self._command = command_line("run", *options, "--fault", "none", "--duration", "1h", "--store", store)
        self._cwd = cwd

    def __enter__(self) -> OpenEndedRun:
        self._stdout = tempfile.TemporaryFile("w+")
        self._stderr = tempfile.TemporaryFile("w+")
        self.process = subprocess.Popen(self._command, cwd=self._cwd, stdout=self._stdout, stderr=self._stderr)
        return self

    def __exit__(self, *_error: object) -> None:
        with self._stdout, self._stderr:
            self.process.terminate()
            self.process.wait(_WAIT_S)

    def count_successes(self) -> int:
        """Return how many operations have succeeded so far."""
        history = self.folder / "history.jsonl"
        if not history.exists():
            return 0
        *complete_lines, _rest = history.read_bytes().split(b"\n")
        return sum(json.loads(line).get("type") == "ok" for line in complete_lines)

    def await_successes(self, count: int) -> None:
        """Wait until this many operations have succeeded, or the run has ended by itself."""
        eventually(
            lambda: self.process.poll() is not None or self.count_successes() >= count,
            f"{count} successful operations",
            timeout_s=_WAIT_S,
            poll_s=0.2,
        )

    def finish(self) -> subprocess.CompletedProcess[str]:
        """End the workload, and wait for the verdict."""
        if self.process.poll() is None:
            (self.folder / FINISH).touch()
        return self.wait()

    def wait(self) -> subprocess.CompletedProcess[str]:
        """Wait until the run has ended."""
        status = self.process.wait(_WAIT_S)
        self._stdout.seek(0)
        self._stderr.seek(0)
        return subprocess.CompletedProcess(self._command, status, self._stdout.read(), self._stderr.read())


def run_operations(count: int, *options: object, cwd: Path) -> subprocess.CompletedProcess[str]:
    """Run in ``cwd / "store"`` until at least ``count`` operations have succeeded."""
    with OpenEndedRun(cwd / "store", *options, cwd=cwd) as run:
        run.await_successes(count)
        return run.finish()
