"""A rule takes what people know from questions to the record, and from other tools."""

import pytest

from raftmon.monitor.rules.language import parse_rule
from raftmon.setup.errors import InputError


@pytest.mark.parametrize(
    ("said", "means"),
    [
        ("kind = RequestVote drop", "MsgVote drop"),
        ("kind == MsgVote drop", "MsgVote drop"),
        ("kind != MsgApp drop", "not MsgApp drop"),
        ("kind ~ PreVote drop", "(MsgPreVote or MsgPreVoteResp) drop"),
        ('kind in (MsgVote, "AppendEntries") drop', "(MsgVote or MsgApp or MsgHeartbeat) drop"),
        ("n1→n2 term == 3 drop", "n1->n2 term = 3 drop"),
        ("n1 ↔ n2 drop", "n1<->n2 drop"),
    ],
)
def test_it_means_the_same(said, means):
    assert parse_rule(said, ("n1", "n2")) == parse_rule(means, ("n1", "n2"))


@pytest.mark.parametrize(
    ("said", "why"),
    [
        ("kind = MsgVoet drop", "there is no such kind of message; did you mean MsgVote"),
        ("kind = 3 drop", "there is no such kind of message"),
        ("drop n1->n2", "a rule's conditions come before its action: put 'n1' … first"),
        ("@2s..5s drop", "not '@'; put frequency and duration after the action"),
    ],
)
def test_what_stands_in_the_wrong_place_is_told(said, why):
    with pytest.raises(InputError) as error:
        parse_rule(said, ("n1", "n2"))
    assert why in str(error.value)
