"""The bodies of etcd's peer protocol that contain messages: both streams, the pipeline and the snapshot.

``message`` is ``u64 length, raftpb.Message``, repeated. ``msgapp`` (v2) has three frames: 00 is a link heartbeat; 01 is
AppEntries (count, entries, commit), whose term and previous index are the stream's state; 02 is a complete message.

This file is also compiled where that can be done, with the types in ``_bodies.pxd``.
"""

from __future__ import annotations

import struct

import orjson

from raftmon.adapters.etcd.codec.raftpb import WireMessage, read_entry, read_message
from raftmon.adapters.etcd.codec.requests import conf_change_member, may_publish, published_name
from raftmon.monitor.raft.codecs.base import Output
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.directory import Directory
from raftmon.monitor.raft.message import (
    KINDS,
    SNAPSHOT_INCOMPLETE,
    SNAPSHOT_SENT,
    Channel,
    Entry,
    LoggedOperation,
    RaftMessage,
)

MAX_FRAME = 64 << 20
_U64 = struct.Struct(">Q").unpack_from
_LINK_HEARTBEAT = b"\x08\x08\x10\x00\x18\x00"  # without sender and receiver; 3.7 omits both fields
_LEAN_LINK_HEARTBEAT = b"\x08\x08"
_MIN_ENTRY_BYTES = 8 + 4  # its length, term and index; 3.7 omits a type of 0
_READ_INDEX_TYPES = (KINDS.index("MsgReadIndex"), KINDS.index("MsgReadIndexResp"))
_FORWARDED_TYPES = tuple(map(KINDS.index, ("MsgProp", "MsgReadIndex", "MsgTransferLeader")))
"""A follower passes these on to its leader with their first sender's id."""
_U64_BYTES = 8

# The types of frames in the msgapp stream
_HEARTBEAT_TYPE = 8
_HEARTBEAT_FRAME = 0
_APP_ENTRIES_FRAME = 1
_FULL_MESSAGE_FRAME = 2
_PREFIX_BYTES = 9  # a frame's type, then a size or the count of its entries
_MANY_ENTRIES = 16


class Frames:
    """Splits a stream of bytes into frames, and buffers the incomplete one."""

    __slots__ = ("_held", "_held_mark", "_need", "channel", "out")
    kind = ""  # the name of the stream whose frames these are, if any

    def __init__(self, out: Output, channel: Channel) -> None:
        self.out = out
        self.channel = channel
        self._held = bytearray()
        self._held_mark = 0
        self._need = 0

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """Decode the frames that ``data[start:end]`` completes, and buffer the rest. ``mark`` numbers the packet."""
        first_mark = mark  # the packet in which the current frame began
        on_frame = self.out.taps.on_frame
        bytes_after = 0 if on_frame is None else len(data) - end
        if self._held:  # an earlier packet ended inside a frame
            self._held += data[start:end]
            self._charge(end - start)
            if len(self._held) < self._need:
                return
            data = bytes(self._held)
            start = 0
            end = len(self._held)
            first_mark = self._held_mark
            self._release()

        while start < end:
            frame_end = self.frame(data, start, end, first_mark, mark)
            if frame_end > end:  # incomplete: wait until at least this much has arrived
                if frame_end - start > MAX_FRAME:
                    raise Malformed(f"a frame of {frame_end - start} bytes")
                self._held += data[start:end]
                self._held_mark = first_mark
                self._need = frame_end - start
                self._charge(end - start)
                return
            if on_frame is not None:
                on_frame(bytes_after + end - frame_end)
            start = frame_end
            first_mark = mark

    def frame(self, data: bytes, start: int, end: int, first: int, mark: int) -> int:
        """Decode the frame at ``start``, and return the offset after it. Beyond ``end``, more data is needed."""
        raise NotImplementedError

    def _charge(self, size: int) -> None:
        """Count buffered bytes against the limit that all streams share. Raises Malformed beyond it."""
        budget = self.out.buffers
        budget.used += size
        if budget.used > budget.limit:
            self._release()
            raise Malformed("too many bytes are held for unfinished frames")

    def _release(self) -> None:
        self.out.buffers.used -= len(self._held)
        self._held.clear()

    def finish(self) -> None:
        self._release()

    def abandon(self) -> None:
        self._release()

    def emit(self, message: WireMessage, data: bytes, start: int, stop: int, first: int, mark: int) -> None:
        """Report one complete raftpb message whose frame is ``data[start:stop]``.

        ``first`` and ``mark`` are the numbers of the packets with its first and its last byte.
        """
        out = self.out
        labels = self.out.directory.labels
        source = labels[message.sender]
        target = labels[message.to]
        channel = self.channel
        if source is not None and (channel.source != source or channel.target is None):
            source, target = self._identify_ends(message)
        elif channel.target is None:
            channel.target = target

        result = RaftMessage(
            out.now_ns,
            KINDS[message.type] if message.type < len(KINDS) else f"Msg{message.type}",
            source,
            target,
            message.term,
            message.log_term,
            message.index,
            message.commit,
            message.entries,
            message.reject,
            message.reject_hint,
            message.context,
            channel,
            first,
            mark,
            stop - start,
            data[start:stop],
        )

        if message.snapshot:
            result.snapshot_index, result.snapshot_term, voters = message.snapshot
            result.extra = {"voters": [labels[voter] for voter in voters]}
        if message.unknown_bytes:
            out.unknown_field_bytes += message.unknown_bytes
        if message.entries:
            if message.type in _READ_INDEX_TYPES:  # their entry is the read's id, not a request
                for entry in message.entries:
                    entry.reader = _read_id
            else:
                _learn_member_names(out.directory, message.entries)
        out.message(result)

    def _identify_ends(self, message: WireMessage) -> tuple[str | None, str | None]:
        """Update a channel whose ends were unknown, or known under another label, from the ids in a message."""
        out = self.out
        channel = self.channel
        keeps_source = channel.source is not None and message.type in _FORWARDED_TYPES
        if channel.name in ("message", "msgapp"):  # only on these is the source the listening side
            host, _, port = channel.source_address.rpartition(":")
            if not keeps_source:
                out.directory.seen(message.sender, host, int(port))
            out.directory.seen(message.to, channel.target_address.rpartition(":")[0], None)
        else:
            host, _, port = channel.target_address.rpartition(":")
            out.directory.seen(message.to, host, int(port))

        if keeps_source:
            channel.source = out.directory.renamed.get(channel.source or "", channel.source)
        else:
            channel.source = out.directory.labels[message.sender]
        channel.target = out.directory.labels[message.to]
        return channel.source, channel.target


def _learn_member_names(directory: Directory, entries: tuple[Entry, ...]) -> None:
    """Learn members' names from entries: members publish them, and configuration changes have a Member as JSON."""
    # A repeated append begins with the same objects (see raftpb). Short appends to other followers come in between.
    earlier = directory.learnt_from
    is_repeated = entries and earlier and entries[0] is earlier[0] and entries[: len(earlier)] == earlier
    if len(entries) >= _MANY_ENTRIES:
        directory.learnt_from = entries

    for entry in entries[len(earlier) :] if is_repeated else entries:
        is_conf_change = entry.type != 0
        if is_conf_change or may_publish(entry.data):
            for operation in entry.operations:
                id_and_name = published_name(operation) or _name_in_conf_change(operation)
                if id_and_name is not None:
                    directory.name(*id_and_name)


def _name_in_conf_change(operation: LoggedOperation) -> tuple[int, str] | None:
    """Return (id, name) of the member that a configuration change adds or updates, if it has a name."""
    member = conf_change_member(operation)
    if member is None:
        return None
    member_id, member_json = member
    if b'"name"' not in member_json:
        return None

    try:
        attributes = orjson.loads(member_json)
    except orjson.JSONDecodeError:
        return None
    if isinstance(attributes, dict) and isinstance(attributes.get("name"), str):
        return member_id, attributes["name"]
    return None


def _read_id(_kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    return (LoggedOperation("read_id", request_id=int.from_bytes(data[:8], "big")),)


class MessageStream(Frames):
    """The ``message`` stream: ``u64 length, raftpb.Message``, repeated."""

    __slots__ = ()
    kind = "message"

    def frame(self, data: bytes, start: int, end: int, first: int, mark: int) -> int:
        """Decode a size and a message, and return the offset after them. An offset beyond ``end`` asks for more."""
        body_start = start + _U64_BYTES
        if body_start > end:
            return body_start
        stop: int = body_start + _U64(data, start)[0]
        if stop > end:
            return stop

        if data.startswith(_LINK_HEARTBEAT, body_start) or data[body_start:stop] == _LEAN_LINK_HEARTBEAT:
            self.out.link_heartbeats["message"] += 1
        else:
            self.emit(read_message(data, body_start, stop), data, start, stop, first, mark)
        return stop


class MsgAppStream(Frames):
    """The ``msgapp`` stream (v2). ``term`` and ``index`` are its state. ``term`` is None until it is known."""

    __slots__ = ("index", "term")
    kind = "msgapp"

    def __init__(self, out: Output, channel: Channel, *, joined: bool = False) -> None:
        super().__init__(out, channel)
        self.term: int | None = None if joined else 0
        self.index = 0

    def frame(self, data: bytes, start: int, end: int, first: int, mark: int) -> int:
        """Decode one frame by its type, and return the offset after it. An offset beyond ``end`` asks for more."""
        kind = data[start]
        if kind == _APP_ENTRIES_FRAME:
            return self._read_app_entries(data, start, end, first, mark)
        if kind == _HEARTBEAT_FRAME:
            self.out.link_heartbeats["msgapp"] += 1
            return start + 1
        if kind != _FULL_MESSAGE_FRAME:
            raise Malformed(f"msgappv2 has no frame type {kind}")

        body_start = start + _PREFIX_BYTES
        if body_start > end:
            return body_start
        stop: int = body_start + _U64(data, start + 1)[0]
        if stop > end:
            return stop

        message = read_message(data, body_start, stop)
        # The AppEntries frames that follow omit term and index, and continue from these.
        self.term = message.term
        self.index = message.entries[-1].index if message.entries else message.index
        if message.sender or message.type != _HEARTBEAT_TYPE:
            self.emit(message, data, start, stop, first, mark)
        else:  # the monitor puts such a one in the place of a removed entry
            self.out.link_heartbeats["msgapp"] += 1
        return stop

    def _read_app_entries(self, data: bytes, start: int, end: int, first: int, mark: int) -> int:
        """Report an AppEntries frame as a MsgApp. Return the offset after it, which is beyond ``end`` if it is cut off.

        The frame has its type, a count, the entries with their sizes, and the commit index.
        """
        offset = start + _PREFIX_BYTES
        if offset + _U64_BYTES > end:
            return offset + _U64_BYTES

        (count,) = _U64(data, start + 1)
        entries = []
        for remaining in range(count, 0, -1):
            earliest_end = offset + remaining * _MIN_ENTRY_BYTES + _U64_BYTES
            if earliest_end > end:
                return int(earliest_end)
            entry_end = offset + _U64_BYTES + _U64(data, offset)[0]
            if entry_end + _U64_BYTES > end:
                return int(entry_end) + _U64_BYTES
            entries.append(read_entry(data, offset + _U64_BYTES, entry_end))
            offset = entry_end
        (commit,) = _U64(data, offset)
        stop = offset + _U64_BYTES

        # The frame omits the term and the previous index. They follow from its entries, or from the stream's state.
        if entries:
            term = entries[0].term
            index = entries[0].index - 1
            if index < 0:
                raise Malformed("an entry has index 0")
            continues_stream = self.term is None or (term, index) == (self.term, self.index)
            if not continues_stream or entries[-1].index != index + count:
                raise Malformed("entries do not follow the stream's state")
            self.term = term
            self.index = index + count
        elif self.term is None:
            self.out.lost_at_join += 1  # its commit index alone does not make a message
            return stop
        else:
            term = self.term
            index = self.index

        channel = self.channel
        if channel.source is None or channel.target is None:
            self.out.directory.place(channel)
        appended = tuple(entries)
        if appended:
            _learn_member_names(self.out.directory, appended)
        self.out.message(
            RaftMessage(
                self.out.now_ns,
                "MsgApp",
                channel.source,
                channel.target,
                term,
                term,  # log_term
                index,
                commit,
                appended,
                False,  # reject
                0,  # reject_hint
                b"",  # context
                channel,
                first,
                mark,
                stop - start,
                data[start:stop],
            )
        )
        return stop


class PipelineBody(Frames):
    """The body of ``POST /raft``: one message without framing."""

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """Buffer the bytes of packet number ``mark``. The message is decoded when the body ends."""
        if not self._held:
            self._held_mark = mark
        self._held += data[start:end]
        self._last_mark = mark
        self._charge(end - start)

    def finish(self) -> None:
        data = bytes(self._held)
        self._release()
        if data:
            self.emit(read_message(data, 0, len(data)), data, 0, len(data), self._held_mark, self._last_mark)


class SnapshotBody(MessageStream):
    """The body of ``POST /raft/snapshot``: ``u64 length, raftpb.Message``, then the database up to the end."""

    __slots__ = ("_database_bytes", "_done", "_last_mark", "_reported")

    def __init__(self, out: Output, channel: Channel) -> None:
        super().__init__(out, channel)
        self._done = False
        self._reported = False
        self._database_bytes = 0
        self._last_mark = 0

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """See ``Body.feed``. The database is counted, not stored."""
        self._last_mark = mark
        if self._done:
            self._database_bytes += end - start
        else:
            super().feed(data, start, end, mark)

    def frame(self, data: bytes, start: int, end: int, first: int, mark: int) -> int:
        """Decode the MsgSnap once it is complete, and count all bytes after it as the database."""
        stop = super().frame(data, start, end, first, mark)
        if stop > end:
            return stop
        self._done = True
        self._database_bytes = end - stop
        return end

    def finish(self) -> None:
        super().finish()
        self._report_end(SNAPSHOT_SENT)

    def abandon(self) -> None:
        super().abandon()
        self._report_end(SNAPSHOT_INCOMPLETE)

    def _report_end(self, kind: str) -> None:
        if self._done and not self._reported:
            self._reported = True
            self.out.event(kind, self.channel, f"{self._database_bytes} bytes", self._last_mark)
