"""Rules of the user that block the start of a cluster are lifted, or named in the error."""

import re
from unittest.mock import MagicMock

import pytest

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.cluster.start_guard import StartGuard
from raftmon.setup.errors import NotFormed
from raftmon.setup.process.node import NodeStartError
from raftmon.setup.util.waiting import mark_timeout
from tests.driver.run.cluster.leaks import LeakWatch
from tests.driver.run.cluster.simulation import read_events
from tests.support.counters import complete_counters

RULES = ("mine: n1->n2 drop",)
ADVICE = "write 'n1->n2 drop @0s..' to act only after the start: "
ACTED = "rule mine (n1->n2 drop) acted meanwhile"
NEVER_OVERDUE_S = 3600


def block_until_lifted(monitor):
    monitor.hit("mine")
    return monitor.was_lifted.wait(30)


def fail_step(cluster, step, overdue_s=NEVER_OVERDUE_S):
    with cluster.start_guard.watching("there is no leader", overdue_s):
        step()
        raise NodeStartError("n1 was not ready")


@pytest.fixture(autouse=True)
def poll_often(monkeypatch):
    monkeypatch.setattr("raftmon.driver.run.cluster.start_guard._POLL_S", 0.001)


@pytest.mark.parametrize("is_extended", [False, True])
def test_a_rule_that_blocks_the_start_is_lifted_until_the_start_is_over(simulation, is_extended):
    simulation.system.ready = lambda *_: block_until_lifted(simulation.monitor)
    cluster = simulation.create(rules=RULES, start_timeout_s=0.003)
    cluster.start_guard.is_extended |= is_extended

    with cluster:
        assert ("mine" in simulation.monitor.lines) != is_extended
        cluster.start_guard.restore()
        assert "mine" in simulation.monitor.lines

    assert len(read_events(cluster.folder, "rules restored")) == 1
    assert [re.sub(r"after \d\d? s", "in time", message) for message in simulation.messages] == [
        f"{ADVICE}the cluster has not formed in time, and {ACTED}",
        "lifted rule mine (n1->n2 drop) until the cluster has started",
    ]


@pytest.mark.parametrize(("election_s", "overdue_s"), [(1, 10), (5, 15), (50, 30)])
def test_a_start_is_overdue_after_three_elections_within_bounds(simulation, monkeypatch, election_s, overdue_s):
    watching = MagicMock()
    monkeypatch.setattr(StartGuard, "watching", watching)
    simulation.system.raft_traits = RaftTraits(election_timeout_s=(election_s / 2, election_s))

    simulation.start(rules=RULES, start_timeout_s=90)

    watching.assert_called_once_with("the cluster has not formed", overdue_s)


def test_a_rule_that_acts_on_a_timely_start_stays_in_force(simulation):
    simulation.system.ready = lambda *_: simulation.monitor.hit("mine")
    simulation.system.raft_traits = RaftTraits(election_timeout_s=(60, 120))
    simulation.monitor.held_messages.append({"rule": "mine"})

    simulation.start(rules=RULES, start_timeout_s=NEVER_OVERDUE_S)

    assert not simulation.monitor.was_lifted.is_set()


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("n1->n2 drop", f"{ADVICE}there is no leader, and {ACTED}"),
        ("", "there is no leader, and rule mine acted meanwhile"),
    ],
    ids=["line", "Python"],
)
def test_a_failed_step_names_the_rule_that_acted(simulation, line, reason):
    cluster = simulation.start(rules=(f"mine: {line}",))
    cluster.kill("n3")

    with pytest.raises(NotFormed) as caught:
        fail_step(cluster, lambda: simulation.monitor.hit("mine"))

    assert str(caught.value) == f"{reason}. The nodes' output is in {cluster.folder.path}/nodes"


def test_a_lifted_rule_is_blamed_only_for_the_step_that_it_blocked(simulation):
    cluster = simulation.start(rules=RULES)

    with pytest.raises(NotFormed, match=r"there is no leader after \d+ s, and rule mine"):
        fail_step(cluster, lambda: block_until_lifted(simulation.monitor), overdue_s=0)

    with pytest.raises(NodeStartError):
        fail_step(cluster, lambda: None)


def test_a_rule_that_did_not_act_is_not_blamed(simulation):
    with pytest.raises(NodeStartError):
        fail_step(simulation.start(rules=RULES), lambda: None)


def test_a_timeout_under_a_starved_monitor_is_not_blamed_on_a_rule(simulation):
    def time_out():
        simulation.monitor.hit("mine")
        raise mark_timeout(NodeStartError("n1 was not ready"), 5)

    cluster = simulation.start(rules=RULES)
    simulation.monitor.counters["load"] = {"starved_ns": [[0, 1 << 62]]}

    with pytest.raises(NodeStartError, match=r"^n1 was not ready$"):
        fail_step(cluster, time_out)


def test_a_crash_is_not_blamed_on_a_rule(simulation):
    cluster = simulation.start(rules=RULES)
    simulation.crash("n3")
    assert cluster.alive() == ["n1", "n2"]

    with pytest.raises(NodeStartError, match=r"^n1 was not ready\n.*rule mine"):
        fail_step(cluster, lambda: simulation.monitor.hit("mine"))


def test_a_crash_after_changed_data_names_the_rules_file_and_how_to_postpone_it(simulation, monkeypatch):
    cluster = simulation.start(rules=("liar.Follower: ",), scripts=("/rules/liar.py", "/rules/lia.py"))
    simulation.crash("n3")
    assert cluster.alive() == ["n1", "n2"]

    def change_data():
        counters = complete_counters(
            simulation.monitor.stats() | {"rules": {"liar.Follower": {"hits": 1, "changed": 1}}}
        )
        monkeypatch.setattr(simulation.monitor, "stats", lambda: counters)

    with pytest.raises(NotFormed, match=r"^write 'liar.py@0s..' to act .* rule liar.Follower .* n3 crashed after"):
        fail_step(cluster, change_data)


def test_the_watch_has_ended_when_its_step_is_over(simulation):
    cluster = simulation.start(rules=RULES)
    leaks = LeakWatch()

    with cluster.start_guard.watching("there is no leader", NEVER_OVERDUE_S):
        assert not leaks.would_block_exit()

    assert leaks.list_new_threads() == []
