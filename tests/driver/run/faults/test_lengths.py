"""From when a worker counts the length of a fault."""

import time

import pytest

from raftmon.driver.run.cluster.acts import note_act
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.faults.worker import FaultWorkers
from raftmon.setup.util.eventlog import open_event_log
from raftmon.testing import eventually
from tests.driver.run.faults.fake_target import FakeTarget

RESTART_THEN_CUT = """
import time

from raftmon.faults import Effect

class RestartThenCut:
    def __init__(self, name):
        self.name = name

    def available(self, target):
        return None

    def start(self, target, random):
        target.kill("n2")
        time.sleep(0.5)
        target.start("n2")
        target.add_rules("mine", ["n1<->* drop"])
        return Effect("restarted n2, and cut n1 off", ("n1",))

    def stop(self, target):
        target.remove_rules("mine")
"""


def play(fault, target, folder):
    workers = FaultWorkers(target, [fault], "1")
    workers._injector.log = open_event_log(folder / "events.jsonl", "test")
    workers.healthy = lambda: True
    workers.begin(time.monotonic_ns())
    try:
        eventually(lambda: workers.records[0].stop_ns or workers.records[0].error, "the heal")
    finally:
        workers.end()
    return workers.records[0]


@pytest.mark.slow
def test_the_preparations_of_a_users_fault_do_not_shorten_it(tmp_path):
    (tmp_path / "mine.py").write_text(RESTART_THEN_CUT)
    target = FakeTarget()
    target.kill = lambda _node: note_act()

    record = play(PlannedFault(str(tmp_path / "mine.py"), 0.0, 0.2), target, tmp_path)

    assert record.completed_ns - record.in_force_ns >= 0.5e9
    assert record.stop_ns - record.completed_ns >= 0.2e9


def test_the_length_of_a_graceful_stop_counts_from_its_signal(tmp_path):
    target = FakeTarget()
    target.stop = lambda _node, _grace_s: note_act(time.monotonic_ns() - 3600 * 10**9)
    assert play(PlannedFault("stop-n2", 0.0, 3600.0), target, tmp_path).stop_ns
