"""Decodes and encodes raftpb.Message and raftpb.Entry of etcd 3.4 to 3.7 (raft/raftpb/raft.proto).

Up to 3.5, every scalar is written. 3.6 adds ``vote`` at the end. 3.7 omits fields that are not set. The order is always
the same, so one regular expression matches all versions. Messages that it does not match are decoded field by field.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.monitor.raft.codecs.protobuf import VARINT, Malformed, Varints, fields, read_varint, write_varint
from raftmon.monitor.raft.message import Entry

_NO_SNAPSHOT = (
    rb"(?:\x4a\x08\x12\x06\x0a\x00\x10\x00\x18\x00|\x4a\x0a\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00"
    rb"|\x4a\x0c\x0a\x00\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00)?"
)
_HEAD_TAGS = (rb"\x10", rb"\x18", rb"\x20", rb"\x28", rb"\x30")  # to, from, term, log_term, index
_HEAD_PATTERN = rb"(?:\x08([\x00-\x7f]))?" + b"".join(rb"(?:%b%b)?" % (tag, VARINT) for tag in _HEAD_TAGS)
_TAIL_PATTERN = (
    rb"(?:\x40" + VARINT + rb")?" + _NO_SNAPSHOT + rb"(?:\x50([\x00\x01]))?(?:\x58" + VARINT + rb")?"
    rb"(?:\x62" + VARINT + rb"|\x68" + VARINT + rb")?"
)
_WHOLE = re.compile(_HEAD_PATTERN + _TAIL_PATTERN, re.DOTALL).match
_TAIL = re.compile(_TAIL_PATTERN, re.DOTALL).match
_VOTE = re.compile(rb"\x68" + VARINT, re.DOTALL).match
_ENTRY = re.compile(
    rb"(?:\x08([\x00-\x02]))?(?:\x10" + VARINT + rb")?(?:\x18" + VARINT + rb")?(?:\x22" + VARINT + rb")?", re.DOTALL
).match
_number = Varints()
_REPEAT_BYTES = (2048, 1 << 20)
_recent: deque[tuple[bytes, tuple[Entry, ...]]] = deque(maxlen=8)  # the entries of large messages, as (bytes, decoded)


class Message(NamedTuple):
    """One raftpb.Message. ``unknown_bytes`` counts the bytes of unknown fields."""

    type: int
    to: int
    sender: int
    term: int
    log_term: int
    index: int  # type: ignore[assignment]
    entries: tuple[Entry, ...]
    commit: int
    reject: bool
    reject_hint: int
    context: bytes
    snapshot: tuple[int, int, tuple[int, ...]] | None = None
    vote: int = 0
    unknown_bytes: int = 0


def read_entry(data: bytes, place: int, end: int) -> Entry:
    """Decode the raftpb.Entry in ``data[place:end]``. Raises Malformed."""
    match = _ENTRY(data, place, end)
    if match is not None:
        kind, term, index, size = match.groups()
        start = match.end()
        if start + _number[size] == end:
            return Entry(_number[term], _number[index], data[start:end], kind[0] if kind else 0, read_entry_data)
    numbers = [0, 0, 0, 0]
    body = b""
    for number, value in fields(data, place, end):
        if number == 4 and isinstance(value, bytes):
            body = value
        elif number in (1, 2, 3) and isinstance(value, int):
            numbers[number] = value
        else:
            raise Malformed(f"an entry has no field {number} of this type")
    if numbers[1] > 2:
        raise Malformed(f"an entry has no type {numbers[1]}")
    return Entry(numbers[2], numbers[3], body, numbers[1], read_entry_data)


def read_message(data: bytes, place: int, end: int) -> Message:
    """Decode the raftpb.Message in ``data[place:end]``. Raises Malformed."""
    entries: tuple[Entry, ...] = ()
    found = _WHOLE(data, place, end)
    if found is None:
        return _by_field(data, place, end)
    groups, stop = found.groups(), found.end()
    if stop < end and data[stop] == 0x3A and not any(groups[6:]):
        entries, stop = _entries(data, stop, end, may_repeat=groups[0] == b"\x03")
        if (tail := _TAIL(data, stop, end)) is not None:
            groups, stop = (*groups[:6], *tail.groups()), tail.end()
    kind, to, sender, term, log_term, index, commit, reject, hint, size, vote = groups
    rest = _context(data, stop, end, size, vote)
    if rest is None:
        return _by_field(data, place, end)
    return Message(
        kind[0] if kind else 0,
        _number[to],
        _number[sender],
        _number[term],
        _number[log_term],
        _number[index],
        entries,
        _number[commit],
        reject == b"\x01",
        _number[hint],
        rest[0],
        vote=rest[1],
    )


def _context(data: bytes, place: int, end: int, size: bytes | None, vote: bytes | None) -> tuple[bytes, int] | None:
    """Return the context of ``size`` bytes at ``place``, and the vote that may follow. None if more follows."""
    if size is None:
        return (b"", _number[vote]) if place == end else None
    stop = place + _number[size]
    if stop < end and (match := _VOTE(data, stop, end)) is not None and match.end() == end:
        return data[place:stop], _number[match.group(1)]
    return (data[place:stop], 0) if stop == end else None


def _entries(data: bytes, start: int, end: int, *, may_repeat: bool) -> tuple[tuple[Entry, ...], int]:
    """Return the entries that begin at ``start``, and their end offset.

    After a partition, etcd 3.4 may send the same thousand entries a thousand times. Then the same objects are returned,
    so that callers can detect the repetition.
    """
    least, most = _REPEAT_BYTES
    place, found = start, []
    if may_repeat and end - start > least:
        for known, entries in _recent:
            stop = start + len(known)
            if place < stop < end and data.startswith(known, start):
                if data[stop] != 0x3A:
                    return entries, stop
                place, found = stop, list(entries)  # these entries, and some more
    while place < end and data[place] == 0x3A:
        size, place = read_varint(data, place + 1, end)
        if place + size > end:
            raise Malformed("an entry does not fit in its message")
        found.append(read_entry(data, place, place + size))
        place += size
    entries = tuple(found)
    if may_repeat and least < place - start < most:
        _recent.append((data[start:place], entries))
    return entries, place


_SCALARS = (1, 2, 3, 4, 5, 6, 8, 10, 11, 13)


def _by_field(data: bytes, place: int, end: int) -> Message:
    numbers = dict.fromkeys(_SCALARS, 0)
    entries: list[Entry] = []
    snapshot = None
    context = b""
    unknown = 0
    for number, value in fields(data, place, end):
        if number in _SCALARS and isinstance(value, int):
            numbers[number] = value
        elif number == 7 and isinstance(value, bytes):
            entries.append(read_entry(value, 0, len(value)))
        elif number == 9 and isinstance(value, bytes):
            snapshot = _snapshot(value)
        elif number == 12 and isinstance(value, bytes):
            context = value
        elif number in _SCALARS or number in (7, 9, 12):
            raise Malformed(f"field {number} has the wrong wire type")
        elif number != 14:  # 14 is the response to a local append (3.6), which is not needed to decode the message
            unknown += len(value) if isinstance(value, bytes) else 1
    kind, to, sender, term, log_term, index, commit, reject, hint, vote = numbers.values()
    return Message(
        kind,
        to,
        sender,
        term,
        log_term,
        index,
        tuple(entries),
        commit,
        bool(reject),
        hint,
        context,
        snapshot,
        vote,
        unknown,
    )


def _snapshot(data: bytes) -> tuple[int, int, tuple[int, ...]] | None:
    for number, value in fields(data):
        if number == 2 and isinstance(value, bytes):
            index = term = 0
            voters: list[int] = []
            for inner, item in fields(value):
                if inner == 1 and isinstance(item, bytes):
                    voters = [node for key, node in fields(item) if key == 1 and isinstance(node, int)]
                elif inner == 2 and isinstance(item, int):
                    index = item
                elif inner == 3 and isinstance(item, int):
                    term = item
            return (index, term, tuple(voters)) if index else None
    return None


def encode_message(
    kind: int,
    sender: int,
    receiver: int,
    *,
    term: int = 0,
    log_term: int = 0,
    index: int = 0,
    commit: int = 0,
    reject: bool = False,
    hint: int = 0,
    context: bytes = b"",
    entries: Iterable[Entry] = (),
) -> bytes:
    """Encode a raftpb.Message as in etcd 3.4. Later versions can decode it."""
    numbers = (kind, receiver, sender, term, log_term, index)
    out = b"".join(bytes([number << 3]) + write_varint(value) for number, value in enumerate(numbers, 1))
    empty = b"\x4a\x0a\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00"
    for entry in entries:
        body = b"\x08" + write_varint(entry.type) + b"\x10" + write_varint(entry.term)
        body += b"\x18" + write_varint(entry.index) + (b"\x22" + _sized(entry.data) if entry.data else b"")
        out += b"\x3a" + _sized(body)
    out += b"\x40" + write_varint(commit) + empty + b"\x50" + bytes([reject]) + b"\x58" + write_varint(hint)
    return out + (b"\x62" + _sized(context) if context else b"")


def _sized(data: bytes) -> bytes:
    return write_varint(len(data)) + data
