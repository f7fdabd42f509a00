"""Finds the messages in one body of etcd's peer protocol as it passes, and the edits that make a message ineffective.

Sans-I/O. A message is decided at its header, unless a rule needs all of it. The edits preserve all lengths, and
the receiver ignores the result:

- a complete message (``message``, ``pipeline``, ``snapshot``, msgapp's frame 02) gets type 1, MsgBeat, which is local;
- msgapp's AppEntries without entries becomes 17 zero bytes, which are 17 link heartbeats;
- in AppEntries with entries, header and commit become zeros, and each entry a heartbeat from and to member 0, with
  the entry's term and index, and the rest of the entry as its context. The stream's reader takes that for a link
  heartbeat. Of any other message to member 0, etcd would warn in its log;
- a snapshot that is delivered later gets an old term instead, so that its receiver reads the database to its end.
"""

from __future__ import annotations

import contextlib
import re
import struct
from collections.abc import Callable, Iterator
from functools import partial

from raftmon.adapters.etcd.codec import ENTRY_HEAD
from raftmon.adapters.etcd.codec.raftpb import encode_message, read_entry, read_message
from raftmon.adapters.etcd.codec.requests import read_entry_data
from raftmon.adapters.etcd.editing.frames import APP_ENTRIES, FULL_MESSAGE, LINK_HEARTBEAT, MAX_FRAME
from raftmon.adapters.etcd.editing.rewriting import NESTED_REQUESTS
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor.message_rules.interest import FIRST_FIELDS, Beginning
from raftmon.monitor.raft.codecs.protobuf import VARINT, Malformed, Varints, read_varint, write_fields, write_varint
from raftmon.monitor.raft.message import KINDS, LoggedOperation, MessageHead

PEEK = 160
"""The number of bytes of a message that are needed to decide it (fewer if it is shorter)."""

_ENTRY_PEEK = 48
_SHORT_ENTRY_BYTES = 32  # every longer entry has room for its disguise
_MIN_ENTRY_BYTES = 4  # a term and an index
_MAX_NESTING = 16
_MAX_COLLECTED = 2 * MAX_FRAME
_OLD_TERM = 1  # members start in this term, so every leader has a later one
_U64 = struct.Struct(">Q")
_U64_BYTES = 8
_PREFIX_BYTES = 9  # of a frame of msgapp: its type, then a size or the count of its entries
_EMPTY_APPEND_BYTES = 17  # the prefix, and the commit index
_FIRST_ENTRY_OFFSET = 17  # the prefix, and the entry's size

# Parts of raftpb.Message
_TYPE_TAG = 0x08
_TYPE_FIELD = 1
_ENTRIES_FIELD = 7
_REJECT_FIELD = 10
_CONTEXT_FIELD = 12
_MSG_BEAT = b"\x01"  # a local type, which Raft ignores in messages from the network
_MSG_HEARTBEAT = b"\x08"
_WIRE_TYPE_MASK = 7  # a protobuf tag is the field's number, followed by three bits for its wire type
_VARINT_OR_BYTES = (0, 2)  # wire types
_NORMAL_ENTRY = 0

Span = tuple[int, int]
"""(stream offset, size)."""
Patch = tuple[int, bytes]
"""(stream offset, the new bytes at this offset)."""
NeedsWhole = Callable[[str, Callable[[], Beginning]], bool]
"""Whether all of an incomplete message is needed, given its kind and a function that decodes its beginning."""

_FINAL_IN_APPEND = FIRST_FIELDS | {"entries", "first_index", "last_index"}
_FINAL_IN_SINGLE_PUT = _FINAL_IN_APPEND | {"size", "op", "key"}

_ENTRY_DATA = re.compile(
    rb"(?:\x08([\x00-\x02]))?(?:\x10" + VARINT + rb")?(?:\x18" + VARINT + rb")?\x22" + VARINT, re.DOTALL
).match
_UP_TO_TERM = re.compile(rb"\x08.\x10" + VARINT + rb"\x18" + VARINT + rb"\x20" + VARINT, re.DOTALL).match
_varint_values = Varints()
_SCALARS = {2: "receiver", 3: "sender", 4: "term", 5: "log_term", 6: "index", 8: "commit", 11: "reject_hint"}


class MessageScanner:
    """Scans one body. ``carrier`` is ``message``, ``msgapp``, ``pipeline`` (with ``size``) or ``snapshot``.

    It is empty for a stream that is ``message`` or ``msgapp``, which the first bytes show. ``decide`` is called once
    per message, and returns whether to remove it. If ``needs_whole``, it is called only at the message's end.
    """

    def __init__(
        self,
        carrier: str,
        decide: Callable[[MessageHead], bool],
        *,
        size: int = 0,
        state: tuple[int, int] | None = None,
        ends: tuple[int | None, int | None] = (None, None),
        needs_whole: NeedsWhole = lambda _kind, _read_beginning: False,
    ) -> None:
        self.carrier = carrier
        self.state = state  # for msgapp: (term, index) before the next frame
        self.ends = ends  # (sender, receiver) on this stream, as soon as a message contains them
        self.cutting = False  # whether it is removing entries at the moment; it must not lose its position then
        self.between_frames = False  # whether the next byte begins a frame of a stream
        self.database: SnapshotDatabase | None = None  # set by ``decide`` if it wants a snapshot
        self.frame_type = FULL_MESSAGE  # of the frame that is being decided
        self.frame_spans: list[Span] = []  # where that frame is in the stream, if it is complete and a rule wants it
        self.missing = 0  # fewer further bytes than these change nothing
        self.has_passed = False  # whether the next message is decided already, and its beginning has passed
        self._snapshot: MessageHead | None = None  # once its database has begun
        self._decide = decide
        self._needs_whole = needs_whole
        self._size = size
        self._buffer = bytearray()
        self._buffer_spans: list[Span] = []  # where the buffer's bytes are in the stream
        self._patches: list[Patch] = []
        self._collected: bytearray | None = None
        self._steps = self._scan()

    @property
    def undecided(self) -> int | None:
        """The stream offset of the first byte that must not pass yet, or None if all bytes may."""
        return self._buffer_spans[0][0] if self._buffer and self.carrier else None

    @property
    def is_busy(self) -> bool:
        """Whether a message is under way that is undecided, or that a rule removes or keeps."""
        return self.cutting or self._collected is not None or self.database is not None or self.undecided is not None

    @property
    def passes_database(self) -> bool:
        """Whether the rest of the body is a snapshot's database that no rule keeps."""
        return self._snapshot is not None and self.database is None

    def feed(self, data: bytes, place: int) -> list[Patch]:
        """Return the edits for the next bytes of the body, which are at stream offset ``place``. Raises Malformed."""
        self._patches = []
        self.missing = 0
        self._buffer_spans.append((place, len(data)))
        self._buffer += data
        next(self._steps, None)  # until it needs more bytes
        return self._patches

    def overwrite_frame(self, frame: bytes) -> None:
        """Put a frame of the same length at ``frame_spans``, in place of other edits there."""
        first_offset, _ = self.frame_spans[0]
        while self._patches and self._patches[-1][0] >= first_offset:
            self._patches.pop()
        written = 0
        for offset, size in self.frame_spans:
            self._patches.append((offset, frame[written : written + size]))
            written += size

    def finish(self) -> None:
        """Note the end of the body, which completes a snapshot."""
        if self._snapshot is not None:
            report_complete(self._snapshot)
        self.database = None

    def _pass_database(self) -> Iterator[None]:
        """Consume all further bytes, and add them to ``database`` if a rule keeps the snapshot."""
        while True:
            if self.database is not None:
                self.database.append(self._buffer)
            self._buffer.clear()
            self._buffer_spans.clear()
            yield

    def _wait(self, size: int) -> Iterator[None]:
        """Wait until the buffer has this number of bytes."""
        while len(self._buffer) < size:
            self.missing = size - len(self._buffer) if self._buffer else 0
            yield

    def _pass(self, size: int) -> Iterator[None]:
        """Consume the next ``size`` bytes, and collect them if a rule wants the message. Yields to wait for more."""
        while size := size - self._consume(size):
            self.missing = size
            yield

    def _consume(self, size: int) -> int:
        """Consume up to ``size`` bytes of the buffer, and return their number."""
        size = min(size, len(self._buffer))
        if self._collected is not None:
            self._collected += self._buffer[:size]
            if len(self._collected) > _MAX_COLLECTED:
                self._collected = None
        del self._buffer[:size]

        # Forget the stream offsets of the consumed bytes.
        left = size
        while left > 0:
            offset, length = self._buffer_spans.pop(0)
            if length > left:
                self._buffer_spans.insert(0, (offset + left, length - left))
            left -= length
        return size

    def _patch(self, start: int, new: bytes) -> None:
        """Add the edits that put ``new`` at offset ``start`` of the buffer, at the corresponding stream offsets.

        The buffer is not contiguous in the stream, because HTTP's chunk headers lie between its spans.
        """
        for stream_offset, length in self._buffer_spans:
            if not new:
                return
            if start < length:
                self._patches.append((stream_offset + start, new[: length - start]))
                new = new[length - start :]
            start = max(0, start - length)

    def _should_remove(self, head: MessageHead) -> bool:
        """Return whether the rules remove this message. Begin to collect its bytes if a rule wants them."""
        # AppEntries frames omit sender and receiver, so the stream remembers them from other messages.
        if head.sender is None:
            head.sender, head.receiver = self.ends
        elif head.sender:
            self.ends = (head.sender, head.receiver)
        head.offset = self._buffer_spans[0][0]
        removed = not self.has_passed and self._decide(head)
        self.has_passed = False
        self._collected = bytearray() if head.wanted else None
        self.frame_spans = self._locate(head.size) if head.wanted and head.size else []
        return removed

    def _locate(self, size: int) -> list[Span]:
        """Return where the buffer's first ``size`` bytes are in the stream. Empty if some have not arrived."""
        spans = []
        for offset, length in self._buffer_spans:
            spans.append((offset, min(length, size)))
            size -= length
            if size <= 0:
                return spans
        return []

    def _finish_message(self, head: MessageHead, read: Callable[[bytes], bytes | None]) -> None:
        """Report a complete message to those who wanted it. ``read`` returns the raftpb.Message in its frame."""
        collected = self._collected
        self._collected = None
        if collected is not None:
            head.raw = read(bytes(collected))
        if self.carrier == "snapshot":
            self._snapshot = head  # it is reported after its database
        elif head.wanted:
            report_complete(head)

    def _detect_carrier(self) -> Iterator[None]:
        """Set ``carrier`` from the first bytes of a stream. Yields to wait for more."""
        yield from self._wait(1)
        # Zeros are link heartbeats of msgapp, or the size of a message: neither is ever edited.
        while self._buffer[0] == 0 and len(self._buffer) <= _U64_BYTES:
            self.between_frames = not any(self._buffer)
            yield
        has_size_and_message = self._buffer[0] == 0 and self._buffer[_U64_BYTES] == _TYPE_TAG
        self.carrier = "message" if has_size_and_message else "msgapp"

    def _scan(self) -> Iterator[None]:
        """Decide one frame after another. Like the other generators here, it yields when it needs more bytes."""
        if not self.carrier:
            yield from self._detect_carrier()
        if self.carrier == "pipeline":  # its body is a single message
            yield from self._scan_full_message(framing=0)
            return

        while True:
            self.between_frames = self.carrier != "snapshot"
            yield from self._wait(1)
            self.between_frames = False
            kind = self.frame_type = self._buffer[0] if self.carrier == "msgapp" else FULL_MESSAGE
            if kind == LINK_HEARTBEAT:
                leading_zeros = len(self._buffer) - len(self._buffer.lstrip(b"\0"))  # each is one heartbeat
                self._consume(leading_zeros)
            elif kind == APP_ENTRIES:
                yield from self._scan_app_entries()
            elif kind == FULL_MESSAGE:
                yield from self._scan_full_message(_PREFIX_BYTES if self.carrier == "msgapp" else _U64_BYTES)
            else:
                raise Malformed(f"msgappv2 has no frame type {kind}")
            if self.carrier == "snapshot":
                yield from self._pass_database()

    def _scan_full_message(self, framing: int) -> Iterator[None]:
        """Decide a complete raftpb.Message, after ``framing`` bytes that end with its size."""
        yield from self._wait(framing)
        size = _U64.unpack_from(self._buffer, framing - _U64_BYTES)[0] if framing else self._size
        if size > MAX_FRAME or size < 2:
            raise Malformed(f"a frame of {size} bytes")

        yield from self._wait(framing + min(size, PEEK))
        type_number = self._buffer[framing + 1]
        if self._buffer[framing] != _TYPE_TAG:
            raise Malformed("a message does not begin with its type")
        may_wait = not self.has_passed and len(self._buffer) < framing + size and type_number < len(KINDS)
        if may_wait and self._needs_whole(KINDS[type_number], partial(self._read_beginning, framing)):
            yield from self._wait(framing + size)

        data = bytes(self._buffer[framing : framing + size])
        head = peek(data, self.carrier, whole=len(data) == size)
        head.size = framing + size
        if self.carrier == "msgapp":  # later frames continue from this message's term and last index
            self.state = None
            if len(data) == size:  # else its last entry has not arrived yet
                message = read_message(data, 0, size)
                last_index = message.entries[-1].index if message.entries else message.index
                self.state = (message.term, last_index)

        is_raft = head.kind != "MsgHeartbeat" or bool(head.sender)  # else it is a link heartbeat
        if is_raft and self._should_remove(head):
            self._neutralize_message(data, framing)

        yield from self._pass(framing + size)
        self._finish_message(head, lambda frame: frame[framing:])

    def _read_beginning(self, framing: int) -> Beginning:
        """Decode the first fields of the raftpb.Message that follows ``framing`` bytes."""
        head = peek(bytes(self._buffer[framing : framing + PEEK]), self.carrier, whole=False)
        # A msgapp stream takes its position from the last entry, so such a message is never decided early.
        is_known = head.index is not None and self.carrier != "msgapp"
        return Beginning(head, FIRST_FIELDS if is_known else frozenset())

    def _read_beginning_of_entries(self, head: MessageHead) -> Beginning:
        """Add the key of AppEntries to its header if it has only one."""
        if head.entries == 1:
            self._add_buffered_entries(head, 1)
        is_single_put = head.operations == ["put"] and head.keys
        return Beginning(head, _FINAL_IN_SINGLE_PUT if is_single_put else _FINAL_IN_APPEND)

    def _neutralize_message(self, message: bytes, start: int) -> None:
        """Edit the message at offset ``start`` of the buffer so that its receiver ignores it. Its length stays."""
        first_fields = _UP_TO_TERM(message) if self.database is not None else None
        if first_fields:
            # A snapshot that a rule keeps gets an old term, so that the receiver still reads the whole database.
            term_start, term_end = first_fields.span(3)  # after the groups of receiver and sender
            self._patch(start + term_start, write_varint(_OLD_TERM, term_end - term_start))
        else:
            self._patch(start + 1, _MSG_BEAT)  # replaces the type, which follows its tag

    def _scan_app_entries(self) -> Iterator[None]:
        """Decide AppEntries: ``1, u64 count``, the entries with their sizes, ``u64 commit``."""
        yield from self._wait(_EMPTY_APPEND_BYTES)
        (count,) = _U64.unpack_from(self._buffer, 1)
        term, index = self.state if self.state is not None else (None, None)
        head = MessageHead(
            "MsgApp",
            "msgapp",
            term=term,
            log_term=term,
            index=index,
            entries=count,
            reject=False,
            reject_hint=0,
            system="etcd",
        )
        if not count:
            (head.commit,) = _U64.unpack_from(self._buffer, _PREFIX_BYTES)
            head.size = _EMPTY_APPEND_BYTES
            if self._should_remove(head):
                self._patch(0, bytes(_EMPTY_APPEND_BYTES))  # each zero is a link heartbeat
            self._consume(_EMPTY_APPEND_BYTES)
        else:
            yield from self._scan_entries(head, count)
        self._finish_message(head, partial(message_of_entries, head))

    def _scan_entries(self, head: MessageHead, count: int) -> Iterator[None]:
        """Decide an append by its first entry. To remove it, zero its framing and disguise each entry."""
        (size,) = _U64.unpack_from(self._buffer, _PREFIX_BYTES)
        if count > MAX_FRAME // (_U64_BYTES + _MIN_ENTRY_BYTES) or size > MAX_FRAME:
            raise Malformed(f"{count} entries, the first of {size} bytes")

        yield from self._wait(_FIRST_ENTRY_OFFSET + min(size, PEEK))
        match = ENTRY_HEAD(bytes(self._buffer[_FIRST_ENTRY_OFFSET : _FIRST_ENTRY_OFFSET + min(size, PEEK)]))
        if match is None:
            raise Malformed("an entry does not begin with its type, term and index")
        term, index = map(value_of, match.groups())
        if not index:
            raise Malformed("an entry has index 0")

        head.index = index - 1
        head.first_index = index
        head.last_index = head.index + count
        head.term = head.log_term = term
        # The sizes of further entries are not known yet.
        head.size = _FIRST_ENTRY_OFFSET + size + _U64_BYTES if count == 1 else None
        if not self.has_passed and self._needs_whole(head.kind, partial(self._read_beginning_of_entries, head)):
            yield from self._wait_for_entries(count)
            head.logged, head.operations, head.keys = [], [], []
        if not head.logged:
            self._add_buffered_entries(head, count)

        self.cutting = self._should_remove(head)
        if self.cutting:
            self._patch(0, bytes(_PREFIX_BYTES))
        self.state = (head.term, head.index + count)
        self._consume(_PREFIX_BYTES)
        yield from self._pass_entries(count)

    def _wait_for_entries(self, count: int) -> Iterator[None]:
        """Wait until the buffer has all of an append."""
        end = _PREFIX_BYTES
        for _ in range(count):
            end += _U64_BYTES + _U64.unpack_from(self._buffer, end)[0]
            if end > MAX_FRAME:
                raise Malformed(f"a frame of {end} bytes")
            yield from self._wait(end + _U64_BYTES)  # with the next size, or the commit index

    def _pass_entries(self, count: int) -> Iterator[None]:
        """Consume the entries and the commit index of an append. Yields to wait for more bytes.

        If the append is being removed (``cutting``), overwrite them with frames that the receiver ignores.
        """
        covers_commit = False
        for remaining in range(count, 0, -1):
            yield from self._wait(_U64_BYTES)
            (size,) = _U64.unpack_from(self._buffer)
            if size > MAX_FRAME or size < _MIN_ENTRY_BYTES:
                raise Malformed(f"an entry of {size} bytes")
            if self.cutting:
                # Only the last entry must set the decoder's state. If it is short, it takes the commit's bytes too.
                covers_commit = remaining == 1 and size <= _SHORT_ENTRY_BYTES
                room = size + _U64_BYTES if covers_commit else size
                yield from self._wait(_U64_BYTES + min(room, _ENTRY_PEEK))
                if size > _SHORT_ENTRY_BYTES or covers_commit:
                    self._patch(0, disguised_entry(room, bytes(self._buffer[_U64_BYTES : _U64_BYTES + size])))
                else:
                    self._patch(0, bytes(_U64_BYTES + size))
            yield from self._pass(_U64_BYTES + size)

        yield from self._wait(_U64_BYTES)  # the commit index
        if self.cutting and not covers_commit:
            self._patch(0, bytes(_U64_BYTES))
        self._consume(_U64_BYTES)
        self.cutting = False

    def _add_buffered_entries(self, head: MessageHead, count: int) -> None:
        """Add the keys of the entries that have arrived to the header, and the commit index if all have."""
        offset = _PREFIX_BYTES
        for _ in range(count):
            entry_start = offset + _U64_BYTES
            if entry_start > len(self._buffer):
                return
            (size,) = _U64.unpack_from(self._buffer, offset)
            offset = entry_start + size
            add_key(head, bytes(self._buffer[entry_start:offset]))

        if offset + _U64_BYTES <= len(self._buffer):
            (head.commit,) = _U64.unpack_from(self._buffer, offset)
            head.size = offset + _U64_BYTES


def report_complete(head: MessageHead) -> None:
    """Call the functions that wanted the message, once."""
    callbacks = head.wanted
    head.wanted = ()  # they refer to a snapshot's database, which is freed when it has been delivered
    for callback in callbacks:
        callback(head)


def peek(data: bytes, carrier: str, *, whole: bool) -> MessageHead:
    """Return the scalar fields at the beginning of a raftpb.Message. ``data`` may be incomplete."""
    head = MessageHead("", carrier, system="etcd")
    offset = entry_count = highest_field = 0
    with contextlib.suppress(Malformed):  # it continues in the next segment
        while offset < len(data) and data[offset] & _WIRE_TYPE_MASK in _VARINT_OR_BYTES:
            number = data[offset] >> 3
            has_size = data[offset] & _WIRE_TYPE_MASK
            highest_field = max(highest_field, number)
            value, offset = read_varint(data, offset + 1, len(data))
            if not has_size:
                _set_scalar(head, number, value)
                continue
            content = data[offset : offset + value]
            offset = offset + value
            if number == _ENTRIES_FIELD:
                entry_count += 1
                _add_entry(head, content)
            elif number == _CONTEXT_FIELD:
                head.context = content

    head.kind = head.kind or KINDS[0]
    if whole and offset <= len(data):
        _complete_head(head, data, entry_count)
        highest_field = max(*_SCALARS, highest_field) + 1

    # Fields come in the order of their numbers, and etcd 3.7 omits zeros. So a field that was skipped is 0.
    for number, name in _SCALARS.items():
        if number < highest_field and getattr(head, name) is None:
            setattr(head, name, 0)
    return head


def _complete_head(head: MessageHead, message: bytes, entry_count: int) -> None:
    """Set the fields of a header that are known only when the whole message has arrived."""
    head.entries = entry_count
    head.reject = bool(head.reject)
    if head.kind == "MsgApp" and entry_count:
        previous_index = head.index or 0
        head.first_index = previous_index + 1
        head.last_index = previous_index + entry_count
    elif head.kind == "MsgSnap":
        snapshot = read_message(message, 0, len(message)).snapshot
        if snapshot:
            head.snapshot_index, _term, _voters = snapshot


def _add_entry(head: MessageHead, entry: bytes) -> None:
    """Add the contents of an entry to the header: its operations and keys, or the id of a read."""
    if head.kind != "MsgApp":  # the entry is not in a log, which a recording shows as index 0
        head.first_index = head.last_index = 0
    if head.kind not in ("MsgReadIndex", "MsgReadIndexResp"):
        add_key(head, entry)
    elif (match := _ENTRY_DATA(entry)) is not None:
        head.context = entry[match.end() :]
        head.operations.append("read_id")
        head.logged.append(LoggedOperation("read_id", request_id=int.from_bytes(head.context[:8], "big")))


def _set_scalar(head: MessageHead, number: int, value: int) -> None:
    if number == _TYPE_FIELD:
        head.kind = KINDS[value] if value < len(KINDS) else f"Msg{value}"
    elif number == _REJECT_FIELD:
        head.reject = bool(value)
    elif number in _SCALARS:
        setattr(head, _SCALARS[number], value)


def _read_operations(entry: bytes) -> tuple[LoggedOperation, ...]:
    """Return the operations of an encoded entry. If it is truncated, return those that are visible so far."""
    fields_before_data = _ENTRY_DATA(entry)
    if fields_before_data is None:  # the entry has no data, or is cut off before it
        term_and_index = ENTRY_HEAD(entry)
        is_empty = term_and_index is not None and term_and_index.end() == len(entry)
        return read_entry_data(_NORMAL_ENTRY, b"") if is_empty else ()

    type_byte, _term, _index, data_size = fields_before_data.groups()
    data = entry[fields_before_data.end() :]
    if len(data) < value_of(data_size):
        data = _close_truncated(data, "request")
        if not data:
            return ()
    return read_entry_data(type_byte[0] if type_byte else _NORMAL_ENTRY, data)


def add_key(head: MessageHead, entry: bytes) -> None:
    """Add the operations of an entry, which may be truncated, and the keys that it writes, to the header."""
    operations = _read_operations(entry)
    head.logged += operations
    head.operations += [operation.name for operation in operations]
    head.keys += [operation.key for operation in operations if operation.key]


def _close_truncated(data: bytes, message_type: str, depth: int = 0) -> bytes:
    """Return the beginning of a request as a valid one. A key or value that is cut off is left out."""
    complete = 0  # the end of the last complete field
    with contextlib.suppress(Malformed):
        while complete < len(data):
            tag, offset = read_varint(data, complete, len(data))
            value, offset = read_varint(data, offset, len(data))
            has_size = tag & _WIRE_TYPE_MASK
            end = offset + value if has_size else offset
            if end <= len(data):
                complete = end
                continue

            # This field is cut off. If it is a nested request, keep the complete fields of that one.
            number = tag >> 3
            nested_type = NESTED_REQUESTS.get(message_type, {}).get(number)
            if nested_type is None or depth >= _MAX_NESTING:
                break
            nested = _close_truncated(data[offset:], nested_type, depth + 1)
            return data[:complete] + write_fields([(number, nested)])
    return data[:complete]


def disguised_entry(size: int, entry: bytes) -> bytes:
    """Return the replacement for ``u64 size`` and the beginning of ``entry``: a complete message that is ignored.

    It is a link heartbeat that fills ``size`` bytes. The receiver's decoder reaches the same (term, index) as with the
    entry. The rest becomes the message's context. Raises Malformed if the entry's type, term and index are incomplete.
    """
    match = ENTRY_HEAD(entry)
    if match is None:
        raise Malformed("an entry does not begin with its type, term and index")
    term, index = match.groups()
    message_size = size - 1  # the frame's type needs one byte
    framing = bytes([FULL_MESSAGE]) + _U64.pack(message_size)
    type_field = bytes([_TYPE_TAG]) + _MSG_HEARTBEAT
    term_tag = b"\x20"
    index_field = b"\x30" + index
    context_tag = b"\x62"

    # The context fills the remaining bytes. Its size is a varint of ``width`` bytes, each of which holds seven bits.
    prefix = type_field + term_tag + term + index_field + context_tag
    for width in (5, 4, 3, 2, 1):
        context_size = message_size - len(prefix) - width
        if 0 <= context_size < 1 << 7 * width:
            return framing + prefix + write_varint(context_size, width)
    raise Malformed(f"an entry of {size} bytes has no room for a disguise")


def value_of(raw: bytes) -> int:
    """Return the value of a complete varint."""
    return _varint_values[raw]


def message_of_entries(head: MessageHead, data: bytes) -> bytes:
    """Return the raftpb.Message that is equivalent to an AppEntries frame. Fields that ``head`` lacks are 0."""
    (count,) = _U64.unpack_from(data, 1)
    offset = _PREFIX_BYTES
    entries = []
    for _ in range(count):
        entry_end = offset + _U64_BYTES + _U64.unpack_from(data, offset)[0]
        entries.append(read_entry(data, offset + _U64_BYTES, entry_end))
        offset = entry_end
    (commit,) = _U64.unpack_from(data, offset)

    return encode_message(
        KINDS.index("MsgApp"),
        head.sender or 0,
        head.receiver or 0,
        term=head.term or 0,
        log_term=head.term or 0,
        index=head.index or 0,
        commit=commit,
        entries=entries,
    )
