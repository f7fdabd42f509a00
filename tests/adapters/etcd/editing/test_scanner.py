"""What rules learn of a message from its first bytes, and which bytes are refused as damaged."""

import pytest

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing.frames import MAX_FRAME
from raftmon.adapters.etcd.editing.scanner import PEEK, MessageScanner, disguised_entry, peek
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor.raft.codecs.protobuf import Malformed
from tests.adapters.etcd.editing.test_whole_messages import FIRST_APPEND, SNAPSHOT, transaction
from tests.monitor.raft.wire import A, B, append_entries, entry, frame, full, put, raftpb, scalar

SMALL = entry(2, 10, put(b"small", b"v"))
LARGE = entry(2, 11, put(b"large", bytes(300)))
TOO_LARGE = (MAX_FRAME + 1).to_bytes(8, "big")
UP_TO_SECOND_ENTRY = b"\1" + (2).to_bytes(8, "big") + frame(SMALL)


def scan(carrier, data, *, whole=False):
    """Return the headers that rules get if the bytes come one by one."""
    heads = []
    scanner = MessageScanner(carrier, heads.append, needs_whole=lambda *_: whole)
    for offset in range(len(data)):
        scanner.feed(data[offset : offset + 1], offset)
    return heads


def select_fields(head, names):
    return {name: getattr(head, name) for name in names}


MESSAGES = {
    "append": (raftpb(3, index=9, entries=[SMALL, LARGE]), {"entries": 2, "first_index": 10, "last_index": 11}),
    "first append": (raftpb(3, entries=[entry(1, 1)]), {"first_index": 1, "last_index": 1}),
    "empty append": (raftpb(3, index=9), {"entries": 0, "first_index": None}),
    "proposal": (raftpb(2, entries=[SMALL]), {"first_index": 0, "keys": [b"small"], "operations": ["put"]}),
    "rejection": (raftpb(4, reject=True, hint=5, context=b"c"), {"reject": True, "reject_hint": 5, "context": b"c"}),
    "read": (raftpb(15, entries=[entry(0, 0, b"id")]), {"context": b"id", "operations": ["read_id"], "keys": []}),
    "snapshot": (SNAPSHOT, {"kind": "MsgSnap", "snapshot_index": 50}),
    "omitted zeros": (scalar(2, B), {"kind": "MsgHup", "term": 0, "reject": False, "reject_hint": 0}),
    "unknown kind": (raftpb(99), {"kind": "Msg99", "sender": A, "receiver": B}),
}


@pytest.mark.parametrize(("raw", "expected"), MESSAGES.values(), ids=MESSAGES)
def test_a_complete_message_shows_its_fields(raw, expected):
    assert select_fields(peek(raw, "message", whole=True), expected) == expected


def test_operations_are_those_that_the_recorder_reads():
    raw = raftpb(3, entries=[entry(2, 9), SMALL, entry(2, 11, scalar(2, 1) + scalar(3, 0xABC), kind=1)])
    recorded = [operation for item in read_message(raw, 0, len(raw)).entries for operation in item.operations]

    assert peek(raw, "message", whole=True).logged == recorded


def test_a_read_has_the_id_of_its_request():
    raw = raftpb(15, entries=[entry(0, 0, (77).to_bytes(8, "big") + b"more")])

    assert [operation.request_id for operation in peek(raw, "message", whole=True).logged] == [77]


def test_a_truncated_transaction_shows_exactly_the_keys_that_are_complete():
    raw = raftpb(2, entries=[entry(0, 0, scalar(1, 99) + transaction((b"first", b"1"), (b"second", bytes(20))))])

    for size in range(raw.index(bytes(20)) + 20):
        head = peek(raw[:size], "message", whole=False)

        assert head.keys == [key for key in (b"first", b"second") if key in raw[:size]]
        assert (head.commit, head.entries) == (None, None)


@pytest.mark.parametrize(
    ("entries", "whole", "expected"),
    [
        ([], False, {"index": 9, "commit": 8, "size": 17, "reject": False, "reject_hint": 0, "sender": A}),
        ([LARGE], False, {"index": 10, "commit": None, "size": 25 + len(LARGE), "keys": [b"large"]}),
        ([SMALL, LARGE], False, {"first_index": 10, "last_index": 11, "size": None, "keys": [b"small"]}),
        ([SMALL, LARGE], True, {"commit": 8, "size": 33 + len(SMALL + LARGE), "keys": [b"small", b"large"]}),
    ],
)
def test_an_append_is_decided_at_its_first_entry_unless_a_rule_needs_all(entries, whole, expected):
    _, head = scan("msgapp", FIRST_APPEND + b"\0" + append_entries(entries, 8), whole=whole)

    assert select_fields(head, expected) == expected
    assert head.offset == len(FIRST_APPEND) + 1


@pytest.mark.parametrize(("whole", "index"), [(True, 11), (False, None)])
def test_an_empty_append_has_an_index_only_if_the_last_entry_was_read(whole, index):
    data = FIRST_APPEND + full(raftpb(3, index=9, entries=[SMALL, LARGE])) + append_entries([], 9)

    assert scan("msgapp", data, whole=whole)[-1].index == index


@pytest.mark.parametrize(
    ("carrier", "data"),
    [("message", frame(scalar(1, 8)) + frame(raftpb(3))), ("msgapp", bytes(12) + FIRST_APPEND)],
    ids=["message", "msgapp"],
)
def test_link_heartbeats_show_the_stream_and_reach_no_rule(carrier, data):
    assert [(head.carrier, head.kind) for head in scan("", data)] == [(carrier, "MsgApp")]


@pytest.mark.parametrize(
    ("carrier", "data", "expected"),
    [("", b"", False), ("", b"\0", True), ("", b"\0\1", False), ("msgapp", b"\0", True), ("msgapp", b"\1", False)],
)
def test_a_stream_is_between_frames_after_a_link_heartbeat(carrier, data, expected):
    scanner = MessageScanner(carrier, bool)

    scanner.feed(data, 0)

    assert scanner.between_frames is expected


DAMAGED = {
    "no frame type 3": b"\3",
    "a frame of 1 bytes": full(b"\x08"),
    f"a frame of {MAX_FRAME + 1} bytes": b"\2" + TOO_LARGE,
    "a message does not begin with its type": full(scalar(2, 1)),
    "entries, the first of 0 bytes": b"\1" + (MAX_FRAME // 10).to_bytes(8, "big") + bytes(8),
    "2 entries, the first of": UP_TO_SECOND_ENTRY[:9] + TOO_LARGE,
    "an entry does not begin with its type": append_entries([b"garbage"], 9),
    "an entry has index 0": append_entries([entry(2, 0)], 9),
    "an entry of 3 bytes": UP_TO_SECOND_ENTRY + frame(b"abc"),
    f"an entry of {MAX_FRAME + 1} bytes": UP_TO_SECOND_ENTRY + TOO_LARGE,
}


@pytest.mark.parametrize("reason", DAMAGED)
def test_a_damaged_frame_is_refused(reason):
    with pytest.raises(Malformed, match=reason):
        scan("msgapp", DAMAGED[reason])


def test_no_rule_waits_for_an_append_beyond_the_bound():
    with pytest.raises(Malformed, match="a frame of"):
        scan("msgapp", UP_TO_SECOND_ENTRY + TOO_LARGE, whole=True)


@pytest.mark.parametrize(("size", "data", "reason"), [(7, b"garbage", "does not begin"), (4, SMALL, "no room")])
def test_a_damaged_entry_gets_no_disguise(size, data, reason):
    with pytest.raises(Malformed, match=reason):
        disguised_entry(size, data)


@pytest.mark.parametrize(("is_removed", "is_kept"), [(False, False), (True, False), (False, True)])
def test_a_scanner_is_busy_while_a_message_is_undecided_or_being_removed_or_kept(is_removed, is_kept):
    def decide(head):
        head.wanted = (bool,) if is_kept else ()
        return is_removed

    scanner = MessageScanner("msgapp", decide)
    data = append_entries([LARGE], 9)

    states = [scanner.is_busy]
    for start, end in (0, 20), (20, 20 + PEEK), (20 + PEEK, len(data)):
        scanner.feed(data[start:end], start)
        states.append(scanner.is_busy)

    assert states == [False, True, is_removed or is_kept, False]


def test_a_kept_database_is_let_go_at_the_end_of_its_body():
    scanner = MessageScanner("snapshot", bool)
    scanner.database = SnapshotDatabase(100)
    scanner.feed(frame(SNAPSHOT) + b"database", 0)
    assert (scanner.is_busy, scanner.passes_database) == (True, False)

    scanner.finish()

    assert not scanner.is_busy
