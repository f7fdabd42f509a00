"""Which of the user's rules may have hindered a wait, and how to postpone them."""

import pytest

from raftmon.driver.run.cluster.user_rules import RuleWatch
from raftmon.monitor.rules.actions.kinds import Kill, Pause
from raftmon.monitor.stored_counters import RuleOwner
from tests.driver.run.cluster.fake_monitor import FakeMonitor


def test_only_rules_of_the_user_that_act_or_hold_during_the_watch_are_named():
    monitor = FakeMonitor()
    monitor.hit(monitor.put("earlier", "n1->n2 drop"))
    watch = RuleWatch(monitor)
    assert watch.describe_hindrance() == ""

    monitor.hit(monitor.put("added", "n1->n3 drop"))
    monitor.hit(monitor.put("fault", "n2->n3 drop", RuleOwner.FAULT))
    monitor.put("holder", "")
    monitor.held_messages = [{"rule": "holder"}, {"rule": "fault"}]

    assert watch.describe_hindrance() == "rule added (n1->n3 drop), rule holder acted meanwhile"
    assert watch.postpone_acting() == ["n1->n3 drop @0s.."]


def test_a_rule_that_keeps_a_node_down_is_named_once(simulation):
    cluster = simulation.start()
    monitor = simulation.monitor
    watch = RuleWatch(monitor)

    for rule, action in {"r1": Kill("n1"), "r2": Pause("n2"), "r3": Pause("n3")}.items():
        monitor.hit(monitor.put(rule, ""))
        monitor.signals.act(action, action.node, rule, 0)
    cluster.resume("n3")

    assert cluster.describe_hindrance(watch) == "rule r1 killed n1 and rule r2 paused n2 and rule r3 acted meanwhile"


@pytest.mark.parametrize(
    ("line", "postponed"),
    [
        ("n1->n2 drop for 3s", ["n1->n2 drop @0s..3s"]),
        ("n1->n2 drop after 2s for 3s", ["n1->n2 drop @2s..5s"]),
        ("n1->n2 drop @1s..2s", []),
    ],
)
def test_a_postponed_rule_keeps_its_duration(line, postponed):
    monitor = FakeMonitor()
    watch = RuleWatch(monitor)

    monitor.hit(monitor.put("mine", line))

    assert watch.postpone_acting() == postponed


def test_no_rule_acts_without_a_monitor():
    watch = RuleWatch(None)

    assert watch.describe_hindrance(["n1"]) == ""
    assert watch.postpone_acting() == []
