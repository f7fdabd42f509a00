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
