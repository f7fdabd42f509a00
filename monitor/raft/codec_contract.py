"""Checks on a capture whether a codec keeps its contract (``raftmon test codec``). Needs no sockets and no root.

The messages in the capture are the reference. Other segments must give the same messages. A capture that begins late or
has holes must give no additional ones. Damaged bytes must only be counted.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import CONDITIONAL, EFFECTS, WRITE, RaftMessage, effect_of, noted
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import with_place

_LARGEST = 8 << 20  # of a stream that is cut into units


@dataclass(slots=True)
class CapturedDirection:
    """The bytes that one side of a connection sent. ``whole`` is False if some are missing, or if they exceed 8 MiB."""

    flow: Flow
    whole: bool
    content: bytearray = field(default_factory=bytearray)

    def data(self, payload: bytes, mark: int) -> None:
        self.whole = self.whole and len(self.content) + len(payload) <= _LARGEST
        if self.whole:
            self.content += payload

    def hole(self, size: int) -> None:
        self.whole = False

    def end(self) -> None:
        """Do nothing."""


def streams_in(codec: Codec, capture: Path) -> list[tuple[CapturedDirection, CapturedDirection]]:
    """Return both directions of each connection of this protocol that was captured completely."""
    found: list[tuple[CapturedDirection, CapturedDirection]] = []

    def taps(_out: Output) -> PairTaps:
        def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
            found.append((CapturedDirection(client, not joined), CapturedDirection(server, not joined)))
            return found[-1]

        return pair

    decoder = Decoder(codecs=(replace(codec, taps=taps),))
    for packet in read_capture(capture):
        decoder.packet(packet.number, packet.time_ns, packet.data)
    return [pair for pair in found if all(one.whole for one in pair) and any(one.content for one in pair)]


def _units(codec: Codec, content: bytearray) -> list[bytes]:
    """A stream cut into units, and what is unfinished at its end. Raises Malformed where none begins."""
    assert codec.unit is not None
    rest, out, place = bytearray(content), [], 0
    while rest:
        try:
            size = codec.unit(rest)
        except Malformed as error:
            raise Malformed(f"behind {place:,} bytes no unit begins: {error}") from error
        if size is None or size > len(rest):
            break
        if size <= 0:
            raise Malformed(f"behind {place:,} bytes stands a unit of {size} bytes")
        out.append(bytes(rest[:size]))
        place += size
        del rest[:size]
    return [*out, bytes(rest)] if rest else out


def _read(codec: Codec, parts: tuple[list[bytes], list[bytes]], client: Flow) -> list[RaftMessage]:
    decoder = Decoder(codecs=(codec,))
    for tap, side in zip(decoder.taps_for(codec, client, client.reverse), parts, strict=True):
        for part in side:
            tap.data(part, 0)
    return list(decoder.finish())


def units_read_the_same(codec: Codec, capture: Path) -> tuple[bool, str]:
    """Return whether ``codec.unit`` splits the capture's streams between messages, and a description of the result."""
    count = messages = 0
    for one, two in streams_in(codec, capture):
        plain = _read(codec, ([bytes(one.content)], [bytes(two.content)]), one.flow)
        if not plain:
            continue  # clients may use the same port
        units = _units(codec, one.content), _units(codec, two.content)
        cut = _read(codec, units, one.flow)
        if [message.raw for message in cut] != [message.raw for message in plain]:
            return False, f"{len(cut):,} messages in single units, {len(plain):,} in the whole stream"
        if sum(map(len, units)) < len(plain) / 2:
            return False, f"{len(plain):,} messages in {sum(map(len, units)):,} units: a rule would act on many at once"
        count += sum(map(len, units))
        messages += len(plain)
    return True, f"{count:,} units gave the same {messages:,} messages"


def said_of_rules(codec: Codec) -> str:
    """Describe whether rules can act on single messages of a protocol, and why not."""
    if codec.takes_rules:
        return "rules can act on its single messages"
    why = f" ({codec.why_not})" if codec.why_not else ""
    return f"rules cannot act on its single messages{why}; where they may be cut out of a stream, give the row a unit"


def entry_effects(codec: Codec, capture: Path) -> dict[str, str]:
    """Return the effect of each operation in the capture's entries, by name. Empty if the codec defines none."""
    decoder, names, effects = Decoder(codecs=(codec,)), dict[str, None](), dict[str, str]()
    for packet in read_capture(capture):
        for message in decoder.packet(packet.number, packet.time_ns, packet.data):
            for operation in (one for entry in message.entries for one in entry.operations):
                names[operation.name] = None
                if operation.effect and operation.effect not in EFFECTS:
                    effects[operation.name] = operation.effect
                noted(effects, operation.name, operation.effect)
    return {name: effect_of(name, effects) for name in names}


def said_of_entries(effects: dict[str, str]) -> str:
    """Describe which client operations the checker ``wire`` can compare with these entries (docs/checkers.md)."""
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
_ROUNDS = 8

_Look = tuple[str, str | None, str | None, int, int, bytes]


@dataclass(frozen=True, slots=True)
class Promise:
    """One promise of the contract: whether it was kept, and a description of the result."""

    text: str
    kept: bool
    seen: str


class _Chopped:
    """Passes bytes on in pieces of any size."""

    def __init__(self, inner: Consumer, rng: random.Random) -> None:
        self._inner, self._dice = inner, rng
        self.hole, self.end = inner.hole, inner.end

    def data(self, payload: bytes, mark: int) -> None:
        place = 0
        while place < len(payload):
            size = self._dice.choice((1, 2, 3, 7, 64, 1448))
            self._inner.data(payload[place : place + size], mark)
            place += size


class _ChoppingDecoder(Decoder):
    rng: random.Random

    def _open(self, client: Flow, server: Flow) -> tuple[Consumer, Consumer]:
        one, two = super()._open(client, server)
        return _Chopped(one, self.rng), _Chopped(two, self.rng)


def _look(message: RaftMessage) -> _Look:
    return message.kind, message.source, message.target, message.term, message.index, message.raw


def _run(decoder: Decoder, packets: Sequence[bytes]) -> list[_Look]:
    found = []
    for number, data in enumerate(packets):
        for message in decoder.packet(number, number, data):
            found.append(_look(message))
            for entry in message.entries:
                _ = entry.operations
            message.sentence()
        if decoder.buffers.used > _MAX_BYTES + (1 << 20):
            raise MemoryError(f"{decoder.buffers.used:,} bytes are held")
    found += [_look(message) for message in decoder.finish()]
    return found


def _tried(text: str, trial: Callable[[], tuple[bool, str]]) -> Promise:
    try:
        kept, seen = trial()
    except Exception as error:
        return Promise(text, False, with_place(error))
    return Promise(text, kept, seen)


def test_codec(codec: Codec, capture: Path, seed: str) -> list[Promise]:
    """Check every promise on the capture's packets. Raises InputError if the codec decodes no message."""
    packets = [packet.data for packet in read_capture(capture)][:_MAX_PACKETS]
    plain = Decoder(codecs=(codec,), max_bytes=_MAX_BYTES)
    whole = _run(plain, packets)
    if not whole:
        raise InputError(f"the codec {codec.name} reads no message in {capture}: is it of this protocol?")
    raws = Counter(look[-1] for look in whole)

    def read() -> tuple[bool, str]:
        unparsed = plain.taps.unparsed
        return unparsed == 0, f"{len(whole):,} messages, {unparsed:,} bytes not understood"

    def segments() -> tuple[bool, str]:
        for number in range(_ROUNDS):
            decoder = _ChoppingDecoder(codecs=(codec,), max_bytes=_MAX_BYTES)
            decoder.rng = random.Random(f"{seed} segments {number}")
            found = _run(decoder, packets)
            if found != whole:
                return False, f"{len(found):,} messages in other segments, {len(whole):,} in these"
        return True, f"{_ROUNDS} other segmentations gave the same messages"

    def invented(name: str, damage: Callable[[random.Random], Sequence[bytes]]) -> tuple[bool, str]:
        least = len(whole)
        for number in range(_ROUNDS):
            found = _run(
                Decoder(codecs=(codec,), max_bytes=_MAX_BYTES), damage(random.Random(f"{seed} {name} {number}"))
            )
            least = min(least, len(found))
            strange = next((look for look in found if look[-1] not in raws), None)
            if strange is not None:
                return False, f"a {strange[0]} of term {strange[3]} was read that the whole capture does not have"
        return True, f"none invented; {least:,} to {len(whole):,} of {len(whole):,} read"

    def holes(rng: random.Random) -> list[bytes]:
        return [data for data in packets if rng.random() > 0.02]

    def garbage() -> tuple[bool, str]:
        unread = 0
        for number in range(_ROUNDS):
            rng = random.Random(f"{seed} garbage {number}")
            damaged = [_damaged(data, rng) if rng.random() < 0.2 else data for data in packets]
            decoder = Decoder(codecs=(codec,), max_bytes=_MAX_BYTES)
            _run(decoder, damaged)
            unread += decoder.taps.unparsed + decoder.taps.skipped + decoder.taps.foreign
            if decoder.buffers.used:
                return False, f"{decoder.buffers.used:,} bytes are still held when all connections are over"
        return unread > 0, f"nothing raised, {unread:,} bytes counted as unread"

    promises = [
        _tried("Every byte of the capture is understood.", read),
        _tried("Any segmentation gives the same messages.", segments),
        _tried(
            "A capture that begins anywhere shows no message that was not sent.",
            lambda: invented("begin", lambda rng: packets[rng.randrange(len(packets)) :]),
        ),
        _tried("A capture with holes shows no message that was not sent.", lambda: invented("holes", holes)),
        _tried("Damaged bytes raise nothing, are counted, and hold a bounded memory.", garbage),
        _tried(
            "What an entry does is said in the words that there are for it.", lambda: _effects_known(codec, capture)
        ),
    ]
    if codec.unit is not None:  # rules can act on single messages by it
        promises.append(_tried("Its unit ends where its messages end.", lambda: units_read_the_same(codec, capture)))
    return promises


def _effects_known(codec: Codec, capture: Path) -> tuple[bool, str]:
    found = entry_effects(codec, capture)
    strange = [
        f"{name} has the effect {effect!r}" for name, effect in found.items() if effect and effect not in EFFECTS
    ]
    return not strange, "; ".join(strange) or f"{len(found)} kinds of operations in entries"


test_codec.__test__ = False  # type: ignore[attr-defined]  # no test of pytest's


def _damaged(data: bytes, rng: random.Random) -> bytes:
    changed = bytearray(data)
    for _ in range(rng.choice((1, 2, 8))):
        if len(changed) > 52:
            changed[rng.randrange(52, len(changed))] = rng.randrange(256)
    return bytes(changed)
