"""Clients, the lies of ``memory`` and the register's checker together: every lie is found, and the liar is named."""

import json
import subprocess
import time

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.clients.fleet import ClientFleet
from raftmon.driver.run.clients.plan import ClientPlan
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually


def judged(tmp_path, lie, probability, least_ok):
    options = {"lie": lie, "lie_probability": probability, "latency_ms": 0.5}
    plan = ClientPlan("memory", slots=5, seed="3", options=options)
    fleet = ClientFleet(
        Topology.star(1), tmp_path, plan, lambda _host, argv, **options: subprocess.Popen(argv, **options)
    )
    try:
        fleet.start()
        fleet.wait_connected()
        fleet.begin(time.monotonic_ns(), 3600)
        eventually(lambda: fleet.stats().ok >= least_ok, f"{least_ok} successful operations", 60)
        fleet.stop()
        assert fleet.join().ok > 100
    finally:
        fleet.close()
    told = [json.loads(line) for line in (tmp_path / "lies.jsonl").read_text().splitlines()]
    return RegisterChecker().check(read_history(tmp_path / "history.jsonl")), told


@pytest.mark.slow
@pytest.mark.parametrize("lie", ["stale-read", "lost-write", "dirty-cas", "phantom-read", "false-fail"])
def test_a_lie_is_found_and_an_operation_it_was_about_is_named(tmp_path, lie):
    result, told = judged(tmp_path, lie, 0.02, least_ok=3000)  # a single lie may go unobserved
    assert told
    assert result.valid is Valid.NO
    named = {
        (operation.key, str(value))
        for operation in result.counterexample.operations
        for value in [operation.value, *(operation.value if operation.f == "cas" else ()), operation.seen]
    }
    about = {
        (entry["key"], str(value))
        for entry in told
        for value in ([entry["found"], *entry["value"]] if lie == "dirty-cas" else [entry["value"]])
    }
    assert named & about, (result.sentence, told[:3])


@pytest.mark.slow
@pytest.mark.parametrize("outcome", ["timeout-applied", "timeout-lost", "timeout-applied,timeout-lost"])
def test_unknown_outcomes_alone_leave_a_history_right(tmp_path, outcome):
    result, told = judged(tmp_path, outcome, 0.2, least_ok=500)
    assert told == []
    assert result.valid is Valid.YES, result.sentence
