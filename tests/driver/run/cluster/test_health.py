"""Whether a cluster serves, and how long it may take to recover."""

import threading
from concurrent.futures import Future
from math import inf
from types import SimpleNamespace

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.cluster.health import (
    allow_for_elections,
    nodes_answering,
    quorum_answers,
)
from raftmon.driver.run.spec import ClusterSpec
from raftmon.setup.topology import Topology


@pytest.mark.parametrize(
    ("longest_s", "options", "limit_s"), [(2.0, {}, 60), (100.0, {}, 600), (100.0, {"start_timeout_s": 30}, 30)]
)
def test_the_limit_grows_with_the_election_timeout_unless_the_user_has_set_it(longest_s, options, limit_s):
    adapter = SimpleNamespace(raft_traits=RaftTraits(election_timeout_s=(longest_s / 2, longest_s)))
    cluster = SimpleNamespace(adapter=adapter, spec=ClusterSpec(Topology.star(3), **options))
    assert allow_for_elections(cluster, cluster.spec.start_timeout_s) == limit_s


class RecoveringCluster:
    """Its nodes refuse connections until their times in ``serve_at_s``."""

    def __init__(self, virtual_time, serve_at_s):
        self._time = virtual_time
        self._serve_at_s = {f"n{number}": at_s for number, at_s in enumerate(serve_at_s, 1)}
        self.topology = Topology.star(5).with_members(self._serve_at_s)

    def serves(self, node, _timeout_s):
        if self._time.elapsed_s < self._serve_at_s[node]:
            raise ConnectionRefusedError
        return True


@pytest.mark.parametrize(
    ("serve_at_s", "answering", "is_quorum"),
    [([0, inf, 0], ["n1", "n3"], True), ([0, inf, 0, inf], ["n1", "n3"], False), ([inf], [], False), ([], [], True)],
)
def test_a_quorum_is_more_than_half_of_the_nodes(virtual_time, serve_at_s, answering, is_quorum):
    cluster = RecoveringCluster(virtual_time, serve_at_s)

    assert nodes_answering(cluster, 1) == answering
    assert quorum_answers(cluster, 1) == is_quorum


def test_a_quorum_does_not_wait_for_a_node_that_hangs():
    answered = threading.Event()
    released = Future()

    def serves(node, _timeout_s):
        if node == "n3":
            released.set_result(answered.wait(10))
        return True

    assert quorum_answers(SimpleNamespace(topology=Topology.star(3), serves=serves), 1)
    answered.set()

    assert released.result(30)
