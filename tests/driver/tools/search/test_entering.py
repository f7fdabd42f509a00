"""A node that starts again proposes its name, and before that perhaps what it forwards for others."""

from __future__ import annotations

import pytest

from raftmon.adapters.etcd.network import enters_name
from raftmon.monitor.control.client import TakenMessage
from tests.monitor.raft.wire import entry, put, raftpb, scalar, sized

SINCE_3_6 = sized(1301, scalar(1, 0xB2) + sized(2, sized(1, b"n1") + sized(2, b"http://10.77.1.2:2379")))
BEFORE = scalar(1, 5) + sized(2, b"PUT") + sized(3, b"/0/members/ab/attributes") + sized(4, b'{"name":"n1"}')


@pytest.mark.parametrize(
    ("request_", "source", "enters"),
    [
        (SINCE_3_6, "n1", True),
        (BEFORE, "n1", True),
        (BEFORE, "n2", False),  # forwarded
        (put(b"key", b"1"), "n1", False),
    ],
)
def test_only_its_name_is_proposed_again_for_a_node_that_started(request_, source, enters):
    raw = raftpb(2, entries=[entry(0, 0, request_)])
    taken = TakenMessage(1, source, "n3", "MsgProp", 0, 0, 0, 1, 0, "", "message", "", raw)
    assert enters_name(taken) is enters
