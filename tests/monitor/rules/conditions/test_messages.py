"""Conditions on the fields of Raft messages."""

import pytest

from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.rules.conditions.messages import fields_read, head_test
from raftmon.monitor.rules.language import parse_match

APPEND = MessageHead("MsgApp", "message", term=3, size=50, keys=[b"user/1", b"user/2"], operations=["put", "put"])


@pytest.mark.parametrize(
    ("true", "false"),
    [
        ("term in (2, 3)", "term > 3"),
        ("not commit > 0", "commit >= 0"),
        ("size = 50", "size < 50"),
        ('key = "user/2"', 'key = "user"'),
        ('key has "ser"', 'key has "s.r"'),
        ('key != "user/1"', 'key !~ "user"'),
        ("op = PUT", 'key has "USER"'),
    ],
)
def test_a_condition_compares_the_fields_of_a_message(true, false):
    assert head_test(parse_match(true))(APPEND)
    assert not head_test(parse_match(false))(APPEND)


def test_a_condition_names_the_fields_that_it_reads():
    assert fields_read(parse_match("term > 3 or not (key = k and size > 9)")) == {"term", "key", "size"}
    assert fields_read(parse_match("n1->n2 MsgApp")) == set()
