"""Clients, the lies of ``memory`` and the register's checker together: every lie is found, and the liar is named."""

import json
import subprocess

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.clients.launcher import HostLauncher
from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.setup.topology import Topology
from tests.driver.run.clients.test_fleet import run_operations


def judged(tmp_path, lie, probability, least_ok):
    options = {"lie": lie, "lie_probability": probability, "latency_ms": 0.5}
    spec = ClusterSpec(Topology.star(1), system="memory", system_options=options)
    launcher = HostLauncher(tmp_path, lambda _host, argv, **options: subprocess.Popen(argv, **options))
    fleet = ClientFleet(spec, LoadSpec(seed="3"), tmp_path, launcher)
    try:
        assert run_operations(fleet, least_ok).ok > 100
    finally:
        fleet.close()
    lies = [json.loads(line) for line in (tmp_path / "lies.jsonl").read_text().splitlines()]
    return RegisterChecker().check(read_history(tmp_path / "history.jsonl")), lies


@pytest.mark.slow
@pytest.mark.parametrize("lie", ["stale-read", "lost-write", "dirty-cas", "phantom-read", "false-fail"])
def test_a_lie_is_found_and_an_operation_it_was_about_is_named(tmp_path, lie):
    result, lies = judged(tmp_path, lie, 0.02, least_ok=3000)  # a single lie may go unobserved
    assert lies
    assert result.valid is Valid.NO
    named = {
        (operation.key, str(value))
        for operation in result.counterexample.operations
        for value in [operation.value, *(operation.value if operation.f == "cas" else ()), operation.seen]
    }
    about = {
        (entry["key"], str(value))
        for entry in lies
        for value in ([entry["found"], *entry["value"]] if lie == "dirty-cas" else [entry["value"]])
    }
    assert named & about, (result.sentence, lies[:3])


@pytest.mark.slow
@pytest.mark.parametrize("outcome", ["timeout-applied", "timeout-lost", "timeout-applied,timeout-lost"])
def test_unknown_outcomes_alone_leave_a_history_right(tmp_path, outcome):
    result, lies = judged(tmp_path, outcome, 0.2, least_ok=500)
    assert lies == []
    assert result.valid is Valid.YES, result.sentence
