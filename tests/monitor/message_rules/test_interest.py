"""Which messages the rules of a link need, and how much of each."""

import pytest

from raftmon.monitor.message_rules.interest import RuleInterest
from raftmon.monitor.raft.message import ALL_KINDS
from raftmon.monitor.rules.language import ruleset_from_items


def interest_of(*lines):
    return RuleInterest.of(ruleset_from_items(list(lines), ("n1", "n2")))


@pytest.mark.parametrize(
    ("condition", "kinds"),
    [
        ("MsgVote and term > 3", {"MsgVote"}),
        ("MsgVote or MsgApp", {"MsgVote", "MsgApp"}),
        ("not (MsgVote or term > 3)", set(ALL_KINDS) - {"MsgVote"}),
        ("not (MsgVote and term > 3)", set(ALL_KINDS)),
    ],
)
def test_only_conditions_on_passing_messages_select_kinds(condition, kinds):
    assert interest_of("port 1 drop", "forge MsgTimeoutNow", f"{condition} drop").matched == kinds


@pytest.mark.parametrize(
    ("rule", "complete"),
    [
        ("MsgApp term > 3 drop", set()),
        ("commit > 3 drop", {"MsgApp", "MsgProp"}),
        ("MsgVote rewrite term 1", {"MsgVote"}),
    ],
)
def test_a_message_must_be_complete_for_its_later_fields_or_a_rewrite(rule, complete):
    assert interest_of(rule).complete == complete


@pytest.mark.parametrize(
    ("condition", "parts"),
    [
        ('key = "a" or key has "b"', {b"a", b"b"}),
        ('key = "a" or term > 3', set()),
        ('key != "a"', set()),
        ('value = "a"', set()),
    ],
)
def test_appends_are_selected_by_key_only_if_every_match_has_that_key(condition, parts):
    interest = interest_of(f"MsgApp and ({condition}) drop", "MsgProp drop")

    assert interest.key_parts == parts
    assert interest.keyed == ({"MsgApp"} if parts else set())
