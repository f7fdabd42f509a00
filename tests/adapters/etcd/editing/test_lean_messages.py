"""Rules and triggers on etcd 3.7, whose messages leave out zeros: an entry has no type, a heartbeat two bytes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing.scanner import disguised_entry
from raftmon.monitor.message_rules.triggers import parse_trigger
from tests.adapters.etcd.codec.test_versions import lean
from tests.monitor.message_rules.bench import NAMES, Bench
from tests.monitor.raft.wire import append_entries, chunk, frame, full, put, scalar, sized

HEARTBEAT = b"\x08\x08"


def lean_entry(term: int, index: int, data: bytes = b"") -> bytes:
    numbers = (scalar(2, term) if term else b"") + (scalar(3, index) if index else b"")
    return numbers + (sized(4, data) if data else b"")


def appends(count: int, key: bytes = b"user/1") -> list[bytes]:
    """A leader's first entry, then ``count`` appends and the empty ones that tell its commits."""
    first = full(lean(3, 2, log_term=1, index=4, commit=4) + sized(7, lean_entry(2, 5)))
    out = [chunk(first), chunk(b"\0")]
    for index in range(6, 6 + count):
        out.append(chunk(append_entries([lean_entry(2, index, put(key, b"v"))], index - 1)))
        out.append(chunk(append_entries([], index)))
    return out


def test_a_rule_on_appends_acts_on_every_one() -> None:
    bench = Bench("n1->n2 MsgApp drop").stream()
    verdicts = [bench.send(part) for part in appends(6)]
    assert bench.engine.stats()["r1"]["hits"] == 13
    assert [one.copies[0].data is not None for one in verdicts] == [True, False, *[True] * 12]


@pytest.mark.parametrize(
    ("condition", "times"),
    [('key has "user/"', 6), ("op = put", 6), ("index = 7", 2), ("term = 2 and entries = 1", 7), ("commit > 8", 5)],
)
def test_conditions_read_what_is_there_and_what_was_left_out(condition: str, times: int) -> None:
    bench = Bench(f"n1->n2 MsgApp {condition} drop").stream()
    for part in appends(6):
        bench.send(part)
    assert bench.engine.stats()["r1"]["hits"] == times


def test_a_read_and_a_proposal_that_a_follower_forwards() -> None:
    bench = Bench("context = 7 drop", "op = put drop", "MsgHeartbeat term = 0 drop").stream()
    bench.send(chunk(frame(HEARTBEAT)))
    bench.send(chunk(frame(lean(15, 0) + sized(7, lean_entry(0, 0, (7).to_bytes(8, "big"))))))
    bench.send(chunk(frame(lean(2, 0) + sized(7, lean_entry(0, 0, put(b"k", b"v"))))))
    assert [one["hits"] for one in bench.engine.stats().values()] == [1, 1, 0]


def test_triggers_see_every_append() -> None:
    bench = Bench()
    armed = bench.stage.arm(parse_trigger("MsgApp -> n2 nth 13", NAMES), 0)
    bench.load()
    bench.stream()
    for part in appends(6):
        bench.send(part)
    assert (armed.seen, armed.fired) == (13, 1)


@pytest.mark.slow
@given(st.integers(1, 1 << 62), st.integers(1, 1 << 62), st.integers(3, 400))
def test_an_entry_without_a_type_has_room_for_its_disguise(term: int, index: int, size: int) -> None:
    data = lean_entry(term, index, bytes(size))
    data += bytes(8 if len(data) <= 32 else 0)  # the commit index
    disguise = disguised_entry(len(data), data)
    result = (disguise + (len(data).to_bytes(8, "big") + data)[len(disguise) :])[: 8 + len(data)]
    assert (result[0], int.from_bytes(result[1:9], "big")) == (2, len(data) - 1)
    message = read_message(result, 9, len(result))
    assert (message.type, message.sender, message.to) == (8, 0, 0)
    assert (message.term, message.index, message.entries) == (term, index, ())
