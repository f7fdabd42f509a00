"""Only a connection that is known to lead from a leader to a follower proves who leads an epoch."""

import struct

import pytest

from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import GUESSED
from tests.monitor.raft.wire import Wire

PROPOSAL, PING, INFORM, FOLLOWERINFO, OBSERVERINFO = 2, 5, 8, 11, 16
EPOCH = 1 << 32


def quorum_packet(kind, zxid, data=None):
    content = struct.pack(">i", -1) if data is None else struct.pack(">i", len(data)) + data
    return struct.pack(">iq", kind, zxid) + content + struct.pack(">i", -1)


def transaction(zxid):
    return struct.pack(">qiqqi", 7, 1, zxid, 0, -11)


def list_guessed(wire):
    return [GUESSED in (message.extra or {}) for message in wire.messages]


@pytest.mark.parametrize(("greeting", "is_guessed"), [(FOLLOWERINFO, False), (OBSERVERINFO, True)])
def test_an_observer_may_be_served_by_a_follower(greeting, is_guessed):
    wire = Wire(Decoder())
    wire.client(quorum_packet(greeting, 0, struct.pack(">qiq", 2, 0x10000, 0)))
    wire.server(quorum_packet(PING, 3 * EPOCH))

    assert list_guessed(wire) == [is_guessed, is_guessed]


@pytest.mark.parametrize(("kind", "is_guessed"), [(PROPOSAL, False), (INFORM, True)])
def test_a_joined_connection_may_begin_with_the_proposals_of_an_earlier_epoch(kind, is_guessed):
    wire = Wire(Decoder(), syn=False)
    wire.server(quorum_packet(PROPOSAL, 2 * EPOCH + 9, transaction(2 * EPOCH + 9)))
    wire.server(quorum_packet(PING, 3 * EPOCH))
    wire.server(quorum_packet(kind, 3 * EPOCH + 1, transaction(3 * EPOCH + 1)))

    assert list_guessed(wire) == [True, True, is_guessed]
    assert wire.messages[-1].term == 3
