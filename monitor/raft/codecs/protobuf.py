"""Reads protobuf's wire format strictly (developers.google.com/protocol-buffers/docs/encoding).

etcd's gogo-generated code always writes the fields of a raftpb.Message and a raftpb.Entry in the same order. One
regular expression can therefore read such a message at C speed. Everything else is read field by field.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

VARINT = rb"([\x80-\xff]{0,9}[\x00-\x7f])"
_WIRE_VARINT = 0
_WIRE_FIXED64 = 1
_WIRE_BYTES = 2
_WIRE_FIXED32 = 5
_MAX_CACHED = 20_000


class Malformed(ValueError):
    """The bytes violate the format."""


class Varints(dict[bytes | None, int]):
    """Decodes varints, and caches a bounded number of them, because the same recur. None is a missing field, 0."""

    def __missing__(self, raw: bytes | None) -> int:
        """Decode and cache a varint: 7 bits per byte, the lowest first, limited to 64 bits."""
        value = 0
        for shift, byte in enumerate(raw or b""):
            value |= (byte & 0x7F) << 7 * shift
        value &= 0xFFFFFFFFFFFFFFFF
        if len(self) > _MAX_CACHED:
            self.clear()
        self[raw] = value
        return value


def read_varint(data: bytes, place: int, end: int) -> tuple[int, int]:
    """Return the number at ``place`` and the offset after it. Raises Malformed if it does not end before ``end``."""
    value = shift = 0
    while True:
        if place >= end or shift > 63:
            raise Malformed(f"a varint does not end at byte {place}")
        byte = data[place]
        place += 1
        # Each byte has 7 bits of the number, the lowest first. Its high bit says that another byte follows.
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & 0xFFFFFFFFFFFFFFFF, place
        shift += 7


def write_varint(value: int, size: int = 0) -> bytes:
    """Return ``value`` as a varint, padded to at least ``size`` bytes with a non-minimal encoding."""
    encoded = bytearray()
    # Each byte has 7 bits of the number, the lowest first. Its high bit says that another byte follows.
    while value > 0x7F:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    while len(encoded) < size:
        encoded[-1] |= 0x80
        encoded.append(0)
    return bytes(encoded)


def fields(data: bytes, place: int = 0, end: int | None = None) -> Iterator[tuple[int, int | bytes]]:
    """Yield the fields of a message in order, as (number, value): integers, or bytes if length-delimited.

    Raises Malformed if a field does not fit, has number 0 or is a group.
    """
    stop = len(data) if end is None else end
    while place < stop:
        # A field begins with its tag, a varint of the field's number and 3 bits for the wire type.
        tag = data[place]
        if tag < 0x80:
            place += 1
        else:
            tag, place = read_varint(data, place, stop)
        number = tag >> 3
        wire_type = tag & 7
        if not number:
            raise Malformed("a field has number 0")

        if wire_type == _WIRE_VARINT:
            if place < stop and (byte := data[place]) < 0x80:  # most numbers have one byte, which saves a call
                place += 1
                yield number, byte
                continue
            value, place = read_varint(data, place, stop)
            yield number, value
        elif wire_type == _WIRE_BYTES:
            size, place = read_varint(data, place, stop)
            if place + size > stop:
                raise Malformed(f"field {number} of {size} bytes does not fit in {stop - place}")
            yield number, data[place : place + size]
            place += size
        elif wire_type in (_WIRE_FIXED64, _WIRE_FIXED32):
            size = 8 if wire_type == _WIRE_FIXED64 else 4
            if place + size > stop:
                raise Malformed(f"field {number} is cut off")
            yield number, int.from_bytes(data[place : place + size], "little")
            place += size
        else:
            raise Malformed(f"field {number} has wire type {wire_type}")


def write_fields(values: Iterable[tuple[int, int | bytes]]) -> bytes:
    """Encode (number, value) pairs as a message. Integers become varints, so it cannot have fields of a fixed size."""
    parts: list[bytes] = []
    for number, value in values:
        if isinstance(value, int):
            parts += (write_varint(number << 3), write_varint(value))
        else:
            parts += (write_varint(number << 3 | _WIRE_BYTES), write_varint(len(value)), value)
    return b"".join(parts)


def replace_fields(data: bytes, values: Mapping[int, int | bytes]) -> bytes:
    """Return a message with these fields set, by number (see ``write_fields``). Raises Malformed."""
    unchanged = [(number, value) for number, value in fields(data) if number not in values]
    return write_fields(sorted([*unchanged, *values.items()], key=lambda field: field[0]))
