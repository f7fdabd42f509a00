"""Rules act on the messages of any framing: a tap's own end_of says where a unit ends."""

from __future__ import annotations

from typing import Any

import pytest

from raftmon.codecs import MORE, Codec, CodecTap, LengthPrefixedTap, Malformed, taps_of, unit_of
from raftmon.setup.errors import InputError
from tests.monitor.message_rules.test_spliced import Bench
from tests.monitor.raft.codecs.talks import decoded


class LineTap(CodecTap):
    """``vote 7`` and a line end; what a line means is kept from line to line, as codecs of one's own do."""

    codec = "lines"

    def __init__(self, out: Any, flow: Any, *, joined: bool) -> None:
        super().__init__(out, flow, joined=joined)
        self.seen = 0

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        if not 97 <= data[place] <= 122:
            raise Malformed("no word")
        stop = data.find(b"\n", place)
        return MORE if stop < 0 else stop + 1

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        return data.find(b"vote", place)

    def read(self, content: bytes, raw: bytes, first: int, mark: int) -> None:
        self.seen += 1
        self.emit("MsgVote", raw, first, mark, term=int(content.split()[1]))


class TypedTap(LengthPrefixedTap):
    """A type before the length: a framing of one's own made of a known one."""

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        return super().end_of(data, place + 1)


def test_rules_act_on_a_framing_of_ones_own() -> None:
    codec = Codec("lines", "", lambda start, _: start[:4] == b"vote", taps_of(LineTap), unit=unit_of(LineTap))
    bench = Bench("n1->n2 MsgVote term = 8 drop", codec=codec)
    assert bench.say(b"vote 7\nvote 8\nvote 9\n")[1] == b"vote 7\nvote 9\n"
    assert bench.say(b"vote ")[1] == b""
    assert bench.say(b"8\nvote 10\n")[1] == b"vote 10\n"


def test_a_framing_made_of_a_known_one_is_asked_itself() -> None:
    unit = unit_of(TypedTap)
    assert unit(b"\x01\0\0\0\x02{}more") == 7
    assert unit(b"\x01\0\0\0\x02{") is None


def test_what_is_no_message_is_malformed_whatever_the_framing_raises() -> None:
    class Careless(LineTap):
        def end_of(self, data: bytes | bytearray, place: int) -> int:
            return int(data[place + 100])

    with pytest.raises(Malformed):
        unit_of(LineTap)(b"\0\0")
    with pytest.raises(Malformed):
        unit_of(Careless)(b"short")


@pytest.mark.parametrize("thing", [CodecTap, dict, "MyTap", lambda data: None])
def test_what_has_no_framing_is_refused_in_words(thing: Any) -> None:
    with pytest.raises(InputError, match="says where a message ends"):
        unit_of(thing)


def test_the_first_message_that_a_codec_does_not_understand_is_told_with_the_place() -> None:
    codec = Codec("lines", "", lambda start, _: start[:4] == b"vote", taps_of(LineTap), why_not="")
    decoder, messages = decoded(codec, [("client", b"vote 7\nvote x\nvote\nvote 8\n")])
    assert [one.term for one in messages] == [7, 8]
    assert decoder.taps.unparsed == len(b"vote x\nvote\n")
    assert decoder.taps.why.startswith("ValueError: invalid literal for int() with base 10: b'x' (test_unit_of.py:")
    assert decoder.taps.why in decoder.what_is_missing()


def test_a_message_whose_end_is_known_early_is_awaited_and_a_wrong_frame_has_its_reason() -> None:
    class FixedSize(LineTap):
        def end_of(self, data: bytes | bytearray, place: int) -> int:
            super().end_of(data, place)
            return place + len(b"vote 17\n")

    codec = Codec("lines", "", lambda start, _: start[:4] == b"vote", taps_of(FixedSize))
    decoder, messages = decoded(codec, [("client", b"vote 16\nvote 1"), ("client", b"7\n"), ("client", b"?")])
    assert [one.term for one in messages] == [16, 17]
    assert "no word" in decoder.taps.why
