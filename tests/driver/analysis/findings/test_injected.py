"""Which of raftmon's faults and rules are given as the cause of a finding."""

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.visibility.injections import Injection, select_injections

MS = 1_000_000
UNKNOWN = Injection("rule mine", 100, None, frozenset())
KILL = Injection("kill-leader: killed n2", 90, 200, frozenset({"n2"}), frozenset({"kill"}))


def test_the_kill_alone_is_the_cause_of_a_dead_member():
    assert select_injections([UNKNOWN, KILL], {"n2"}, 100, 200, Cause.DEAD.traits.mechanisms) == [KILL]
    assert select_injections([UNKNOWN, KILL], {"n2"}, 100, 200) == [UNKNOWN, KILL]


def test_a_rule_with_unknown_effects_may_be_the_cause_of_a_dead_member_that_no_fault_killed():
    assert select_injections([UNKNOWN, KILL], {"n3"}, 100, 200, Cause.DEAD.traits.mechanisms) == [UNKNOWN]


def test_what_began_after_a_trouble_is_not_its_first_cause():
    disk = Injection("slow-disk", 2100 * MS, None, frozenset())
    later = Injection("rule mine", 3300 * MS, None, frozenset())
    assert select_injections([later, disk], {"n2"}, 2900 * MS, 7400 * MS) == [disk, later]


def test_a_pause_is_not_the_cause_of_connections_that_a_rule_rejected():
    pause = Injection("pause-majority", 3000 * MS, 5100 * MS, frozenset({"n1"}), frozenset({"pause"}))
    rule = Injection("rule r1", 5000 * MS, None, frozenset({"n1", "n3"}), frozenset({"reject"}))
    assert select_injections([pause, rule], {"n1"}, 3000 * MS, 9000 * MS, Cause.REFUSED.traits.mechanisms) == [rule]
