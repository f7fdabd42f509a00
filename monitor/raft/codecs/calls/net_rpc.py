"""Takes single calls and replies out of the connections of Go's net/rpc.

net/rpc has no timeouts, so the caller of a dropped message gets a reply with an error.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from raftmon.monitor.raft.codecs.call_editor import CallEditor, CallFailure, Piece
from raftmon.monitor.raft.codecs.framings import UnitProgress
from raftmon.monitor.raft.codecs.net_rpc import GobTypes, IncompleteValue, NetRpcTap, gob_message, gob_uint
from raftmon.monitor.raft.codecs.protobuf import Malformed

_GREETINGS = (b"CONNECT ", b"HTTP/1.0")
_GREETING_LANE = -1
_VALUES_OF_CALL = 2  # its header and its content
_OWN_TYPE = 30_000  # a program numbers its types from 64
_UINT_TYPE = 3
_STRING_TYPE = 6


def _encode_uint(value: int) -> bytes:
    if value < 0x80:
        return bytes((value,))
    size = (value.bit_length() + 7) // 8
    return bytes((0x100 - size,)) + value.to_bytes(size, "big")


def _prefix_length(content: bytes) -> bytes:
    return _encode_uint(len(content)) + content


def _encode_name_and_type(name: bytes, type_id: int) -> bytes:
    return b"\1" + _prefix_length(name) + b"\1" + _encode_uint(2 * type_id) + b"\0"


# The server may not have defined its type Response yet. gob matches fields by name, so this one serves as well.
_RESPONSE_FIELDS = b"\1\2" + _encode_name_and_type(b"Seq", _UINT_TYPE) + _encode_name_and_type(b"Error", _STRING_TYPE)
_RESPONSE_TYPE = _prefix_length(
    _encode_uint(2 * _OWN_TYPE - 1)
    + b"\3\1"
    + _encode_name_and_type(b"Response", _OWN_TYPE)
    + _RESPONSE_FIELDS
    + b"\0\0"
)
_EMPTY_BODY = _prefix_length(_encode_uint(2 * _OWN_TYPE) + b"\0")


@dataclass(slots=True)
class _Call:
    """The part of a unit that was read. The current value begins at ``start``, and the next message at ``end``."""

    start: int = 0
    end: int = 0
    header: Any = None
    definitions: list[bytes] = field(default_factory=list)
    values: list[bytes] = field(default_factory=list)


class NetRpcEditor(CallEditor):
    """The lanes are the sequence numbers of the calls. Definitions of types always pass."""

    def __init__(self) -> None:
        self._types = (GobTypes(), GobTypes())
        self._calls = [_Call(), _Call()]
        self._has_defined_response = False

    def measure(self, forth: bool, data: bytearray, progress: UnitProgress) -> int | None:
        """Return the size of the HTTP greeting, or of a call's header and content. None if more bytes are needed."""
        if data.startswith(_GREETINGS):
            end = data.find(b"\n\n")
            return None if end < 0 else end + 2

        call = self._calls[forth]
        while len(call.values) < _VALUES_OF_CALL:
            end = gob_message(data, call.end, NetRpcTap.max_message)
            if end < 0:
                return None
            call.end = end
            self._read(call, self._types[forth], bytes(data[call.start : end]))
        return call.end

    @staticmethod
    def _read(call: _Call, types: GobTypes, raw: bytes) -> None:
        """Add the gob message ``raw`` to the call's type definitions or to its values.

        The first value is the header.
        """
        try:
            value = types.read(raw)
        except IncompleteValue:
            return  # it is read again together with the next message
        call.start = call.end
        if value is None:
            call.definitions.append(raw)
            return

        # Definitions inside the value become messages of their own.
        _, offset = gob_uint(raw, 0, len(raw))  # skips the message's length
        parts = []
        for start, end, resumes in types.inner_definitions:
            call.definitions.append(_prefix_length(raw[start:end]))
            parts.append(raw[offset:start])
            offset = resumes
        if not call.values:
            _type_name, call.header = value
        call.values.append(_prefix_length(b"".join(parts) + raw[offset:]))

    def detach(self, forth: bool, unit: bytes, *, editable: bool, is_message: bool) -> Piece:
        """Return the call that ``measure`` has read. Its type definitions always pass, because later calls use them."""
        if unit.startswith(_GREETINGS):
            return Piece(unit, _GREETING_LANE)

        call = self._calls[forth]
        self._calls[forth] = _Call()
        if not isinstance(call.header, dict):
            raise Malformed("no header of net/rpc")
        return Piece(b"".join(call.values), call.header.get("Seq", 0), shared=b"".join(call.definitions))

    def fail(self, piece: Piece) -> CallFailure:
        definition = b"" if self._has_defined_response else _RESPONSE_TYPE
        self._has_defined_response = True
        # Seq and Error. In gob, each field follows the difference of its number (1), and 0 ends the struct.
        fields = b"\1" + _encode_uint(piece.lane) + b"\1" + _prefix_length(b"raftmon dropped the message") + b"\0"
        return CallFailure(to_caller=definition + _prefix_length(_encode_uint(2 * _OWN_TYPE) + fields) + _EMPTY_BODY)
