"""Sets of rules: made from what people write, changed one at a time, never in place."""

from __future__ import annotations

import pytest

from raftmon.monitor.rules import rule as rules_module
from raftmon.monitor.rules.actions.kinds import Call, Drop
from raftmon.monitor.rules.conditions import ALWAYS, Port
from raftmon.monitor.rules.language import parse_rule, ruleset_from_items, ruleset_to_items, with_items
from raftmon.monitor.rules.rule import Rule, RuleSet
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

NAMES = ("n1", "n2", "n3")


def names_of(ruleset: RuleSet) -> list[str]:
    return [rule.name for rule in ruleset]


def test_generated_names_avoid_those_taken() -> None:
    ruleset = ruleset_from_items(["drop", "r2: drop", "drop", "drop"], NAMES)
    assert names_of(ruleset) == ["r1", "r2", "r3", "r4"]
    assert names_of(with_items(ruleset.without("r1"), ["accept"])) == ["r2", "r3", "r4", "r5"]


def test_changes_leave_the_set_before_as_it_was() -> None:
    before = ruleset_from_items(["drop"], NAMES)
    after = with_items(before, ["more: accept"])
    assert (names_of(before), names_of(after)) == (["r1"], ["r1", "more"])
    assert len(after.without("r1")) == 1


def test_a_name_that_is_not_there_is_answered_with_those_that_are() -> None:
    with pytest.raises(InputError, match=r"unknown rule 'x' \(available: a, b"):
        ruleset_from_items(["a: drop", "b: drop"], NAMES).without("x")
    with pytest.raises(InputError, match=r"unknown rule 'x' \(available: none"):
        RuleSet().without("x")


def test_a_name_cannot_be_given_twice() -> None:
    with pytest.raises(InputError, match="already a rule 'a'"):
        ruleset_from_items(["a: drop", "a: accept"], NAMES)


def test_rules_of_scripts_stay_behind_written_ones_and_are_marked() -> None:
    ruleset = with_items(RuleSet((), NAMES), [Rule("mine", ALWAYS, Call(print)), "drop"])
    assert names_of(ruleset) == ["r1", "mine"]
    assert ruleset_to_items(ruleset)[1] == {"name": "mine", "match": "*", "action": "call print", "script": True}


def test_rules_are_indexed_by_link() -> None:
    ruleset = ruleset_from_items(["a: n1->n2 port 5 drop", "b: n2<->n1 drop", "c: udp drop", "d: n3->* drop"], NAMES)
    assert [(rule.name, rule.match) for rule in ruleset.for_link(Link("n1", "n2"))] == [
        ("a", Port(frozenset({5}))),
        ("b", ALWAYS),
        ("c", ruleset.rules[2].match),
    ]
    assert [rule.name for rule in ruleset.for_link(Link("n2", "n1"))] == ["b", "c"]
    assert ruleset.for_link(Link("n2", "n1")) is ruleset.for_link(Link("n2", "n1"))


def test_there_is_a_most_of_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rules_module, "MAX_RULES", 2)
    with pytest.raises(InputError, match="already 2 rules"):
        ruleset_from_items(["drop", "drop", "drop"], NAMES)


@pytest.mark.parametrize(
    ("field", "accepted", "refused"),
    [
        ("every_nth", [1, 2**31], [0, 1.5, 2**31 + 1]),
        ("count", [1, 2**62], [0, 1.5, 2**62 + 1]),
        ("after_ms", [0], [-1]),
        ("for_ms", [0], [-1]),
        ("from_ms", [0], [-1]),
        ("until_ms", [None], [5]),
        ("name", ["x" * 64], ["x" * 65, "a+b"]),
    ],
)
def test_a_field_is_accepted_only_within_its_range(field, accepted, refused):
    plain = {"name": "cut", "match": ALWAYS, "action": Drop()}
    for value in accepted:
        assert getattr(Rule(**plain | {field: value}), field) == value

    for value in refused:
        with pytest.raises(InputError, match=field):
            Rule(**plain | {field: value})


def test_only_a_rule_that_loses_every_packet_cuts_a_link():
    lines = ["drop", "n1->n2 reject", "n2->n1 drop", "tcp drop", "drop every 2", "drop count 9", "delay 1s"]

    assert [line for line in lines if parse_rule(line).cuts(Link("n1", "n2"))] == ["drop", "n1->n2 reject"]


def test_the_name_of_a_removed_rule_is_not_given_again():
    emptied = ruleset_from_items(["drop"], NAMES).without("r1")

    assert names_of(with_items(emptied, ["drop"])) == ["r2"]
