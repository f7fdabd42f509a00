"""Codec for dqlite's Raft (libraft's uv_encoding.c).

A message has 8-byte little-endian words: its type, the size of its header, the header, then the payload. A connection
begins with the protocol's version and one request of dqlite. If that is CONNECT, the dialer sends Raft messages from
then on. In libraft's own transport (uv_tcp_connect.c), which other programs use, the dialer's id and address follow the
version instead. The responses use the connection that was dialled in the opposite direction. Clients use the same port,
and their bytes are counted as foreign.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Mapping
from typing import Any

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps, UnitRewriter
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap, Malformed, pairs
from raftmon.monitor.raft.codecs.framings import made_message
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import Entry, LoggedOperation, RaftMessage

_VERSION = struct.pack("<Q", 1)
_CONNECT = 11
_HIGHEST_REQUEST = 31
_MAX_WORDS = 1 << 16  # in a connection's first request
_SHORTEST_HELLO = 32
_LONGEST_ADDRESS = 512
_ADDRESS = re.compile(rb"[\w.:\[\]%-]+:\d{1,5}")
_APPEND, _APPEND_RESULT, _VOTE, _VOTE_RESULT, _SNAPSHOT, _TIMEOUT_NOW = range(1, 7)
_PREAMBLE_BYTES = 16  # of a message: its type, and the size of its header
_ENTRY_COUNT_OFFSET = 48  # in an append, after the term, the previous index and term, and the commit index
_ENTRY_HEADERS_OFFSET = 56
_ENTRY_HEADER = struct.Struct("<QB3xI")  # term, type, size of the data
_COMMAND_ENTRY = 1
_MAX_HEADER = 16 << 20
# type -> (smallest, largest) size of the header, because fields were added at its end
_HEADERS = {
    _APPEND: (40, _MAX_HEADER),
    _APPEND_RESULT: (16, 64),
    _VOTE: (32, 64),
    _VOTE_RESULT: (16, 64),
    _SNAPSHOT: (48, _MAX_HEADER),
    _TIMEOUT_NOW: (24, 64),
}
_Link = tuple[str | None, str | None]
_MAX_LINKS = 10_000
_ENTRY_NAMES = {1: "command", 2: "barrier", 3: "conf_change"}


def _begins(start: bytes, from_start: bool) -> bool | None:
    """Whether a connection begins with the protocol's version, and the header of a request or a node's own address.

    Returns None if more bytes are needed.
    """
    if not from_start or start[:8] != _VERSION:
        return False
    if len(start) < _SHORTEST_HELLO:
        has_request_header = len(start) >= _PREAMBLE_BYTES and _is_request(start)
        return True if has_request_header else None
    return _is_request(start) or _hello_size(start) > 0


def _is_request(start: bytes) -> bool:
    words, kind, _schema, unused = struct.unpack_from("<IBBH", start, 8)
    return bool(0 < words <= _MAX_WORDS and kind <= _HIGHEST_REQUEST and not unused)


def _hello_size(data: bytes | bytearray, offset: int = 0) -> int:
    """Return the size of the greeting with which libraft's own transport begins, or 0 if there is none.

    It has three words of 8 bytes (version, node id, size of the address), then the address, padded to words.
    """
    if len(data) - offset < _SHORTEST_HELLO or data[offset : offset + 8] != _VERSION:
        return 0
    size = int.from_bytes(data[offset + 16 : offset + 24], "little")
    address = bytes(data[offset + 24 : offset + 24 + size]).rstrip(b"\0")
    is_padded_address = 0 < size <= _LONGEST_ADDRESS and not size % 8 and size - len(address) <= 8
    return 24 + size if is_padded_address and _ADDRESS.fullmatch(address) else 0


def _read_preamble(data: bytes | bytearray, offset: int = 0) -> tuple[int, int]:
    """Return the type of the message at ``offset``, and the size of its header. Raises Malformed."""
    kind, size = struct.unpack_from("<QQ", data, offset)
    if kind not in _HEADERS:
        raise Malformed("no message of libraft")
    smallest, largest = _HEADERS[kind]
    if not smallest <= size <= largest or size % 8:
        raise Malformed("no message of libraft")
    return kind, size


def _begins_message(data: bytes | bytearray, offset: int = 0) -> bool:
    try:
        return len(data) - offset >= 24 and _read_preamble(data, offset)[0] > 0
    except Malformed:
        return False


def _message_size(data: bytes | bytearray, offset: int = 0) -> int | None:
    """Return the size of the message at ``offset`` with its entries. None if its header is incomplete."""
    kind, header_size = _read_preamble(data, offset)
    size = _PREAMBLE_BYTES + header_size
    if kind != _APPEND:
        return size
    if len(data) - offset < size:
        return None

    entry_count = int.from_bytes(data[offset + _ENTRY_COUNT_OFFSET : offset + _ENTRY_HEADERS_OFFSET], "little")
    if _ENTRY_HEADERS_OFFSET + entry_count * _ENTRY_HEADER.size > size:
        raise Malformed("more entries than the header holds")
    for number in range(entry_count):
        _, _, data_size = _ENTRY_HEADER.unpack_from(data, offset + _ENTRY_HEADERS_OFFSET + number * _ENTRY_HEADER.size)
        size += data_size
    return size


def _snapshot_size(data: bytes | bytearray) -> int:
    """Return the size of the snapshot after a message. The configuration precedes it in the header."""
    offset = 56 + int.from_bytes(data[48:56], "little")
    offset += -offset % 8
    return int.from_bytes(data[offset : offset + 8], "little")


def _list_kinds_begun(start: bytes) -> tuple[str, ...] | None:
    """See ``Codec.kinds_begun``. Only appends and snapshots are large."""
    return {_APPEND: ("MsgApp", "MsgHeartbeat"), _SNAPSHOT: ("MsgSnap",)}.get(start[0])


def _unit(data: bytes | bytearray) -> int | None:
    """Return the size of the handshake, or the message with its payload, that ``data`` begins with.

    Returns None if more bytes are needed. See ``Codec.unit``.
    """
    if len(data) < _PREAMBLE_BYTES:
        return None
    if (hello_size := _hello_size(data)) > 0:
        return hello_size

    kind, size = struct.unpack_from("<QQ", data)
    # The protocol's version is 1, like the type of an append. But the header of a request follows it, and that is
    # much too large to be a size.
    if kind == 1 and size >= 1 << 32:
        body_words, request_type = struct.unpack_from("<IB", data, len(_VERSION))
        if request_type != _CONNECT:
            raise Malformed("a client's connection")
        return _PREAMBLE_BYTES + 8 * int(body_words)

    message_size = _message_size(data)
    if kind != _SNAPSHOT or message_size is None:
        return message_size
    return message_size + _snapshot_size(data) if len(data) >= message_size else None


_FORGED = {
    "MsgVote": (_VOTE, ("term", "", "index", "log_term", "")),
    "MsgVoteResp": (_VOTE_RESULT, ("term", "grant", "")),
    "MsgTimeoutNow": (_TIMEOUT_NOW, ("term", "index", "log_term")),
    "MsgHeartbeat": (_APPEND, ("term", "index", "log_term", "commit", "", "")),
    "MsgAppResp": (_APPEND_RESULT, ("term", "", "index")),
}


def _forge(kind: str, fields: Mapping[str, int], _like: bytes) -> bytes:
    """See ``Codec.forge``. A vote is granted unless ``reject`` is set."""
    if kind not in _FORGED:
        raise Malformed(f"of dqlite {', '.join(_FORGED)} can be forged")
    message_type, names = _FORGED[kind]
    values = {**fields, "grant": not fields["reject"]}
    words = [int(values.get(name, 0)) for name in names]
    # All parts are words of 8 bytes: the type, the size of the header, and the header.
    return struct.pack(f"<{2 + len(words)}Q", message_type, 8 * len(words), *words)


def _read_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return a command's operation from its second byte: open, frames, undo, checkpoint (dqlite's command.h)."""
    if kind != _COMMAND_ENTRY or len(data) < 2:
        return (LoggedOperation(_ENTRY_NAMES.get(kind, f"entry_{kind}"), value=data),)
    names = {1: "open", 2: "frames", 3: "undo", 4: "checkpoint"}
    database_name = data[8:].split(b"\0", 1)[0][:100]
    return (LoggedOperation(names.get(data[1], "command"), database_name, data),)


class DqliteTap(FramedTap):
    """One direction of a connection between two nodes, or with a client."""

    def __init__(
        self, out: Output, flow: Flow, *, dials: bool, joined: bool, terms: dict[_Link, int] | None = None
    ) -> None:
        """``terms`` has the term of the newest append from one node to another. All taps of a capture share it."""
        super().__init__(out, out.channel("peer", flow, "dqlite"), joined=joined)
        self._flow = flow
        self._terms = {} if terms is None else terms
        self._dials = dials
        self._has_handshake = joined
        self._foreign = False

    def data(self, payload: bytes, mark: int) -> None:
        if self._foreign or (not self._dials and not self.joining):
            self.out.taps.foreign += len(payload)  # a listener sends nothing on a Raft connection
            return
        super().data(payload, mark)

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """See ``FramedTap``. Messages begin at multiples of 8 bytes, and usually at the beginning of a segment."""
        for offset in range(place, min(len(data), place + 4096), 8):
            if _begins_message(data, offset):
                return offset
        return -1

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the end of the handshake or message at offset ``place``, or MORE if it is incomplete."""
        available = len(data) - place
        if available < _PREAMBLE_BYTES:
            return MORE
        if not self._has_handshake:
            return self._end_of_handshake(data, place)

        size = _message_size(data, place)
        if size is not None and size > self.max_message:
            raise Malformed("a message over the size limit")
        return MORE if size is None or available < size else place + size

    def _end_of_handshake(self, data: bytes | bytearray, offset: int) -> int:
        """Return the end of a connection's first unit: libraft's hello, or dqlite's version and a request."""
        if data[offset : offset + len(_VERSION)] != _VERSION:
            raise Malformed("another version of dqlite's protocol")
        if (hello_size := _hello_size(data, offset)) > 0:
            return offset + hello_size

        body_words, request_type = struct.unpack_from("<IB", data, offset + len(_VERSION))
        if request_type != _CONNECT:  # a client
            return len(data)
        end: int = offset + _PREAMBLE_BYTES + 8 * body_words
        return end if end <= len(data) else MORE

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """Report a complete message, which packets ``first`` to ``mark`` carried. Return the size of its snapshot."""
        if not self._has_handshake:
            self._read_handshake(raw)
            return 0

        kind, header_size = struct.unpack_from("<QQ", raw)
        word_count = min(header_size // 8, 8)  # no later word is needed
        words = struct.unpack_from(f"<{word_count}Q", raw, _PREAMBLE_BYTES)
        words += (0, 0, 0)  # older versions lack the last ones

        fields = _read_append(words, raw) if kind == _APPEND else _READERS[kind](words)
        message = made_message(self.out, self.channel, fields.pop("kind"), raw, first, mark, term=words[0], **fields)
        self._infer_rejection(kind, message)
        self.out.message(message)
        return _snapshot_size(raw) if kind == _SNAPSHOT else 0

    def _infer_rejection(self, kind: int, message: RaftMessage) -> None:
        """Find out whether a response to an append is a refusal, if it does not say so.

        A refusal contains the index of the entry before the refused append. If that is 0, the response looks like an
        acceptance. Then only the term decides, because a node accepts nothing if its term is later than the leader's.
        """
        if kind in (_APPEND, _SNAPSHOT) and len(self._terms) < _MAX_LINKS:
            self._terms[message.source, message.target] = message.term
        elif kind == _APPEND_RESULT and not message.reject:
            leader_term = self._terms.get((message.target, message.source), message.term)
            message.reject = message.term > leader_term

    def _read_handshake(self, raw: bytes) -> None:
        """Learn the dialing node's name and id from a connection's first bytes, or mark it as a client's.

        A node begins with libraft's hello or with dqlite's request CONNECT. Both consist of words of 8 bytes.
        """
        self._has_handshake = True
        hello = _hello_size(raw)
        request_type = raw[12]
        is_connect = request_type == _CONNECT and len(raw) >= _SHORTEST_HELLO
        if not hello and not is_connect:
            self._foreign = self.peer._foreign = True
            self.out.taps.foreign += len(raw)
            return

        # The address is the fourth word in both forms. CONNECT has its header before the id, a hello a size after it.
        address = raw[24:].split(b"\0", 1)[0].decode("utf-8", "replace")[:200]
        name = self.channel.source = self.peer.channel.target = self.out.directory.claimed(address, self._flow.source)
        own_id = raw[8:16] if hello else raw[16:24]
        self.out.directory.incarnations.identify(name, own_id, self.channel.opened_ns)


def _read_append(words: tuple[int, ...], raw: bytes) -> dict[str, Any]:
    """Return the fields of RaftMessage for the append ``raw``, whose header begins with the numbers in ``words``."""
    _, index, log_term, commit, count = words[:5]
    offset = _PREAMBLE_BYTES + int.from_bytes(raw[8:_PREAMBLE_BYTES], "little")  # the entries' data follow the header
    entries = []
    for number in range(count):
        term, entry_type, size = _ENTRY_HEADER.unpack_from(raw, _ENTRY_HEADERS_OFFSET + number * _ENTRY_HEADER.size)
        entries.append(Entry(term, index + 1 + number, raw[offset : offset + size], entry_type, _read_operations))
        offset += size

    kind = "MsgApp" if entries else "MsgHeartbeat"
    return {"kind": kind, "index": index, "log_term": log_term, "commit": commit, "entries": entries}


def _read_append_result(words: tuple[int, ...]) -> dict[str, Any]:
    _term, rejected_index, last_index = words[:3]
    if rejected_index:
        return {"kind": "MsgAppResp", "reject": True, "index": rejected_index, "reject_hint": last_index}
    return {"kind": "MsgAppResp", "reject": False, "index": last_index, "reject_hint": 0}


def _read_vote(words: tuple[int, ...]) -> dict[str, Any]:
    """Return the fields of RaftMessage for the header of a vote request."""
    _term, _candidate, last_index, last_term, flags = words[:5]
    is_transfer = flags & 1
    is_pre_vote = flags & 2
    return {
        "kind": "MsgPreVote" if is_pre_vote else "MsgVote",
        "index": last_index,
        "log_term": last_term,
        "context": b"CampaignTransfer" if is_transfer else b"",
    }


def _read_vote_result(words: tuple[int, ...]) -> dict[str, Any]:
    """Return the fields of RaftMessage for the header of a vote response."""
    _term, granted, flags = words[:3]
    is_pre_vote = flags & 1
    return {
        "kind": "MsgPreVoteResp" if is_pre_vote else "MsgVoteResp",
        "reject": granted != 1,
        # A pre-vote, granted or not, repeats the term of the request, not the voter's own.
        "extra": {"request_term": True} if is_pre_vote else None,
    }


_READERS: dict[int, Callable[[tuple[int, ...]], dict[str, Any]]] = {
    _APPEND_RESULT: _read_append_result,
    _VOTE: _read_vote,
    _VOTE_RESULT: _read_vote_result,
    _SNAPSHOT: lambda words: {"kind": "MsgSnap", "snapshot_index": words[1], "snapshot_term": words[2]},
    _TIMEOUT_NOW: lambda words: {"kind": "MsgTimeoutNow", "index": words[1], "log_term": words[2]},
}
"""By the type of a message: the fields of RaftMessage, given the words of its header."""


def _taps(output: Output) -> PairTaps:
    terms: dict[_Link, int] = {}
    return pairs(output, lambda flow, dials, joined: DqliteTap(output, flow, dials=dials, joined=joined, terms=terms))


_APPEND_WORDS = {"term": 0, "index": 1, "log_term": 2, "commit": 3}
_VOTE_WORDS = {"term": 0, "index": 2, "log_term": 3}
_VOTE_RESULT_WORDS = {"term": 0, "reject": 1}
_WRITABLE = {
    **dict.fromkeys(("MsgApp", "MsgHeartbeat"), _APPEND_WORDS),
    **dict.fromkeys(("MsgVote", "MsgPreVote"), _VOTE_WORDS),
    **dict.fromkeys(("MsgVoteResp", "MsgPreVoteResp"), _VOTE_RESULT_WORDS),
    "MsgAppResp": {"term": 0},
    "MsgSnap": {"term": 0},
    "MsgTimeoutNow": {"term": 0, "index": 1, "log_term": 2},
}


def _write_fields(unit: bytes, values: Mapping[int, int]) -> bytes:
    """See ``UnitRewriter.write``. A location is the number of a word in the header, after its type and size."""
    rewritten = bytearray(unit)
    for word, value in values.items():
        struct.pack_into("<Q", rewritten, _PREAMBLE_BYTES + 8 * word, value)
    return bytes(rewritten)


CODEC = Codec(
    name="dqlite",
    summary="dqlite (libraft)",
    begins=_begins,
    joins=_begins_message,
    taps=_taps,
    systems=("dqlite",),
    why_not="its messages are cut out of their streams, not changed in place",
    unit=_unit,
    kinds_begun=_list_kinds_begun,
    rewriter=UnitRewriter(_WRITABLE, _write_fields),
    unit_begins=_begins_message,
    forge=_forge,
    forges=frozenset(_FORGED),
    ordered=frozenset({"peer"}),
    deviations=("votes are refused while a leader is known, unless leadership is transferred; pre-vote is on",),
    variant=Variant(
        heartbeats_commit=True,
        most_voters=3,
        asks_voters=True,
        acks_indexed=True,
        change_types=frozenset({3}),
        not_asked="acknowledgements carry the end of the follower's log: their properties are not checked",
    ),
)
