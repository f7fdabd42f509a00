from __future__ import annotations

import datetime
import subprocess
import sys
import time
from pathlib import Path

import orjson
import pytest

from raftmon.setup.util.eventlog import open_event_log


def test_every_process_appends_whole_lines_with_both_clocks(tmp_path: Path) -> None:
    path = tmp_path / "events.jsonl"
    before_ns = time.monotonic_ns()
    open_event_log(path, "driver").info("node killed", node="n1", where=tmp_path)
    open_event_log(path, "monitor").error("hung", still_s=1.5, time_ns=7)
    first, second = map(orjson.loads, path.read_bytes().splitlines())
    assert (first["component"], first["event"], first["node"]) == ("driver", "node killed", "n1")
    assert first["where"] == str(tmp_path)
    assert before_ns <= first["time_ns"] <= time.monotonic_ns()
    assert datetime.datetime.fromisoformat(first["wall"]).tzinfo is not None
    assert "level" not in first
    assert (second["level"], second["time_ns"], second["still_s"]) == ("error", 7, 1.5)


@pytest.mark.slow
def test_a_run_imports_what_judges_it_only_when_it_has_begun() -> None:
    """Each of these takes every run's start a tenth of a second."""
    code = (
        "import sys, raftmon.driver.cli.run, raftmon.driver.run.runner, raftmon.monitor.process\n"
        "print([name for name in ('numpy', 'raftmon.driver.checkers.registry', 'raftmon.driver.analysis.report') "
        "if name in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
