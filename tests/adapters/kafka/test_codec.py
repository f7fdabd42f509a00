"""Kafka 4.1.1 with a partition and a killed leader, against what the brokers' logs and the clients say of it."""

from __future__ import annotations

import struct
from dataclasses import replace
from functools import cache

import pytest

from raftmon.adapters.kafka.codec import Metadata, entries_of
from raftmon.adapters.kafka.codec_layouts import LAYOUTS, VOTE, FieldReader, begins_request
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.invariants import InvariantChecker
from raftmon.monitor.raft.message import Entry, RaftMessage
from raftmon.monitor.raft.tracker import Tracker
from tests.adapters.kafka.test_replicas import batch
from tests.monitor.raft.wire import DATA, decode
from tests.monitor.raft.wire import message as make_message

NAMES = {f"10.77.{i}.2": f"n{i}" for i in (1, 2, 3)}
UNREAD = ("unparsed_bytes", "skipped_bytes", "foreign_bytes", "hole_bytes")
ACKNOWLEDGED = {
    "k0": [5, 9, 10, 18, 24, 25, 27, 41, 65],
    "k1": [2, 6, 42],
    "k2": [8, 17, 28, 46, 48],
    "k3": [23],
    "k4": [1, 7, 12, 14, 40],
}


@cache
def decoded(drop: int = 0) -> tuple[Decoder, list[RaftMessage]]:
    return decode(DATA / "kafka-4.1.1.pcap.gz", drop, NAMES)


def test_every_byte_is_read_and_everybody_named() -> None:
    decoder, messages = decoded()
    assert {name: decoder.counters()[name] for name in UNREAD} == dict.fromkeys(UNREAD, 0)
    assert {m.source for m in messages} == {m.target for m in messages} == {"n1", "n2", "n3"}
    assert {m.group for m in messages} == {"", "k0-0", "k1-0", "kv-0", "__consumer_offsets-0"}


def test_leaders_are_those_of_the_brokers_logs() -> None:
    tracker = Tracker()
    led: dict[str, list[tuple[int, str]]] = {}
    for message in decoded()[1]:
        for change in tracker.feed(message):
            if change.what == "leader":
                led.setdefault(change.group, []).append((int(change.value), change.node))
    assert led[""] == [(1, "n3"), (3, "n3")]
    assert led["kv-0"] == [(1, "n1"), (2, "n2"), (3, "n3")]


def test_acknowledged_writes_are_in_the_partition_which_has_no_gaps() -> None:
    entries = {e.index: e for m in decoded()[1] if m.group == "kv-0" for e in m.entries}
    assert sorted(entries) == list(range(1, len(entries) + 1))
    contents = {e.data.decode() for e in entries.values()}
    assert {f'["write","{key}",{value}]' for key, values in ACKNOWLEDGED.items() for value in values} <= contents


def test_what_the_metadata_say_of_partitions_is_asked_and_kept() -> None:
    decoder, messages = decoded()
    invariants = InvariantChecker(decoder.directory.renamed)
    for message in messages:
        invariants.feed(message)
    assert invariants.violations == []
    asked = (
        "one_vote",
        "log_matching",
        "state_machine_safety",
        "named_leader",
        "in_sync_leader",
        "no_cut_below_commit",
    )
    assert [name for name in asked if not invariants.checked[name]] == []


def test_a_leader_whom_nobody_named_is_found() -> None:
    decoder, messages = decoded()
    invariants = InvariantChecker(decoder.directory.renamed)
    exchanged = {"n1": "n2", "n2": "n1"}
    for message in messages:
        if message.group == "kv-0" and message.term == 1:
            source, target = (exchanged.get(name or "", name) for name in (message.source, message.target))
            message = RaftMessage(
                **{f: getattr(message, f) for f in message.__slots__} | {"source": source, "target": target}
            )
        invariants.feed(message)
    assert {violation.invariant for violation in invariants.violations} == {"named_leader"}


def test_a_node_in_sync_that_lacks_what_is_committed_is_found() -> None:
    """One answer to n2, which is in sync, is made to say that an entry more is committed than n2 has."""
    told = next(
        m for m in decoded()[1] if m.group == "kv-0" and m.kind == "MsgHeartbeat" and m.target == "n2" and m.commit
    )
    high, higher = ((told.commit + more).to_bytes(8, "big") for more in (0, 1))
    decoder = Decoder(NAMES)
    invariants = InvariantChecker(decoder.directory.renamed)
    for packet in read_capture(DATA / "kafka-4.1.1.pcap.gz"):
        data = packet.data.replace(high, higher, 1) if packet.number == told.first_packet else packet.data
        for message in decoder.packet(packet.number, packet.time_ns, data):
            invariants.feed(message)
        if invariants.violations:
            break
    assert [(one.invariant, one.sentence) for one in invariants.violations] == [
        ("in_sync_complete", f"n2 is in sync in kv-0, and lacks entry {told.commit + 1}, which is committed")
    ]


@pytest.mark.slow
def test_a_capture_that_begins_in_the_middle_says_nothing_wrong() -> None:
    for drop in (100, 333, 1000, 2000):
        decoder, messages = decoded(drop)
        invariants = InvariantChecker(decoder.directory.renamed)
        assert [violation for message in messages for violation in invariants.feed(message)] == []


def test_the_first_append_of_a_joined_fetch_session_is_read() -> None:
    def describe_appends(messages: list[RaftMessage]) -> set[tuple[int, int, int]]:
        return {(append.time_ns, append.index, len(append.entries)) for append in messages if append.entries}

    without_term = [message for drop in (615, 3300, 3430) for message in decoded(drop)[1] if not message.term]
    assert set() < describe_appends(without_term) <= describe_appends(decoded()[1])


def entry(index: int, data: bytes, term: int = 1) -> Entry:
    return Entry(term, index, data)


CHANGE = b"\x01\x05\x00" + bytes(4) + b"t" * 16 + b"\x02\x00\x05\x02\x00\x00\x00\x02\x01\x04\x00\x00\x00\x02"


def test_metadata_count_once_committed_in_order_and_say_where_some_are_missing() -> None:
    metadata = Metadata(names={b"t" * 16: "k0"}, nodes={2: "n2"})
    assert metadata.take([entry(1, b""), entry(2, CHANGE)], 1) is None
    said = metadata.take([], 2)
    assert said is not None
    assert (said["gap"], said["partitions"][0]["partition"], said["partitions"][0]["leader"]) == (False, "k0-0", "n2")
    assert said["partitions"][0]["in_sync"] == ["n2"]
    assert metadata.take([entry(2, CHANGE)], 2) is None  # sent to another follower
    later = metadata.take([entry(5, CHANGE)], 5)
    assert later is not None
    assert later["gap"]


def test_metadata_that_a_later_leader_replaced_never_counted() -> None:
    metadata = Metadata(names={b"t" * 16: "k0"}, nodes={2: "n2"})
    assert metadata.take([entry(1, b""), entry(2, CHANGE), entry(3, CHANGE)], 1) is None
    assert metadata.take([entry(2, b"", term=2)], 3) is None
    assert metadata.take([entry(3, CHANGE, term=2)], 3) is not None


@pytest.mark.parametrize(("attributes", "left_out"), [(0, []), (1, ["log_matching"])], ids=["plain", "gzip"])
def test_the_checks_say_that_they_do_not_compare_a_compressed_batch(attributes: int, left_out: list[str]) -> None:
    entries = entries_of(batch(0, 7, "1", attributes), metadata=False)
    checker = InvariantChecker()
    checker.feed(replace(make_message("MsgApp", "n1", "n2", 1), entries=tuple(entries)))
    assert list(checker.left_out) == left_out


def test_what_is_no_record_batch_is_refused() -> None:
    with pytest.raises(ValueError):
        entries_of(bytes(100), metadata=True)
    assert entries_of(b"", metadata=False) == []


def test_a_request_is_told_by_its_first_bytes() -> None:
    assert begins_request(struct.pack(">ihhih", 60, 52, 2, 7, 6))
    for wrong in ((60, 99, 2, 7, 6), (5, 52, 2, 7, 6), (60, 52, 50, 7, 6), (60, 52, 2, 7, -1)):
        assert not begins_request(struct.pack(">ihhih", *wrong))
    with pytest.raises((ValueError, IndexError, struct.error)):
        FieldReader(b"\x05ab").read(LAYOUTS[VOTE][1], 2)
