"""Tests can interrupt their commands even if pytest was started with those signals ignored."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

SESSION = """
import signal, subprocess
for name in ("INT", "TERM", "HUP"):
    signal.signal(signal.Signals["SIG" + name], signal.SIG_IGN)
import tests.conftest
signal.raise_signal(signal.SIGHUP)
for name in ("INT", "TERM", "HUP"):
    print(-subprocess.call(["sh", "-c", f"kill -{name} $$"]))
"""


@pytest.mark.slow
def test_commands_take_ignored_signals_and_pytest_survives_a_hangup():
    output = subprocess.check_output([sys.executable, "-c", SESSION], cwd=Path(__file__).parents[2])
    assert list(map(int, output.split())) == [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
