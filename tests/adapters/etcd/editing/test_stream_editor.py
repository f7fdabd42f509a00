"""One message is lost, the stream is not: edits checked by decoding what comes out, in any segmentation."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing.scanner import disguised_entry
from raftmon.adapters.etcd.editing.stream_editor import HOLD_NS, StreamEditor
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from tests.adapters.etcd.codec.test_conversation import ENTRIES, MSGAPP
from tests.monitor.raft.wire import (
    STREAM_ANSWER,
    Wire,
    append_entries,
    chunk,
    entry,
    frame,
    full,
    put,
    raftpb,
    stream_request,
)

LOCAL = {"MsgHup", "MsgBeat", "MsgUnreachable", "MsgSnapStatus", "MsgCheckQuorum"}


def _through(editor: StreamEditor, pieces: list[bytes], first: int = 5000) -> bytes:
    """Send pieces as segments through the editor; the stream its receiver sees. What is held comes again, as in TCP."""
    out: dict[int, bytes] = {}
    seq, now_ns = first, 0
    for piece in pieces:
        now_ns += 1000
        edited = editor.segment(seq, piece, now_ns, (seq, piece))
        for (held_seq, held), payload in edited.released:  # type: ignore[misc]
            out[held_seq] = held if payload is None else payload
        if edited.keep:
            out[seq] = piece if edited.payload is None else edited.payload
        seq += len(piece)
    seq = first
    for piece in pieces:  # the sender's retransmissions of what was never let go
        if seq not in out:
            edited = editor.segment(seq, piece, now_ns + 2 * HOLD_NS, (seq, piece))
            for (held_seq, held), payload in edited.released:  # type: ignore[misc]
                out[held_seq] = held if payload is None else payload
            assert edited.keep
            out[seq] = piece if edited.payload is None else edited.payload
        seq += len(piece)
    return b"".join(out[place] for place in sorted(out))


def _cut(data: bytes, sizes: list[int]) -> list[bytes]:
    pieces = []
    for size in sizes:
        if data:
            pieces.append(data[:size])
            data = data[size:]
    return pieces + ([data] if data else [])


def _received(kind: str, stream: bytes) -> tuple[list[RaftMessage], Wire]:
    wire = Wire()
    wire.client(stream_request(kind))
    for place in range(0, len(stream), 1400):
        wire.server(stream[place : place + 1400])
    assert wire.decoder.taps.unparsed == 0, "the receiver would lose its stream"
    return wire.messages, wire


BODIES = {
    "msgapp": MSGAPP
    + append_entries([entry(2, 14), entry(2, 15, put(b"z", b"y" * 5000))], 14)
    + append_entries([], 15),
    "message": b"".join(frame(raftpb(kind, term=5, index=7, context=b"c" * (kind * 40))) for kind in (5, 6, 8, 9, 4)),
}


@pytest.mark.slow
@given(st.sampled_from(["msgapp", "message"]), st.lists(st.integers(1, 700), max_size=30), st.data())
@settings(max_examples=300, deadline=None)
def test_in_any_segmentation_exactly_the_chosen_messages_are_lost(
    kind: str, cuts: list[int], data: st.DataObject
) -> None:
    body = BODIES[kind]
    stream = STREAM_ANSWER
    for piece in _cut(body, data.draw(st.lists(st.integers(1, 900), max_size=12))):
        stream += chunk(piece)
    whole, _ = _received(kind, stream)
    chosen = data.draw(st.sets(st.integers(0, len(whole) - 1)))
    seen: list[MessageHead] = []

    def decide(frame: MessageHead) -> bool:
        seen.append(frame)
        return len(seen) - 1 in chosen

    editor = StreamEditor(decide)
    pieces = _cut(stream, cuts)
    held_up = any(len(piece) < 200 for piece in pieces[:-1])
    result = _through(editor, pieces)
    assert len(result) == len(stream), "every length is kept"
    left, _wire = _received(kind, result)
    real = [m for m in left if m.kind not in LOCAL]
    if not held_up:  # tiny segments may be let go undecided: never wrongly, only unlost
        expected = [m for number, m in enumerate(whole) if number not in chosen]
        assert [(m.kind, m.term, m.index, m.commit, [e.data for e in m.entries]) for m in real] == [
            (m.kind, m.term, m.index, m.commit, [e.data for e in m.entries]) for m in expected
        ]
    known = [(m.kind, m.term, m.index, m.commit, [e.data for e in m.entries]) for m in whole]
    for m in real:
        assert (m.kind, m.term, m.index, m.commit, [e.data for e in m.entries]) in known


def test_after_losing_entries_the_receivers_decoder_is_where_it_would_have_been() -> None:
    """Zero-filling a non-empty append panicked followers: the place in the log must still advance."""
    stream = STREAM_ANSWER + chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10)])))
    stream += chunk(append_entries(ENTRIES, 10)) + chunk(append_entries([], 13))
    editor = StreamEditor(lambda frame: frame.entries == 3)
    left, _ = _received("msgapp", _through(editor, _cut(stream, [400])))
    real = [m for m in left if m.kind == "MsgApp"]
    assert [(m.index, m.commit, len(m.entries)) for m in real] == [(9, 0, 1), (13, 13, 0)]
    assert [m.kind for m in left if m.kind != "MsgApp"] == ["MsgBeat", "MsgHup", "MsgBeat"]


@given(st.integers(1, 1 << 62), st.integers(1, 1 << 62), st.integers(0, 400))
def test_every_entry_has_room_for_its_disguise(term: int, index: int, size: int) -> None:
    data = entry(term, index, bytes(size))
    disguise = disguised_entry(len(data), data)
    result = (disguise + (len(data).to_bytes(8, "big") + data)[len(disguise) :])[: 8 + len(data)]
    assert result[0] == 2
    assert int.from_bytes(result[1:9], "big") == len(data) - 1
    message = read_message(result, 9, len(result))
    assert message.type in (0, 1)
    assert (message.term, message.index, message.entries) == (term, index, ())


def test_retransmissions_get_the_same_edits() -> None:
    stream = STREAM_ANSWER + chunk(frame(raftpb(8))) + chunk(frame(raftpb(6, term=3)))
    editor = StreamEditor(lambda frame: frame.kind == "MsgVoteResp")
    once = editor.segment(100, stream, 1, None)
    again = editor.segment(100, stream, 2, None)
    part = editor.segment(100 + 40, stream[40:], 3, None)
    assert once.payload is not None
    assert again.payload == once.payload
    assert part.payload == once.payload[40:]


def test_a_header_in_two_segments_is_held_and_decided_with_the_next() -> None:
    stream = STREAM_ANSWER + chunk(frame(raftpb(6, term=3)))
    cut = len(STREAM_ANSWER) + 4 + 9  # right before the type
    editor = StreamEditor(lambda frame: True)
    first = editor.segment(100, stream[:cut], 1, "first")
    assert not first.keep
    second = editor.segment(100 + cut, stream[cut:], 2, "second")
    assert second.keep
    assert [token for token, _ in second.released] == ["first"]
    result = (second.released[0][1] or stream[:cut]) + (second.payload or stream[cut:])
    assert [m.kind for m in _received("message", result)[0]] == ["MsgBeat"]


def test_a_held_segment_that_comes_again_late_is_let_go() -> None:
    stream = STREAM_ANSWER + chunk(frame(raftpb(6, term=3)))
    cut = len(STREAM_ANSWER) + 4 + 9
    editor = StreamEditor(lambda frame: True)
    assert not editor.segment(100, stream[:cut], 0, "first").keep
    assert not editor.segment(100, stream[:cut], HOLD_NS - 1, "again").keep
    late = editor.segment(100, stream[:cut], HOLD_NS, "late")
    assert late.keep
    assert late.payload is None


def test_segments_out_of_order_wait_for_the_missing_one() -> None:
    stream = STREAM_ANSWER + chunk(frame(raftpb(6, term=3)))
    editor = StreamEditor(lambda frame: True)
    assert editor.segment(100, stream[:50], 0, None).keep
    assert not editor.segment(100 + 90, stream[90:], 1, None).keep
    assert editor.segment(100 + 50, stream[50:90], 2, None).keep
    assert editor.segment(100 + 90, stream[90:], 3, None).payload is not None


def test_a_rule_added_in_mid_stream_joins_at_the_next_whole_chunk() -> None:
    editor = StreamEditor(lambda frame: frame.kind == "MsgVoteResp", joined=True)
    assert editor.segment(1, b"half a chunk\r\n", 0, None).payload is None
    assert editor.segment(15, chunk(frame(raftpb(6))), 0, None).payload is not None


@pytest.mark.parametrize(("in_order", "passes"), [(1, True), (2, False)])
def test_an_editor_that_joined_at_a_retransmission_does_not_wait_for_what_has_arrived(in_order, passes) -> None:
    editor = StreamEditor(lambda frame: False, joined=True)
    message = chunk(frame(raftpb(8)))
    for number in range(in_order):
        assert editor.segment(number * len(message), message, 1, None).keep

    after_gap = (in_order + 1) * len(message)
    assert not editor.segment(after_gap, message, 2, None).keep
    assert not editor.segment(after_gap + len(message), message, 3, None).keep
    assert editor.segment(after_gap, message, 4, None).keep == passes


def test_a_wanted_message_is_handed_over_whole_even_if_it_was_an_append() -> None:
    stream = STREAM_ANSWER + chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10)])))
    stream += chunk(append_entries(ENTRIES, 10))

    done: list[MessageHead] = []

    def decide(frame: MessageHead) -> bool:
        frame.wanted = (done.append,)
        return False

    editor = StreamEditor(decide)
    assert _through(editor, _cut(stream, [300, 50, 200])) == stream
    first, second = (read_message(found.raw or b"", 0, len(found.raw or b"")) for found in done)
    assert (first.index, len(first.entries)) == (9, 1)
    assert (second.index, second.term, second.log_term, second.commit) == (10, 2, 2, 10)
    assert [e.index for e in second.entries] == [11, 12, 13]
    assert (second.sender, second.to) == (first.sender, first.to)


def test_an_append_that_cannot_be_passes_and_is_not_rebuilt() -> None:
    """Found by tests.tools.fuzz_raft: entry 0 has no entry before it, and the message made of it had index -1."""
    stream = STREAM_ANSWER + chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10)])))
    stream += chunk(append_entries([entry(2, 0)], 10))

    done: list[MessageHead] = []

    def decide(frame: MessageHead) -> bool:
        frame.wanted = (done.append,)
        return False

    editor = StreamEditor(decide)
    assert _through(editor, [stream]) == stream
    assert len(done) == 1


@pytest.mark.parametrize("path", [b"/raft", b"/raft/snapshot"])
def test_requests_are_edited_too(path: bytes) -> None:
    message = raftpb(2, entries=[entry(0, 0, put(b"key", b"v"))])
    if path == b"/raft":
        stream = b"POST /raft HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(message) + message
    else:
        stream = b"POST /raft/snapshot HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk(
            frame(message) + b"D" * 99
        )
    seen: list[MessageHead] = []

    def decide(frame: MessageHead) -> bool:
        seen.append(frame)
        return True

    editor = StreamEditor(decide)
    edited = editor.segment(1, stream, 0, None)
    wire = Wire()
    wire.client(edited.payload or b"")
    assert [m.kind for m in wire.messages] == ["MsgBeat"]
    assert seen[0].keys == [b"key"]
