"""When rules and faults were in force. The clients work from 100 to 900."""

import pytest

from raftmon.driver.analysis.faults import list_faults
from raftmon.driver.storage.older_runs.counters import upgrade_counters
from raftmon.setup.util.events import RulesPaused, RulesResumed, WorkloadBegan, WorkloadEnded
from raftmon.setup.util.run_log import RunLog
from tests.support.counters import make_counters

CUT = {"name": "cut", "rule": "n1->n2 drop", "start_ns": 200, "stop_ns": 800, "hits": 9, "links": ["n1->n2"]}
HITS = {"name": "mine", "rule": None, "first_ns": 300, "last_ns": 400, "hits": 2}


def make_log(*switches_ns):
    switches = [(RulesResumed if n % 2 else RulesPaused)(time_ns=at, author="") for n, at in enumerate(switches_ns)]
    return RunLog([WorkloadBegan(time_ns=99, begin_ns=100), WorkloadEnded(time_ns=900), *switches])


@pytest.mark.parametrize(
    ("switches_ns", "periods"),
    [
        ((), [(200, 800)]),
        ((300,), [(200, 300)]),
        ((300, 500), [(200, 300), (500, 800)]),
        ((150, 250, 700, 850), [(250, 700)]),
    ],
)
def test_a_pause_acts_like_a_heal(switches_ns, periods):
    (rule,) = list_faults(
        {}, make_log(*switches_ns), make_counters({"rule_windows": [CUT | {"leaky": bool(switches_ns)}]})
    )
    assert list(rule.periods) == [cut[:2] for cut in rule.cuts] == periods
    assert (rule.start_ns, rule.stop_ns) == (periods[0][0], periods[-1][1])


def test_a_rule_behind_an_accept_is_no_cut():
    (rule,) = list_faults({}, make_log(), make_counters({"rule_windows": [CUT | {"leaky": True}]}))
    assert (rule.periods, rule.cuts) == (((200, 800),), ())


@pytest.mark.parametrize(
    ("window", "length", "in_force"),
    [
        ({"start_ns": 200, "stop_ns": 600}, (200, 600), (200, 600)),
        ({"start_ns": 5, "stop_ns": None}, (300, 400), (5, None)),
        ({"start_ns": 5, "stop_ns": 950}, (300, 400), (5, 950)),
        ({}, (300, 400), (300, 400)),
    ],
    ids=["window", "whole run", "lifted", "earlier release"],
)
def test_a_rule_in_python_is_dated_by_its_hits_only_if_it_has_no_window(window, length, in_force):
    (rule,) = list_faults({}, make_log(), make_counters(upgrade_counters({"rule_hits": [HITS | window]})))
    assert ((rule.start_ns, rule.stop_ns), rule.periods) == (length, (in_force,))


def test_a_heal_and_a_pause_end_the_cuts_of_an_intermittent_fault():
    cuts = [{"start_ns": 200, "stop_ns": 400}, {"start_ns": 600, "stop_ns": 800}]
    row = {"name": "flap", "did": "flaps", "start_ns": 200, "stop_ns": 800, "links": ["n1->n2"], "cuts": cuts}
    windows = [CUT | {"stop_ns": 250}, CUT | {"start_ns": 600, "leaky": True}]
    (fault,) = list_faults(
        {"faults": [row]}, make_log(700), make_counters({"rule_windows": windows, "rule_owners": {"cut": "fault"}})
    )
    assert fault.repeated_cuts == ((200, 250), (600, 700))
