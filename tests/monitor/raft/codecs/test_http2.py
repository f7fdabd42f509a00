"""Header fields as ``hpack`` reads them, cut frames, and messages of protobuf; compiled and not."""

from __future__ import annotations

import random

import hpack
import pytest

from raftmon.monitor.packets.tcp_table import ByteBudget
from raftmon.monitor.raft.codecs.base import TapCounters
from raftmon.monitor.raft.codecs.http2 import PREFACE, Http2Tap, Http2TapInPython
from raftmon.monitor.raft.codecs.protobuf import Malformed, fields
from raftmon.monitor.raft.codecs.protobuf_message import message, message_in_python

pytestmark = pytest.mark.extended

NAMES = ["grpc-timeout", ":path", "x", "content-type", "a-rather-long-name-of-a-field"]


class Streams:
    def __init__(self):
        self.seen = []

    def headers(self, stream, found):
        self.seen.append((stream, found))

    def body(self, stream, data, mark):
        self.seen.append((stream, data, mark))

    def ended(self, stream):
        self.seen.append((stream, "ended"))

    def reset(self, stream):
        self.seen.append((stream, "reset"))

    def lose(self):
        self.seen.append("lost")

    def end(self):
        pass


class Output:
    def __init__(self):
        self.taps, self.buffers = TapCounters(), ByteBudget(1 << 20)


def frame(kind, flags, stream, body):
    return len(body).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + body


@pytest.mark.parametrize("tap", [Http2Tap, Http2TapInPython])
@pytest.mark.parametrize("seed", range(20))
def test_header_fields_are_those_that_were_sent(tap, seed):
    chance, encoder = random.Random(seed), hpack.Encoder()
    streams, out = Streams(), Output()
    reader = tap(streams, out, client=True, joined=False)
    data, sent = PREFACE, []
    for stream in range(1, 400, 2):
        if chance.random() < 0.02:
            encoder.header_table_size = chance.choice((0, 64, 500, 4096))
        found = {
            name: "".join(chance.choices("0123456789ABCxyz/~\xe9", k=chance.choice((0, 3, 8, 200))))
            for name in chance.sample(NAMES, chance.randrange(1, 5))
        }
        block = encoder.encode(
            [(name.encode(), value.encode("latin-1")) for name, value in found.items()], huffman=chance.random() < 0.7
        )
        cut = chance.randrange(len(block))
        if chance.random() < 0.3:
            data += frame(1, 0, stream, block[:cut]) + frame(9, 4, stream, block[cut:])
        else:
            data += frame(1, 4, stream, block) + frame(6, 0, 0, b"12345678")
        data += frame(0, 1, stream, b"body")
        sent += [(stream, found), (stream, b"body"), (stream, "ended")]
    place = 0
    while place < len(data):
        size = chance.choice((1, 7, 40, 1400))
        reader.data(data[place : place + size], place)
        place += size
    assert [one[:2] for one in streams.seen] == sent
    assert (out.buffers.used, out.taps) == (0, TapCounters())


@pytest.mark.parametrize("tap", [Http2Tap, Http2TapInPython])
def test_only_the_needed_values_are_read(tap):
    streams, encoder = Streams(), hpack.Encoder()
    reader = tap(streams, Output(), client=False, joined=False, only=frozenset(("grpc-status",)))
    for number in range(300):
        sent = [("grpc-status", str(number)), ("other", str(number))]
        reader.data(frame(1, 4, 1, encoder.encode(sent)), number)
    assert [found for _, found in streams.seen] == [{"grpc-status": str(n), "other": ""} for n in range(300)]


@pytest.mark.slow
@pytest.mark.parametrize("tap", [Http2Tap, Http2TapInPython])
def test_any_bytes_as_a_header_block(tap):
    chance = random.Random(1)
    for _ in range(1000):
        streams, out = Streams(), Output()
        reader = tap(streams, out, client=False, joined=False, names_lost=True)
        reader.data(frame(1, 4, 1, chance.randbytes(chance.randrange(30))), 1)
        reader.data(frame(0, 0, 1, b"x"), 2)
        assert streams.seen[-1] == (1, b"x", 2)


@pytest.mark.slow
@pytest.mark.parametrize("read", [message, message_in_python])
def test_a_message_has_the_fields_that_are_read_one_by_one(read):
    chance = random.Random(2)

    def one_by_one(data):
        found = {}
        for number, value in fields(data):
            found.setdefault(number, []).append(value)
        return found

    understood = 0
    for _ in range(30_000):
        parts = (b"\x0a\x02ab", b"\x10\x96\x01", b"\x18\x07", b"\x82\x01\x01x", b"\x08" + b"\xff" * 9 + b"\x01")
        data = b"".join(chance.choices(parts, k=chance.randrange(4)))
        if chance.random() < 0.7:
            data = bytes(byte if chance.random() < 0.9 else chance.randrange(256) for byte in data)
        try:
            expected = one_by_one(data)
        except Malformed:
            with pytest.raises(Malformed):
                read(data)
        else:
            assert read(data) == expected
            understood += 1
    assert understood > 10_000
