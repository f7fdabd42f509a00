"""The rules of faults and of the user on a running cluster."""

import threading

import pytest

from raftmon.monitor.rules.actions.kinds import Kill, Pause
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Link
from tests.driver.run.cluster.simulation import NODES, list_node_events, read_events

CUT = ["n1->n2 drop", "n2->n1 drop"]


@pytest.fixture
def partitioned(simulation):
    cluster = simulation.start()
    cluster.add_rules("cut", CUT)
    return cluster


def test_the_rules_of_a_fault_are_numbered_and_logged(simulation, partitioned):
    (event,) = read_events(partitioned.folder, "rules added")

    assert (event["name"], event["rules"]) == ("cut", CUT)
    assert simulation.monitor.lines == {"cut": CUT[0], "cut.2": CUT[1]}


@pytest.mark.parametrize("by_user", [None, ["cut"]])
def test_a_fault_heals_even_if_the_user_has_removed_a_rule(simulation, partitioned, by_user):
    for name in by_user or ():
        simulation.monitor.remove(name)

    partitioned.remove_rules("cut")

    assert simulation.monitor.lines == {}
    assert [event.get("before") for event in read_events(partitioned.folder, "rules removed")] == [by_user]


def test_long_names_are_shortened_and_stay_distinct(simulation):
    cluster = simulation.start()

    for top in ("first", "second"):
        cluster.add_rules(f"/{top}{'/folder' * 12}/my_fault.py", CUT[:1])

    assert [(len(name), name.endswith("/my_fault.py")) for name in simulation.monitor.lines] == [(60, True)] * 2


def test_the_counts_of_a_fault_are_the_sum_of_its_rules(simulation, partitioned):
    simulation.monitor.counts["cut"].update(packets=5, hits=1)
    simulation.monitor.counts["cut.2"].update(packets=7, hits=2)

    assert partitioned.rule_counts("cut") == (12, 3)
    assert partitioned.rule_counts("another") == (0, 0)


def test_a_fault_counts_as_removed_when_its_last_rule_is(simulation, partitioned):
    del simulation.monitor.lines["cut.2"]
    simulation.monitor.counts["cut.2"]["removed_ns"] = 5
    assert partitioned.find_removal_ns("cut") is None

    del simulation.monitor.lines["cut"]
    simulation.monitor.counts["cut"]["removed_ns"] = 9
    assert partitioned.find_removal_ns("cut") == 9
    assert partitioned.find_removal_ns("another") is None


def test_a_fault_that_removes_its_own_rules_meanwhile_was_not_ended_by_the_user(simulation, partitioned, monkeypatch):
    own_removal = threading.Thread(target=partitioned.remove_rules, args=["cut"])
    list_rules = simulation.monitor.rules

    def list_rules_late():
        if own_removal.ident is None:
            own_removal.start()
            own_removal.join(0.2)  # in vain, if the removal has to wait
        return list_rules()

    monkeypatch.setattr(simulation.monitor, "rules", list_rules_late)

    assert partitioned.find_removal_ns("cut") is None
    own_removal.join()
    assert simulation.monitor.lines == {}


def test_the_links_that_a_fault_hit_are_known_only_while_all_its_rules_exist(simulation, partitioned):
    simulation.monitor.counters["fault_links"] = {"cut": ["n1->n2"], "cut.2": [], "another": ["n3->n1"]}
    assert partitioned.find_hit_links("cut") == {Link("n1", "n2")}

    del simulation.monitor.counters["fault_links"]["cut.2"]
    assert partitioned.find_hit_links("cut") is None


def test_a_trigger_is_found_by_its_name(simulation):
    simulation.monitor.triggers = lambda: [{"name": "t1", "state": "fired"}, {"name": "t2", "state": "waiting"}]

    assert simulation.start().armed("t2")["state"] == "waiting"


def test_the_monitor_learns_second_zero(simulation):
    simulation.start().begin_clock(77)

    assert simulation.monitor.began_ns == 77


def test_the_output_of_rules_reaches_the_user(simulation):
    cluster = simulation.start()
    simulation.monitor_process.unshown_lines.append("mine.py: hello")

    cluster.show_rule_output()

    assert simulation.messages[-1] == "mine.py: hello"


def test_only_the_rules_of_the_user_are_lifted_and_restored(simulation, partitioned):
    simulation.monitor.put("mine", "n3->n1 drop")

    assert partitioned.lift_user_rules("for the final reads") == ["mine"]
    assert list(simulation.monitor.lines) == ["cut", "cut.2"]
    assert simulation.messages[-1] == "lifted rule mine (n3->n1 drop) for the final reads"
    assert [event["purpose"] for event in read_events(partitioned.folder, "rules lifted")] == ["for the final reads"]

    partitioned.restore_user_rules()
    assert "mine" in simulation.monitor.lines
    assert len(read_events(partitioned.folder, "rules restored")) == 1


def test_lifting_revives_the_nodes_that_rules_have_killed_or_paused(simulation):
    cluster = simulation.start()
    simulation.monitor.signals.act(Kill("n1"), "n1", "r1", 0)
    simulation.monitor.signals.act(Pause("n2"), "n2", "r2", 0)

    assert cluster.lift_user_rules("for the final reads") == []

    assert simulation.steps.count("start n1") == 2
    assert cluster.alive() == NODES
    assert not cluster.stopped("n2")
    assert list_node_events(cluster) == ["n1 killed by rule", "n2 paused by rule", "n1 started", "n2 resumed"]
    assert read_events(cluster.folder, "rules lifted") == []


def test_a_signal_is_described_with_its_delay(simulation):
    cluster = simulation.start()
    act = {"node": "n1", "what": "paused", "rule": "r1", "packet_ns": 1_000_000, "done_ns": 6_000_000}
    simulation.monitor.take_acts = lambda: {"acts": [act], "has_more": False, "standing": []}

    assert cluster.acts() == ["n1 paused by rule r1, 5000 us after the packet"]


def test_a_cluster_without_a_monitor_has_no_rules_and_refuses_them(simulation):
    cluster = simulation.start(monitored=False)
    cluster.begin_clock(77)

    assert cluster.lift_user_rules("for the final reads") == []
    assert cluster.acts() == []
    with pytest.raises(RaftmonError, match="runs without the monitor"):
        cluster.add_rules("cut", CUT)
