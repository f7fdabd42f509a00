"""A message counts as dropped if any of its segments was."""

import pytest

from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.message_sink import MessageRecord
from tests.monitor.raft.wire import STREAM_ANSWER, Wire, chunk, frame, raftpb, stream_request

HEARTBEAT = chunk(frame(raftpb(8)))
SEGMENTS = {
    "request": ("client", stream_request()),
    "response": ("server", STREAM_ANSWER),
    "first": ("server", HEARTBEAT[:15]),
    "empty": ("server", b""),
    "reverse": ("client", b"GET"),
    "middle": ("server", HEARTBEAT[15:20]),
    "last": ("server", HEARTBEAT[20:]),
    "next message": ("server", HEARTBEAT),
}
PASSED = (None, None, 1)
DROPPED = ("drop", "drop packet", 0)


@pytest.mark.parametrize(
    ("dropped", "expected"),
    [("first", DROPPED), ("middle", DROPPED), ("first last", DROPPED), ("empty", PASSED), ("reverse", PASSED)],
)
def test_only_a_drop_of_its_own_bytes_marks_a_message(tmp_path, dropped, expected):
    wire = Wire(syn=False)
    record = MessageRecord(tmp_path / "messages.sqlite", live=False)
    for number, (name, (side, payload)) in enumerate(SEGMENTS.items(), start=1):
        record.packet(
            number, number, wire.packet(side, payload), "drop" if name in dropped else None, name not in dropped
        )
        wire.seq[side] += len(payload)
    record.finish()

    rows = open_store(record.store.path).execute("SELECT verdict, action, delivered FROM messages ORDER BY id")
    assert list(map(tuple, rows)) == [expected, PASSED]


@pytest.mark.parametrize(
    ("comment", "rows"),
    [
        ("duplicate MsgHeartbeat term 2 index 0", 3),
        ("rewrite MsgHeartbeat term 2 index 0", 3),
        ("spliced", 3),
        ("delay 5 ms", 2),  # on an unedited stream, the acknowledgement shows that the capture missed the segment
    ],
)
def test_a_lengthened_stream_waits_for_a_segment_that_was_lost_before_the_monitor(tmp_path, comment, rows):
    wire = Wire(syn=False)

    def send(side, payload):
        packet = wire.packet(side, payload)
        wire.seq[side] += len(payload)
        return packet

    opening = [send(*SEGMENTS["request"]), send(*SEGMENTS["response"])]
    edited, lost = send("server", HEARTBEAT), send("server", HEARTBEAT)
    acknowledgement = send("client", b"")
    later = send("server", HEARTBEAT)

    record = MessageRecord(tmp_path / "messages.sqlite", live=False)
    for number, packet in enumerate([*opening, edited, acknowledgement, later, lost], start=1):
        record.packet(number, number, packet, comment if packet is edited else None, True)
    assert record.finish()["messages"] == rows
