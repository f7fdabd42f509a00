"""Rules act on messages that a system frames in its own way: Consul's first byte, OVSDB's order of keys."""

from __future__ import annotations

import struct
from dataclasses import replace
from itertools import permutations
from typing import Any

import pytest

from raftmon.adapters.hashicorp.codec import CODEC as HASHICORP
from raftmon.adapters.ovsdb.codec import CODEC as OVSDB
from raftmon.adapters.pysyncobj.codec import CODEC as PYSYNCOBJ
from raftmon.adapters.zookeeper.codec import QUORUM
from raftmon.codecs import Codec, JsonStreamTap, taps_of, unit_of
from raftmon.monitor.message_rules.reach import what_rules_missed
from tests.adapters.hashicorp.test_codec import append, heartbeat, vote
from tests.adapters.ovsdb.test_codec_order import call
from tests.monitor.message_rules.test_spliced import Bench
from tests.support.counters import make_counters


@pytest.mark.parametrize("own", [b"", b"\x01", b"\x02"], ids=["raftkv", "Consul, rqlite", "Nomad"])
@pytest.mark.parametrize("apart", [False, True])
def test_hashicorps_requests_are_lost_one_by_one_whatever_the_connection_begins_with(own: bytes, apart: bool) -> None:
    bench = Bench("n1->n2 MsgApp drop", codec=HASHICORP)
    first = bench.say(own)[1] if own and apart else b""
    rest = (b"" if apart else own) + append(2, 3, 3) + heartbeat(3) + append(3, 3, 3) + vote(4)
    got = first + bench.say(rest)[1]
    assert bench.engine.stats()["r1"]["hits"] == 2
    assert got.startswith(own + b"\x00")
    assert got.endswith(vote(4))
    assert got.count(b"\xa4Term\x00") == 2, "what is lost is refused as stale"
    assert what_rules_missed(make_counters({"messages": bench.stage.stats()})) == []


@pytest.mark.parametrize("order", permutations(("id", "method", "params")))
@pytest.mark.parametrize("opened", [True, False], ids=["from the start", "in mid-stream"])
def test_ovsdbs_messages_are_lost_in_any_order_of_their_keys(order: tuple[str, ...], opened: bool) -> None:
    ask = call(order, "vote_request", '"last_log_index":9,"last_log_term":2')
    beat = call(order, "append_request", '"prev_log_index":9,"prev_log_term":2,"leader_commit":9,"log":[]')
    bench = Bench("n1->n2 MsgVote drop", codec=OVSDB, opened=opened)
    assert bench >> beat << beat >> ask + beat << beat
    assert bench.engine.stats()["r1"]["hits"] == 1


class _LineOfJson(JsonStreamTap):
    """Messages ``{"kind": "MsgHeartbeat"}``, a line each."""

    codec = "lines"

    def read(self, content: Any, raw: bytes, first: int, mark: int) -> None:
        self.emit(content["kind"], raw, first, mark, term=1)


_LINES = Codec(
    "lines", "", lambda start, _: start.startswith(b'{"kind"'), taps_of(_LineOfJson), unit=unit_of(_LineOfJson)
)


@pytest.mark.parametrize(
    ("request_", "what"),
    [(b'{"do": "read", "key": "x"}\n', "JSON"), (b"\0\0\0\x0aread x", "a size"), (b"GET x\n", "a short line")],
)
def test_a_node_s_other_connections_pass_at_once(request_: bytes, what: str) -> None:
    """A server that reads lines answers after the end of the line, and the codec does not know that protocol."""
    for codec in (_LINES, PYSYNCOBJ):
        bench = Bench("n1->n2 MsgHeartbeat drop every 5", codec=codec)
        assert [bench.play(request_) for _ in range(2)] == [request_, request_], (what, codec.name)


@pytest.mark.parametrize("apart", [False, True])
def test_a_line_passes_whole_and_is_lost_whole(apart: bool) -> None:
    beat = b'{"kind": "MsgHeartbeat"}'
    bench = Bench("n1->n2 MsgHeartbeat drop every 2", codec=_LINES)
    got = b""
    for _ in range(4):
        got += bench.say(beat)[1] + bench.say(b"\n")[1] if apart else bench.say(beat + b"\n")[1]
    assert got == 2 * (beat + b"\n")


LARGE_BYTES = 400_000
SEGMENT_BYTES = 20_000
ZXID = 1 << 32 | 5
LARGE_LINE = b'{"kind": "MsgApp", "data": "%b"}' % (b"x" * LARGE_BYTES)
LARGE_PROPOSAL = struct.pack(">iqi", 2, ZXID, LARGE_BYTES) + struct.pack(">12xq", ZXID).ljust(LARGE_BYTES) + b"\xff" * 4


def send_in_segments(bench: Bench, message: bytes) -> bytes:
    offsets = range(0, len(message), SEGMENT_BYTES)
    return b"".join(bench.play(message[offset : offset + SEGMENT_BYTES]) for offset in offsets)


@pytest.mark.parametrize(("codec", "message"), [(_LINES, LARGE_LINE), (QUORUM, LARGE_PROPOSAL)], ids=["JSON", "Zab"])
def test_a_large_first_message_of_an_open_connection_is_held(codec: Codec, message: bytes) -> None:
    bench = Bench("MsgApp hold", codec=codec, opened=False)

    assert not send_in_segments(bench, message)
    assert len(bench.stage.held()) == 1


def test_a_message_that_passes_for_its_size_is_reported_to_rules_that_may_match_it() -> None:
    not_resumable = replace(_LINES, unit=_LINES.unit.__call__)
    bench = Bench("MsgApp drop", "MsgVote drop", codec=not_resumable)
    bench.play(b'{"kind": "MsgHeartbeat"}')

    assert send_in_segments(bench, LARGE_LINE)
    assert ["unable" in counters for counters in bench.engine.stats().values()] == [True, False]
