"""Whether a cluster serves, and how long it may take to recover."""

import threading
import time
from concurrent.futures import Future
from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.cluster.health import (
    allow_for_elections,
    await_quorum,
    await_voters,
    nodes_answering,
    quorum_answers,
)
from raftmon.driver.run.spec import ClusterSpec
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Topology
from raftmon.setup.util.events import SendersCut, SendersJoined
from tests.driver.run.cluster.fake_monitor import FakeMonitor


@pytest.mark.parametrize(
    ("longest_s", "options", "limit_s"), [(2.0, {}, 60), (100.0, {}, 600), (100.0, {"start_timeout_s": 30}, 30)]
)
def test_the_limit_grows_with_the_election_timeout_unless_the_user_has_set_it(longest_s, options, limit_s):
    adapter = SimpleNamespace(raft_traits=RaftTraits(election_timeout_s=(longest_s / 2, longest_s)))
    cluster = SimpleNamespace(adapter=adapter, spec=ClusterSpec(Topology.star(3), **options))
    assert allow_for_elections(cluster, cluster.spec.start_timeout_s) == limit_s


class RecoveringCluster:
    """Its nodes refuse connections until their times in ``serve_at_s``."""

    def __init__(self, virtual_time, serve_at_s, down=()):
        self._time = virtual_time
        self._serve_at_s = {f"n{number}": at_s for number, at_s in enumerate(serve_at_s, 1)}
        self._down = down
        self.topology = Topology.star(5).with_members(self._serve_at_s)
        self.monitor = FakeMonitor()
        self.check_alive = Mock()

    def alive(self):
        return [node for node in self._serve_at_s if node not in self._down]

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


@pytest.mark.parametrize(
    ("serve_at_s", "down", "recovers", "waited_s"),
    [
        ([0, 0, inf], [], True, 0),
        ([0, 1, inf], ["n3"], True, 1),
        ([0, inf, inf], [], False, 2),
        ([0, 0, inf, inf], ["n3", "n4"], False, 0),
    ],
)
def test_a_quorum_is_awaited_while_a_majority_runs(virtual_time, serve_at_s, down, recovers, waited_s):
    messages = []

    assert await_quorum(RecoveringCluster(virtual_time, serve_at_s, down), 2, 1, messages.append) == recovers

    assert round(virtual_time.elapsed_s) == waited_s
    assert messages == (["no quorum answers; waiting for it, for at most 2 s"] if waited_s else [])


def test_no_quorum_is_awaited_while_a_rule_of_the_user_acts(virtual_time):
    cluster = RecoveringCluster(virtual_time, [1])
    cluster.monitor.hit(cluster.monitor.put("mine", "drop"))
    assert not await_quorum(cluster, 2, 1, print)

    cluster.monitor.remove("mine")
    assert await_quorum(cluster, 2, 1, print)


def test_the_death_of_the_monitor_ends_the_wait_for_a_quorum(virtual_time):
    cluster = RecoveringCluster(virtual_time, [inf])
    cluster.check_alive.side_effect = RaftmonError("the monitor has died")

    with pytest.raises(RaftmonError, match="the monitor has died"):
        await_quorum(cluster, 2, 1, print)


@pytest.mark.parametrize(("serves_at_s", "late"), [(0, {}), (7, {}), (inf, {"n2": 20})])
def test_each_running_voter_has_the_start_timeout_to_serve(simulation, serves_at_s, late):
    cluster = simulation.start()
    cluster.pause("n3")
    simulation.system.ready_at_s.update(n2=serves_at_s, n3=inf)
    messages = []

    assert await_voters(cluster, 1, messages.append) == pytest.approx(late, abs=3)

    assert simulation.time.elapsed_s >= min(serves_at_s, 20)
    assert messages == (["waiting for n2 to serve, for at most 20 s"] if serves_at_s else [])


def test_an_added_voter_must_serve_and_a_learner_need_not(simulation):
    cluster = simulation.start()
    cluster.start_fresh("n4", ["n1", "n2", "n3", "n4"])
    cluster.member_roles.update(n2="learner", n4="voter")
    simulation.system.ready_at_s.update(n2=inf, n4=inf)

    assert list(await_voters(cluster, 1, print)) == ["n4"]


def test_a_node_that_the_others_have_removed_need_not_serve(simulation):
    cluster = simulation.start()
    cluster.list_reported_roles = lambda _node: ["voter", "removed"]
    simulation.system.ready_at_s.update(n2=inf)

    assert await_voters(cluster, 1, print) == {}


def test_a_node_has_further_time_for_the_backoff_after_a_long_cut(simulation):
    cluster = simulation.start()
    cluster.log.record(SendersCut(name="cut", links=["n1->n2"], time_ns=time.monotonic_ns() - 40 * 10**9))
    cluster.log.record(SendersJoined(name="cut", time_ns=time.monotonic_ns()))
    simulation.system.ready_at_s.update(n2=50)

    assert await_voters(cluster, 1, print) == {}
