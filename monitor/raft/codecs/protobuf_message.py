"""Reads a message of protobuf at once (``protobuf`` reads it field by field).

This file is also compiled where that can be done, with the types in ``_protobuf_message.pxd``: a fifth of the time.
"""

from __future__ import annotations

from typing import Any

from raftmon.monitor.raft.codecs.protobuf import Malformed, fields, read_varint
from raftmon.setup.speedups.loader import fastest


def message_in_python(data: bytes) -> dict[int, list[Any]]:
    """Return the values of each field of a message, in order. Raises Malformed as ``fields`` does."""
    values: dict[int, list[Any]] = {}
    offset = 0
    stop = len(data)
    while offset < stop:
        # The lowest 3 bits of a tag are the wire type, and the others the field's number.
        tag = data[offset]
        if tag < 0x80 and tag & 7 == 2 and tag > 7 and offset + 1 < stop and data[offset + 1] < 0x80:
            # Bytes whose tag and length have one byte each.
            start = offset + 2
            offset = start + data[offset + 1]
            if offset > stop:
                raise Malformed(f"field {tag >> 3} of {offset - start} bytes does not fit in {stop - start}")
            value: int | bytes = data[start:offset]
        elif tag < 0x80 and tag & 7 == 0 and tag > 7:
            # A varint, inlined for up to 63 bits, which fit into the compiled version's integers.
            number = shift = 0
            offset += 1
            byte = 0x80
            while offset < stop and shift <= 56 and byte >= 0x80:
                byte = data[offset]
                number |= (byte & 0x7F) << shift
                shift += 7
                offset += 1
            if byte < 0x80:
                value = number
            else:
                offset -= shift // 7
                value, offset = read_varint(data, offset, stop)
        else:
            # Anything else is rare, so the general reader takes the rest of the message.
            for field_number, value in fields(data, offset, stop):
                values.setdefault(field_number, []).append(value)
            return values

        if tag >> 3 in values:
            values[tag >> 3].append(value)
        else:
            values[tag >> 3] = [value]
    return values


message = fastest(message_in_python)
