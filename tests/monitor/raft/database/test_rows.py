"""Rows of messages and entries: compiled as interpreted, for messages of captures and for any entry."""

from __future__ import annotations

import contextlib
import dataclasses
import sqlite3
import tempfile
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.codecs.protobuf import write_varint
from raftmon.monitor.raft.database import store
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import Channel, Entry, RaftMessage
from raftmon.setup.errors import RaftmonError
from raftmon.setup.speedups.loader import fastest
from tests.monitor.raft.wire import DATA
from tests.support.machine import needs_compiler

Compiled = fastest(MessageStore)


Rows = list[tuple[Any, ...]]
ENTRIES = "SELECT * FROM entries ORDER BY message, position, part"


def written(made: Any, path: Path, messages: list[RaftMessage]) -> tuple[Rows, Rows]:
    """The rows of messages and entries that one of both writes."""
    for message in messages:
        for verdict, delivered in ((None, None), ("", True), ("drop r1", False)):
            made.add(message, verdict, delivered)
    made.finish((), {}, ())
    with contextlib.closing(sqlite3.connect(path)) as reader:
        return reader.execute("SELECT * FROM messages").fetchall(), reader.execute(ENTRIES).fetchall()


def same(messages: list[RaftMessage]) -> int:
    """Both ways over the messages; how many rows of entries there were."""
    with tempfile.TemporaryDirectory() as folder:
        paths = [Path(folder) / name for name in ("mine", "theirs", "capture")]
        mine = written(Compiled(paths[0]), paths[0], messages)
        assert mine == written(MessageStore(paths[1]), paths[1], messages)
        assert mine == written(Compiled(paths[2], live=False), paths[2], messages)
        return len(mine[1])


def append(term: int) -> RaftMessage:
    entries = (Entry(term, 2, b"x"),)
    channel = Channel(1, "msgapp", "etcd")
    return RaftMessage(1, "MsgApp", "a", "b", term, 1, 1, 1, entries, False, 0, b"", channel, 1, 1, 1, b"")


@pytest.mark.parametrize("count", [1, 31, 32, 33, 100])
def test_a_flush_shows_every_row_and_terms_beyond_sqlites_integers_are_limited(tmp_path: Path, count: int) -> None:
    made = Compiled(tmp_path / "x")
    for term in [(1 << 64) - 1, *range(1, count)]:
        made.add(append(term))
    made.flush()
    with contextlib.closing(sqlite3.connect(tmp_path / "x")) as reader:
        for table in ("messages", "entries"):
            assert [term for (term,) in reader.execute(f"SELECT term FROM {table}")] == [
                (1 << 63) - 1,
                *range(1, count),
            ]
    made.finish((), {}, ())


@pytest.mark.parametrize("count", [1, 32])
def test_a_row_that_sqlite_refuses_is_reported(tmp_path: Path, count: int) -> None:
    made = Compiled(tmp_path / "x")

    def write() -> None:
        for _ in range(count):
            made.add(dataclasses.replace(append(1), kind=None))
        made.flush()

    with pytest.raises(RaftmonError, match=r"cannot write .*NOT NULL"):
        write()


@needs_compiler
@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["etcd-3.4.23-head", "etcd-3.5.30", "nats-2.10.27", "hashicorp-raft-1.1.2", "ovsdb-3.5.0"]
)
def test_captures_give_the_same_rows(name: str) -> None:
    decoder = Decoder()
    found = [m for p in read_capture(DATA / f"{name}.pcap.gz") for m in decoder.packet(p.number, p.time_ns, p.data)]
    assert same(found) > 0


def put(key: bytes, value: bytes, ident: int | None, request: int, padding: int, lease: int) -> bytes:
    body = b"\x0a" + write_varint(len(key), padding) + key + b"\x12" + write_varint(len(value), padding) + value
    body += b"\x18" + write_varint(lease) if lease else b""
    header = b"\x08" + write_varint(request)
    start = b"" if ident is None else b"\x08" + write_varint(ident)
    return start + b"\x22" + write_varint(len(body), padding) + body + b"\xa2\x06" + bytes([len(header)]) + header


keys = st.one_of(st.binary(max_size=20), st.text(max_size=8).map(str.encode), st.just(b"key-17"))
puts = st.builds(
    put,
    keys,
    st.binary(max_size=600),
    st.none() | st.integers(0, (1 << 64) - 1),
    st.integers(0, (1 << 64) - 1),
    st.integers(0, 5),
    st.sampled_from([0, 0, 77]),
)


@needs_compiler
@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(
    st.lists(st.tuples(st.one_of(puts, st.binary(max_size=40)), st.integers(0, 2), st.integers(0, 3)), max_size=6),
    st.integers(0, 60),
    st.integers(0, 255),
    st.integers(1, 20),
)
def test_any_entry_gives_the_same_rows(
    given_entries: list[tuple[bytes, int, int]], place: int, byte: int, times: int
) -> None:
    entries = []
    for number, (data, kind, index) in enumerate(given_entries):
        if number % 2 and data:
            damaged = bytearray(data)
            damaged[place % len(data)] = byte
            data = bytes(damaged)
        entries.append(Entry(5, index, data, kind, read_entry_data))
    message = RaftMessage(
        1,
        "MsgApp",
        "n1",
        "n2",
        5,
        5,
        0,
        0,
        tuple(entries),
        False,
        0,
        b"c",
        Channel(1, "msgapp", "etcd"),
        3,
        4,
        99,
        b"raw",
    )
    same([message] * times)


slices = st.tuples(st.sampled_from(["", "g"]), st.integers(0, 140), st.integers(1, 140), st.sampled_from([2, 2, 3]))


@settings(max_examples=40, deadline=None)
@given(st.lists(slices, min_size=1, max_size=8), st.sampled_from([50, 40_000]))
def test_every_copy_of_an_append_has_its_entries(sent: list[tuple[str, int, int, int]], remembered: int) -> None:
    logs = {term: [Entry(term, index, b"%d/%d" % (term, index)) for index in range(1, 281)] for term in (2, 3)}
    expected = []
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(store, "MAX_REMEMBERED", remembered)
        made = MessageStore(Path(folder) / "x")
        for group, start, count, term in sent:
            for length in (count, count, count + 1):  # a leader repeats an append, and adds an entry
                entries = logs[term][start : start + length]
                number = made.add(dataclasses.replace(append(term), group=group, entries=tuple(entries)))
                expected += [(number, position, entry.index, entry.data) for position, entry in enumerate(entries)]
        made.finish((), {}, ())

        with contextlib.closing(sqlite3.connect(made.path)) as reader:
            query = "SELECT message, position, log_index, value FROM entries WHERE {} ORDER BY 1, 2"
            assert reader.execute(query.format("1")).fetchall() == expected
            assert reader.execute(query.format("log_index = 66")).fetchall() == [r for r in expected if r[2] == 66]
            assert reader.execute(query.format("message = 3")).fetchall() == [r for r in expected if r[0] == 3]
