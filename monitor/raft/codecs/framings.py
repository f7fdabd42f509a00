"""Framings for your own codecs: subclass one, and write ``read(content, raw, first, mark)``.

MessagePack is read by its specification of 2013 (msgpack.org) and with the older raw type. Its texts are returned as
bytes, because the old format does not distinguish them from byte strings.
"""

from __future__ import annotations

import functools
import re
import struct
from collections.abc import Callable
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import orjson

from raftmon.monitor.packets.tcp_table import Budget, Flow
from raftmon.monitor.raft.codecs.base import Output, PairTaps, TapCounters
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap, pairs
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.directory import Directory
from raftmon.monitor.raft.message import Channel, Entry, RaftMessage
from raftmon.setup.errors import InputError

MSGPACK_DEPTH = 32
_MAX_SIZE = 1 << 30
# first byte -> (bytes of the length field, added to that length, values per unit of length)
_SIZED = {
    0xC4: (1, 0, 0),
    0xC5: (2, 0, 0),
    0xC6: (4, 0, 0),
    0xC7: (1, 1, 0),
    0xC8: (2, 1, 0),
    0xC9: (4, 1, 0),
    0xD9: (1, 0, 0),
    0xDA: (2, 0, 0),
    0xDB: (4, 0, 0),
    0xDC: (2, 0, 1),
    0xDD: (4, 0, 1),
    0xDE: (2, 0, 2),
    0xDF: (4, 0, 2),
}
_FIXED = {0xC0: 0, 0xC2: 0, 0xC3: 0, 0xCA: 4, 0xCB: 8, 0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD0: 1, 0xD1: 2, 0xD2: 4,
          0xD3: 8, 0xD4: 2, 0xD5: 3, 0xD6: 5, 0xD7: 9, 0xD8: 17}  # fmt: skip
_NUMBERS = {
    0xCA: ">f",
    0xCB: ">d",
    0xCC: ">B",
    0xCD: ">H",
    0xCE: ">I",
    0xCF: ">Q",
    0xD0: ">b",
    0xD1: ">h",
    0xD2: ">i",
    0xD3: ">q",
}


def _shape(data: bytes | bytearray, at: int) -> tuple[int, int] | None:
    """Return (size of the value at ``at`` without nested values, number of these), or None if more bytes are needed."""
    byte = data[at]
    if byte < 0x80 or byte >= 0xE0:
        return 1, 0
    if byte < 0x90:
        return 1, 2 * (byte & 15)
    if byte < 0xA0:
        return 1, byte & 15
    if byte < 0xC0:
        return 1 + (byte & 31), 0
    if byte in _FIXED:
        return 1 + _FIXED[byte], 0
    if byte not in _SIZED:
        raise Malformed("a byte that MessagePack does not use")
    width, more, values = _SIZED[byte]
    if at + 1 + width > len(data):
        return None
    length = int.from_bytes(data[at + 1 : at + 1 + width], "big") + more
    if length > _MAX_SIZE:
        raise Malformed(f"a MessagePack value of {length} bytes or values")
    return (1 + width, length * values) if values else (1 + width + length, 0)


class MsgpackEnd:
    """Finds the end of ``values`` values. Call ``feed`` again when the buffer has grown; no value is read twice."""

    __slots__ = ("_at", "_left")

    def __init__(self, skip: int = 0, values: int = 1) -> None:
        self._at = skip
        self._left = values

    def feed(self, data: bytes | bytearray, place: int) -> int:
        """Return the offset after the values, or -1 if they are unfinished. Raises Malformed."""
        while self._left:
            at = place + self._at
            if at >= len(data):
                return -1
            shape = _shape(data, at)
            if shape is None:
                return -1
            self._at += shape[0]
            self._left += shape[1] - 1
        return place + self._at if place + self._at <= len(data) else -1


def load(data: bytes, at: int = 0, depth: int = 0) -> tuple[Any, int]:
    """Return the value at ``at`` and the offset after it. Maps are dicts with bytes as keys. Raises Malformed."""
    if depth > MSGPACK_DEPTH:
        raise Malformed(f"MessagePack deeper than {MSGPACK_DEPTH}")
    if at >= len(data):
        raise Malformed("MessagePack that ends early")
    shape = _shape(data, at)
    if shape is None or at + shape[0] > len(data) or shape[1] > len(data):
        raise Malformed("MessagePack that ends early")
    byte, stop = data[at], at + shape[0]
    if byte < 0x80:
        return byte, stop
    if byte >= 0xE0:
        return byte - 256, stop
    if byte in _NUMBERS:
        return struct.unpack_from(_NUMBERS[byte], data, at + 1)[0], stop
    if byte in (0xC0, 0xC2, 0xC3):
        return (None, None, False, True)[byte & 3], stop
    if byte < 0x90 or byte in (0xDE, 0xDF):
        return _map(data, stop, shape[1] // 2, depth)
    if byte < 0xA0 or byte in (0xDC, 0xDD):
        items = []
        for _ in range(shape[1]):
            item, stop = load(data, stop, depth + 1)
            items.append(item)
        return items, stop
    head = 1 if byte < 0xC0 else 1 + _SIZED[byte][0] if byte in _SIZED else 1
    return data[at + head : stop], stop


def _map(data: bytes, at: int, count: int, depth: int) -> tuple[dict[bytes, Any], int]:
    found: dict[bytes, Any] = {}
    for _ in range(count):
        key, at = load(data, at, depth + 1)
        value, at = load(data, at, depth + 1)
        if not isinstance(key, bytes):
            raise Malformed("a MessagePack map whose keys are no texts")
        found[key] = value
    return found, at


MAX_DEPTH = 200
_STRUCTURE = re.compile(rb'["{}\[\]]').search
_IN_STRING = re.compile(rb'["\\]').search


class JsonEnd:
    """Finds the end of one object or array. Call ``feed`` again when the buffer has grown; no byte is read twice."""

    __slots__ = ("_at", "_depth", "_string")

    def __init__(self) -> None:
        self._at = 0
        self._depth = 0
        self._string = False

    def feed(self, data: bytes | bytearray, place: int) -> int:
        """Return the offset after the value that begins at ``place``, or -1 if it is unfinished. Raises Malformed."""
        at = place + self._at
        while True:
            found = (_IN_STRING if self._string else _STRUCTURE)(data, at)
            if found is None:
                self._at = max(0, len(data) - place)
                return -1
            byte, at = data[found.start()], found.end()
            if byte == 0x5C:  # a backslash: the next byte does not end the string
                if at >= len(data):
                    self._at = found.start() - place
                    return -1
                at += 1
            elif byte == 0x22:
                self._string = not self._string
            elif byte in b"{[":
                self._depth += 1
                if self._depth > MAX_DEPTH:
                    raise Malformed(f"JSON deeper than {MAX_DEPTH}")
            else:
                self._depth -= 1
                if self._depth <= 0:
                    return at
            self._at = at - place


def made_message(
    out: Output, channel: Channel, kind: str, raw: bytes, first: int, mark: int, **fields: Any
) -> RaftMessage:
    """Return a message of this channel. ``fields`` are those of RaftMessage; missing ones are zero or empty.

    Raises Malformed if a numeric field is not a number from 0 to 2^63 - 1.
    """
    numbers = {name: fields.pop(name, 0) for name in ("term", "log_term", "index", "commit", "reject_hint")}
    for name, value in numbers.items():
        if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value < 1 << 63:
            raise Malformed(f"{name} is no number")
    entries: tuple[Entry, ...] = tuple(fields.pop("entries", ()))
    return RaftMessage(
        time_ns=out.now_ns,
        kind=kind,
        source=channel.source,
        target=channel.target,
        entries=entries,
        reject=bool(fields.pop("reject", False)),
        context=bytes(fields.pop("context", b"")),
        channel=channel,
        first_packet=first,
        last_packet=mark,
        size=len(raw),
        raw=raw,
        **numbers,
        **fields,
    )


class CodecTap(FramedTap):
    """Base class of your own taps: it has the flow and the tap of the other direction, and creates messages.

    ``codec`` is the name of the codec, ``channel_name`` that of its channels. ``source`` and ``target`` are initially
    the addresses of both ends, or their names if the topology (or a greeting) has them. ``dials`` is whether this side
    opened the connection; None if its start was not seen.
    """

    codec = ""
    dials: bool | None = None
    rule_unit: ResumableUnit | None = None  # the result of ``unit_of``, if a message has several parts
    channel_name = "peer"

    def __init__(self, out: Output, flow: Flow, *, joined: bool) -> None:
        super().__init__(out, out.channel(self.channel_name, flow, self.codec), joined=joined)
        out.directory.place(self.channel)
        self.flow = flow
        self.peer: CodecTap = self

    def speaks(self, address: str) -> None:
        """Note that the sender identifies itself as ``address`` (``IP:port``). Both directions use this from now on."""
        name = self.out.directory.claimed(address, self.flow.source)
        self.channel.source = self.peer.channel.target = name

    def emit(self, kind: str, raw: bytes, first: int, mark: int, **fields: Any) -> None:
        """Pass a message to the output. ``fields`` are those of RaftMessage; missing ones are zero or empty.

        Raises Malformed for an invalid number, so that messages of other programs are counted as such.
        """
        self.out.message(made_message(self.out, self.channel, kind, raw, first, mark, **fields))

    def read(self, content: Any, raw: bytes, first: int, mark: int) -> None:
        """Decode a message's content. KeyError, TypeError, ValueError and struct.error count as Malformed."""
        raise NotImplementedError

    def content(self, raw: bytes) -> Any:
        """Return the content of a message, given its bytes."""
        return raw

    def take(self, raw: bytes, first: int, mark: int) -> int:
        try:
            self.read(self.content(raw), raw, first, mark)
        except (KeyError, IndexError, TypeError, ValueError, AttributeError, OverflowError, struct.error) as error:
            raise Malformed(f"not understood: {error}") from error
        return 0


class LengthPrefixedTap(CodecTap):
    """Messages that consist of a length of ``width`` bytes and the content. ``decode`` reads it (default: JSON)."""

    width = 4
    byteorder: Any = "big"
    decode: Callable[[bytes], Any] = staticmethod(orjson.loads)

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        if len(data) - place < self.width:
            return MORE
        stop = place + self.width + int.from_bytes(data[place : place + self.width], self.byteorder)
        if stop - place > self.max_message:
            raise Malformed("a message beyond all bounds")
        return stop if stop <= len(data) else MORE

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the first offset at which a complete message can be decoded. A length alone is not enough evidence."""
        for at in range(place, min(len(data), place + 4096)):
            try:
                stop = self.end_of(data, at)
                if stop > at + self.width:
                    self.decode(bytes(data[at + self.width : stop]))
                    return at
            except (ValueError, Malformed):
                continue
        return -1

    def content(self, raw: bytes) -> Any:
        return type(self).decode(raw[self.width :])


class JsonStreamTap(CodecTap):
    """Consecutive JSON objects, with or without line breaks. Every message starts with ``begin``."""

    begin = b"{"

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        if not isinstance(self.resume, JsonEnd):
            self.resume = JsonEnd()
            if data[place] not in b"{[ \t\r\n":
                raise Malformed("no JSON object")
            if data[place] in b" \t\r\n":
                return place + 1
        return self.resume.feed(data, place)

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        return data.find(self.begin, place)

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """See ``FramedTap``. White space between messages is ignored."""
        return super().take(raw, first, mark) if raw.strip() else 0

    def content(self, raw: bytes) -> Any:
        return orjson.loads(raw)


class MsgpackStreamTap(CodecTap):
    """Consecutive MessagePack values, ``values`` per message. Every message starts with ``begin``.

    ``read`` gets one value, or a list if ``values`` is more than 1. Texts are bytes.
    """

    values = 1
    begin = b"\x80"

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        if not isinstance(self.resume, MsgpackEnd):
            self.resume = MsgpackEnd(values=self.values)
        return self.resume.feed(data, place)

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        return data.find(self.begin, place)

    def content(self, raw: bytes) -> Any:
        found, at = [], 0
        for _ in range(self.values):
            value, at = load(raw, at)
            found.append(value)
        return found[0] if self.values == 1 else found


_BLANKS = b" \n\r\t"


@dataclass(slots=True)
class UnitProgress:
    """How far the search for the end of a stream's first unit has come. ``resume`` is None before it begins."""

    resume: Any = None


@dataclass(frozen=True, slots=True)
class ResumableUnit:
    """A ``Codec.unit`` that reads no byte twice if its caller keeps the progress while the unit arrives.

    Without that, the time to find the end of a large message would grow with the square of its size.

    ``split(unit)`` is for units that define what later ones use. It returns these definitions, which always pass, and
    the message without them.
    """

    search: Callable[[bytes | bytearray, UnitProgress], int | None]
    split: Callable[[bytes], tuple[bytes, bytes]] | None = None

    def __call__(self, data: bytes | bytearray) -> int | None:
        """Return the size of the first unit, or None if more bytes are needed. Raises Malformed."""
        return self.search(data, UnitProgress())


def unit_of(tap: type[FramedTap]) -> Callable[[bytes | bytearray], int | None]:
    """Return the ``unit`` of a codec with this tap, so that rules can act on its messages by splicing (``Codec.unit``).

    It calls ``end_of`` on a tap without any history. A framing that depends on earlier messages therefore needs its own
    ``unit``. Raises InputError if the class has no framing.
    """
    if not (isinstance(tap, type) and issubclass(tap, FramedTap)) or tap.end_of is FramedTap.end_of:
        raise InputError(
            f"unit_of takes the class of a tap that says where a message ends (end_of), not {tap!r}: subclass one of "
            "raftmon.codecs' framings, or write unit(data) yourself; over HTTP, give **HTTP_ROW (docs/raft.md)"
        )
    if issubclass(tap, CodecTap) and tap.rule_unit is not None:
        return tap.rule_unit
    if issubclass(tap, LengthPrefixedTap) and tap.end_of is LengthPrefixedTap.end_of:
        return functools.partial(_length_prefixed, tap)  # the size is known before the complete message has arrived
    if tap.end_of is JsonStreamTap.end_of:
        return ResumableUnit(_json_value)
    one = _blank(tap)

    def unit(data: bytes | bytearray, progress: UnitProgress) -> int | None:
        one.resume = progress.resume
        try:
            end = one.end_of(data, 0)
        except (KeyError, IndexError, TypeError, ValueError, AttributeError, OverflowError, struct.error) as error:
            raise Malformed(f"no message begins here: {error}") from error
        progress.resume = one.resume
        return None if end == MORE else end

    return ResumableUnit(unit)


def _length_prefixed(tap: type[LengthPrefixedTap], data: bytes | bytearray) -> int | None:
    if len(data) < tap.width:
        return None
    size = tap.width + int.from_bytes(data[: tap.width], tap.byteorder)
    if size > tap.max_message:
        raise Malformed("a message beyond all bounds")
    return size


def _json_value(data: bytes | bytearray, progress: UnitProgress) -> int | None:
    """Return the size of a JSON value and the white space after it, or None if the value is incomplete.

    White space is removed or moved with its value, so that a line reader gets no empty line. White space at the start
    is a unit of its own and is never held back, because a line reader responds only after the end of the line.
    """
    if data[:1].isspace():
        return len(data) - len(data.lstrip(_BLANKS))
    if data[:1] not in (b"{", b"["):
        raise Malformed("no JSON object")
    progress.resume = progress.resume or JsonEnd()
    end: int = progress.resume.feed(data, 0)
    while 0 <= end < len(data) and data[end] in _BLANKS:
        end += 1
    return None if end < 0 else end


def _blank(tap: Any) -> FramedTap:
    """Return a tap that only finds the ends of messages. Raises InputError if that fails."""
    nowhere = SimpleNamespace(
        now_ns=0,
        taps=TapCounters(),
        buffers=Budget(0),
        directory=Directory(),
        link_heartbeats={},
        lost_at_join=0,
        unknown_field_bytes=0,
        channel=lambda name, _flow, codec: Channel(0, name, codec),
        event=lambda *_: None,
    )
    try:
        made: FramedTap = tap(nowhere, Flow("", 0, "", 0, True, True), joined=False)
    except Exception as error:
        raise InputError(
            f"unit_of cannot make a {tap.__name__} of (out, flow, joined=False): {type(error).__name__}: {error}; "
            "write unit(data) yourself (docs/raft.md)"
        ) from error
    return made


def taps_of(tap: type[CodecTap]) -> Callable[[Output], PairTaps]:
    """Return a codec's ``taps`` for a tap class. The listening side is named by its address."""

    def taps(output: Output) -> PairTaps:
        def make(flow: Flow, dials: bool, joined: bool) -> CodecTap:
            made = tap(output, flow, joined=joined)
            made.dials = None if joined else dials
            return made

        return pairs(output, make)

    return taps
