"""Measures and writes the frames of etcd's two streams (rafthttp/msg_codec.go and msgappv2_codec.go)."""

from __future__ import annotations

import math
import re
import struct

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.monitor.raft.codecs.protobuf import Malformed, fields, write_fields
from raftmon.monitor.raft.message import KINDS

LINK_HEARTBEAT, APP_ENTRIES, FULL_MESSAGE = range(3)
"""The first byte of a frame of the msgapp stream."""
MAX_FRAME = 64 << 20

_CHUNK = re.compile(rb"([0-9a-f]{1,4})\r\n").match
_U64 = struct.Struct(">Q")

# Fields of raftpb.Message
_TYPE = 1
_TERM = 4
_INDEX = 6
_ENTRIES = 7


def find_frame_end(carrier: str, data: bytes | bytearray, start: int) -> int:
    """Return the end of the frame at ``start`` in the stream ``carrier`` ("message" or "msgapp"). Raises Malformed.

    If the frame is incomplete, the result is beyond the data, and the frame is at least that long.
    """
    frame_type = FULL_MESSAGE
    end = start + _U64.size
    if carrier == "msgapp":  # its frames begin with a byte for their type
        frame_type = data[start]
        if frame_type == LINK_HEARTBEAT:
            return start + 1
        if frame_type > FULL_MESSAGE:
            raise Malformed(f"msgappv2 has no frame type {frame_type}")
        end += 1
    if end > len(data):
        return end

    # This number is the size of a full message, or the count of the entries.
    number: int = _U64.unpack_from(data, end - _U64.size)[0]
    if frame_type == FULL_MESSAGE:
        end += number
    else:
        remaining_entries = number
        while remaining_entries and end + _U64.size <= len(data):
            entry_size: int = _U64.unpack_from(data, end)[0]
            end += _U64.size + entry_size
            remaining_entries -= 1
        end += _U64.size * (remaining_entries + 1)  # their sizes, and the commit index

    if end - start > MAX_FRAME:
        raise Malformed(f"a frame of {end - start} bytes")
    return end


def join_chunks(data: bytes) -> tuple[bytes, bool]:
    """Return the content of HTTP chunks, and whether the data end with a complete one.

    Raises Malformed if they are invalid, or if the body ends.
    """
    parts = []
    offset = 0
    while offset < len(data):
        size_line = _CHUNK(data, offset)
        if size_line is None or not (size := int(size_line[1], 16)):
            raise Malformed("no chunk with content begins here")
        end = size_line.end() + size
        parts.append(data[size_line.end() : end])
        if not b"\r\n".startswith(data[end : end + 2]):
            raise Malformed("no line end after a chunk")
        offset = end + 2
    return b"".join(parts), offset == len(data)


def cut_chunks(data: bytes, skipped: int) -> tuple[bytes, bytes]:
    """Return the rest of valid HTTP chunks after ``skipped`` bytes of content, and a header for its first chunk."""
    offset = 0
    while True:
        size_line = _CHUNK(data, offset)
        assert size_line is not None
        size = int(size_line[1], 16)
        if skipped < size:
            return data[size_line.end() + skipped :], b"%x\r\n" % (size - skipped)
        skipped -= size
        offset = size_line.end() + size + 2


def write_frame(raw: bytes) -> bytes:
    """Return a raftpb.Message, or an entry, with its size before it."""
    return _U64.pack(len(raw)) + raw


def write_app_entries(raw: bytes) -> bytes:
    """Return the entries and the commit index of a MsgApp as a frame. The receiver infers the other fields."""
    entries = [write_frame(value) for number, value in fields(raw) if number == _ENTRIES and isinstance(value, bytes)]
    commit = read_message(raw, 0, len(raw)).commit
    return b"".join([bytes([APP_ENTRIES]), _U64.pack(len(entries)), *entries, _U64.pack(commit)])


def write_full_message(raw: bytes, term: int, index: int) -> bytes:
    """Return frames for the msgapp stream that deliver a message, and leave the decoder at this term and index.

    The decoder takes both from each full message, so a second one follows. It is a link heartbeat, which etcd discards.
    """
    position = write_fields([(_TYPE, KINDS.index("MsgHeartbeat")), (_TERM, term), (_INDEX, index)])
    return b"".join(bytes([FULL_MESSAGE]) + write_frame(message) for message in (raw, position))


def fit_into_chunks(carrier: str, frame: bytes, left_before: int, left_after: int) -> bytes:
    """Return the bytes of a chunked body that replace a frame, with the chunk headers in it, by one of another length.

    The old frame began ``left_before`` bytes before the end of a chunk, and ended ``left_after`` bytes before the end
    of one. The receiver may have the first chunk's header, so link heartbeats fill that chunk behind a short frame.
    """
    filler = bytes([LINK_HEARTBEAT])
    if carrier == "message":
        filler = write_frame(write_fields([(_TYPE, KINDS.index("MsgHeartbeat"))]))
    frame += filler * math.ceil((left_before - len(frame)) / len(filler))

    rest = frame[left_before:]
    next_chunk_size = len(rest) + left_after
    if not next_chunk_size:
        return frame
    return b"%b\r\n%x\r\n%b" % (frame[:left_before], next_chunk_size, rest)
