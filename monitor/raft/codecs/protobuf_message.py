"""Reads a message of protobuf at once (``protobuf`` reads it field by field).

This file is also compiled where that can be done, with the types in ``_protobuf_message.pxd``: a fifth of the time.
"""

from __future__ import annotations

from typing import Any

from raftmon.monitor.raft.codecs.protobuf import Malformed, fields, read_varint
from raftmon.setup.speedups.loader import fastest


def message_in_python(data: bytes) -> dict[int, list[Any]]:
    """Return the values of each field of a message, in order. Raises Malformed as ``fields`` does."""
    found: dict[int, list[Any]] = {}
    place, stop = 0, len(data)
    while place < stop:
        tag = data[place]
        if tag < 0x80 and tag & 7 == 2 and tag > 7 and place + 1 < stop and data[place + 1] < 0x80:
            start = place + 2
            place = start + data[place + 1]
            if place > stop:
                raise Malformed(f"field {tag >> 3} of {place - start} bytes does not fit in {stop - start}")
            value: int | bytes = data[start:place]
        elif tag < 0x80 and tag & 7 == 0 and tag > 7:
            number = shift = 0
            place += 1
            byte = 0x80
            while place < stop and shift <= 56 and byte >= 0x80:
                byte = data[place]
                number |= (byte & 0x7F) << shift
                shift += 7
                place += 1
            if byte < 0x80:
                value = number
            else:
                place -= shift // 7
                value, place = read_varint(data, place, stop)
        else:
            for more, value in fields(data, place, stop):
                found.setdefault(more, []).append(value)
            return found
        if tag >> 3 in found:
            found[tag >> 3].append(value)
        else:
            found[tag >> 3] = [value]
    return found


message = fastest(message_in_python)
