"""Codec for the TCP transport of Dragonboat 4 (internal/transport/tcp.go and raftpb in github.com/lni/dragonboat).

A connection carries frames in one direction. A frame is a header of 20 bytes and a protobuf message: either a batch of
Raft messages, which may be of different groups (shards), or one chunk of a snapshot. The header has a checksum of
itself, so a stream can be joined at any frame. Two zero bytes announce and confirm the end of a connection.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections.abc import Mapping
from typing import Any

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.framing import MORE, pairs
from raftmon.monitor.raft.codecs.framings import CodecTap
from raftmon.monitor.raft.codecs.protobuf import Malformed, fields, read_varint, write_fields
from raftmon.monitor.raft.message import LEADER_KINDS, NO_EFFECT, Entry, LoggedOperation
from raftmon.monitor.raft.variant import Variant

_MAGIC = b"\xae\x7d"
_GOODBYE = b"\0\0"
_HEADER = struct.Struct(">2sHQII")  # magic, method, size of the payload, checksum of the header, and of the payload
_BATCH = 100
_CHUNK = 200
_MAX_LEADERS = 100_000

_KINDS = {
    4: "MsgAppResp",  # NoOP, which tells a leader or a candidate of a later term. It is read as a rejection
    7: "MsgProp",
    12: "MsgApp",
    13: "MsgAppResp",
    14: "MsgVote",
    15: "MsgVoteResp",
    17: "MsgHeartbeat",
    18: "MsgHeartbeatResp",
    19: "MsgReadIndex",
    20: "MsgReadIndexResp",
    23: "MsgTransferLeader",
    24: "MsgTimeoutNow",
    26: "MsgPreVote",
    27: "MsgPreVoteResp",
}
"""By their type. The others, such as Quiesce and RateLimit, are not Raft."""
_LATER_TERM = 4
_KINDS_OF_READS = ("MsgHeartbeat", "MsgHeartbeatResp", "MsgReadIndex", "MsgReadIndexResp")

# The numbers of the fields of a MessageBatch, a Message and a Chunk.
_MESSAGES, _SENDER_ADDRESS = 1, 3
_TYPE, _FROM, _SHARD, _TERM, _LOG_TERM, _LOG_INDEX = 1, 3, 4, 5, 6, 7
_COMMIT, _REJECT, _HINT, _ENTRIES, _HINT_HIGH = 8, 9, 10, 11, 13
_CHUNK_SHARD, _CHUNK_FROM, _CHUNK_NUMBER, _CHUNK_COUNT, _CHUNK_INDEX, _CHUNK_TERM = 1, 3, 4, 6, 8, 9
_LAST_OF_STREAM = (1 << 64) - 1  # as the count of chunks, if the snapshot's size was not known

# An entry is not protobuf. Each of its fields is a tag of one byte and a value, and is left out if it is zero.
_ENTRY_TERM, _ENTRY_INDEX, _ENTRY_TYPE, _ENTRY_COMMAND, _ENTRY_END = 0, 1, 2, 7, 0x7F
_IS_FIXED_SIZE = 0x80  # in a tag: eight bytes follow, and not a varint
_APPLICATION, _CONFIG_CHANGE, _ENCODED, _METADATA = range(4)
_COMPRESSION_BITS = 0x0E  # in the first byte of an encoded command
_CHANGES = {0: "add", 1: "remove", 2: "add non-voting", 3: "add witness"}


def _has_header(data: bytes | bytearray, place: int) -> bool:
    if len(data) - place < _HEADER.size:
        return False
    magic, method, size, checksum, payload_checksum = _HEADER.unpack_from(data, place)
    return magic == _MAGIC and method in (_BATCH, _CHUNK) and checksum == _sum_header(method, size, payload_checksum)


def _sum_header(method: int, size: int, payload_checksum: int) -> int:
    return zlib.crc32(_HEADER.pack(_MAGIC, method, size, 0, payload_checksum)[len(_MAGIC) :])


def write_frame(payload: bytes, method: int = _BATCH) -> bytes:
    """Return a frame with its checksums."""
    checksum = zlib.crc32(payload)
    return _HEADER.pack(_MAGIC, method, len(payload), _sum_header(method, len(payload), checksum), checksum) + payload


def _find_end(data: bytes | bytearray, place: int) -> int:
    """Return the offset after the frame at ``place``, or ``MORE``. Raises Malformed if no frame begins there."""
    start = bytes(data[place : place + len(_MAGIC)])
    if start == _GOODBYE:
        return place + len(_GOODBYE)
    if not _MAGIC.startswith(start) and not _GOODBYE.startswith(start):
        raise Malformed("no magic number where a frame must begin")
    if len(data) - place < _HEADER.size:
        return MORE
    if not _has_header(data, place):
        raise Malformed("the header of a frame has a wrong checksum")
    size: int = _HEADER.unpack_from(data, place)[2]
    return place + _HEADER.size + size


def _find_start(data: bytes | bytearray, place: int) -> int:
    """Return the first offset at which a frame begins, or -1. The magic number is often a segment of its own."""
    while (place := data.find(_MAGIC, place)) >= 0:
        if _has_header(data, place) or len(data) - place < _HEADER.size:
            break
        place += 1
    return place


def _read_entry(data: bytes) -> Entry:
    """Return an entry whose data is the command that the application proposed. Raises Malformed or IndexError."""
    numbers = {}
    command = b""
    place = 0
    while (tag := data[place]) != _ENTRY_END:
        if tag & _IS_FIXED_SIZE:
            value, place = int.from_bytes(data[place + 1 : place + 9]), place + 9
        else:
            value, place = read_varint(data, place + 1, len(data))
        if tag == _ENTRY_COMMAND:
            command, place = data[place : place + value], place + value
        numbers[tag & ~_IS_FIXED_SIZE] = value

    term, index, kind = (numbers.get(field, 0) for field in (_ENTRY_TERM, _ENTRY_INDEX, _ENTRY_TYPE))
    if max(term, index) >= 1 << 63:
        raise Malformed("the term or the index of an entry is too large")
    if kind == _ENCODED and command[0] & _COMPRESSION_BITS:
        command = hashlib.sha256(command).digest()  # parts of values in it could be mistaken for whole ones
    elif kind == _ENCODED:
        kind, command = _APPLICATION, command[1:]
    return Entry(term, index, command, kind, _read_operations)


def _read_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    if kind == _CONFIG_CHANGE:
        return (LoggedOperation("conf_change", detail=_describe_change(data)),)
    if kind == _ENCODED:
        return (LoggedOperation("opaque", detail="compressed"),)
    if kind == _METADATA:
        return (LoggedOperation("metadata", effect=NO_EFFECT),)
    return (LoggedOperation("opaque", value=data) if data else LoggedOperation("noop"),)


def _describe_change(data: bytes) -> str:
    """Describe a ConfigChange. Its replica is a number within one group, and not the name of a node."""
    try:
        change = dict(fields(data))
    except Malformed:
        return ""
    match change.get(2, 0), change.get(3, 0):
        case int(action), int(replica) if action in _CHANGES:
            return f"{_CHANGES[action]} replica {replica}"
    return ""


def _read_context(kind: str, message: Mapping[int, Any]) -> bytes:
    """Return what etcd would have as the context: the id of a read, or the mark of a leadership transfer."""
    low, high = message.get(_HINT, 0), message.get(_HINT_HIGH, 0)
    if kind == "MsgVote" and low:
        return b"CampaignTransfer"
    return struct.pack(">QQ", low, high) if kind in _KINDS_OF_READS and (low or high) else b""


_Leaders = dict[tuple[str, int], tuple[bytes, int]]
"""By a group and a replica's number: its address, and the last term in which it has led."""


class DragonboatTap(CodecTap):
    """One direction of a connection. All taps of a capture share ``leaders``."""

    codec = "dragonboat"

    def __init__(self, out: Output, flow: Flow, leaders: _Leaders, *, joined: bool) -> None:
        super().__init__(out, flow, joined=joined)
        self._leaders = leaders
        self._address = b""

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        return _find_end(data, place)

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        return _find_start(data, place)

    def read(self, content: Any, raw: bytes, first: int, mark: int) -> None:
        if raw == _GOODBYE:
            return
        _, method, _, _, checksum = _HEADER.unpack_from(raw)
        payload = raw[_HEADER.size :]
        if zlib.crc32(payload) != checksum:  # the receiver drops the connection
            raise Malformed("the payload of a frame has a wrong checksum")
        if method == _CHUNK:
            self._read_chunk(dict(fields(payload)), raw, first, mark)
            return

        batch: list[tuple[int, Any]] = list(fields(payload))
        self._name_sender(dict(batch).get(_SENDER_ADDRESS, b""))
        for number, message in batch:
            if number == _MESSAGES:
                self._read_message(message, first, mark)

    def _name_sender(self, address: bytes) -> None:
        if address != self._address:
            self.speaks(address.decode())
            self._address = address

    def _read_message(self, data: bytes, first: int, mark: int) -> None:
        parts: list[tuple[int, Any]] = list(fields(data))
        message = dict(parts)
        kind = _KINDS.get(message.get(_TYPE, 0))
        if kind is None:
            return

        group = str(int(message.get(_SHARD, 0)))
        entries = [_read_entry(entry) for number, entry in parts if number == _ENTRIES]
        if any(entry.type == _METADATA for entry in entries):
            self.out.taps.inferences.doubt(["log_matching"], "a witness gets entries without their content")
        is_rejection = bool(message.get(_REJECT)) or message[_TYPE] == _LATER_TERM
        self.emit(
            kind,
            data,
            first,
            mark,
            group=group,
            term=message.get(_TERM, 0),
            log_term=message.get(_LOG_TERM, 0),
            index=message.get(_LOG_INDEX, 0),
            commit=message.get(_COMMIT, 0),
            entries=entries,
            reject=is_rejection,
            reject_hint=message.get(_HINT, 0) if is_rejection else 0,
            context=_read_context(kind, message),
        )
        if kind in LEADER_KINDS:
            if len(self._leaders) > _MAX_LEADERS:
                self._leaders.clear()
            self._leaders[group, message.get(_FROM, 0)] = self._address, message.get(_TERM, 0)

    def _read_chunk(self, chunk: Mapping[int, Any], raw: bytes, first: int, mark: int) -> None:
        """Read the last chunk of a snapshot as MsgSnap. Its sender and term are those of earlier messages."""
        if chunk.get(_CHUNK_COUNT) not in (chunk.get(_CHUNK_NUMBER, 0) + 1, _LAST_OF_STREAM):
            return
        group = str(int(chunk.get(_CHUNK_SHARD, 0)))
        index, term = int(chunk.get(_CHUNK_INDEX, 0)), int(chunk.get(_CHUNK_TERM, 0))
        if max(term, index) >= 1 << 63:
            raise Malformed("the term or the index of a snapshot is too large")
        address, led_term = self._leaders.get((group, chunk.get(_CHUNK_FROM, 0)), (self._address, 0))
        self._name_sender(address)
        self.emit("MsgSnap", raw, first, mark, group=group, term=led_term, snapshot_index=index, snapshot_term=term)


def _taps(out: Output) -> PairTaps:
    leaders: _Leaders = {}
    return pairs(out, lambda flow, _dials, joined: DragonboatTap(out, flow, leaders, joined=joined))


def _begins(start: bytes, from_start: bool) -> bool | None:
    if len(start) < _HEADER.size:
        return None if from_start and start.startswith(_MAGIC) else False
    return _has_header(start, 0)


def _measure_frame(data: bytes | bytearray) -> int | None:
    end = _find_end(data, 0)
    return None if end == MORE else end


def _split_batch(frame: bytes) -> list[bytes]:
    """Return a frame for each message of a batch. Those that are not Raft come last."""
    batch: list[tuple[int, Any]] = list(fields(frame, _HEADER.size))
    common = [(number, value) for number, value in batch if number != _MESSAGES]
    messages = [value for number, value in batch if number == _MESSAGES]
    messages.sort(key=lambda message: dict(fields(message)).get(_TYPE) not in _KINDS)
    return [write_frame(write_fields([(_MESSAGES, message), *common])) for message in messages]


CODEC = Codec(
    name="dragonboat",
    summary="Dragonboat 4: batches of messages of any groups, and snapshots (not over TLS)",
    begins=_begins,
    joins=lambda segment: _has_header(segment, max(_find_start(segment, 0), 0)),
    taps=_taps,
    why_not="its messages are cut out of their streams, not changed in place",
    unit=_measure_frame,
    unit_begins=lambda segment: segment == _MAGIC or _has_header(segment, 0),
    split=_split_batch,
    answers_last=True,  # a leader sends its appends before it syncs, and all other messages afterwards
    variant=Variant(
        acks_match=True,
        empty_first=True,
        pre_vote=True,
        change_types=frozenset({_CONFIG_CHANGE}),
        asks_voters=True,
        founding_term=1,
        heartbeats_match=True,
        shows_snapshots=True,
    ),
)
