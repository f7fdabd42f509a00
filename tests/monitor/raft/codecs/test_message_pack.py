"""MessagePack that is complete, cut, damaged, and split over many segments."""

import random

import msgpack
import pytest

from raftmon.codecs import Codec, Flow, Malformed, MsgpackStreamTap, taps_of
from raftmon.monitor.raft.codecs.framing import MORE
from raftmon.monitor.raft.codecs.message_pack import MsgpackEnd, load
from raftmon.monitor.raft.decoder import Decoder

APPEND = {b"Term": 2**40, b"Entries": [{b"Data": b"\xff" * 40, b"Index": -3}, None], b"Success": True, b"Rate": 0.5}
PACKED = msgpack.packb(APPEND, use_bin_type=False)


@pytest.mark.parametrize(
    ("packed", "value"),
    [
        (PACKED, APPEND),
        (b"\xa2\xff\xfe", b"\xff\xfe"),  # a text that is not UTF-8
        (b"\xd5\x05ab", b"\x05ab"),
        (b"\xc7\x03\xfeabc", b"\xfeabc"),
        (b"\xd6\xff\x00\x00\x00\x01", b"\xff\x00\x00\x00\x01"),  # a timestamp
        (b"\x81\xa1t\x91\xd7\xff\x00\x00\x00\x04abcd", {b"t": [b"\xff\x00\x00\x00\x04abcd"]}),
    ],
)
def test_a_value_is_read_between_other_bytes(packed, value):
    assert load(b"\xc1" + packed + b"\xc1", 1) == (value, 1 + len(packed))


def test_every_prefix_of_a_value_is_unfinished():
    for size in range(len(PACKED)):
        assert MsgpackEnd().feed(PACKED[:size], 0) == MORE
        with pytest.raises(Malformed, match="ends early"):
            load(PACKED[:size])


@pytest.mark.parametrize(("padding", "segment"), [(300, 1), (200_000, 1448), (200_000, 65_000)])
def test_the_end_is_found_while_the_buffer_grows(padding, segment):
    message = b"\xc1" + PACKED + msgpack.packb([bytes(padding), APPEND])
    finder = MsgpackEnd(skip=1, values=2)
    for size in range(0, len(message), segment):
        assert finder.feed(b"before" + message[:size], len(b"before")) == MORE

    assert finder.feed(bytearray(message), 0) == len(message)
    assert finder.feed(message + PACKED, 0) == len(message)


@pytest.mark.parametrize(
    "packed",
    [
        pytest.param(b"\x91\xc1", id="unused byte"),
        pytest.param(b"\x81\x01\x02", id="number as key"),
        pytest.param(b"\x81\x90\x02", id="list as key"),
        pytest.param(b"\x91" * 5000 + b"\x00", id="too deep"),
        pytest.param(b"\xdd\xff\xff\xff\xff\x00", id="huge list"),
        pytest.param(b"\xc6\xff\xff\xff\xff\x00", id="huge string"),
    ],
)
def test_an_invalid_value_is_malformed(packed):
    with pytest.raises(Malformed):
        load(packed)


def test_random_damage_raises_nothing_but_malformed():
    rng = random.Random(1)
    trials = 2000
    refused = 0
    for _ in range(trials):
        damaged = bytearray(PACKED)
        for _ in range(3):
            damaged[rng.randrange(len(damaged))] = rng.randrange(256)
        try:
            _, end = load(bytes(damaged))
        except Malformed:
            refused += 1
        else:
            assert 0 < end <= len(damaged)
    assert 0 < refused < trials


@pytest.mark.parametrize("damage", [b"\xc1", b"\xc6\xff\xff\xff\xff" + bytes(1000)], ids=["byte", "length"])
def test_a_stream_is_read_again_after_damage(damage):
    contents = []

    class Tap(MsgpackStreamTap):
        begin = PACKED[:6]
        max_message = 1000

        def read(self, content, raw, first, mark):
            contents.append(content)

    decoder = Decoder(codecs=[Codec(Tap.codec, "a test", lambda _start, _from_start: True, taps_of(Tap))])
    tap = Tap(decoder, Flow("10.0.0.1", 1, "10.0.0.2", 2, True, True), joined=False)
    for number, segment in enumerate([PACKED, damage, PACKED[:20], PACKED[20:]]):
        tap.data(segment, number)

    assert contents == [APPEND, APPEND]
    assert decoder.taps.unparsed == len(damage)
