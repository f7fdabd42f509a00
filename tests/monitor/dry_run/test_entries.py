"""A dry run shows each message with all its entries, and decodes packets only where the database cannot tell them."""

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.raft.database.schema import KEPT_VALUE
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.driver.tools.captures.made_captures import write_capture
from tests.monitor.raft.wire import STREAM_ANSWER, Wire, chunk, entry, frame, put, raftpb, stream_request

REPEATS = 18


def append(term, *values):
    log = [entry(term, index, put(b"k", value)) for index, value in enumerate(values, start=2)]
    return chunk(frame(raftpb(3, term=term, log_term=1, index=1, entries=log)))


def record(folder, segments):
    wire = Wire()
    packets = []
    for side, payload in [("client", stream_request()), *(("server", each) for each in (STREAM_ANSWER, *segments))]:
        packets.append(wire.packet(side, payload))
        wire.seq[side] += len(payload)
    return write_capture(folder / "packets.pcapng", [(10**18 + at * 10**7, each) for at, each in enumerate(packets)])


def list_values(source):
    values = []
    replay(lambda view: values.append(view.values), source, on="messages")
    return values


def test_repeated_entries_come_from_the_database(tmp_path, monkeypatch):
    capture = record(tmp_path, [append(2, b"a", b"b")] * REPEATS + [append(2, b"a", b"b", b"c")])
    monkeypatch.setattr("raftmon.monitor.raft.decoder.Decoder", lambda **_: pytest.fail("decoded again"))
    assert list_values(capture) == [(b"a", b"b")] * REPEATS + [(b"a", b"b", b"c")]


def test_an_index_that_two_entries_had_has_each_in_its_time(tmp_path):
    capture = record(tmp_path, [append(2, b"old")] * REPEATS + [append(3, b"new")] * REPEATS)
    assert list_values(capture) == [(b"old",)] * REPEATS + [(b"new",)] * REPEATS


def test_an_entry_that_differs_from_its_copies_keeps_its_own_value(tmp_path):
    capture = record(tmp_path, [append(2, b"a")] * REPEATS + [append(2, b"falsified")])
    assert list_values(capture)[-1] == (b"falsified",)


def test_long_values_are_whole_if_there_are_packets(tmp_path):
    first, second = b"x" * (KEPT_VALUE + 1), b"y" * (KEPT_VALUE + 1)
    capture = record(tmp_path, [append(2, b"short") + append(3, first) + append(4, second)])
    assert list_values(capture) == [(b"short",), (first,), (second,)]

    decode_capture(capture, tmp_path / "messages.sqlite")
    assert list_values(tmp_path / "messages.sqlite") == [(b"short",), (first[:-1],), (second[:-1],)]


def test_a_long_append_that_grows_has_all_its_entries_each_time(tmp_path):
    values = [b"%d" % number for number in range(130)] + [b"z" * (KEPT_VALUE + 1)]
    capture = record(tmp_path, [append(2, *values[:count]) for count in (127, 128, 129, 131)])
    assert list_values(capture) == [tuple(values[:count]) for count in (127, 128, 129, 131)]
