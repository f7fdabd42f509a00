"""The spelling in which keywords are listed, their other spellings, and the ranges of their numbers."""

import pytest

from raftmon.monitor.rules.language import parse_match, parse_rule, write_action, write_rule
from raftmon.rules import release, rewrite
from raftmon.setup.errors import InputError
from tests.monitor.rules.chains import NAMES


@pytest.mark.parametrize(
    "line",
    [
        "port 1..3,5,7..8 duplicate",
        "source port 9 duplicate 2 gap 999ms",
        "tcp or protocol 132 corrupt",
        r'payload has "\n\r\t\"\\ ~\x1f\x7f" rate 8kbit',
        r"payload ~ /a\/\d/ delay 1s",
        '"drop": * drop @1s..',
        '* kill "odd name" count 1',
        "reject = true and term > 3 reject",
        "reject = 0 hold",
        'key in ("a", "b") or key has "c" or context = 7 drop',
        '* rewrite commit 0 key "k" reject true',
        "* rewrite reject false",
        "* forge MsgVoteResp term 10 commit 2 reject",
        "* forge MsgTimeoutNow",
        "* replay when leader changes 50%",
        "* replay last 5 when leader changes count 2",
    ],
)
def test_a_rule_is_listed_as_it_was_written(line):
    assert write_rule(parse_rule(line)) == line


@pytest.mark.parametrize(
    ("line", "listed"),
    [
        ("loss gemodel 25%", "* loss bursts enter 25% leave 75% bad 100% good 0%"),
        ("loss gemodel 1% 2% 3% 4% 5%", "* loss bursts enter 1% leave 2% bad 3% good 4% 5%"),
        ("drop @1s.. 5%", "* drop 5% @1s.."),
        ("rewrite term = 3", "* rewrite term 3"),
        ("forge AppendEntries", "* forge MsgApp"),
        ("MsgVoteResp reject drop", "MsgVoteResp and reject = true drop"),
        ('from ~ "2" drop', "n2->* drop"),
        ('to !~ "2" drop', "not *->n2 drop"),
        ("*->* drop", "* drop"),
    ],
)
def test_another_spelling_is_listed_in_the_usual_form(line, listed):
    assert write_rule(parse_rule(line, NAMES)) == listed


def test_reject_is_a_field_if_no_action_is_expected():
    assert parse_match("MsgVoteResp reject") == parse_match("MsgVoteResp reject = true")


def test_actions_that_only_python_has_are_listed_too():
    actions = release(), release(2), rewrite(bytes.upper)

    assert list(map(write_action, actions)) == ["release all", "release 2", "rewrite bytes.upper"]


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("port 65536 drop", "(0 to 65535)"),
        ("port 7..65536 drop", "(7 to 65535)"),
        ("duplicate 101", "(1 to 100)"),
        ("corrupt 0 bits", "(1 to 1000)"),
        ("drop every 1.5", "(1 to 2147483648)"),
        ("drop count 2s", "(1 to 2147483648)"),
        ("replay last 0 when leader changes", "(1 to 10000)"),
        ("forge MsgApp term 1.5", f"(0 to {2**62})"),
        ("payload > 1.5 drop", "column 11: expected a whole number of bytes"),
        ("payload > 1s drop", "no unit"),
        ("rewrite term 1 term 2", "column 16: term is rewritten twice"),
        ("rewrite size 1", "or a field of a message"),
        ("time > 3 drop", "write @8s..13s after the action"),
        ("kind ~ MsgVoet drop", "column 8: there is no message kind 'MsgVoet'; did you mean 'MsgVote'?"),
        ("from ~ x drop", "no known host has 'x'"),
        ("n1->n22 drop", "did you mean 'n2'?"),
        ("5% drop", "put frequency and duration after the action"),
        ('"a+b": drop', "column 1: a rule's name"),
    ],
)
def test_a_wrong_parameter_is_refused_with_advice(line, advice):
    with pytest.raises(InputError) as caught:
        parse_rule(line, NAMES)

    assert advice in str(caught.value)
