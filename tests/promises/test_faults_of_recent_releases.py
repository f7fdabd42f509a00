"""Faults, and tests with faults, that were written after the manual of caa1323 have the effect that they had there."""

import time
from pathlib import Path

import pytest

from raftmon.driver.run.cluster.first_act import note_act
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.faults.worker import FaultRecord, FaultWorkers
from raftmon.setup.util.eventlog import open_event_log
from raftmon.testing import eventually
from tests.driver.run.faults.fake_target import FakeTarget

PROGRAMS = Path(__file__).with_name("programs") / "caa1323"


def play(fault: PlannedFault, target: FakeTarget, folder: Path) -> FaultRecord:
    workers = FaultWorkers(target, [fault], "1")
    workers.log = open_event_log(folder / "events.jsonl", "test")
    workers.healthy = lambda: True
    workers.begin(time.monotonic_ns())
    try:
        eventually(lambda: workers.records[0].stop_ns or workers.records[0].error, "the heal")
    finally:
        workers.end()
    return workers.records[0]


@pytest.mark.slow
def test_the_preparations_of_a_users_fault_do_not_shorten_it(tmp_path):
    target = FakeTarget()
    target.kill = lambda _node: note_act()
    target.wait_ready = lambda: None
    record = play(PlannedFault(str(PROGRAMS / "restart_then_cut.py"), 0.0, 0.2), target, tmp_path)
    assert record.completed_ns - record.in_force_ns >= 2e9
    assert record.stop_ns - record.completed_ns >= 0.2e9


def test_the_length_of_a_graceful_stop_counts_from_its_signal(tmp_path):
    target = FakeTarget()
    target.stop = lambda _node, _grace_s: note_act(time.monotonic_ns() - 3600 * 10**9)
    assert play(PlannedFault("stop-n2", 0.0, 3600.0), target, tmp_path).stop_ns
