"""Go's net/rpc over gob, for your own codecs: subclass ``NetRpcTap``, and write ``read``.

The opener sends ``Request{ServiceMethod, Seq}`` and an argument, the other side ``Response{ServiceMethod, Seq, Error}``
and a reply (Go, net/rpc/client.go and server.go). Each is one gob message, after the descriptions of its types.


A gob stream describes each type before its first use. Without the start of the stream, nothing can be read.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Output
from raftmon.monitor.raft.codecs.framing import CONTENT_ERRORS, MORE
from raftmon.monitor.raft.codecs.framings import CodecTap, ResumableUnit, UnitProgress
from raftmon.monitor.raft.codecs.protobuf import Malformed

_MAX_TYPES = 10_000
_MAX_DEPTH = 100
_MAX_ITEMS = 1 << 20
_BOOL, _INT, _UINT, _FLOAT, _BYTES, _STRING, _COMPLEX, _INTERFACE = range(1, 9)
_WIRE_TYPE = 16  # the struct by which gob describes a type
_FIRST_OWN = 64  # smaller ids are predefined by gob


class _Type(NamedTuple):
    """A type: array, slice, struct, map or opaque. ``parts`` are (field name, type id) pairs, or type ids."""

    kind: str
    name: str
    parts: tuple[Any, ...]


def gob_uint(data: bytes | bytearray, place: int, end: int) -> tuple[int, int]:
    """Return the number at ``place`` and the offset after it, -1 if ``end`` comes first. Raises Malformed."""
    if place >= end:
        return 0, -1
    first = data[place]
    if first < 128:
        return first, place + 1
    size = 256 - first  # the negated number of bytes that follow
    if size > 8:
        raise Malformed(f"a number of {size} bytes")
    stop = place + 1 + size
    return (int.from_bytes(data[place + 1 : stop], "big"), stop) if stop <= end else (0, -1)


def gob_message(data: bytes | bytearray, place: int, most: int) -> int:
    """Return the end of the message at ``place``, or -1 if more bytes are needed. Raises Malformed."""
    size, start = gob_uint(data, place, len(data))
    if start < 0:
        return -1
    if not 0 < size <= most:
        raise Malformed(f"a message of {size} bytes")
    return start + size if start + size <= len(data) else -1


class IncompleteValue(Malformed):
    """A value continues in the next message. gob ends a message after it has defined the type in an interface."""


_ZEROS = {_BOOL: False, _INT: 0, _UINT: 0, _FLOAT: 0.0, _BYTES: b"", _STRING: ""}


class _Reader:
    def __init__(self, data: bytes, place: int, types: dict[int, _Type], *, with_zeros: bool = False) -> None:
        self.definitions: list[tuple[int, int, int]] = []  # in interfaces: start, end, and where the value resumes
        self._with_zeros = with_zeros
        self.data = data
        self.place = place  # the offset of the next byte
        self.end = len(data)
        self._types = types
        self._items = 0  # of all slices and maps so far, to limit the memory

    def unsigned(self) -> int:
        """Read an unsigned integer."""
        value, place = gob_uint(self.data, self.place, self.end)
        if place < 0:
            raise Malformed("a value is cut off")
        self.place = place
        return value

    def signed(self) -> int:
        """Read a signed integer, whose lowest bit is the sign."""
        value = self.unsigned()
        return ~(value >> 1) if value & 1 else value >> 1

    def raw(self) -> bytes:
        """Read bytes that follow their length."""
        size = self.unsigned()
        if size > self.end - self.place:
            raise Malformed("a text is cut off")
        content = self.data[self.place : self.place + size]
        self.place += size
        return content

    def text(self) -> str:
        return self.raw().decode("utf-8", "replace")

    def floating(self) -> float:
        return float(struct.unpack("<d", self.unsigned().to_bytes(8, "big"))[0])

    def count(self) -> int:
        """Read the length of a slice or map. Raises Malformed if it is implausible for the remaining bytes."""
        size = self.unsigned()
        self._items += size
        if self._items > _MAX_ITEMS or size > 8 * (self.end - self.place) + 8:
            raise Malformed(f"{size} items")
        return size

    def value(self, kind: int, depth: int = 0) -> Any:
        """Read a value of the gob type with the id ``kind``. Structs and maps become dicts, slices become lists."""
        if depth > _MAX_DEPTH:
            raise Malformed(f"values nest deeper than {_MAX_DEPTH}")
        if kind in _PLAIN:
            return _PLAIN[kind](self)
        if kind == _INTERFACE:
            return self._interface(depth)

        described = self._types.get(kind)
        if described is None:
            raise Malformed(f"type {kind} was not described")
        if described.kind == "struct":
            values = self._struct(described, depth)
            if self._with_zeros and kind >= _FIRST_OWN:
                zeros = {name: _ZEROS.get(field_type) for name, field_type in described.parts}  # gob omits these
                return zeros | values
            return values
        if described.kind == "map":
            key_type, item_type = described.parts
            items = {}
            for _ in range(self.count()):
                key = _hashable(self.value(key_type, depth + 1))
                items[key] = self.value(item_type, depth + 1)
            return items
        if described.kind == "opaque":
            return self.raw()

        (item_type,) = described.parts  # of a slice or an array
        return [self.value(item_type, depth + 1) for _ in range(self.count())]

    def _struct(self, described: _Type, depth: int) -> dict[str, Any]:
        """Return the fields as a dict, without those that are zero, because they are not sent."""
        values: dict[str, Any] = {}
        number = -1
        # Each field begins with the difference from the previous field's number. Zero ends the struct.
        while delta := self.unsigned():
            number += delta
            if number >= len(described.parts):
                raise Malformed(f"{described.name} has no field {number}")
            name, kind = described.parts[number]
            values[name] = self.value(kind, depth + 1)
        return values

    def _interface(self, depth: int) -> Any:
        """Read an interface: the name of its concrete type, any definitions of types, and the value with its size."""
        if not self.text():
            return None  # nil has no type name

        start = self.place
        while (kind := self.signed()) < 0:  # a negative id begins the definition of that type
            self.define(-kind)
            end = self.place
            if end == self.end:
                raise IncompleteValue("a value is cut off after the definition of a type")
            self.unsigned()  # the size of the next part
            self.definitions.append((start, end, self.place))
            start = self.place

        definitions_before = len(self.definitions)
        stop = self.unsigned() + self.place
        if stop > self.end:
            raise Malformed("an interface's value is cut off")
        value = self.top(kind, depth + 1)
        # A definition inside the value splits it into parts, and the size covers only the first.
        if self.place != stop and len(self.definitions) == definitions_before:
            raise Malformed("an interface's value has another size")
        return value

    def define(self, kind: int) -> None:
        """Read the definition of the type with the id ``kind``: a struct in which one field, such as MapT, is set."""
        wire = self.value(_WIRE_TYPE)
        if kind < _FIRST_OWN or len(self._types) >= _MAX_TYPES or len(wire) != 1:
            raise Malformed("no description of a type")

        ((category, body),) = wire.items()
        name = body.get("CommonType", {}).get("Name", "")
        if category == "StructT":
            parts = tuple((field.get("Name", ""), field.get("Id", 0)) for field in body.get("Field", []))
            described = _Type("struct", name, parts)
        elif category == "MapT":
            described = _Type("map", name, (body.get("Key", 0), body.get("Elem", 0)))
        elif category in ("SliceT", "ArrayT"):
            described = _Type("slice", name, (body.get("Elem", 0),))
        else:
            described = _Type("opaque", name, ())

        if self._types.setdefault(kind, described) != described:
            raise Malformed(f"type {kind} is described twice, differently")

    def top(self, kind: int, depth: int = 0) -> Any:
        """Return a top-level value. A zero byte precedes it unless it is a struct."""
        described = self._types.get(kind)
        if (described is None or described.kind != "struct") and self.unsigned():
            raise Malformed("a value that stands alone does not begin with 0")
        return self.value(kind, depth)


_PLAIN: dict[int, Callable[[_Reader], Any]] = {
    _BOOL: lambda reader: bool(reader.unsigned()),
    _INT: _Reader.signed,
    _UINT: _Reader.unsigned,
    _FLOAT: _Reader.floating,
    _BYTES: _Reader.raw,
    _STRING: _Reader.text,
    _COMPLEX: lambda reader: complex(reader.floating(), reader.floating()),
}


def _hashable(key: Any) -> Any:
    return key if isinstance(key, (str, bytes, int, float, bool, complex)) else repr(key)


_COMMON = _Type("struct", "CommonType", (("Name", _STRING), ("Id", _INT)))
_WIRE: dict[int, _Type] = {
    _WIRE_TYPE: _Type(
        "struct",
        "wireType",
        (
            ("ArrayT", 17),
            ("SliceT", 19),
            ("StructT", 20),
            ("MapT", 23),
            ("GobEncoderT", 24),
            ("BinaryMarshalerT", 24),
            ("TextMarshalerT", 24),
        ),
    ),
    17: _Type("struct", "arrayType", (("CommonType", 18), ("Elem", _INT), ("Len", _INT))),
    18: _COMMON,
    19: _Type("struct", "sliceType", (("CommonType", 18), ("Elem", _INT))),
    20: _Type("struct", "structType", (("CommonType", 18), ("Field", 22))),
    21: _Type("struct", "fieldType", (("Name", _STRING), ("Id", _INT))),
    22: _Type("slice", "[]fieldType", (21,)),
    23: _Type("struct", "mapType", (("CommonType", 18), ("Key", _INT), ("Elem", _INT))),
    24: _Type("struct", "gobEncoderType", (("CommonType", 18),)),
}


class GobTypes:
    """The types that a stream has described. ``read`` takes the stream's messages in their order."""

    def __init__(self, *, with_zeros: bool = False) -> None:
        self._types = dict(_WIRE)
        self._with_zeros = with_zeros
        self.inner_definitions: list[tuple[int, int, int]] = []  # of the last value: start, end, where it resumes

    @property
    def known(self) -> bool:
        """Whether the stream has described any type."""
        return len(self._types) > len(_WIRE)

    def read(self, raw: bytes) -> tuple[str, Any] | None:
        """Return the type name and value of a message, or None if it describes a type. Raises Malformed.

        Structs are dicts, by default without the fields that are zero. Slices and arrays are lists, maps are dicts.
        After ``IncompleteValue``, call this again with the next message appended.
        """
        _, offset = gob_uint(raw, 0, len(raw))  # skips the message's length
        reader = _Reader(raw, offset, self._types, with_zeros=self._with_zeros)
        self.inner_definitions = reader.definitions
        kind = reader.signed()
        if kind < 0:  # a negative id begins the definition of that type
            reader.define(-kind)
            if reader.place != reader.end:
                raise Malformed("a type's description has another size")
            return None

        value = reader.top(kind)
        if reader.place != reader.end:
            raise Malformed("a value has another size than its message")
        described = self._types.get(kind)
        return (described.name if described is not None else str(kind), value)


_FIELDS = {"ServiceMethod", "Seq", "Error"}
_JOIN_BYTES = 4096


@dataclass(frozen=True, slots=True)
class NetRpcCall:
    """An argument (``request``) or a reply of ``Service.Method``, with the same ``seq``.

    ``error`` is empty if there was none. ``body`` is a dict of the fields that are not zero.
    """

    method: str
    seq: int
    request: bool
    body: Any
    error: str = ""


_MAX_MESSAGE = 16 << 20
_VALUES_OF_CALL = 2  # its header and its content


def _defines_type(data: bytes | bytearray, start: int, end: int) -> bool:
    """Whether a gob message defines a type. Its id is negative then, and the lowest bit is the sign."""
    _, offset = gob_uint(data, start, end)
    return bool(gob_uint(data, offset, end)[0] & 1)


def _measure_call(data: bytes | bytearray, _progress: UnitProgress) -> int | None:
    """Return the size of the HTTP greeting, or of a call: header, content and type definitions. None if incomplete."""
    if _may_be_greeting(bytes(data[:8])):
        end = data.find(b"\n\n")
        return None if end < 0 else end + 2

    start = 0
    values = 0
    while values < _VALUES_OF_CALL:
        end = gob_message(data, start, _MAX_MESSAGE) if start < len(data) else MORE
        if end == MORE:
            return None
        if not _defines_type(data, start, end):
            values += 1
        start = end
    return start


def _split_call(unit: bytes) -> tuple[bytes, bytes]:
    """Return a call's type definitions and its values. gob defines a type only once, so later calls need them too."""
    if _may_be_greeting(unit[:8]):
        return b"", unit

    definitions: list[bytes] = []
    values: list[bytes] = []
    start = 0
    while start < len(unit):
        end = gob_message(unit, start, _MAX_MESSAGE)
        parts = definitions if _defines_type(unit, start, end) else values
        parts.append(unit[start:end])
        start = end
    return b"".join(definitions), b"".join(values)


class NetRpcTap(CodecTap):
    """One direction of a connection. ``read(call, raw, first, mark)`` gets a ``NetRpcCall``.

    After a hole, decoding continues at the next complete header. A connection whose start was not seen is skipped,
    because its types are unknown.
    """

    max_message = _MAX_MESSAGE
    with_zeros = False  # whether a call's body also has the fields that are zero
    rule_unit = ResumableUnit(_measure_call, _split_call)

    def __init__(self, out: Output, flow: Flow, *, joined: bool) -> None:
        super().__init__(out, flow, joined=joined)
        self._types = GobTypes(with_zeros=self.with_zeros)
        self._unfinished = b""  # a value that continues in the next message
        self._header: tuple[str, dict[str, Any], bytes, int] | None = None  # (type, fields, bytes, packet)
        self._is_at_start = not joined

    def lost(self) -> None:
        self._header = None
        self._unfinished = b""

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the end of the gob message at ``place``, or ``MORE``.

        ``rpc.DialHTTP`` sends an HTTP greeting first.
        """
        if self._is_at_start:
            start = bytes(data[place : place + 8])
            if start in (b"CONNECT ", b"HTTP/1.0") or (len(start) < 8 and _may_be_greeting(start)):
                stop = data.find(b"\n\n", place)
                if stop < 0 and len(data) - place > _JOIN_BYTES:
                    raise Malformed("no greeting of net/rpc")
                return stop + 2 if stop >= 0 else MORE
        return gob_message(data, place, self.max_message)

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the first offset at which a header can be read, or -1."""
        if not self._types.known:
            return -1
        for offset in range(place, min(len(data), place + _JOIN_BYTES)):
            try:
                stop = gob_message(data, offset, self.max_message)
                decoded = self._types.read(bytes(data[offset:stop])) if stop > 0 else None
            except (Malformed, AttributeError, TypeError):
                continue
            if decoded is not None:
                name, value = decoded
                if name in ("Request", "Response") and _is_header(value):
                    return offset
        return -1

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """Handle one gob message: a type definition, a header, or the content that completes a call.

        ``first`` and ``mark`` are its first and last packet. Returns 0, because no bytes follow that need skipping.
        """
        if self._is_at_start:
            self._is_at_start = False
            if raw.endswith(b"\n\n") and _may_be_greeting(raw[:8]):
                return 0

        raw = self._unfinished + raw
        self._unfinished = b""
        try:
            decoded = self._types.read(raw)
        except IncompleteValue:
            if len(raw) > self.max_message:
                raise
            self._unfinished = raw
            return 0
        except (AttributeError, TypeError, KeyError) as error:
            raise Malformed(f"not understood: {error}") from error
        if decoded is None:
            return 0  # a type definition

        name, value = decoded
        if self._header is None:
            if name not in ("Request", "Response") or not _is_header(value):
                raise Malformed("no header of net/rpc")
            self._header = (name, value, raw, first)
            return 0

        kind, header, raw_header, header_packet = self._header
        self._header = None
        call = NetRpcCall(
            method=header.get("ServiceMethod", ""),
            seq=header.get("Seq", 0),
            request=kind == "Request",
            body=value,
            error=header.get("Error", ""),
        )
        try:
            self.read(call, raw_header + raw, header_packet, mark)
        except CONTENT_ERRORS as error:
            raise Malformed(f"not understood: {error}") from error
        return 0


def _may_be_greeting(start: bytes) -> bool:
    return bool(start) and (b"CONNECT ".startswith(start) or b"HTTP/1.0".startswith(start))


def _is_header(value: Any) -> bool:
    return isinstance(value, dict) and "ServiceMethod" in value and set(value) <= _FIELDS
