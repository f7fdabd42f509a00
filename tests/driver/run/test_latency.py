"""A cluster on slow links starts, and its clients connect, whatever their timeout is."""

import json

import pytest

from tests.support.command_line import raftmon

pytestmark = pytest.mark.servers


def run_with_latency(store, *options):
    timers = ("--system-option", "election_ms=2000", "--system-option", "heartbeat_ms=200")
    work = ("--duration", 5, "--clients", 3, "--keys", 1, "--fault", "none")
    done = raftmon("run", "--store", store, "--json", "--link-latency", "300ms", *timers, *work, *options)
    assert done.returncode in (0, 2), done.stderr
    results = json.loads(done.stdout)
    events = map(json.loads, (store / "latest" / "history.jsonl").read_text().splitlines())
    return results, [event["type"] for event in events if event["process"] < 1000]


def test_clients_are_served(tmp_path):
    results, outcomes = run_with_latency(tmp_path, "--op-timeout", "5s")
    assert results["valid"] == "valid"
    assert "ok" in outcomes


def test_a_timeout_below_the_round_trip_stays_and_is_named(tmp_path):
    results, outcomes = run_with_latency(tmp_path, "--op-timeout", "500ms")
    assert outcomes
    assert "ok" not in outcomes
    assert any("raise --op-timeout" in warning for warning in results["warnings"])
