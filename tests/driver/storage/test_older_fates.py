"""A dropped message is late if its receiver acknowledged its bytes, and otherwise lost."""

from __future__ import annotations

import contextlib
import json
import sqlite3
import struct

import pytest

from raftmon.driver.storage.older_runs.fates import follow_dropped
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.packets.view import ACK, RST, SYN, ip_packet
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.treatment import Arrival, Fate
from raftmon.monitor.raft.violations import Violation, Witness
from tests.monitor.raft.wire import message

TCP = 6
HEADER_WORDS = 5
FIRST_BYTE = (1 << 32) - 5  # the sequence numbers wrap around within the first segment


def segment(source: int, target: int, *, seq: int = 0, ack: int = 0, size: int = 0, flags: int = ACK) -> bytes:
    header = struct.pack(">HHIIBB6x", source, target, seq, ack, HEADER_WORDS << 4, flags)
    return ip_packet(bytes([10, 0, 0, source, 10, 0, 0, target]), TCP, header + bytes(size))


def follow(*responses: bytes, last_packet: int | None = 2) -> dict[int, Arrival]:
    """Return the fates of a dropped segment and of the next one, which passed."""
    segments = [segment(1, 2, seq=FIRST_BYTE, size=10), segment(1, 2, seq=5, size=10), *responses]
    packets = [CapturedPacket(number, number * 100, data) for number, data in enumerate(segments, start=1)]
    return follow_dropped(packets, {1}, last_packet)


def test_an_acknowledgement_delivers_the_dropped_segment_and_the_one_behind_it():
    fates = follow(segment(2, 1, ack=FIRST_BYTE), segment(2, 1, ack=15), segment(1, 2, seq=15, size=10))
    assert fates == {1: Arrival(Fate.LATE, 300), 2: Arrival(Fate.LATE, 200)}


@pytest.mark.parametrize(
    "responses",
    [
        pytest.param([segment(2, 1, ack=4)], id="a part"),
        pytest.param([segment(3, 1, ack=15)], id="another connection"),
        pytest.param([segment(2, 1, ack=15, flags=RST | ACK)], id="a reset"),
        pytest.param([segment(1, 2, flags=SYN), segment(2, 1, ack=15)], id="the same ports again"),
    ],
)
def test_other_acknowledgements_deliver_nothing(responses):
    assert follow(*responses) == {1: Arrival(Fate.LOST), 2: Arrival(Fate.LOST)}


@pytest.mark.parametrize("last_packet", [None, 9])
def test_incomplete_packets_prove_no_loss(last_packet):
    assert follow(last_packet=last_packet)[1] == Arrival(Fate.UNKNOWN)


@pytest.mark.parametrize(("shift", "fate"), [(0, Fate.LOST), (-3, Fate.UNKNOWN), (30, Fate.UNKNOWN)])
def test_the_acknowledgements_of_a_spliced_stream_prove_nothing(shift, fate):
    segments = [
        segment(1, 2, seq=0, size=10),
        segment(2, 1, ack=10),
        segment(1, 2, seq=10, size=10),
        segment(1, 2, seq=20, size=10),
        segment(2, 1, ack=20 + shift),
    ]
    packets = [CapturedPacket(number, number, data) for number, data in enumerate(segments, start=1)]
    assert follow_dropped(packets, {4}, 4) == {4: Arrival(fate)}


def test_an_older_database_shows_fates_and_senders_like_a_new_one(tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite", {"schema_version": 2}, live=False)
    sent = [message("MsgApp", packet=number) for number in (1, 2)]
    store.add(sent[0], "drop", delivered=False)
    store.add(sent[1], None, delivered=True)
    store.add_violation(Violation("one_vote", "n2 voted twice", (Witness(1, 1, 1, "MsgVoteResp n2->n1 term 7"),)))
    store.finish((), {}, [sent[0].channel])
    with contextlib.closing(sqlite3.connect(store.path)) as older:
        older.executescript("ALTER TABLE messages DROP COLUMN arrival; ALTER TABLE messages DROP COLUMN late_ns")
    writer = PcapngWriter(["n1->n2"], 0, "test")
    segments = [segment(1, 2, seq=0, size=10), segment(1, 2, seq=10, size=10), segment(2, 1, ack=20)]
    packets = [writer.packet(0, number * 100, data) for number, data in enumerate(segments, start=1)]
    (tmp_path / "packets.pcapng").write_bytes(b"".join([writer.header, *packets]))

    messages = Recording.open(tmp_path).messages
    fates = messages.execute("SELECT arrival, late_ns FROM messages ORDER BY id")
    assert list(map(tuple, fates)) == [("late", 200), ("late", 100)]
    (witness,) = json.loads(messages.execute("SELECT witnesses FROM violations").fetchone()[0])
    assert (witness["source"], witness["term"]) == ("n2", 7)
