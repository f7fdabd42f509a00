"""The evidence that a node has joined. tests/adapters/described has live clusters."""

import itertools
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.cluster import joining
from raftmon.setup.topology import Topology
from tests.driver.run.cluster.test_leadership import Record

TOPOLOGY = Topology.star(3, 1)


@pytest.fixture
def find_outsiders(tmp_path, virtual_time):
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


def test_traffic_decides_if_a_store_cannot_be_read(find_outsiders):
    assert find_outsiders(["n1->n2"], read_local=Mock(side_effect=Definite("no such request"))) == ["n3"]


def test_messages_of_a_leader_outweigh_traffic_but_not_a_store_with_the_write(find_outsiders, tmp_path):
    Record(tmp_path / "messages.sqlite").add(1, "MsgHeartbeat", "n1", 2)  # to n3

    assert find_outsiders(["n1->n2"]) == ["n2"]
    assert find_outsiders([], read_local=lambda *_: 1) == []


class SearchingSystem:
    """Its client searches for the leader unless it is pinned. ``writes`` has (node, whether pinned)."""

    def __init__(self, leader="n1"):
        self.writes = []
        self._leader = leader

    def connect(self, node, _timeout_s):
        stay_at_node = Mock()

        def write(_key, _value):
            self.writes.append((node.name, stay_at_node.called))
            if stay_at_node.called and node.name != self._leader:
                raise Definite("not the leader")

        return SimpleNamespace(write=write, stay_at_node=stay_at_node, close=lambda: None)


def has_n3_joined(system, folder, count_packets=None):
    monitor = count_packets and SimpleNamespace(stats=lambda: {"links": count_packets()})
    watch = joining.JoinWatch(system, TOPOLOGY, monitor, folder / "messages.sqlite")
    return not watch.find_outsiders([TOPOLOGY.host("n3")])


def test_nothing_is_written_if_the_messages_show_the_node(tmp_path, virtual_time):
    Record(tmp_path / "messages.sqlite").add(1, "MsgHeartbeat", "n1", 2)
    system = SearchingSystem()

    assert has_n3_joined(system, tmp_path)
    assert system.writes == []


@pytest.mark.parametrize(("leader", "writes"), [("n1", [("n1", True)]), ("n2", [("n1", True), ("n1", False)])])
def test_the_write_searches_for_a_leader_only_if_the_first_node_refuses(tmp_path, virtual_time, leader, writes):
    system = SearchingSystem(leader)

    assert has_n3_joined(system, tmp_path)
    assert system.writes == writes


def test_a_node_that_talks_only_after_writes_has_joined(tmp_path, virtual_time):
    system = SearchingSystem()

    assert has_n3_joined(system, tmp_path, lambda: {"n1->n3": len(system.writes)})


def test_rare_heartbeats_count_but_one_burst_does_not(tmp_path, virtual_time):
    system = SearchingSystem()
    system.raft_traits = RaftTraits(election_timeout_s=(1, 5))

    assert not has_n3_joined(system, tmp_path, lambda: {"n3->n1": min(int(virtual_time.elapsed_s * 100), 90)})
    assert has_n3_joined(system, tmp_path, lambda: {"n1->n3": int(virtual_time.elapsed_s // 4)})
