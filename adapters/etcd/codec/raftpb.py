"""Decodes and encodes raftpb.Message and raftpb.Entry of etcd 3.4 to 3.7 (raft/raftpb/raft.proto).

Up to 3.5, every scalar is written. 3.6 adds ``vote`` at the end. 3.7 omits fields that are not set. The order is always
the same, so one regular expression matches all versions. Messages that it does not match are decoded field by field.

This file is also compiled where that can be done, with the types in ``_raftpb.pxd``.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable

from msgspec import Struct

from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.monitor.raft.codecs.protobuf import VARINT, Malformed, Varints, fields, read_varint, write_fields
from raftmon.monitor.raft.message import Entry

_NO_SNAPSHOT = (
    rb"(?:\x4a\x08\x12\x06\x0a\x00\x10\x00\x18\x00|\x4a\x0a\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00"
    rb"|\x4a\x0c\x0a\x00\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00)?"
)
_EMPTY_SNAPSHOT = b"\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00"
_HEAD_TAGS = (rb"\x10", rb"\x18", rb"\x20", rb"\x28", rb"\x30")  # to, from, term, log_term, index
_HEAD_PATTERN = rb"(?:\x08([\x00-\x7f]))?" + b"".join(rb"(?:%b%b)?" % (tag, VARINT) for tag in _HEAD_TAGS)
_TAIL_PATTERN = (
    rb"(?:\x40" + VARINT + rb")?" + _NO_SNAPSHOT + rb"(?:\x50([\x00\x01]))?(?:\x58" + VARINT + rb")?"
    rb"(?:\x62" + VARINT + rb"|\x68" + VARINT + rb")?"
)
_WHOLE = re.compile(_HEAD_PATTERN + _TAIL_PATTERN, re.DOTALL).match
_TAIL = re.compile(_TAIL_PATTERN, re.DOTALL).match
_VOTE = re.compile(rb"\x68" + VARINT, re.DOTALL).fullmatch
_ENTRY = re.compile(
    rb"(?:\x08([\x00-\x02]))?(?:\x10" + VARINT + rb")?(?:\x18" + VARINT + rb")?(?:\x22" + VARINT + rb")?", re.DOTALL
).match
_ENTRIES_TAG = 0x3A
_MSG_APP = b"\x03"
_varint_values = Varints()
_REPEAT_BYTES = (2048, 1 << 20)
_recent_entries: deque[tuple[bytes, tuple[Entry, ...]]] = deque(maxlen=8)
"""The entries of large messages, as (bytes, decoded)."""

# The numbers of the fields in raft.proto
_TYPE, _TO, _FROM, _TERM, _LOG_TERM, _INDEX, _ENTRIES = range(1, 8)
_COMMIT, _SNAPSHOT, _REJECT, _REJECT_HINT, _CONTEXT, _VOTE_FIELD, _RESPONSES = range(8, 15)
_ENTRY_TYPE, _ENTRY_TERM, _ENTRY_INDEX, _ENTRY_DATA = range(1, 5)
_SNAPSHOT_METADATA = 2
_METADATA_CONF_STATE, _METADATA_INDEX, _METADATA_TERM = range(1, 4)
_CONF_STATE_VOTERS = 1
_LAST_ENTRY_TYPE = 2  # EntryConfChangeV2


class WireMessage(Struct, gc=False):
    """One raftpb.Message. ``unknown_bytes`` counts the bytes of unknown fields."""

    type: int
    to: int
    sender: int
    term: int
    log_term: int
    index: int
    entries: tuple[Entry, ...]
    commit: int
    reject: bool
    reject_hint: int
    context: bytes
    snapshot: tuple[int, int, tuple[int, ...]] | None = None
    unknown_bytes: int = 0


def read_entry(data: bytes, place: int, end: int) -> Entry:
    """Decode the raftpb.Entry in ``data[place:end]``. Raises Malformed."""
    # The fast path is a regular expression for the usual order of the fields.
    match = _ENTRY(data, place, end)
    if match is not None:
        kind, term, index, size = match.groups()
        start = match.end()
        if start + _varint_values[size] == end:
            return Entry(
                _varint_values[term], _varint_values[index], data[start:end], kind[0] if kind else 0, read_entry_data
            )

    # The slow path takes the fields in any order.
    scalars = {_ENTRY_TYPE: 0, _ENTRY_TERM: 0, _ENTRY_INDEX: 0}
    body = b""
    for number, value in fields(data, place, end):
        if number == _ENTRY_DATA and isinstance(value, bytes):
            body = value
        elif number in scalars and isinstance(value, int):
            scalars[number] = value
        else:
            raise Malformed(f"an entry has no field {number} of this type")

    entry_type, entry_term, entry_index = scalars.values()
    if entry_type > _LAST_ENTRY_TYPE:
        raise Malformed(f"an entry has no type {entry_type}")
    return Entry(entry_term, entry_index, body, entry_type, read_entry_data)


def read_message(data: bytes, place: int, end: int) -> WireMessage:
    """Decode the raftpb.Message in ``data[place:end]``. Raises Malformed."""
    entries: tuple[Entry, ...] = ()
    # One regular expression decodes the usual layout much faster than a loop over the fields.
    match = _WHOLE(data, place, end)
    if match is None:
        return _read_field_by_field(data, place, end)

    groups = match.groups()
    stop = match.end()
    # Entries follow the first six fields. The other fields are matched again after them.
    if stop < end and data[stop] == _ENTRIES_TAG and not any(groups[6:]):
        entries, stop = _read_entries(data, stop, end, may_repeat=groups[0] == _MSG_APP)
        if (tail := _TAIL(data, stop, end)) is not None:
            groups = (*groups[:6], *tail.groups())
            stop = tail.end()

    kind, to, sender, term, log_term, index, commit, reject, hint, context_size, _vote = groups
    context = _read_context(data, stop, end, context_size)
    if context is None:
        return _read_field_by_field(data, place, end)
    return WireMessage(
        kind[0] if kind else 0,
        _varint_values[to],
        _varint_values[sender],
        _varint_values[term],
        _varint_values[log_term],
        _varint_values[index],
        entries,
        _varint_values[commit],
        reject == b"\x01",
        _varint_values[hint],
        context,
    )


def _read_context(data: bytes, offset: int, end: int, size: bytes | None) -> bytes | None:
    """Return a message's context, or None if anything but a vote lies between it and ``end``.

    ``size`` (of the context at ``offset``) is a varint that was matched already, or None if absent.
    """
    if size is None:
        return b"" if offset == end else None

    stop = offset + _varint_values[size]
    is_last = stop == end or (stop < end and _VOTE(data, stop, end) is not None)
    return data[offset:stop] if is_last else None


def _read_entries(data: bytes, start: int, end: int, *, may_repeat: bool) -> tuple[tuple[Entry, ...], int]:
    """Return the entries that begin at ``start``, and their end offset.

    After a partition, etcd 3.4 may send the same thousand entries a thousand times. Then the same objects are returned,
    so that callers can detect the repetition.
    """
    min_bytes, max_bytes = _REPEAT_BYTES
    offset = start
    decoded = []
    if may_repeat and end - start > min_bytes:
        # Reuse the longest recent list of entries with which this one begins.
        for encoded, entries in _recent_entries:
            stop = start + len(encoded)
            if offset < stop < end and data.startswith(encoded, start):
                if data[stop] != _ENTRIES_TAG:
                    return entries, stop
                # The message has these entries, and some more.
                offset = stop
                decoded = list(entries)

    while offset < end and data[offset] == _ENTRIES_TAG:
        size, offset = read_varint(data, offset + 1, end)
        if offset + size > end:
            raise Malformed("an entry does not fit in its message")
        decoded.append(read_entry(data, offset, offset + size))
        offset += size

    entries = tuple(decoded)
    if may_repeat and min_bytes < offset - start < max_bytes:
        _recent_entries.append((data[start:offset], entries))
    return entries, offset


_SCALARS = (_TYPE, _TO, _FROM, _TERM, _LOG_TERM, _INDEX, _COMMIT, _REJECT, _REJECT_HINT, _VOTE_FIELD)


def _read_field_by_field(data: bytes, offset: int, end: int) -> WireMessage:
    """Decode a raftpb.Message whose fields are in any order. Raises Malformed."""
    scalars = dict.fromkeys(_SCALARS, 0)
    entries: list[Entry] = []
    snapshot = None
    context = b""
    unknown_bytes = 0

    for number, value in fields(data, offset, end):
        if number in _SCALARS and isinstance(value, int):
            scalars[number] = value
        elif number == _ENTRIES and isinstance(value, bytes):
            entries.append(read_entry(value, 0, len(value)))
        elif number == _SNAPSHOT and isinstance(value, bytes):
            snapshot = _read_snapshot(value)
        elif number == _CONTEXT and isinstance(value, bytes):
            context = value
        elif number in _SCALARS or number in (_ENTRIES, _SNAPSHOT, _CONTEXT):
            raise Malformed(f"field {number} has the wrong wire type")
        elif number != _RESPONSES:  # those to a local append (3.6) are known, but not needed
            unknown_bytes += len(value) if isinstance(value, bytes) else 1

    kind, to, sender, term, log_term, index, commit, reject, hint, _vote = scalars.values()
    return WireMessage(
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
        unknown_bytes,
    )


def _read_snapshot(data: bytes) -> tuple[int, int, tuple[int, ...]] | None:
    """Return (index, term, voters) of a raftpb.Snapshot, or None if it is empty."""
    for number, value in fields(data):
        if number == _SNAPSHOT_METADATA and isinstance(value, bytes):
            index = term = 0
            voters: list[int] = []
            for inner, item in fields(value):
                if inner == _METADATA_CONF_STATE and isinstance(item, bytes):
                    voters = [node for key, node in fields(item) if key == _CONF_STATE_VOTERS and isinstance(node, int)]
                elif inner == _METADATA_INDEX and isinstance(item, int):
                    index = item
                elif inner == _METADATA_TERM and isinstance(item, int):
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
    message: list[tuple[int, int | bytes]] = [
        (_TYPE, kind),
        (_TO, receiver),
        (_FROM, sender),
        (_TERM, term),
        (_LOG_TERM, log_term),
        (_INDEX, index),
    ]
    message += [(_ENTRIES, _encode_entry(entry)) for entry in entries]
    message += [(_COMMIT, commit), (_SNAPSHOT, _EMPTY_SNAPSHOT), (_REJECT, int(reject)), (_REJECT_HINT, hint)]
    if context:
        message.append((_CONTEXT, context))
    return write_fields(message)


def _encode_entry(entry: Entry) -> bytes:
    entry_fields: list[tuple[int, int | bytes]] = [
        (_ENTRY_TYPE, entry.type),
        (_ENTRY_TERM, entry.term),
        (_ENTRY_INDEX, entry.index),
    ]
    if entry.data:
        entry_fields.append((_ENTRY_DATA, entry.data))
    return write_fields(entry_fields)
