"""The frames of both streams are measured exactly, and fit into the chunks of those that they replace."""

import pytest

from raftmon.adapters.etcd.editing.frames import MAX_FRAME, find_frame_end, fit_into_chunks, split_chunk
from raftmon.monitor.raft.codecs.protobuf import Malformed
from tests.monitor.raft.wire import append_entries, chunk, entry, frame, full, raftpb, scalar

FRAMES = {
    "message": [frame(raftpb(8)), frame(raftpb(4, context=b"read"))],
    "msgapp": [b"\0", full(raftpb(3)), append_entries([], 9), append_entries([entry(2, 10), entry(2, 11, b"v")], 9)],
}


@pytest.mark.parametrize("carrier", FRAMES)
def test_a_chunk_is_split_into_its_frames(carrier):
    data = b"headers" + chunk(b"".join(FRAMES[carrier]))

    assert [data[start:end] for start, end in split_chunk(carrier, data, len(b"headers"))] == FRAMES[carrier]


@pytest.mark.parametrize("carrier", FRAMES)
def test_an_incomplete_frame_ends_beyond_the_data(carrier):
    for whole in FRAMES[carrier]:
        for size in range(1, len(whole)):
            assert size < find_frame_end(carrier, whole[:size], 0) <= len(whole)


@pytest.mark.parametrize(
    ("carrier", "data"),
    [
        pytest.param("", chunk(frame(b"ab")), id="unknown stream"),
        pytest.param("message", frame(b"ab"), id="no chunk"),
        pytest.param("message", chunk(frame(b"ab")) * 2, id="two chunks"),
        pytest.param("message", chunk(frame(b"ab")[:-1]), id="part of a frame"),
        pytest.param("msgapp", chunk(b"\3" + bytes(16)), id="unknown type"),
    ],
)
def test_anything_but_one_chunk_of_complete_frames_is_not_split(carrier, data):
    assert split_chunk(carrier, data) == []


def test_the_size_of_a_frame_is_bounded():
    assert find_frame_end("message", b"x" + (MAX_FRAME - 8).to_bytes(8, "big"), 1) == 1 + MAX_FRAME
    with pytest.raises(Malformed, match="a frame of"):
        find_frame_end("message", MAX_FRAME.to_bytes(8, "big"), 0)


@pytest.mark.parametrize(
    ("carrier", "left_before", "left_after", "expected"),
    [
        ("msgapp", 5, 0, b"new\0\0"),
        ("msgapp", 2, 16, b"ne\r\n11\r\nw"),
        ("message", 13, 0, b"new" + frame(scalar(1, 8))),
    ],
)
def test_a_replacement_fills_the_chunk_that_has_begun(carrier, left_before, left_after, expected):
    assert fit_into_chunks(carrier, b"new", left_before, left_after) == expected
