"""Which of raftmon's faults and rules are given as the cause of a finding."""

from dataclasses import fields

import numpy as np

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.explanation.attribution import select_injections
from raftmon.driver.analysis.health.visibility.holds import measure_packet_holds
from raftmon.driver.analysis.health.words.findings import quote_injections
from raftmon.driver.storage.fault_record import FaultRecord, InForce
from raftmon.setup.util.run_log import RunLog
from tests.support.faults import list_faults

MS = 1_000_000
UNKNOWN = FaultRecord("rule mine", 100, None, "it acted")
KILL = FaultRecord("kill-leader", 90, 200, "killed n2", nodes=("n2",), mechanisms=frozenset({"kill"}))


def test_the_kill_alone_is_the_cause_of_a_dead_member():
    assert select_injections([UNKNOWN, KILL], {"n2"}, 100, 200, Cause.DEAD.traits.mechanisms) == [KILL]
    assert select_injections([UNKNOWN, KILL], {"n2"}, 100, 200) == [UNKNOWN, KILL]


def test_a_rule_with_unknown_effects_may_be_the_cause_of_a_dead_member_that_no_fault_killed():
    assert select_injections([UNKNOWN, KILL], {"n3"}, 100, 200, Cause.DEAD.traits.mechanisms) == [UNKNOWN]


def test_what_began_after_a_trouble_is_not_its_first_cause():
    disk = FaultRecord("slow-disk", 2100 * MS, None, "it acted")
    later = FaultRecord("rule mine", 3300 * MS, None, "it acted")
    assert select_injections([later, disk], {"n2"}, 2900 * MS, 7400 * MS) == [disk, later]


def test_a_pause_is_not_the_cause_of_connections_that_a_rule_rejected():
    pause = FaultRecord("pause-majority", 3000 * MS, 5100 * MS, "", nodes=("n1",), mechanisms=frozenset({"pause"}))
    rule = FaultRecord("rule r1", 5000 * MS, None, "it acted", nodes=("n1", "n3"), mechanisms=frozenset({"reject"}))
    assert select_injections([pause, rule], {"n1"}, 3000 * MS, 9000 * MS, Cause.REFUSED.traits.mechanisms) == [rule]


def read_rules(count):
    """Return the injections of a run in which so many rules acted."""
    window = {"rule": "n1->n2 and MsgApp drop", "start_ns": 1, "stop_ns": 2, "hits": 3, "links": []}
    windows = [{**window, "name": f"r{number + 1}"} for number in range(count)]
    return list_faults([], RunLog([]), {"rule_windows": windows})


def test_a_few_rules_are_quoted_once():
    (rule,) = read_rules(1)
    text = quote_injections([rule, KILL, rule], most_chars=100)
    assert text == "rule r1: n1->n2 and MsgApp drop (acted on 3); kill-leader: killed n2"


def test_many_rules_are_only_named_and_hide_no_fault():
    first, *others = read_rules(3)
    assert quote_injections([first, KILL, *others], most_chars=100) == "rule r1, kill-leader, rule r2 and rule r3"


def test_a_fault_is_no_cause_while_it_is_out_of_force():
    halves = FaultRecord("halves", 1000 * MS, 40_000 * MS, "cut", in_force=(InForce(1000 * MS, 4000 * MS),))
    assert select_injections([halves], {"n1"}, 3000 * MS, 9000 * MS) == [halves]
    assert select_injections([halves], {"n1"}, 20_000 * MS, 25_000 * MS) == []


def test_a_dropped_dial_is_not_missed_for_ever():
    """Otherwise every later symptom on its link would lead back to the fault that dropped it."""
    columns = {field.name: np.zeros(1, bool) for field in fields(Segments)}
    never = {name: np.full(1, np.inf) for name in ("acked_s", "closed_s", "held_s")}
    dial = Segments(**{**columns, **never, "time_s": np.ones(1), "is_new": np.ones(1, bool)})
    assert measure_packet_holds(dial).span.end_s < 10
