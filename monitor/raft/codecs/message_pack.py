"""Reads MessagePack values from a stream with the ``msgpack`` library.

Texts are returned as bytes, because the format of before 2013, which hashicorp/raft writes, does not distinguish them
from byte strings. An extension is returned as bytes too: its type, then its data.
"""

from __future__ import annotations

import re
from typing import Any

import msgpack

from raftmon.monitor.raft.codecs.framing import MORE
from raftmon.monitor.raft.codecs.protobuf import Malformed

_CHUNK_BYTES = 16 << 10
_MAX_VALUE_BYTES = 1 << 30
_TIMESTAMP_TYPE = -1
_TIMESTAMP_HEADER = re.compile(rb"\xff(?<=[\xd6\xd7\x04\x08\x0c]\xff)")
"""The type of a timestamp, after the byte that gives one of its three sizes. Other bytes may look the same."""
_ERRORS = (ValueError, RecursionError, msgpack.UnpackException)


class MsgpackEnd:
    """Finds the end of ``values`` values that follow ``skip`` other bytes.

    Call ``feed`` again when the buffer has grown. No byte is read twice.
    """

    __slots__ = ("_fed", "_remaining", "_skip", "_unpacker")

    def __init__(self, skip: int = 0, values: int = 1) -> None:
        self._skip = skip
        self._fed = 0
        self._remaining = values
        self._unpacker = msgpack.Unpacker(read_size=_CHUNK_BYTES, max_buffer_size=_MAX_VALUE_BYTES)

    def feed(self, data: bytes | bytearray, place: int) -> int:
        """Return the offset after the message at ``place``, or ``MORE`` if it is unfinished. Raises Malformed."""
        start = place + self._skip
        while self._remaining:
            # The library copies what it is fed, and many more messages may follow this one.
            offset = start + self._fed
            chunk = data[offset : offset + _CHUNK_BYTES]
            if not chunk:
                return MORE
            self._skip_values(chunk)

        size: int = self._unpacker.tell()
        return start + size

    def _skip_values(self, chunk: bytes | bytearray) -> None:
        """Feed a chunk to the unpacker, and skip the remaining values as far as they are complete."""
        self._fed += len(chunk)
        try:
            self._unpacker.feed(chunk)
            while self._remaining:
                self._unpacker.skip()
                self._remaining -= 1
        except msgpack.OutOfData:
            return
        except _ERRORS as error:
            raise Malformed(f"invalid MessagePack: {error!r}") from None


def load(data: bytes, at: int = 0) -> tuple[Any, int]:
    """Return the value at ``at`` and the offset after it. Maps are dicts with bytes as keys. Raises Malformed."""
    # The end is found first, because the library allocates a list by its stated length, which may be damaged.
    end = MsgpackEnd().feed(data, at)
    if end == MORE:
        raise Malformed("MessagePack that ends early")

    try:
        value = msgpack.unpackb(data[at:end], raw=True, strict_map_key=True, ext_hook=_join_extension)
        if _TIMESTAMP_HEADER.search(data, at, end):
            value = _replace_timestamps(value)
    except _ERRORS as error:
        raise Malformed(f"invalid MessagePack: {error!r}") from None
    return value, end


def _join_extension(extension_type: int, data: bytes) -> bytes:
    return extension_type.to_bytes(signed=True) + data


def _replace_timestamps(value: Any) -> Any:
    """Return the value with its timestamps as bytes. The library does not pass this extension to ``ext_hook``."""
    if isinstance(value, msgpack.Timestamp):
        return _join_extension(_TIMESTAMP_TYPE, value.to_bytes())
    if isinstance(value, list):
        return [_replace_timestamps(item) for item in value]
    if isinstance(value, dict):
        return {key: _replace_timestamps(item) for key, item in value.items()}
    return value
