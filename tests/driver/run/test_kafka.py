"""A whole run of real Kafka, by one command that installs what is missing."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.command_line import raftmon
from tests.support.open_ended_runs import run_operations
from tests.support.retries import attempts


@pytest.mark.servers
def test_transactions_of_three_brokers_are_valid_and_read_on_the_wire(tmp_path: Path) -> None:
    words = ["--system", "kafka", "--workload", "log", "--workload-option", "transactions=2"]
    done = run_operations(60, *words, "--start-timeout", "3m", cwd=tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    latest = tmp_path / "store" / "latest"
    results = json.loads((latest / "results.json").read_text())
    assert results["valid"] == "valid"
    assert results["checkers"]["kafka"]["details"]["records"] > 0
    record = json.loads((latest / "monitor.json").read_text())["recorder"]["sinks"]["messages"]
    assert record["unparsed_bytes"] == record["hole_bytes"] == 0
    assert record["messages"] > 50


@pytest.mark.servers
def test_a_controller_is_replaced_while_clients_work(tmp_path: Path) -> None:
    words = ["run", "--system", "kafka", "--workload", "log", "--rate", 50, "--fault", "member-replace@1s..4s"]
    for _ in attempts(3, "Kafka 4.1.1 ended a leader that got the late response of a removed controller"):
        done = raftmon(*words, "--duration", 4, "--start-timeout", "3m", cwd=tmp_path, timeout=600)
        logs = [path.read_text() for path in (tmp_path / "store" / "latest" / "nodes").glob("*/stdout.log")]
        if not any("Unexpected acknowledgement from non-voter" in log for log in logs):
            break
    assert done.returncode == 0, done.stdout + done.stderr
    results = json.loads((tmp_path / "store" / "latest" / "results.json").read_text())
    (fault,) = results["faults"]
    assert (fault["receipt"]["verdict"], fault["receipt"]["sentence"]) == ("confirmed", "the members are n1, n2, n3")
