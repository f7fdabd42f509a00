"""What ``monitor.json`` says about each rule: its owner, its footprint, its window, and whether it is spent."""

from dataclasses import replace

import pytest

from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.packets.view import UDP
from raftmon.monitor.rules.actions.kinds import Accept, Call, Delay, Drop, Forge, Kill
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.language import parse_rule, ruleset_from_items, with_items
from raftmon.monitor.rules.rule import Footprint, Rule, RuleSet, Tallies
from raftmon.monitor.rules.verdict import DROP
from raftmon.monitor.stored_counters import RuleOwner
from tests.monitor.rules.chains import MS, NAMES, PACKET, THERE, engine_with


def test_a_rule_is_spent_when_its_time_is_over_or_its_count_is_reached():
    engine = engine_with("once: mirror count 1", "twice: mirror count 2", "brief: mirror for 5ms", "open: mirror")
    engine.chain(0)(PACKET, 0)

    assert engine.tallies.list_spent(4 * MS) == ["once"]
    assert engine.tallies.list_spent(5 * MS) == ["once", "brief"]

    engine.load(engine.ruleset.without("once"), 6 * MS)
    assert engine.tallies.list_spent(6 * MS) == ["brief"]


def test_the_rule_of_a_fault_has_an_owner_its_links_and_the_time_of_its_removal():
    engine = engine_with("mine: mirror", replace(parse_rule("cut: drop"), owner=RuleOwner.FAULT))
    engine.chain(0)(PACKET, 0)
    assert engine.tallies.list_fault_links() == {"cut": ["n1->n2"]}

    engine.load(RuleSet(), 7)

    assert engine.tallies.list_fault_links() == {}
    assert engine.tallies.list_owners() == {"cut": "fault"}
    assert {name: counts.get("removed_ns") for name, counts in engine.stats().items()} == {"mine": None, "cut": 7}


def test_rules_are_found_by_name_and_by_stage():
    tallies = engine_with("votes: MsgVote drop", "cut: drop").tallies

    assert tallies.list_message_rules() == ["votes"]
    assert [tallies.find_rule(name) for name in ("cut", "other")] == [parse_rule("cut: drop"), None]


def test_the_rule_that_was_removed_first_is_forgotten_first():
    tallies = Tallies(most_removed=1)
    for lines in (["a: drop", "b: drop"], ["a: drop"], []):
        tallies.load(ruleset_from_items(lines, NAMES), 0)

    assert list(tallies.stats()) == ["a"]


def test_a_window_begins_when_its_rule_is_confirmed():
    engine = engine_with("old: mirror")
    engine.load(with_items(engine.ruleset, ["new: drop"]), 5)
    engine.tallies.confirm(5, 8)
    engine.chain(0)(PACKET, 9)

    assert [(window["name"], window["start_ns"]) for window in engine.windows(10)] == [("old", 0), ("new", 8)]


def test_only_the_rules_behind_an_accept_of_packets_are_leaky():
    engine = engine_with("MsgApp accept", "a: mirror", "b: udp accept", "c: drop")
    for packet in (PACKET, craft(THERE, UDP)):
        engine.chain(0)(packet, 0)

    assert {window["name"]: window.get("leaky") for window in engine.windows(1)} == {"a": None, "b": None, "c": True}


def test_resized_tcp_segments_are_counted_across_a_change_of_the_rule():
    engine = engine_with('edit: rewrite "x" to "yy"')
    for packet in (PACKET, craft(THERE, UDP, payload=b"x")):
        engine.chain(0)(packet, 0)

    engine.load(ruleset_from_items(['edit: rewrite "x" to "y"'], NAMES), 1)
    engine.chain(0)(PACKET, 2)

    counts = engine.stats()["edit"]
    assert (counts["changed"], counts["resized"]) == (3, 1)


@pytest.mark.parametrize(
    ("make_result", "mechanisms"),
    [(lambda _view: Drop(), ["delay", "loss"]), (lambda _view: DROP, []), (lambda view: view.scapy(), [])],
)
def test_a_function_has_the_mechanisms_of_its_results_unless_any_is_unknown(make_result, mechanisms):
    engine = engine_with(Rule("mine", ALWAYS, Call(lambda view: make_result(view) if view.now_ns else Delay(1))))
    for now_ns in (0, 1):
        engine.chain(0)(PACKET, now_ns)

    (span,) = engine.list_hit_spans()
    assert (span["rule"], span["mechanisms"]) == (None, mechanisms)
    assert engine.windows(2) == []


@pytest.mark.parametrize(
    ("action", "mechanisms"), [(Drop(), ["messages"]), (Kill("n1"), ["kill"]), (Forge("MsgApp"), [])]
)
def test_an_action_on_a_message_does_not_look_like_a_bad_link(action, mechanisms):
    footprint = Footprint()

    footprint.add_message_action(action)

    assert footprint.to_json()["mechanisms"] == mechanisms


@pytest.mark.parametrize(("second", "delay_s"), [(Accept(), 0.001), (Delay(300), 0.3), (Drop(), None)])
def test_a_function_has_its_window_and_its_longest_delay(second, delay_s):
    call = Call(lambda view: second if view.now_ns > 2_000_000 else Delay(1))
    engine = engine_with(Rule("mine", ALWAYS, call, from_ms=1, until_ms=5000))
    engine.clock.zero_ns = 0
    for now_ns in (2_000_000, 1_000_000_000):
        engine.chain(0)(PACKET, now_ns)

    (span,) = engine.list_hit_spans()
    assert (span["start_ns"], span["stop_ns"], span.get("longest_delay_s")) == (1_000_000, 5_000_000_000, delay_s)
