"""When rules and faults were in force. The clients work from 100 to 900."""

import json

import pytest

from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.events import (
    LIVE_PAGE,
    KillRequested,
    NodeKilled,
    OperationCalled,
    RuleSignalled,
    RulesPaused,
    RulesResumed,
    WorkloadBegan,
    WorkloadEnded,
)
from raftmon.setup.util.run_log import RunLog
from tests.support.faults import list_faults, make_fault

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
    (rule,) = list_faults([], make_log(*switches_ns), {"rule_windows": [CUT | {"leaky": bool(switches_ns)}]})
    assert list(rule.periods) == [cut[:2] for cut in rule.cuts] == periods
    assert (rule.start_ns, rule.stop_ns) == (periods[0][0], periods[-1][1])


def test_a_rule_behind_an_accept_is_no_cut():
    (rule,) = list_faults([], make_log(), {"rule_windows": [CUT | {"leaky": True}]})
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
    (rule,) = list_faults([], make_log(), {"rule_hits": [HITS | window]})
    assert ((rule.start_ns, rule.stop_ns), rule.periods) == (length, (in_force,))


def test_a_heal_and_a_pause_end_the_cuts_of_an_intermittent_fault():
    cuts = [{"start_ns": 200, "stop_ns": 400}, {"start_ns": 600, "stop_ns": 800}]
    row = {"name": "flap", "did": "flaps", "start_ns": 200, "stop_ns": 800, "links": ["n1->n2"], "cuts": cuts}
    windows = [CUT | {"stop_ns": 250}, CUT | {"start_ns": 600, "leaky": True}]
    (fault,) = list_faults([row], make_log(700), {"rule_windows": windows, "rule_owners": {"cut": "fault"}})
    assert fault.repeated_cuts == ((200, 250), (600, 700))


@pytest.mark.parametrize(("what", "mechanism"), [("paused", "pause"), ("killed", "kill")])
def test_a_rule_and_its_signal_are_one_fault(what, mechanism):
    signal = RuleSignalled(node="n3", what=what, rule="r1", packet_ns=300, done_ns=300)
    span = HITS | {"name": "r1", "rule": f"* {mechanism} n3", "mechanisms": [mechanism]}
    (fault,) = list_faults([], RunLog([signal]), {"rule_hits": [span]})
    assert (fault.did, fault.owner, fault.period) == (f"rule r1 {what} n3", "rule", (300, None))


def test_a_kill_on_the_live_page_belongs_to_its_click():
    signal = RuleSignalled(node="n3", what="killed", rule="kill-n3", packet_ns=300, done_ns=300)
    (fault,) = list_faults([], RunLog([signal, KillRequested(author=LIVE_PAGE, node="n3", name="kill-n3")]))
    assert fault.owner == "click"


def test_overlapping_faults_get_their_own_acts():
    rows = [{"name": "mine", "id": fault_id, "did": "it", "start_ns": 200, "stop_ns": 900} for fault_id in ("f1", "f2")]
    log = RunLog([NodeKilled(time_ns=200, node="n3", fault_id="f1")])
    silence = CUT | {"name": "dead-n3", "links": ["n3->n1"]}
    counters = {
        "rule_windows": [CUT | {"fault_id": "f2"}, silence],
        "rule_owners": {"cut": "fault", "dead-n3": "fault"},
    }
    ends = [[set(cut.ends) for cut in fault.cuts] for fault in list_faults(rows, log, counters)]
    assert ends == [[{"n3"}], [{"n1", "n2"}]]


def test_overlapping_operations_of_one_name_get_their_own_calls():
    rows = [{"name": "compact", "id": fault_id, "did": "it", "start_ns": 200} for fault_id in ("f1", "f2")]
    calls = [
        OperationCalled(time_ns=300, took_ns=50, fault="compact", nodes=[node], fault_id=fault_id)
        for fault_id, node in (("f1", "n1"), ("f2", "n2"))
    ]
    assert [fault.nodes for fault in list_faults(rows, RunLog(calls))] == [("n1",), ("n2",)]


def test_an_older_call_belongs_to_the_fault_of_its_name_and_time(tmp_path):
    lines = []
    for start_ns, node in ((200, "n1"), (600, "n2")):
        lines += [
            {"event": "operation called", "time_ns": start_ns - 1, "fault": "compact", "nodes": [node], "took_ns": 9},
            {"event": "fault started", "time_ns": start_ns, "fault": "compact", "sentence": "it"},
            {"event": "fault healed", "time_ns": start_ns + 100, "fault": "compact", "sentence": "healed"},
        ]
    (tmp_path / "events.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    assert [fault.nodes for fault in Recording.open(tmp_path).faults] == [("n1",), ("n2",)]


@pytest.mark.parametrize(
    ("name", "owner", "did", "quote"),
    [
        ("rule r1", "rule", "rule r1 killed n1", "rule r1 killed n1"),
        ("mine", "plan", "rule tables flushed", "mine: rule tables flushed"),
        ("compact", "plan", "compact: done", "compact: done"),  # as earlier releases stored it
    ],
)
def test_a_quote_names_its_fault_once(name, owner, did, quote):
    assert make_fault(name=name, owner=owner, did=did).quote == quote
