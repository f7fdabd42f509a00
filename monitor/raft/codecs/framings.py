"""Framings for your own codecs: subclass one, and write ``read(content, raw, first, mark)``."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import orjson

from raftmon.monitor.packets.tcp_table import ByteBudget, Flow
from raftmon.monitor.raft.codecs.base import Output, PairTaps, TapCounters
from raftmon.monitor.raft.codecs.framing import CONTENT_ERRORS, MORE, FramedTap, pairs
from raftmon.monitor.raft.codecs.message_pack import MsgpackEnd as MsgpackEnd
from raftmon.monitor.raft.codecs.message_pack import load as load
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.codecs.units import ResumableUnit as ResumableUnit
from raftmon.monitor.raft.codecs.units import UnitProgress as UnitProgress
from raftmon.monitor.raft.directory import Directory
from raftmon.monitor.raft.message import Channel, Entry, RaftMessage
from raftmon.setup.errors import InputError
from raftmon.setup.shipped_files import locate

_BACKSLASH = ord("\\")
_QUOTE = ord('"')
_MAX_SEARCHED_BYTES = 4096
MAX_DEPTH = 200
_STRUCTURE = re.compile(rb'["{}\[\]]').search
_IN_STRING = re.compile(rb'["\\]').search


class JsonEnd:
    """Finds the end of one object or array. Call ``feed`` again when the buffer has grown; no byte is read twice."""

    __slots__ = ("_depth", "_in_string", "_scanned")

    def __init__(self) -> None:
        self._scanned = 0
        self._depth = 0
        self._in_string = False

    def feed(self, data: bytes | bytearray, place: int) -> int:
        """Return the offset after the value that begins at ``place``, or -1 if it is unfinished. Raises Malformed."""
        offset = place + self._scanned
        while True:
            # Jump to the next quote or backslash inside a string, or to the next quote or bracket outside.
            token = (_IN_STRING if self._in_string else _STRUCTURE)(data, offset)
            if token is None:
                self._scanned = max(0, len(data) - place)
                return -1

            byte = data[token.start()]
            offset = token.end()
            if byte == _BACKSLASH:  # the next byte does not end the string
                if offset >= len(data):
                    self._scanned = token.start() - place
                    return -1
                offset += 1
            elif byte == _QUOTE:
                self._in_string = not self._in_string
            elif byte in b"{[":
                self._depth += 1
                if self._depth > MAX_DEPTH:
                    raise Malformed(f"JSON deeper than {MAX_DEPTH}")
            else:  # a closing bracket
                self._depth -= 1
                if self._depth <= 0:
                    return offset
            self._scanned = offset - place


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
    """Base class of your own taps. It creates messages, and knows its flow and the other direction's tap.

    ``codec`` is the name of the codec, and ``channel_name`` is the name of its channels. ``source`` and ``target`` are
    initially the addresses of both ends, or their names if the topology (or a greeting) has them. ``dials`` says
    whether this side opened the connection. It is None if the connection's start was not captured.
    """

    codec = ""
    dials: bool | None = None
    rule_unit: ResumableUnit | None = None  # the result of ``unit_of``, if a message has several parts
    channel_name = "peer"
    _groups_are_shards = True  # False if some groups carry no writes of clients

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
        """Pass a message to the output. ``fields`` are RaftMessage fields, which default to zero or empty.

        Raises Malformed for an invalid number, so that another program's traffic is not mistaken for Raft messages.
        """
        if self._groups_are_shards and fields.get("group"):
            self.out.taps.names_shards = True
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
        except CONTENT_ERRORS as error:
            raise Malformed(f"not understood: {error}") from error
        return 0


class LengthPrefixedTap(CodecTap):
    """Messages whose content follows a length field of ``width`` bytes. ``decode`` parses it (default: JSON)."""

    width = 4
    byteorder: Any = "big"
    decode: Callable[[bytes], Any] = staticmethod(orjson.loads)

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the end of the message at offset ``place``, or ``MORE`` if it is incomplete."""
        if len(data) - place < self.width:
            return MORE
        stop = place + self.width + int.from_bytes(data[place : place + self.width], self.byteorder)
        if stop - place > self.max_message:
            raise Malformed("a message over the size limit")
        return stop if stop <= len(data) else MORE

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the first offset at which a complete message can be decoded. A length alone is not enough evidence."""
        for offset in range(place, min(len(data), place + _MAX_SEARCHED_BYTES)):
            try:
                stop = self.end_of(data, offset)
                if stop > offset + self.width:
                    self.decode(bytes(data[offset + self.width : stop]))
                    return offset
            except (ValueError, Malformed):
                continue
        return -1

    def content(self, raw: bytes) -> Any:
        return type(self).decode(raw[self.width :])


class JsonStreamTap(CodecTap):
    """Consecutive JSON objects, with or without line breaks. Every message starts with ``begin``."""

    begin = b"{"

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the end of the JSON value at offset ``place``, or ``MORE``. A blank counts as a value."""
        if not isinstance(self.resume, JsonEnd):  # a new value begins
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

    ``read`` gets one value, or a list if ``values`` is more than 1. Strings arrive as bytes.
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
        values = []
        offset = 0
        for _ in range(self.values):
            value, offset = load(raw, offset)
            values.append(value)
        return values[0] if self.values == 1 else values


_BLANKS = b" \n\r\t"


def unit_of(tap: type[FramedTap]) -> Callable[[bytes | bytearray], int | None]:
    """Return the ``unit`` of a codec with this tap, so that rules can act on its messages by splicing (``Codec.unit``).

    It calls ``end_of`` on a tap without any history. A framing that depends on earlier messages therefore needs its own
    ``unit``. Raises InputError if the class has no framing.
    """
    if not (isinstance(tap, type) and issubclass(tap, FramedTap)) or tap.end_of is FramedTap.end_of:
        raise InputError(
            f"unit_of takes the class of a tap that says where a message ends (end_of), not {tap!r}: subclass one of "
            "raftmon.codecs' framings, or write unit(data) yourself; over HTTP, give **HTTP_ROW "
            f"({locate('docs/reference/raft.md')})"
        )
    if issubclass(tap, CodecTap) and tap.rule_unit is not None:
        return tap.rule_unit
    if issubclass(tap, LengthPrefixedTap) and tap.end_of is LengthPrefixedTap.end_of:
        # The size is known before the complete message has arrived.
        return functools.partial(_measure_length_prefixed, tap)
    if tap.end_of is JsonStreamTap.end_of:
        return ResumableUnit(_measure_json_value)

    framer = _make_framer(tap)

    def unit(data: bytes | bytearray, progress: UnitProgress) -> int | None:
        """Return the first message's size, or None. All streams share ``framer``, so ``progress`` has its state."""
        framer.resume = progress.resume
        try:
            end = framer.end_of(data, 0)
        except CONTENT_ERRORS as error:
            raise Malformed(f"no message begins here: {error}") from error
        progress.resume = framer.resume
        return None if end == MORE else end

    return ResumableUnit(unit)


def _measure_length_prefixed(tap: type[LengthPrefixedTap], data: bytes | bytearray) -> int | None:
    """Return the size of the first message with its length prefix, or None if the prefix is incomplete."""
    if len(data) < tap.width:
        return None
    size = tap.width + int.from_bytes(data[: tap.width], tap.byteorder)
    if size > tap.max_message:
        raise Malformed("a message over the size limit")
    return size


def _measure_json_value(data: bytes | bytearray, progress: UnitProgress) -> int | None:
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
    if end < 0:
        return None

    while end < len(data) and data[end] in _BLANKS:
        end += 1
    return end


def _make_framer(tap: Any) -> FramedTap:
    """Return a tap that only finds the ends of messages. Raises InputError if that fails."""
    null_output = SimpleNamespace(
        now_ns=0,
        taps=TapCounters(),
        buffers=ByteBudget(0),
        directory=Directory(),
        link_heartbeats={},
        lost_at_join=0,
        unknown_field_bytes=0,
        channel=lambda name, _flow, codec: Channel(0, name, codec),
        event=lambda *_: None,
    )
    try:
        framer: FramedTap = tap(null_output, Flow("", 0, "", 0, True, True), joined=False)
    except Exception as error:
        raise InputError(
            f"unit_of cannot make a {tap.__name__} of (out, flow, joined=False): {type(error).__name__}: {error}; "
            f"write unit(data) yourself ({locate('docs/reference/raft.md')})"
        ) from error
    return framer


def taps_of(tap: type[CodecTap]) -> Callable[[Output], PairTaps]:
    """Return a codec's ``taps`` for a tap class. The listening side is named by its address."""

    def taps(output: Output) -> PairTaps:
        def make(flow: Flow, dials: bool, joined: bool) -> CodecTap:
            instance = tap(output, flow, joined=joined)
            instance.dials = None if joined else dials
            return instance

        return pairs(output, make)

    return taps
