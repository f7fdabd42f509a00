"""How a recording reads ``monitor.json``, also that of an earlier release, and the crashes in its events."""

import pytest

from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.fidelity import find_disturbances, has_gaps
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.util.eventlog import open_event_log
from raftmon.setup.util.events import NodeDied
from raftmon.setup.util.records import DamageWarning
from tests.support.counters import complete_counters


def read_counters(folder, **content):
    RunFolder(folder).save("monitor.json", complete_counters({"finished": True, **content}))
    return Recording.open(folder).counters


def test_a_run_without_a_monitor_has_empty_counters(tmp_path):
    counters = Recording.open(tmp_path).counters
    assert not counters
    assert counters.rules == {}


def test_a_damaged_part_leaves_the_rest_and_makes_the_recording_unreliable(tmp_path):
    with pytest.warns(DamageWarning, match=r"\$\.copies_lost of monitor.json"):
        counters = read_counters(tmp_path, packets=7, copies_lost=[])
    assert counters.packets == 7
    assert has_gaps(counters)


def test_the_owners_of_rules_are_guessed_only_if_none_are_recorded(tmp_path):
    rules = {"dead-n1": {}, "latency-1": {}, "mine": {}}
    guessed = read_counters(tmp_path, rules=rules, rule_windows=[{"name": "fault-1"}]).rule_owners
    assert guessed == {"dead-n1": RuleOwner.FAULT, "fault-1": RuleOwner.FAULT, "latency-1": RuleOwner.SETUP}
    assert read_counters(tmp_path, rules=rules, rule_owners={}).rule_owners == {}


def test_the_only_stall_of_an_earlier_release_is_the_monitors(tmp_path):
    (disturbance,) = find_disturbances(read_counters(tmp_path, longest_stall_ms=2000.0))
    assert "the monitor stood still for 2.0 s" in disturbance.sentence


def test_a_hung_rule_left_gaps_only_in_an_earlier_release(tmp_path):
    assert has_gaps(read_counters(tmp_path, rules_hung=["slow"]))
    assert not has_gaps(read_counters(tmp_path, rules_hung=["slow"], rule_warnings=[]))


def test_a_node_that_dies_again_before_it_has_started_has_both_crashes(tmp_path):
    log = open_event_log(tmp_path / "events.jsonl", "driver")
    for last_word in ("out of memory", "damaged log"):
        log.record(NodeDied(node="n1", exit_code=1, last_word=last_word, log="n1/stdout.log"))
    assert len(list_crashes(Recording.open(tmp_path))) == 2
