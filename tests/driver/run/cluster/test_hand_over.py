"""A chosen node becomes the leader: by a transfer, or else by an election that no other node can win."""

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.capabilities import Leadership
from raftmon.setup.util.waiting import NotInTime
from tests.driver.run.cluster.simulation import list_node_events

USER_RULES = ("mine: n1->n2 drop",)


def allow_transfers(simulation, is_refused=lambda: False):
    """Add the capability ``MoveLeader``, and return the list of its transfers."""
    transfers = []

    def move_leader(leader, target, timeout_s):
        if is_refused():
            simulation.time.sleep(timeout_s)
            raise Definite("the node is behind")
        transfers.append((leader.name, target.name))
        simulation.system.leader = target.name

    simulation.system.move_leader = move_leader
    return transfers


def elect_n2_while_n1_is_paused(simulation, cluster, *, keeps_lead=True):
    """Let n2 win an election, provided that the other nodes get no votes."""

    def leadership(node, _timeout_s):
        has_no_rival = "n1,n3->n1,n3 (MsgVote or MsgPreVote) drop" in simulation.monitor.lines.values()
        if has_no_rival and cluster.node_processes["n1"].paused:
            simulation.system.leader = "n2"
        elif not keeps_lead:
            simulation.system.leader = "n1"
        return Leadership(node.name == simulation.system.leader, 1)

    simulation.system.leadership = leadership


def test_a_refused_transfer_is_repeated(simulation):
    transfers = allow_transfers(simulation, is_refused=lambda: simulation.time.elapsed_s < 8)
    cluster = simulation.start()

    cluster.hand_over("n3", 30)

    assert transfers == [("n1", "n3")]
    assert list_node_events(cluster) == []


def test_no_transfer_is_requested_without_a_leader(simulation):
    transfers = allow_transfers(simulation)
    simulation.system.leader = None

    with pytest.raises(NotInTime, match=r"a leadership transfer to n3$"):
        simulation.start().hand_over("n3", 0.1)

    assert transfers == []


def test_a_failed_transfer_names_the_rule_that_acted(simulation):
    allow_transfers(simulation, is_refused=lambda: simulation.monitor.hit("mine"))

    with pytest.raises(NotInTime, match=r"transfer to n2; rule mine \(n1->n2 drop\) acted meanwhile"):
        simulation.start(rules=USER_RULES).hand_over("n2", 1)


@pytest.mark.parametrize("hinders", [False, True])
def test_a_rule_is_lifted_for_the_first_leader_only_if_it_hinders_the_transfer(simulation, hinders):
    allow_transfers(simulation, is_refused=lambda: simulation.monitor.hit("mine") and hinders)

    cluster = simulation.start(leader="n2", rules=USER_RULES)

    assert cluster.leader() == "n2"
    assert simulation.messages == ["lifted rule mine (n1->n2 drop) until n2 is the leader"] * hinders
    assert list(simulation.monitor.lines) == ["mine"]


def test_the_users_rules_are_suspended_only_during_the_transfer_to_the_first_leader(simulation):
    suspensions = []
    allow_transfers(simulation, is_refused=lambda: suspensions.append(simulation.monitor.is_setting_up))

    simulation.start(leader="n2", rules=USER_RULES)

    assert suspensions == [True]
    assert not simulation.monitor.is_setting_up


@pytest.mark.parametrize(("leader", "events"), [("n1", []), ("n2", ["n1 paused", "n1 resumed"])])
def test_without_transfers_the_first_leader_is_elected(simulation, leader, events):
    cluster = simulation.create(leader=leader)
    elect_n2_while_n1_is_paused(simulation, cluster)

    with cluster:
        assert cluster.leader() == leader
        assert list_node_events(cluster) == events
        assert simulation.monitor.lines == {}


def test_an_election_removes_its_own_rules_and_not_a_users_rule_of_the_same_name(simulation):
    cluster = simulation.start(rules=("first-leader: n1->n3 delay 1ms",))
    elect_n2_while_n1_is_paused(simulation, cluster)

    cluster.hand_over("n2", 1)

    assert cluster.leader() == "n2"
    assert simulation.monitor.lines == {"first-leader": "n1->n3 delay 1ms"}


@pytest.mark.parametrize(("node", "missing"), [("n3", "while n1 is paused"), ("n2", "after n1 resumed")])
def test_a_failed_election_leaves_no_rule_and_no_paused_node(simulation, node, missing):
    cluster = simulation.start()
    elect_n2_while_n1_is_paused(simulation, cluster, keeps_lead=False)

    with pytest.raises(NotInTime, match=f"{node} to lead {missing}"):
        cluster.hand_over(node, 0.1)

    assert simulation.monitor.lines == {}
    assert not cluster.stopped("n1")


def test_handing_over_to_the_leader_adds_no_rule(simulation):
    simulation.start().hand_over("n1", 1)

    assert simulation.monitor.counts == {}
