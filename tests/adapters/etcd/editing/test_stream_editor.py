"""One message is lost, the stream is not: edits checked by decoding what comes out, in any segmentation."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing.scanner import disguised_entry
from raftmon.adapters.etcd.editing.stream_editor import StreamEditor
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from raftmon.monitor.splice.direction import Insert, Keep
from tests.adapters.etcd.codec.test_conversation import ENTRIES, MSGAPP
from tests.adapters.etcd.editing.test_whole_messages import chunked, split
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


def _through(editor: StreamEditor, pieces: list[bytes]) -> bytes:
    """Send pieces as segments through the editor, and return the stream that its receiver sees."""
    received = b""
    for piece in pieces:
        payload = editor.segment(editor.next_seq, piece) or piece
        for edit in editor.feed(payload):
            if isinstance(edit, Insert):
                received += edit.data
            elif isinstance(edit, Keep):
                received += payload[: edit.size]
    return received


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

    editor = StreamEditor(decide, 100)
    pieces = _cut(stream, cuts)
    result = _through(editor, pieces)
    assert len(result) == len(stream), "every length is kept"
    left, _wire = _received(kind, result)
    real = [m for m in left if m.kind not in LOCAL]
    expected = [m for number, m in enumerate(whole) if number not in chosen]
    assert [(m.kind, m.term, m.index, m.commit, [e.data for e in m.entries]) for m in real] == [
        (m.kind, m.term, m.index, m.commit, [e.data for e in m.entries]) for m in expected
    ]


def test_after_losing_entries_the_receivers_decoder_is_where_it_would_have_been() -> None:
    """Zero-filling a non-empty append panicked followers: the place in the log must still advance."""
    stream = STREAM_ANSWER + chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10)])))
    stream += chunk(append_entries(ENTRIES, 10)) + chunk(append_entries([], 13))
    editor = StreamEditor(lambda frame: frame.entries == 3, 100)
    left, _ = _received("msgapp", _through(editor, _cut(stream, [400])))
    real = [m for m in left if m.kind == "MsgApp"]
    assert [(m.index, m.commit, len(m.entries)) for m in real] == [(9, 0, 1), (13, 13, 0)]
    assert left == real  # etcd warns in its log of any other message without a receiver


@given(st.integers(1, 1 << 62), st.integers(1, 1 << 62), st.integers(0, 400))
def test_every_entry_has_room_for_its_disguise(term: int, index: int, size: int) -> None:
    data = entry(term, index, bytes(size))
    data += bytes(8 if len(data) <= 32 else 0)  # the commit index
    disguise = disguised_entry(len(data), data)
    result = (disguise + (len(data).to_bytes(8, "big") + data)[len(disguise) :])[: 8 + len(data)]
    assert result[0] == 2
    assert int.from_bytes(result[1:9], "big") == len(data) - 1
    message = read_message(result, 9, len(result))
    assert (message.type, message.sender, message.to) == (8, 0, 0)
    assert (message.term, message.index, message.entries) == (term, index, ())


def test_retransmissions_get_the_same_edits() -> None:
    stream = STREAM_ANSWER + chunk(frame(raftpb(8))) + chunk(frame(raftpb(6, term=3)))
    editor = StreamEditor(lambda frame: frame.kind == "MsgVoteResp", 100)
    once = editor.segment(100, stream)
    assert once is not None
    assert editor.segment(100, stream) == once
    assert editor.segment(100 + 40, stream[40:]) == once[40:]


def test_a_retransmission_may_end_inside_an_edit() -> None:
    stream = STREAM_ANSWER + chunk(full(raftpb(3, log_term=2, index=9))) + chunk(append_entries(ENTRIES, 10))
    editor = StreamEditor(lambda frame: frame.entries == 3, 100)
    once = editor.segment(100, stream)
    assert once not in (None, stream)

    for size in range(1, len(stream)):
        assert (editor.segment(100, stream[:size]) or stream[:size]) == once[:size]


def test_the_beginning_of_a_header_passes_when_its_stream_ends() -> None:
    stream = STREAM_ANSWER + chunk(frame(raftpb(6, term=3)))[:15]
    editor = StreamEditor(lambda frame: True, 100)
    passed = _through(editor, [stream])
    (rest,) = editor.finish()
    assert (len(rest.data), passed + rest.data) == (11, stream)


def test_a_rule_added_in_mid_stream_joins_at_the_next_whole_chunk() -> None:
    editor = StreamEditor(lambda frame: frame.kind == "MsgVoteResp", 1, joined=True)
    assert editor.segment(1, b"half a chunk\r\n") is None
    assert editor.segment(15, chunk(frame(raftpb(6)))) is not None


def test_a_wanted_message_is_handed_over_whole_even_if_it_was_an_append() -> None:
    stream = STREAM_ANSWER + chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10)])))
    stream += chunk(append_entries(ENTRIES, 10))

    done: list[MessageHead] = []

    def decide(frame: MessageHead) -> bool:
        frame.wanted = (done.append,)
        return False

    editor = StreamEditor(decide, 100)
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

    editor = StreamEditor(decide, 100)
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

    editor = StreamEditor(decide, 100)
    edited = editor.segment(100, stream)
    wire = Wire()
    wire.client(edited or b"")
    assert [m.kind for m in wire.messages] == ["MsgBeat"]
    assert seen[0].keys == [b"key"]


VOTE = chunk(frame(raftpb(5)))


@pytest.mark.parametrize("kind", BODIES)
@pytest.mark.parametrize(("chunk_bytes", "segment_bytes"), [(7, 900), (900, 13)])
def test_tiny_chunks_and_segments_get_the_edits_of_a_single_one(kind, chunk_bytes, segment_bytes):
    body = BODIES[kind]
    at_once = _through(StreamEditor(lambda _head: True, 100), [STREAM_ANSWER + chunk(body)])
    edited_body = at_once[-len(body) - 2 : -2]
    segments = split(STREAM_ANSWER + chunked(body, chunk_bytes), segment_bytes)

    received = _through(StreamEditor(lambda _head: True, 100), segments)

    assert received == STREAM_ANSWER + chunked(edited_body, chunk_bytes)
    assert {message.kind for message in _received(kind, received)[0]} <= LOCAL


@pytest.mark.parametrize(
    "stream",
    [
        pytest.param(STREAM_ANSWER.replace(b"200", b"404") + VOTE, id="an error"),
        pytest.param(STREAM_ANSWER.replace(b"X-Etcd", b"X-Else") + VOTE, id="another server"),
        pytest.param(b"POST /leases HTTP/1.1\r\nContent-Length: 2\r\n\r\n\x08\x05", id="another path"),
        pytest.param(b"PUT /raft HTTP/1.1\r\nContent-Length: 2\r\n\r\n\x08\x05", id="another method"),
    ],
)
def test_a_body_that_only_looks_like_a_message_is_not_edited(stream):
    assert _through(StreamEditor(lambda _head: True, 100), [stream]) == stream


def test_an_edit_is_kept_until_its_last_byte_is_acknowledged():
    stream = STREAM_ANSWER + VOTE
    editor = StreamEditor(lambda _head: True, 100)
    editor.segment(100, stream)
    type_seq = 100 + stream.index(raftpb(5)) + 1

    editor.acknowledge(type_seq)
    assert not editor.is_at_rest
    editor.acknowledge(type_seq + 1)
    assert editor.is_at_rest


def test_without_acknowledgements_edits_are_kept_for_one_window(monkeypatch):
    monkeypatch.setattr("raftmon.adapters.etcd.editing.stream_editor._MAX_WINDOW", len(VOTE))
    editor = StreamEditor(lambda _head: True, 0, joined=True)

    _through(editor, [VOTE] * 3)

    assert [bool(editor.repeat_edits(number * len(VOTE), VOTE)) for number in range(3)] == [False, True, True]
    assert [editor.is_repeated(number * len(VOTE)) for number in (1, 2, 3)] == [False, True, False]


def test_after_skipped_bytes_a_stream_keeps_its_kind_and_its_ids():
    heads = []
    editor = StreamEditor(heads.append, 100)
    _through(editor, [STREAM_ANSWER + chunk(full(raftpb(3, sender=5, to=6, index=9)))])

    editor.skip_to(9000)
    assert not editor.may_skip({"MsgVote"}), "another body may have begun"
    _through(editor, [VOTE, chunk(append_entries([], 20))])

    assert [(head.sender, head.receiver, head.index) for head in heads] == [(5, 6, 9), (5, 6, None)]
    assert editor.unread == len(VOTE)


@pytest.mark.parametrize("ending", [chunk(b""), chunk(b"\xff" * 20)], ids=["end of the body", "damage"])
def test_withheld_bytes_pass_when_their_message_cannot_be_completed(ending):
    segments = [STREAM_ANSWER + VOTE, chunk(bytes(3)), ending]

    assert _through(StreamEditor(lambda _head: False, 100), segments) == b"".join(segments)


@pytest.mark.parametrize("sizes", [[0], [0, 0], [60, 0], [0, 60], [20, 21, 22, 23, 24, 25, 26]])
@pytest.mark.parametrize("segment_bytes", [1, 7, 4000])
def test_a_removed_append_with_short_entries_becomes_link_heartbeats(sizes: list[int], segment_bytes: int) -> None:
    entries = [entry(2, 11 + position, b"x" * size) for position, size in enumerate(sizes)]
    stream = STREAM_ANSWER + chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10)])))
    stream += chunk(append_entries(entries, 10)) + chunk(append_entries([], 11))
    editor = StreamEditor(lambda frame: frame.first_index == 11, 100)
    left, _ = _received(
        "msgapp", _through(editor, _cut(stream, list(range(segment_bytes, len(stream), segment_bytes))))
    )
    assert [(m.kind, m.index, len(m.entries)) for m in left] == [("MsgApp", 9, 1), ("MsgApp", 10 + len(sizes), 0)]
