"""A test's cuts leave the same records as any other fault, and each act names its fault."""

import threading
from random import Random

from raftmon.driver.run.faults.injector import FaultInjector
from raftmon.driver.run.run import Run
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster


def test_each_cut_has_its_own_period(simulation):
    inner = simulation.start()
    cluster = TestCluster(Run(inner))
    cluster.isolate("n1")
    with cluster.cut("n2", "n3", "reject"):
        pass

    periods = Recording(inner.folder).log.faults
    assert [(period.started.fault, period.stop_ns is None) for period in periods] == [("cut-1", True), ("cut-2", False)]

    cluster.heal()
    rows = cluster.run.facts.faults
    assert [row.stop_ns for row in rows] == [period.stop_ns for period in Recording(inner.folder).log.faults]
    assert all(row.stop_ns for row in rows)
    assert (rows[1].links, rows[1].mechanisms) == (("n2->n3", "n3->n2"), {"reject"})


class LatePause:
    """A user's fault that acts on a thread of its own."""

    name = "late-pause"

    def start(self, target, _random):
        self.pause = threading.Thread(target=target.pause, args=["n2"])

    def stop(self, target):
        target.resume("n2")


def test_each_signal_belongs_to_the_fault_that_sent_it_although_the_times_coincide(simulation):
    inner = simulation.start()
    injector = FaultInjector(inner)
    fault = LatePause()
    injection = injector.prepare(fault, FaultRecord("late-pause"))
    injection.start(Random(0))
    injector.begin("pause", "n1")
    fault.pause.start()
    fault.pause.join()
    injection.heal()

    halted = {each.name: (each.owner, [set(cut.ends) for cut in each.cuts]) for each in Recording(inner.folder).faults}
    assert halted == {"late-pause": ("plan", [{"n2"}]), "pause-n1": ("step", [{"n1"}])}
