"""A message of a connection that has ended moves to the next one only if the protocol allows that."""

from collections import OrderedDict
from unittest.mock import MagicMock

import pytest

from raftmon.monitor.message_rules.spliced_connection import UnitInserter
from raftmon.setup.topology import Link


def make_direction(*, ended):
    direction = MagicMock(link=Link("n1", "n2"), forth=True, ended=ended, between_messages=True)
    direction.connection.directions = [direction]
    direction.connection.splicer.due_ns = None
    direction.connection.splicer.insert = lambda _forth, unit, _now_ns: None if ended else [unit]
    direction.connection.splicer.through.return_value = (7, 0)
    return direction


@pytest.mark.parametrize(("moves", "expected"), [(True, [b"request"]), (False, [])])
def test_a_request_of_an_ended_connection(moves, expected):
    """Kafka ends a broker that receives the response to a request of its previous process."""
    old = make_direction(ended=True)
    new = make_direction(ended=False)
    sent = []
    put_back = UnitInserter(OrderedDict(old=old.connection, new=new.connection), sent.append, moves=moves)

    put_back.give(MagicMock(item=(old, b"request")))
    put_back.tick(0)
    assert sent == expected
