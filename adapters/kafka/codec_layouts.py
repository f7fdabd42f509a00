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

REQUEST_HEAD = 14  # of a request, up to the client's name
BATCH_HEAD = 61  # of a record batch, up to its first record
COMPRESSION = 7  # the bits of a batch's attributes that name it
CONTROL = 32  # the attribute of a batch that ends a transaction
FETCH = 1
VOTE = 52
BEGIN_EPOCH = 53
END_EPOCH = 54
FETCH_SNAPSHOT = 59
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
_HIGHEST_API = 95
_HIGHEST_VERSION = 22
_LONGEST_NAME = 200
_Field = tuple[str, str, int, int, tuple[Any, ...]]  # name, type, first and last version, the fields of a structure


def begins_request(data: bytes | bytearray, offset: int = 0) -> bool:
    """Whether a request's header is at ``offset``: size, kind and version, its number, size of the client's name."""
    if len(data) - offset < REQUEST_HEAD:
        return False
    size, api, version, _number, name_size = struct.unpack_from(">ihhih", data, offset)
    has_plausible_sizes = 10 < size < 1 << 27 and 0 < name_size < _LONGEST_NAME
    return bool(has_plausible_sizes and 0 <= api < _HIGHEST_API and 0 <= version < _HIGHEST_VERSION)


@functools.cache
def _parse_layout(text: str) -> tuple[_Field, ...]:
    """Parse a layout. Its words are ``name:type/first-last``, with the versions that have the field."""
    words = text.split()

    def parse_structure() -> tuple[_Field, ...]:
        """Consume words up to the closing bracket. ``id:u/10-12`` is the field id of type u in versions 10 to 12."""
        fields: list[_Field] = []
        while words:
            word = words.pop(0)
            if word in ("]", "}"):
                break
            name, _, kind = word.partition(":")
            kind, _, versions = kind.partition("/")
            first, _, last = versions.partition("-")
            inner = parse_structure() if kind in "[{" else ()
            fields.append((name, kind, int(first or 0), int(last or 99), inner))
        return tuple(fields)

    return parse_structure()


class FieldReader:
    """Reads a message. Raises ValueError, IndexError or struct.error. Before Kafka 2.4, it was not ``compact``."""

    def __init__(self, data: bytes, place: int = 0, *, compact: bool = True) -> None:
        self.data = data
        self.place = place
        self._compact = compact

    def number(self, form: str) -> int:
        """Read a number with this format of ``struct``."""
        value: int = struct.unpack_from(form, self.data, self.place)[0]
        self.place += struct.calcsize(form)
        return value

    def varint(self) -> int:
        """Read an unsigned varint."""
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
        """Read a signed varint in zigzag encoding, as records have them."""
        value = self.varint()
        return (value >> 1) ^ -(value & 1)

    def take(self, size: int) -> bytes:
        """Read ``size`` bytes."""
        if size < 0 or self.place + size > len(self.data):
            raise ValueError("cut short")
        self.place += size
        return self.data[self.place - size : self.place]

    def numbers(self) -> list[int]:
        """Read a list of 32-bit integers."""
        return [self.number(">i") for _ in range(self.size(">i"))]

    def size(self, form: str) -> int:
        """Read the size of a list or a string, which is -1 for null."""
        return self.varint() - 1 if self._compact else self.number(form)

    def tags(self) -> dict[int, bytes]:
        """Read the tagged fields, by their numbers."""
        if not self._compact:
            return {}
        return {self.varint(): self.take(self.varint()) for _ in range(self.varint())}

    def read(self, layout: str, version: int) -> dict[str, Any]:
        """Read a structure with this layout."""
        return self._read_structure(_parse_layout(layout), version)

    def _read_structure(self, fields: tuple[_Field, ...], version: int) -> dict[str, Any]:
        """Read the fields that this version of a structure has, and its tagged fields as ``tags``."""
        values: dict[str, Any] = {}
        for name, kind, since, until, inner in fields:
            if not since <= version <= until:
                continue
            if kind == "[":  # a list of structures
                values[name] = [self._read_structure(inner, version) for _ in range(self.size(">i"))]
            elif kind == "{":  # one structure
                values[name] = self._read_structure(inner, version)
            elif kind == "u":  # a UUID
                values[name] = self.take(16)
            elif kind == "n":
                values[name] = self.numbers()
            elif kind in "sa":  # a string, or an array of bytes
                values[name] = self.take(max(0, self.size(">h" if kind == "s" else ">i")))
            else:
                values[name] = self.number(_NUMBERS[kind])
        values["tags"] = self.tags()
        return values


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
    offset = 0
    while offset + BATCH_HEAD <= len(data):
        base, size, epoch, magic, _crc, attributes, last_offset_delta = struct.unpack_from(">qiibIhi", data, offset)
        # The size does not count the first 12 bytes: the base offset, and the size itself.
        if magic != 2 or size < BATCH_HEAD - 12:
            raise ValueError("no record batch of version 2")
        start = offset
        offset = offset + 12 + size
        if offset > len(data):
            return
        record_count = struct.unpack_from(">i", data, start + BATCH_HEAD - 4)[0]
        yield Batch(base, base + last_offset_delta + 1, epoch, attributes, record_count, data[start:offset])


def _read_nullable_bytes(reader: FieldReader) -> bytes | None:
    size = reader.signed()
    return None if size < 0 else reader.take(size)


def records_in(reader: FieldReader, batch: Batch) -> Iterator[tuple[int, bytes | None, bytes | None]]:
    """Yield (offset, key, value) of the records of a batch. Raises ValueError."""
    for _ in range(batch.records):
        record_size = reader.signed()
        record_end = reader.place + record_size
        reader.take(1)  # attributes
        reader.signed()  # time
        offset = batch.base + reader.signed()
        key = _read_nullable_bytes(reader)
        value = _read_nullable_bytes(reader)
        if record_end < reader.place:
            raise ValueError("a record is longer than its size")
        yield offset, key, value
        reader.place = record_end  # skips the record's headers
