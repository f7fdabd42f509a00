"""Which of raftmon's faults and rules are given as the cause of a finding."""

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.visibility.injections import Injection, read_injections, select_injections
from raftmon.driver.analysis.findings.words.injections import list_injections
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.run_log import RunLog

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


def read_rules(path, count):
    """Return the injections of a run in which so many rules acted."""
    window = {"rule": "n1->n2 and MsgApp drop", "start_ns": 1, "stop_ns": 2, "hits": 3, "links": []}
    folder = RunFolder(path)
    folder.save("monitor.json", {"rule_windows": [{**window, "name": f"r{number + 1}"} for number in range(count)]})
    return read_injections(folder, RunLog([]), 0)


def test_a_few_rules_are_quoted_once(tmp_path):
    (rule,) = read_rules(tmp_path, 1)
    assert list_injections([rule, KILL, rule]) == ["rule r1: n1->n2 and MsgApp drop (acted on 3)", KILL.text]


def test_many_rules_are_only_named_and_hide_no_fault(tmp_path):
    first, *others = read_rules(tmp_path, 6)
    assert list_injections([first, KILL, *others]) == ["rules r1, r2, r3, r4, r5 and r6", KILL.text]
