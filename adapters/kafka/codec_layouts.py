"""The layouts of Kafka's requests that replicate something, and the reader of its flexible encoding.

A layout is written as Kafka's own files have it (clients/src/main/resources/common/message), in one line:
``name:type``, with ``/2`` for a field that is there from version 2 on, and ``/2-4`` for one that 5 lacks. Types:
b, h, i, q are numbers of 1, 2, 4 and 8 bytes, u a UUID, s a text, a records, n a list of numbers, ``name:[ … ]`` a list
of structures and ``name:{ … }`` one. A structure ends with tagged fields, which ``read`` gives as ``tags``, by number.
Older versions of requests have neither tagged fields nor compact sizes.

The adapter uses this module, too, so it knows nothing of the monitor.
"""

from __future__ import annotations

import functools
import struct
from collections.abc import Iterator
from typing import Any, NamedTuple

BATCH_HEAD = 61  # of a record batch, up to its first record
CONTROL = 32  # the attribute of a batch that ends a transaction
FETCH, VOTE, BEGIN_EPOCH, END_EPOCH, FETCH_SNAPSHOT = 1, 52, 53, 54, 59
_ENDPOINTS = "endpoints:[ name:s host:s port:h ]"
_EPOCHS = "error:h topics:[ topic:s parts:[ part:i error:h leader:i epoch:i ] ]"

LAYOUTS: dict[int, tuple[int, str, str]] = {
    VOTE: (
        0,
        "cluster:s voter:i/1 topics:[ topic:s parts:[ "
        "part:i epoch:i candidate:i directory:u/1 voter_directory:u/1 log_term:i end:q pre:b/2 ] ]",
        "error:h topics:[ topic:s parts:[ part:i error:h leader:i epoch:i granted:b ] ]",
    ),
    BEGIN_EPOCH: (
        1,
        f"cluster:s voter:i topics:[ topic:s parts:[ part:i voter_directory:u leader:i epoch:i ] ] {_ENDPOINTS}",
        _EPOCHS,
    ),
    END_EPOCH: (
        1,
        "cluster:s topics:[ topic:s parts:[ part:i leader:i epoch:i successors:[ node:i directory:u ] ] ] "
        f"{_ENDPOINTS}",
        _EPOCHS,
    ),
    FETCH: (
        15,
        "wait:i least:i most:i isolation:b session:i session_epoch:i "
        "topics:[ topic:u parts:[ part:i epoch:i offset:q last_epoch:i start:q most:i ] ] "
        "forgotten:[ topic:u parts:n ] rack:s",
        "throttle:i error:h session:i topics:[ topic:u parts:[ part:i error:h high:q stable:q start:q "
        "aborted:[ producer:q first:q ] preferred:i records:a ] ]",
    ),
    FETCH_SNAPSHOT: (
        0,
        "replica:i most:i topics:[ topic:s parts:[ part:i epoch:i snapshot:{ end:q epoch:i } position:q ] ]",
        "throttle:i error:h topics:[ topic:s parts:[ "
        "part:i error:h snapshot:{ end:q epoch:i } size:q position:q records:a ] ]",
    ),
}
"""By a request's number: the first version that is read so, the layout of the request, that of its answer."""

METADATA = (
    "throttle:i/3 brokers:[ node:i host:s port:i rack:s/1 ] cluster:s/2 controller:i/1 "
    "topics:[ error:h topic:s id:u/10 internal:b/1 "
    "parts:[ error:h part:i leader:i epoch:i/7 replicas:n isr:n offline:n/5 ] allowed:i/8 ] "
    "allowed:i/8-10 error:h/13"
)
"""The response to a request for metadata."""
FETCHED = (
    "throttle:i error:h/7 session:i/7 topics:[ topic:s/0-12 id:u/13 "
    "parts:[ part:i error:h high:q stable:q start:q/5 aborted:[ producer:q first:q ] preferred:i/11 records:a ] ]"
)
"""The response to a consumer's fetch."""

_NUMBERS = {"b": ">b", "h": ">h", "i": ">i", "q": ">q"}
_HIGHEST_API, _HIGHEST_VERSION, _LONGEST_NAME = 95, 22, 200
_Field = tuple[str, str, int, int, tuple[Any, ...]]  # name, type, first and last version, the fields of a structure


def begins_request(start: bytes | bytearray) -> bool:
    """Whether these 14 bytes begin a request: size, its kind and version, its number, size of the client's name."""
    size, api, version, _number, name = struct.unpack(">ihhih", start)
    sized = 10 < size < 1 << 27 and 0 < name < _LONGEST_NAME
    return bool(sized and 0 <= api < _HIGHEST_API and 0 <= version < _HIGHEST_VERSION)


@functools.cache
def _fields(text: str) -> tuple[_Field, ...]:
    words = text.split()

    def structure() -> tuple[_Field, ...]:
        found: list[_Field] = []
        while words:
            word = words.pop(0)
            if word in ("]", "}"):
                break
            name, _, kind = word.partition(":")
            kind, _, since = kind.partition("/")
            first, _, last = since.partition("-")
            found.append((name, kind, int(first or 0), int(last or 99), structure() if kind in "[{" else ()))
        return tuple(found)

    return structure()


class Reader:
    """Reads a message. Raises ValueError, IndexError or struct.error. Before Kafka 2.4, it was not ``compact``."""

    def __init__(self, data: bytes, place: int = 0, *, compact: bool = True) -> None:
        self.data = data
        self.place = place
        self._compact = compact

    def number(self, form: str) -> int:
        """A number in the form of ``struct``."""
        value: int = struct.unpack_from(form, self.data, self.place)[0]
        self.place += struct.calcsize(form)
        return value

    def varint(self) -> int:
        """An unsigned number of variable length."""
        value = shift = 0
        while True:
            byte = self.data[self.place]
            self.place += 1
            value |= (byte & 127) << shift
            if byte < 128:
                return value
            shift += 7
            if shift > 63:
                raise ValueError("a number without end")

    def signed(self) -> int:
        """A signed one, as records have them."""
        value = self.varint()
        return (value >> 1) ^ -(value & 1)

    def take(self, size: int) -> bytes:
        """So many bytes."""
        if size < 0 or self.place + size > len(self.data):
            raise ValueError("cut short")
        self.place += size
        return self.data[self.place - size : self.place]

    def numbers(self) -> list[int]:
        """A list of numbers of 4 bytes: nodes, partitions."""
        return [self.number(">i") for _ in range(self.size(">i"))]

    def size(self, form: str) -> int:
        """The size of a list or text; -1 for null."""
        return self.varint() - 1 if self._compact else self.number(form)

    def tags(self) -> dict[int, bytes]:
        """Tagged fields by their number."""
        if not self._compact:
            return {}
        return {self.varint(): self.take(self.varint()) for _ in range(self.varint())}

    def read(self, layout: str, version: int) -> dict[str, Any]:
        """A structure of this layout."""
        return self._structure(_fields(layout), version)

    def _structure(self, fields: tuple[_Field, ...], version: int) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for name, kind, since, until, inner in fields:
            if not since <= version <= until:
                continue
            if kind == "[":
                found[name] = [self._structure(inner, version) for _ in range(self.size(">i"))]
            elif kind == "{":
                found[name] = self._structure(inner, version)
            elif kind == "u":
                found[name] = self.take(16)
            elif kind == "n":
                found[name] = self.numbers()
            elif kind in "sa":
                found[name] = self.take(max(0, self.size(">h" if kind == "s" else ">i")))
            else:
                found[name] = self.number(_NUMBERS[kind])
        found["tags"] = self.tags()
        return found


class Batch(NamedTuple):
    """A record batch of version 2. Its offsets are those from ``base`` up to ``end``, which is exclusive."""

    base: int
    end: int
    epoch: int
    attributes: int
    records: int
    raw: bytes


def batches(data: bytes) -> Iterator[Batch]:
    """Yield record batches. The last one may be incomplete, and is left out then. Raises ValueError."""
    place = 0
    while place + BATCH_HEAD <= len(data):
        base, size, epoch, magic, _crc, attributes, last = struct.unpack_from(">qiibIhi", data, place)
        if magic != 2 or size < BATCH_HEAD - 12:
            raise ValueError("no record batch of version 2")
        start, place = place, place + 12 + size
        if place > len(data):
            return
        number = struct.unpack_from(">i", data, start + BATCH_HEAD - 4)[0]
        yield Batch(base, base + last + 1, epoch, attributes, number, data[start:place])


def records_in(reader: Reader, batch: Batch) -> Iterator[tuple[int, bytes | None, bytes | None]]:
    """Yield (offset, key, value) of the records of a batch."""
    for _ in range(batch.records):
        stop = reader.signed() + reader.place
        reader.take(1)
        reader.signed()  # time
        offset = batch.base + reader.signed()
        key, value = (None if (size := reader.signed()) < 0 else reader.take(size) for _ in range(2))
        yield offset, key, value
        reader.place = stop
