"""A fault begins when it first acts: neither when it is requested, nor when its start returns."""

import time
from random import Random
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Definite
from raftmon.driver.run.cluster import acts
from raftmon.driver.run.faults.base import started
from raftmon.driver.run.faults.registry import make_fault
from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.waiting import until
from tests.driver.run.cluster.simulation import NODES
from tests.driver.run.cluster.virtual_time import KERNEL_POLL_S
from tests.driver.run.faults.fake_target import FakeTarget

SLOW_TO_END = ["sh", "-c", "trap 'sleep 0.05; exit' TERM; echo up; while :; do sleep 0.01; done"]


@pytest.mark.parametrize(
    "fault",
    [
        make_fault("stop-n2", {}, tuple(NODES)),
        make_fault("upgrade", {"node": "n2", "to": "new"}, tuple(NODES)),
        SimpleNamespace(name="mine", start=lambda target, _random: target.stop("n2")),
    ],
    ids=lambda fault: fault.name,
)
def test_a_graceful_stop_begins_at_its_signal_and_the_downtime_at_the_exit(simulation, monkeypatch, fault):
    monkeypatch.setattr(acts, "time", time)
    simulation.system.programs["n2"] = SLOW_TO_END
    cluster = simulation.start()
    assert until(cluster.node_processes["n2"].output, 30, KERNEL_POLL_S)

    effect = started(fault, cluster, Random(1))

    (downtime,) = Recording(cluster.folder).log.downtimes
    assert effect.began_ns == downtime.signalled_ns <= downtime.start_ns - 50_000_000


def test_a_change_of_members_begins_with_the_request_that_succeeds(tmp_path, monkeypatch):
    monkeypatch.setattr("raftmon.driver.run.faults.membership.PAUSE_S", 0)
    target = FakeTarget()
    requests_ns = []

    def refuse_once(*_):
        requests_ns.append(time.monotonic_ns())
        if len(requests_ns) == 1:
            raise Definite("unhealthy cluster")

    target.with_system(tmp_path).remove_member = refuse_once
    effect = started(make_fault("member-remove", {}, tuple(NODES)), target, Random(1))
    assert requests_ns[0] <= effect.began_ns <= requests_ns[1]
