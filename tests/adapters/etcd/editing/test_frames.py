"""The frames of both streams are measured exactly, and fit into the chunks of those that they replace."""

import pytest

from raftmon.adapters.etcd.editing.frames import MAX_FRAME, find_frame_end, fit_into_chunks, join_chunks
from raftmon.monitor.raft.codecs.protobuf import Malformed
from tests.monitor.raft.wire import append_entries, chunk, entry, frame, full, raftpb, scalar

FRAMES = {
    "message": [frame(raftpb(8)), frame(raftpb(4, context=b"read"))],
    "msgapp": [b"\0", full(raftpb(3)), append_entries([], 9), append_entries([entry(2, 10), entry(2, 11, b"v")], 9)],
}


@pytest.mark.parametrize("carrier", FRAMES)
def test_a_frame_ends_where_the_next_begins(carrier):
    for whole in FRAMES[carrier]:
        assert find_frame_end(carrier, b"x" + whole + whole, 1) == 1 + len(whole)


@pytest.mark.parametrize("carrier", FRAMES)
def test_an_incomplete_frame_ends_beyond_the_data(carrier):
    for whole in FRAMES[carrier]:
        for size in range(1, len(whole)):
            assert size < find_frame_end(carrier, whole[:size], 0) <= len(whole)


@pytest.mark.parametrize(("size", "joined"), [(14, (b"abcd", True)), (13, (b"abcd", False)), (11, (b"abc", False))])
def test_chunks_are_joined_as_far_as_they_have_arrived(size, joined):
    assert join_chunks((chunk(b"ab") + chunk(b"cd"))[:size]) == joined


@pytest.mark.parametrize("data", [frame(b"ab"), b"1\r\nab\r\n", chunk(b"ab") + chunk(b"")])
def test_anything_but_chunks_with_content_is_malformed(data):
    with pytest.raises(Malformed):
        join_chunks(data)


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
