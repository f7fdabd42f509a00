"""Nodes with local reads get time to apply the last write."""

from math import inf
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Indefinite
from raftmon.adapters.hooks import LOCAL_READS
from raftmon.driver.analysis.verdict.documented import has_stale_reads
from raftmon.driver.run.cluster.settling import await_settled
from raftmon.setup.topology import Topology


class LaggingSystem:
    """n1 loses writes, and n3 has an old value until ``applies_at_s``."""

    def __init__(self, virtual_time, applies_at_s):
        self.promises = {"register": LOCAL_READS}
        self.writers = []
        self._values = {}
        self._time = virtual_time
        self._applies_at_s = applies_at_s

    def connect(self, node, _timeout_s):
        def write(key, value):
            self.writers.append(node.name)
            if node.name == "n1":
                raise Indefinite("timeout")
            self._values[key] = value

        def read(key):
            lags = node.name == "n3" and self._time.elapsed_s < self._applies_at_s
            return "old" if lags else self._values.get(key)

        return SimpleNamespace(write=write, read=read, close=lambda: None)


def make_cluster(system, alive):
    topology = Topology.star(3)
    return SimpleNamespace(adapter=system, topology=topology, alive=alive.split, list_voters=lambda: topology.nodes)


def settle(system, alive):
    return await_settled(make_cluster(system, alive), 10)


@pytest.mark.parametrize(
    ("applies_at_s", "alive", "lagging", "waited_s"),
    [(3, "n1 n2 n3", [], 3), (inf, "n1 n2 n3", ["n3"], 10), (inf, "n1 n2", ["n3"], 0)],
)
def test_running_nodes_are_awaited_until_they_return_a_new_write(virtual_time, applies_at_s, alive, lagging, waited_s):
    system = LaggingSystem(virtual_time, applies_at_s)

    assert settle(system, alive) == lagging
    assert round(virtual_time.elapsed_s) == waited_s
    assert system.writers == ["n1", "n2"]


def test_nothing_is_written_if_reads_are_linearizable(virtual_time):
    system = LaggingSystem(virtual_time, inf)
    system.promises = {}

    assert settle(system, "n1 n2 n3") == []
    assert system.writers == []


@pytest.mark.parametrize(("name", "waited_s"), [("nats", 3), ("zookeeper", 3), ("etcd", 0)])
def test_a_deposed_leader_is_awaited_if_stale_reads_are_documented(virtual_time, name, waited_s):
    system = LaggingSystem(virtual_time, 3)
    system.promises = {}
    cluster = make_cluster(system, "n3")

    assert await_settled(cluster, 10, may_be_stale=has_stale_reads(name)) == []
    assert round(virtual_time.elapsed_s) == waited_s
