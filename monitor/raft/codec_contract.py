"""Checks on a capture whether a codec keeps its contract (``raftmon test codec``). Needs no sockets and no root.

The messages in the capture are the reference. Other segments must give the same messages. A capture that begins late or
has holes must give no additional ones. Damaged bytes must only be counted.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import BEGINNING_BYTES, Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import CONDITIONAL, EFFECTS, WRITE, RaftMessage, effect_of, merge_effect
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import with_place

_MAX_STREAM_BYTES = 8 << 20  # of a stream that is cut into units
_MAX_MESSAGES_PER_UNIT = 2  # on average


@dataclass(slots=True)
class CapturedDirection:
    """The bytes that one side of a connection sent. ``whole`` is False if some are missing, or if they exceed 8 MiB."""

    flow: Flow
    whole: bool
    content: bytearray = field(default_factory=bytearray)

    def data(self, payload: bytes, mark: int) -> None:
        self.whole = self.whole and len(self.content) + len(payload) <= _MAX_STREAM_BYTES
        if self.whole:
            self.content += payload

    def hole(self, size: int) -> None:
        self.whole = False

    def end(self) -> None:
        """Do nothing."""


def streams_in(codec: Codec, capture: Path) -> list[tuple[CapturedDirection, CapturedDirection]]:
    """Return both directions of each connection of this protocol that was captured completely."""
    connections: list[tuple[CapturedDirection, CapturedDirection]] = []

    # These consumers replace the codec's parsers, and only collect the bytes.
    def taps(_out: Output) -> PairTaps:
        def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
            connections.append((CapturedDirection(client, not joined), CapturedDirection(server, not joined)))
            return connections[-1]

        return pair

    decoder = Decoder(codecs=(replace(codec, taps=taps),))
    for packet in read_capture(capture):
        decoder.packet(packet.number, packet.time_ns, packet.data)
    return [
        (client, server)
        for client, server in connections
        if client.whole and server.whole and (client.content or server.content)
    ]


def _split_units(codec: Codec, content: bytearray) -> list[bytes]:
    """Split a stream into units, the frames whose size ``codec.unit`` reports. An unfinished rest comes last.

    Raises Malformed if the codec finds no unit at some offset.
    """
    assert codec.unit is not None
    rest = bytearray(content)
    units = []
    offset = 0
    while rest:
        try:
            size = codec.unit(rest)
        except Malformed as error:
            raise Malformed(f"behind {offset:,} bytes no unit begins: {error}") from error
        if size is None or size > len(rest):
            break
        if size <= 0:
            raise Malformed(f"after {offset:,} bytes comes a unit of {size} bytes")

        units.append(bytes(rest[:size]))
        offset += size
        del rest[:size]
    return [*units, bytes(rest)] if rest else units


def _decode_parts(codec: Codec, parts: tuple[list[bytes], list[bytes]], client: Flow) -> list[RaftMessage]:
    """Decode one connection. ``parts`` has the client's and the server's bytes, in the pieces to be fed."""
    decoder = Decoder(codecs=(codec,))
    for tap, side in zip(decoder.taps_for(codec, client, client.reverse), parts, strict=True):
        for part in side:
            tap.data(part, 0)
    return list(decoder.finish())


def _find_wrong_kind(codec: Codec, units: tuple[list[bytes], list[bytes]], client: Flow) -> str | None:
    """Describe the first message of a connection whose kind ``codec.kinds_begun`` has excluded."""
    if codec.kinds_begun is None:
        return None
    decoder = Decoder(codecs=(codec,))
    for tap, side in zip(decoder.taps_for(codec, client, client.reverse), units, strict=True):
        for unit in side:
            tap.data(unit, 0)
            kinds = codec.kinds_begun(unit[:BEGINNING_BYTES])
            for message in decoder.finish():
                if kinds is not None and message.kind not in kinds:
                    return f"kinds_begun leaves out {message.kind} for a unit that has one: rules would miss it"
    return None


def units_read_the_same(codec: Codec, capture: Path) -> tuple[bool, str]:
    """Return whether ``codec.unit`` splits the capture's streams between messages, and a description of the result.

    A unit is the smallest piece of a stream that a rule can drop or delay. It should hold about one message.
    """
    total_units = 0
    total_messages = 0
    for client, server in streams_in(codec, capture):
        expected = _decode_parts(codec, ([bytes(client.content)], [bytes(server.content)]), client.flow)
        if not expected:
            continue  # clients may use the same port

        client_units = _split_units(codec, client.content)
        server_units = _split_units(codec, server.content)
        actual = _decode_parts(codec, (client_units, server_units), client.flow)
        if [message.raw for message in actual] != [message.raw for message in expected]:
            return False, f"{len(actual):,} messages in single units, {len(expected):,} in the whole stream"

        if mistake := _find_wrong_kind(codec, (client_units, server_units), client.flow):
            return False, mistake

        unit_count = len(client_units) + len(server_units)
        if len(expected) > unit_count * _MAX_MESSAGES_PER_UNIT:
            return False, f"{len(expected):,} messages in {unit_count:,} units: a rule would act on many at once"

        total_units += unit_count
        total_messages += len(expected)
    return True, f"{total_units:,} units gave the same {total_messages:,} messages"


def said_of_rules(codec: Codec) -> str:
    """Describe whether rules can act on single messages of a protocol, and why not."""
    if codec.takes_rules:
        return "rules can act on its single messages"
    why = f" ({codec.why_not})" if codec.why_not else ""
    return f"rules cannot act on its single messages{why}; where they may be cut out of a stream, give the row a unit"


def entry_effects(codec: Codec, capture: Path) -> dict[str, str]:
    """Return the effect of each operation in the capture's entries, by name. Empty if the codec defines none."""
    decoder = Decoder(codecs=(codec,))
    names = dict[str, None]()  # used as an ordered set
    effects = dict[str, str]()
    for packet in read_capture(capture):
        for message in decoder.packet(packet.number, packet.time_ns, packet.data):
            for operation in (logged for entry in message.entries for logged in entry.operations):
                names[operation.name] = None
                if operation.effect and operation.effect not in EFFECTS:
                    effects[operation.name] = operation.effect  # merge_effect ignores invalid effects
                merge_effect(effects, operation.name, operation.effect)
    return {name: effect_of(name, effects) for name in names}


def said_of_entries(effects: dict[str, str]) -> str:
    """Describe which operations the checker ``wire`` can compare with these entries (docs/reference/checkers.md)."""
    if not effects:
        return "no entry was read, so clients are not compared with the log"
    listed = "entries: " + ", ".join(f"{name} ({effect or 'not said'})" for name, effect in effects.items())
    if WRITE not in effects.values():
        return f'{listed}. Clients are not compared with the log: no entry says that it writes a key (effect="write")'
    if not all(effects.values()):
        return (
            f"{listed}. Only clients' writes are compared with the log, as what the other entries do is not said: "
            f'effect="{CONDITIONAL}" of a compare-and-set, "none" of what changes no key'
        )
    return f"{listed}. Clients' writes, compare-and-sets and reads are compared with the log"


_MAX_BYTES = 8 << 20
_MAX_PACKETS = 200_000
_HEADER_BYTES = 52  # IPv4, and TCP with timestamps
_ROUNDS = 8


class _Fingerprint(NamedTuple):
    """The fields by which decoded messages are compared."""

    kind: str
    source: str | None
    target: str | None
    term: int
    log_index: int
    raw: bytes


@dataclass(frozen=True, slots=True)
class Promise:
    """One promise of the contract: whether it was kept, and a description of the result."""

    text: str
    kept: bool
    seen: str


class _Resegmenter:
    """Passes bytes on in pieces of any size."""

    def __init__(self, inner: Consumer, rng: random.Random) -> None:
        self._inner = inner
        self._rng = rng
        self.hole = inner.hole
        self.end = inner.end

    def data(self, payload: bytes, mark: int) -> None:
        offset = 0
        while offset < len(payload):
            size = self._rng.choice((1, 2, 3, 7, 64, 1448))
            self._inner.data(payload[offset : offset + size], mark)
            offset += size


class _ChoppingDecoder(Decoder):
    rng: random.Random

    def _open(self, client: Flow, server: Flow) -> tuple[Consumer, Consumer]:
        client_tap, server_tap = super()._open(client, server)
        return _Resegmenter(client_tap, self.rng), _Resegmenter(server_tap, self.rng)


def _fingerprint(message: RaftMessage) -> _Fingerprint:
    return _Fingerprint(message.kind, message.source, message.target, message.term, message.index, message.raw)


def _decode_all(decoder: Decoder, packets: Sequence[bytes]) -> list[_Fingerprint]:
    """Decode all packets, and return the messages' fingerprints. Raises MemoryError if the decoder holds too much."""
    messages = []
    for number, data in enumerate(packets):
        for message in decoder.packet(number, number, data):
            messages.append(_fingerprint(message))
            # Entries are decoded lazily, and that must not raise either.
            for entry in message.entries:
                _ = entry.operations
            message.sentence()
        if decoder.buffers.used > _MAX_BYTES + (1 << 20):
            raise MemoryError(f"{decoder.buffers.used:,} bytes are held")
    messages += [_fingerprint(message) for message in decoder.finish()]
    return messages


def _check_promise(text: str, trial: Callable[[], tuple[bool, str]]) -> Promise:
    """Run ``trial``, which returns whether the promise was kept and a description. An exception breaks the promise."""
    try:
        kept, seen = trial()
    except Exception as error:
        return Promise(text, False, with_place(error))
    return Promise(text, kept, seen)


def test_codec(codec: Codec, capture: Path, seed: str) -> list[Promise]:
    """Check every promise on the capture's packets. Raises InputError if the codec decodes no message."""
    packets = [packet.data for packet in read_capture(capture)][:_MAX_PACKETS]
    reference = Decoder(codecs=(codec,), max_bytes=_MAX_BYTES)
    expected = _decode_all(reference, packets)
    if not expected:
        raise InputError(f"the codec {codec.name} reads no message in {capture}: is it of this protocol?")
    sent = {message.raw for message in expected}

    def check_understood() -> tuple[bool, str]:
        unparsed = reference.taps.unparsed
        return unparsed == 0, f"{len(expected):,} messages, {unparsed:,} bytes not understood"

    def check_segmentations() -> tuple[bool, str]:
        """Check that the same bytes give the same messages when they arrive in pieces of random sizes."""
        for number in range(_ROUNDS):
            decoder = _ChoppingDecoder(codecs=(codec,), max_bytes=_MAX_BYTES)
            decoder.rng = random.Random(f"{seed} segments {number}")
            actual = _decode_all(decoder, packets)
            if actual != expected:
                return False, f"{len(actual):,} messages in other segments, {len(expected):,} in these"
        return True, f"{_ROUNDS} other segmentations gave the same messages"

    def check_none_invented(name: str, damage: Callable[[random.Random], Sequence[bytes]]) -> tuple[bool, str]:
        """Check that the packets which ``damage`` returns give no message that the complete capture lacks."""
        fewest = len(expected)
        for number in range(_ROUNDS):
            actual = _decode_all(
                Decoder(codecs=(codec,), max_bytes=_MAX_BYTES), damage(random.Random(f"{seed} {name} {number}"))
            )
            fewest = min(fewest, len(actual))
            extra = next((message for message in actual if message.raw not in sent), None)
            if extra is not None:
                return False, f"a {extra.kind} of term {extra.term} was read that the whole capture does not have"
        return True, f"none invented; {fewest:,} to {len(expected):,} of {len(expected):,} read"

    def drop_some(rng: random.Random) -> list[bytes]:
        return [data for data in packets if rng.random() > 0.02]

    def check_garbage() -> tuple[bool, str]:
        """Corrupt a fifth of the packets, and check that the decoder counts unread bytes and frees its buffers."""
        unread = 0
        for number in range(_ROUNDS):
            rng = random.Random(f"{seed} garbage {number}")
            damaged = [_damage_payload(data, rng) if rng.random() < 0.2 else data for data in packets]
            decoder = Decoder(codecs=(codec,), max_bytes=_MAX_BYTES)
            _decode_all(decoder, damaged)
            unread += decoder.taps.unparsed + decoder.taps.skipped + decoder.taps.foreign
            if decoder.buffers.used:
                return False, f"{decoder.buffers.used:,} bytes are still held when all connections are over"
        return unread > 0, f"nothing raised, {unread:,} bytes counted as unread"

    promises = [
        _check_promise("Every byte of the capture is understood.", check_understood),
        _check_promise("Any segmentation gives the same messages.", check_segmentations),
        _check_promise(
            "A capture that begins anywhere shows no message that was not sent.",
            lambda: check_none_invented("begin", lambda rng: packets[rng.randrange(len(packets)) :]),
        ),
        _check_promise(
            "A capture with holes shows no message that was not sent.", lambda: check_none_invented("holes", drop_some)
        ),
        _check_promise("Damaged bytes raise nothing, are counted, and hold a bounded memory.", check_garbage),
        _check_promise("Every entry has one of the defined effects.", lambda: _effects_known(codec, capture)),
    ]
    if codec.unit is not None:  # rules can act on single messages by it
        promises.append(
            _check_promise("Its unit ends where its messages end.", lambda: units_read_the_same(codec, capture))
        )
    return promises


def _effects_known(codec: Codec, capture: Path) -> tuple[bool, str]:
    """Return whether all effects that the codec gives to log entries are valid, and a description."""
    effects = entry_effects(codec, capture)
    problems = [
        f"{name} has the effect {effect!r}" for name, effect in effects.items() if effect and effect not in EFFECTS
    ]
    return not problems, "; ".join(problems) or f"{len(effects)} kinds of operations in entries"


test_codec.__test__ = False  # type: ignore[attr-defined]  # no test of pytest's


def _damage_payload(data: bytes, rng: random.Random) -> bytes:
    """Return the packet with up to eight random bytes of its TCP payload overwritten."""
    changed = bytearray(data)
    for _ in range(rng.choice((1, 2, 8))):
        if len(changed) > _HEADER_BYTES:
            changed[rng.randrange(_HEADER_BYTES, len(changed))] = rng.randrange(256)
    return bytes(changed)
