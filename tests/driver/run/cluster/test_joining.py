"""The evidence that a node has joined, if no message is decoded. tests/adapters/described has live clusters."""

import itertools
from types import SimpleNamespace

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.cluster import joining
from raftmon.setup.topology import Topology

TOPOLOGY = Topology.star(3, 1)


@pytest.fixture
def find_outsiders(tmp_path, monkeypatch):
    monkeypatch.setattr(joining, "_RECORDING_S", 0.001)

    def find(busy_links, **methods):
        counts = itertools.count(10)
        client = SimpleNamespace(write=lambda key, value: None, close=lambda: None)
        traits = RaftTraits(election_timeout_s=(0.01, 0.01))
        adapter = SimpleNamespace(connect=lambda node, timeout_s: client, raft_traits=traits, **methods)
        monitor = SimpleNamespace(stats=lambda: {"links": {"n3->n1": 7, **dict.fromkeys(busy_links, next(counts))}})
        watch = joining.JoinWatch(adapter, TOPOLOGY, monitor, tmp_path / "messages.sqlite")
        return [node.name for node in watch.find_outsiders(TOPOLOGY.nodes[1:])]

    return find


@pytest.mark.parametrize(
    ("busy_links", "outsiders"), [(["n2->n1", "n2->n3"], []), (["n1->n2"], ["n3"]), (["n2->n3"], ["n2", "n3"])]
)
def test_a_single_request_to_join_is_not_enough_traffic(find_outsiders, busy_links, outsiders):
    assert find_outsiders(busy_links) == outsiders


def test_a_store_without_the_write_outweighs_traffic(find_outsiders):
    assert find_outsiders(["n1->n2", "n1->n3"], read_local=lambda node, *_: {"n2": 1}.get(node.name)) == ["n3"]
