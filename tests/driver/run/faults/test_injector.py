"""The words of steps inject faults of the registry, and each leaves a receipt."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftmon.driver.run.faults.grudges import between
from raftmon.driver.run.faults.injector import FaultInjector
from raftmon.setup.util.waiting import eventually
from tests.driver.run.faults.fake_target import FakeTarget


class Log(list):
    def record(self, event):
        self.append({"event": event.event_name, **event.to_fields()})


@pytest.fixture
def target():
    target = FakeTarget()
    target.log = Log()
    return target


@pytest.mark.parametrize(
    ("word", "method", "was_down"),
    [
        ("kill", "kill", False),
        ("stop", "stop", False),
        ("pause", "pause", False),
        ("wipe", "start_fresh", True),
    ],
)
def test_a_step_is_confirmed_only_if_it_acted(target, monkeypatch, word, method, was_down):
    if was_down:
        target.dead.update({"n1", "n2"})
    injector = FaultInjector(target)
    assert injector.inject(word, "n1").verdict == "confirmed"

    monkeypatch.setattr(target, method, lambda *_arguments, **_options: None)
    assert injector.inject(word, "n2").verdict == "mismatch"
    assert (target.log[-1]["step"], target.log[-1]["receipt"]) == (f"{word} n2", "mismatch")


@pytest.mark.parametrize("word", ["kill", "pause"])
def test_a_step_on_a_dead_node_is_inconclusive(target, word):
    target.dead.add("n1")
    target.pause = lambda _node: None
    assert FaultInjector(target).inject(word, "n1").verdict == "inconclusive"


def test_an_upgrade_does_not_wait_until_the_node_serves(target):
    target.deaf.add("n1")
    assert FaultInjector(target).inject("upgrade", "n1", to="etcd@3.6.4").verdict == "confirmed"
    assert target.programs == {"n1": "etcd@3.6.4"}


def test_a_cut_lasts_until_it_is_healed_once(target):
    injector = FaultInjector(target)
    injector.begin("cut", "mine", links=between(["n1"], ["n2"]))
    assert target.rules == {"mine": ["n1->n2 or n2->n1 drop"]}

    assert injector.heal("cut", "mine") == ("confirmed", "5 of 7 packets stopped")
    assert target.rules == {}
    assert injector.heal("cut", "mine") is None


def test_the_fixture_leaves_a_receipt_for_each_fault(cluster):
    leader = cluster.leader()
    cluster.isolate(leader)
    eventually(lambda: cluster.leader() != leader, "another leader")
    cluster.heal()

    cluster.pause(leader)
    eventually(lambda: cluster.inner.stopped(leader), "a stopped node")
    cluster.resume(leader)
    cluster.restart(leader)
    with cluster.fault(f"pause-{leader}"):
        assert leader not in cluster.answering()
    cluster.wait_healthy()

    events = [json.loads(line) for line in Path(cluster.folder, "events.jsonl").read_text().splitlines()]
    receipts = [(event["event"], event["receipt"]) for event in events if "receipt" in event]
    step, healed = ("step receipt", "confirmed"), ("fault healed", "confirmed")
    assert receipts[-4:] == [healed, step, step, healed]
