"""A terminal's Ctrl-C reaches each process; one that still imports its modules would print a traceback."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from raftmon.driver.trials.worker_process import WorkerProcess


@pytest.mark.parametrize("hears", [True, False])
def test_a_process_ignores_ctrl_c_from_its_start(hears: bool) -> None:
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with WorkerProcess("raftmon.driver.trials.sandbox_worker", hears_ctrl_c=hears) as process:
            status = Path(f"/proc/{process._process.pid}/status").read_text()
    finally:
        signal.signal(signal.SIGINT, before)
    ignored = int(next(line.split()[1] for line in status.splitlines() if line.startswith("SigIgn")), 16)
    assert bool(ignored & 1 << signal.SIGINT - 1) is not hears
