"""Codec for hashicorp/raft's network transport (net_transport.go), which Consul, Nomad and rqlite use.

A request is one byte for its type and a MessagePack map. Responses come on the same connection, in the order of the
requests: a string (the error, or empty) and a map. After the map of an InstallSnapshot follow as many bytes as its
``Size`` says. A response to an append does not identify the append, so its index is taken from the request.

Consul, Nomad and rqlite use the same port for other protocols, too. There the dialer first writes one byte for the
protocol (1, 2 and 1). Here it is part of the first request.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

import orjson

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, UnitRewriter
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap, Malformed, pairs
from raftmon.monitor.raft.codecs.framings import MsgpackEnd, ResumableUnit, UnitProgress, load, made_message
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import CONDITIONAL, GUESSED, Entry, LoggedOperation, text_of
from raftmon.monitor.raft.voters import ALL_MEMBERS
from raftmon.setup.plugins.raft_wire import INFER
from raftmon.setup.util.json_lines import json_objects

APPEND, VOTE, SNAPSHOT, TIMEOUT_NOW, PRE_VOTE = range(5)
"""The types of requests."""


def number_of(content: dict[bytes, Any], name: bytes) -> int:
    """Return a numeric field, or 0 if it is missing. Raises Malformed."""
    value = content.get(name)
    if value is None:
        return 0
    if not isinstance(value, int) or value < 0:
        raise Malformed(f"{name.decode()} is no number")
    return int(value)


def protocol_prefix_size(data: bytes | bytearray, place: int) -> int | None:
    """Return 1 if a protocol's byte precedes the type of a request, which a map follows, else 0. None if unclear."""
    return None if len(data) < place + 2 else int(data[place + 1] <= PRE_VOTE)


def _is_request(unit: bytes | bytearray) -> bool:
    return unit[0] < 0x80


@ResumableUnit
def unit_at(data: bytes | bytearray, progress: UnitProgress) -> int | None:
    """Return the size of the request (with its snapshot) or response that ``data`` begins with.

    Returns None if more bytes are needed. ``progress`` keeps the parser for the next call. See ``Codec.unit``.
    """
    if _is_request(data):
        prefix_size = protocol_prefix_size(data, 0)  # then follow one byte for the type, and a map
        if prefix_size is None:
            return None
        if data[prefix_size] > PRE_VOTE:
            raise Malformed("no type of a request of hashicorp/raft")

        progress.resume = progress.resume or MsgpackEnd(skip=1 + prefix_size)
        end: int = progress.resume.feed(data, 0)
        if end < 0:
            return None
        if data[prefix_size] != SNAPSHOT:
            return end
        content, _ = load(bytes(data[:end]), 1 + prefix_size)
        return end + (number_of(content, b"Size") if isinstance(content, dict) else 0)

    # A response is two values of MessagePack: its error as a string, and a map.
    begins_with_string = 0xA0 <= data[0] <= 0xBF or data[0] in (0xD9, 0xDA)
    if not begins_with_string:
        raise Malformed("neither a request nor an answer of hashicorp/raft")
    end = MsgpackEnd(values=2).feed(data, 0)
    return None if end < 0 else end


def _list_kinds_begun(start: bytes) -> tuple[str, ...] | None:
    """See ``Codec.kinds_begun``. Only appends and snapshots are large."""
    prefix_size = protocol_prefix_size(start, 0) if _is_request(start) else None
    if prefix_size is None:
        return None
    return {APPEND: ("MsgApp", "MsgHeartbeat"), SNAPSHOT: ("MsgSnap",)}.get(start[prefix_size])


_REFUSALS = {b"Term": b"\x00", b"Granted": b"\xc2", b"Success": b"\xc2"}
_LOST = b"\xa4lost"  # the error of a response, in MessagePack


def instead_of(unit: bytes) -> bytes | None:
    """See ``Codec.instead_of``. The peer waits for a response, so a lost message needs a replacement.

    A lost request becomes one of term 0, which is refused as stale. A lost response becomes the error of a
    failed call. A mere refusal would show a leader that its follower is alive, and in which term.
    """
    is_request = _is_request(unit)
    if is_request and protocol_prefix_size(unit, 0):  # keep the byte that selects the protocol
        return unit[:1] + (instead_of(unit[1:]) or b"")
    if not is_request:
        _, error_end = load(unit)
        unit = _LOST + unit[error_end:]

    map_start = 1 if is_request else len(_LOST)
    if unit[map_start] not in _SMALL_MAP:
        return None  # a response with an error is already a refusal

    offset = map_start + 1
    replacement = bytearray(unit[:offset])
    if is_request and unit[0] == TIMEOUT_NOW:  # it has no term; read as an append, it has term 0
        replacement[0] = APPEND

    # Copy the MessagePack map. A request gets term 0, and a response also false for Granted and Success.
    key_count = unit[map_start] - _SMALL_MAP.start
    for _ in range(key_count):
        key, value_start = load(unit, offset)
        if not isinstance(key, bytes):
            raise Malformed("a map whose keys are no texts")
        _, value_end = load(unit, value_start)
        harmless = _REFUSALS.get(key) if not is_request or key == b"Term" else None
        replacement += unit[offset:value_start] + (harmless or unit[value_start:value_end])
        offset = value_end
    return bytes(replacement + unit[offset:])


_KEYS = rb"Addr|ID|Entries|Candidate|Configuration|ProtocolVersion|Term|LastLogIndex|Leader|PrevLogEntry"
_REQUEST_START = re.compile(rb"[\x00-\x04][\x81-\x8f][\xa2-\xbf](?:" + _KEYS + rb")")
_PROTOCOL = rb"[\x01-\x0f]?"  # the byte by which Consul and Nomad distinguish protocols
_START = re.compile(_PROTOCOL + _REQUEST_START.pattern)
_CUT = re.compile(_PROTOCOL + rb"[\x00-\x04][\x81-\x8f][\xa2-\xbf]([A-Za-z]*)")
_RESPONSE_START = re.compile(
    rb"(?:\xa0|[\xa1-\xbf][^\x00-\x1f]{1,31})[\x81-\x8f][\xa2-\xbf]"
    rb"(?:Granted|LastLog|Success|Addr|ID|Peers|ProtocolVersion)"
)
_MAX_WAITING = 4096
_HEARTBEAT_INDEX = -1  # marks a waiting append as a heartbeat
_CONFIGURATION = 5  # the type of an entry that lists all members
_ENTRY_NAMES = {0: "command", 1: "noop", 2: "conf_change", 3: "conf_change", 4: "barrier", 5: "conf_change"}


def _begins(start: bytes, _from_start: bool) -> bool | None:
    """Whether a connection begins with a request of hashicorp/raft: its type, and the first key of its map."""
    if _START.match(start):
        return True
    truncated = _CUT.fullmatch(start)
    if truncated:
        partial_key = truncated[1]
        if any(key.startswith(partial_key) for key in _KEYS.split(b"|")):
            return None  # more bytes are needed
    return False


def _read_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return what an entry does. Of commands, those of raftmon's own server (``setup/raftkv``) are read."""
    name = _ENTRY_NAMES.get(kind, f"entry_{kind}")
    if name == "command" and data.startswith(b'{"op":'):
        request = next(json_objects([data]), {})
        if isinstance(request.get("key"), str):
            value_field = "new" if "new" in request else "value"  # of a cas, or of a write
            value = orjson.dumps(request[value_field]) if value_field in request else b""
            return (LoggedOperation(name, request["key"].encode(), value, detail=request["op"], effect=CONDITIONAL),)
    return (LoggedOperation(name, value=data, detail=_describe_members(data) if kind == _CONFIGURATION else ""),)


def _describe_members(configuration: bytes) -> str:
    """Return the role and the address of each server in a configuration, or nothing if that is damaged."""
    try:
        content, _ = load(configuration)
    except Malformed:
        return ""
    servers = content.get(b"Servers") if isinstance(content, dict) else None
    if not isinstance(servers, list):
        return ""

    members = []
    for server in servers:
        match server:
            case {b"Suffrage": suffrage, b"Address": bytes(address)}:
                members.append(f"{'learner' if suffrage else 'voter'} {text_of(address)}")
            case _:
                return ""
    return ALL_MEMBERS + ", ".join(members)


class HashicorpTap(FramedTap):
    """One direction of a connection: the dialer's requests, or the responses to them."""

    def __init__(self, out: Output, flow: Flow, *, asks: bool, joined: bool) -> None:
        super().__init__(out, out.channel("peer", flow, "hashicorp-raft"), joined=joined)
        self.asks = asks
        self.waiting: deque[tuple[int, int]] = deque()  # type and index of requests without a response
        self.paired = not joined
        self._first_request = asks and not joined
        self._flow = flow

    def lost(self) -> None:
        """See ``FramedTap``. After a gap, it is not known how many requests still wait for their responses."""
        for side in (self, self.peer):
            side.paired = False
            side.waiting.clear()

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the offset of the first request or response from ``place`` on, or -1. It joins a connection."""
        request = _REQUEST_START.search(data, place)
        response = _RESPONSE_START.search(data, place)
        if request is not None and (response is None or request.start() <= response.start()):
            match = request
            asks = True
        elif response is not None:
            match = response
            asks = False
        else:
            return -1

        # If the start of the connection was missed, this message shows the roles: the side that responds is the
        # listener, whose address and port identify its node.
        if not self.channel.source:
            self.asks = asks
            self.peer.asks = not asks
            listener = self.peer if asks else self
            name = self.out.directory.party(f"{listener._flow.source}:{listener._flow.source_port}")
            listener.channel.source = listener.peer.channel.target = name
        return match.start()

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the end of the message at ``place``, or MORE. ``resume`` keeps the parser between calls.

        A request is one byte for its type, and a MessagePack map. A response is two values: an error and a map.
        """
        if not isinstance(self.resume, MsgpackEnd):
            prefix_size = protocol_prefix_size(data, place) if self._first_request else 0
            if prefix_size is None:
                return MORE
            if self.asks and data[place + prefix_size] > PRE_VOTE:
                raise Malformed("no type of a request of hashicorp/raft")
            self.resume = MsgpackEnd(skip=1 + prefix_size) if self.asks else MsgpackEnd(values=2)
        return self.resume.feed(data, place)

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """Report a complete message, which packets ``first`` to ``mark`` carried. Return the size of its snapshot."""
        if not self.asks:
            self._read_response(raw, first, mark)
            return 0

        prefix_size = 0
        if self._first_request:
            # A byte for the service may precede the first request. It distinguishes Consul and Nomad on one host.
            prefix_size = protocol_prefix_size(raw, 0) or 0
            self.channel.cluster = self.peer.channel.cluster = f"service {raw[0]}" if prefix_size else "raft"
            self._first_request = False

        content, _ = load(raw, 1 + prefix_size)
        if not isinstance(content, dict):
            raise Malformed("a request that is no map")
        kind = raw[prefix_size]
        if kind >= len(_REQUESTS):  # a message of the other direction's form may have begun before the roles were known
            raise Malformed("no type of a request of hashicorp/raft")

        self._learn_sender(content)
        fields = {"term": number_of(content, b"Term"), **_REQUESTS[kind](content)}
        message = made_message(self.out, self.channel, fields.pop("kind"), raw, first, mark, **fields)

        # A response has neither a type nor an index, so remember those of its request. Only appends are pipelined, so
        # any other request is the only one that waits, even after a gap.
        self.paired = self.paired or kind != APPEND
        if len(self.waiting) < _MAX_WAITING and self.paired:
            last_index = message.entries[-1].index if message.entries else message.index
            if kind == APPEND and message.kind == "MsgHeartbeat":
                last_index = _HEARTBEAT_INDEX
            self.waiting.append((kind, message.snapshot_index or last_index))
        self.out.message(message)
        return number_of(content, b"Size") if kind == SNAPSHOT else 0

    def _learn_sender(self, content: dict[bytes, Any]) -> None:
        """Name the sender of this connection by the address in a request, and note its server id if it has one."""
        raw_address = content.get(b"Leader") or content.get(b"Candidate") or content.get(b"Addr")
        if isinstance(raw_address, bytes) and raw_address:
            address = raw_address[:200].decode("utf-8", "replace")
            name = self.out.directory.claimed(address, self._flow.source)
            self.channel.source = self.peer.channel.target = name
            if isinstance(server_id := content.get(b"ID"), bytes) and server_id:
                self.out.directory.incarnations.identify(name, server_id, self.channel.opened_ns)
        elif self.channel.source is None:  # an older TimeoutNow has no address, but a run knows its link
            self.out.directory.place(self.channel)
            self.peer.channel.target = self.channel.source

    def _read_response(self, raw: bytes, first: int, mark: int) -> None:
        """Report a response, which is an error text and a map. Its type and index are those of the oldest request."""
        error, offset = load(raw)
        content, _ = load(raw, offset)
        request = self.peer.waiting.popleft() if self.peer.waiting else None
        if not isinstance(error, bytes):
            raise Malformed("an answer without a text")
        if error or not isinstance(content, dict):
            content = {}

        message = self.message("", number_of(content, b"Term"), first, mark, raw)
        message.context = error
        kind, request_index = request if request is not None else (_guess_request_type(content), None)
        if kind in (VOTE, PRE_VOTE):
            message.kind = "MsgVoteResp" if kind == VOTE else "MsgPreVoteResp"
            message.reject = not content.get(b"Granted")
            if kind == PRE_VOTE:  # whether granted or not, it may repeat the term of the request
                message.extra = {"request_term": True}
            elif request is None:
                message.extra = {"request_term": True, GUESSED: "where its request is missing, and may be a pre-vote"}
        elif kind == TIMEOUT_NOW:
            message.kind = "MsgTimeoutNowResp"
            message.reject = bool(error)
        else:
            message.kind = "MsgAppResp"
            message.reject = not content.get(b"Success")
            message.reject_hint = number_of(content, b"LastLog") if message.reject else 0
            if request_index == _HEARTBEAT_INDEX:
                message.kind = "MsgHeartbeatResp"
            elif request_index is not None:
                message.index = request_index
        self.out.message(message)


def _guess_request_type(content: dict[bytes, Any]) -> int:
    if b"Granted" in content:
        return VOTE
    return APPEND if b"Success" in content else TIMEOUT_NOW


def _read_entry(fields: Any) -> Entry:
    """Return the entry that a decoded map describes. Raises Malformed."""
    if not isinstance(fields, dict) or not isinstance(data := fields.get(b"Data") or b"", bytes):
        raise Malformed("an entry that is no map, or whose data are no bytes")
    term = number_of(fields, b"Term")
    index = number_of(fields, b"Index")
    return Entry(term, index, data, number_of(fields, b"Type"), _read_operations)


def _read_append(request: dict[bytes, Any]) -> dict[str, Any]:
    entries = request.get(b"Entries") or []
    index = number_of(request, b"PrevLogEntry")
    if not isinstance(entries, list):
        raise Malformed("entries that are no list")
    return {
        "kind": "MsgApp" if entries or index else "MsgHeartbeat",
        "index": index,
        "entries": map(_read_entry, entries),
        "log_term": number_of(request, b"PrevLogTerm"),
        "commit": number_of(request, b"LeaderCommitIndex"),
    }


def _read_vote(request: dict[bytes, Any]) -> dict[str, Any]:
    return {
        "kind": "MsgVote",
        "index": number_of(request, b"LastLogIndex"),
        "log_term": number_of(request, b"LastLogTerm"),
        "context": b"CampaignTransfer" if request.get(b"LeadershipTransfer") else b"",
    }


def _read_snapshot(request: dict[bytes, Any]) -> dict[str, Any]:
    index = number_of(request, b"LastLogIndex")
    term = number_of(request, b"LastLogTerm")
    return {"kind": "MsgSnap", "snapshot_index": index, "snapshot_term": term}


_REQUESTS: tuple[Callable[[dict[bytes, Any]], dict[str, Any]], ...] = (
    _read_append,
    _read_vote,
    _read_snapshot,
    lambda _of: {"kind": "MsgTimeoutNow"},
    lambda of: {**_read_vote(of), "kind": "MsgPreVote"},
)
"""By the type of a request: the fields of RaftMessage, given the request's map."""


_IN_ORDER = "answers come in the order of the requests"


_TERM_KEY = {"term": b"Term"}
_APPEND_KEYS = {**_TERM_KEY, "index": b"PrevLogEntry", "log_term": b"PrevLogTerm", "commit": b"LeaderCommitIndex"}
_APPEND_RESPONSE_KEYS = {**_TERM_KEY, "reject": b"Success", "reject_hint": b"LastLog"}
_VOTE_KEYS = {**_TERM_KEY, "index": b"LastLogIndex", "log_term": b"LastLogTerm"}
_VOTE_RESPONSE_KEYS = {**_TERM_KEY, "reject": b"Granted"}
_WRITABLE = {
    **dict.fromkeys(("MsgApp", "MsgHeartbeat"), _APPEND_KEYS),
    **dict.fromkeys(("MsgAppResp", "MsgHeartbeatResp"), _APPEND_RESPONSE_KEYS),
    **dict.fromkeys(("MsgVote", "MsgPreVote"), _VOTE_KEYS),
    **dict.fromkeys(("MsgVoteResp", "MsgPreVoteResp"), _VOTE_RESPONSE_KEYS),
    "MsgSnap": _TERM_KEY,
}
_SMALL_MAP = range(0x80, 0x90)  # MessagePack's first byte of a map with up to 15 keys


def _pack_scalar(value: int) -> bytes:
    if isinstance(value, bool):
        return b"\xc3" if value else b"\xc2"
    return b"\xcf" + value.to_bytes(8, "big")


def _write_fields(unit: bytes, values: Mapping[bytes, int]) -> bytes:
    """Return a message with new ``values`` for some keys of its MessagePack map. All other bytes stay."""
    if _is_request(unit):
        start = 1 + (protocol_prefix_size(unit, 0) or 0)  # the map follows the request's type
    else:
        _error, start = load(unit)
    if unit[start] not in _SMALL_MAP:
        raise Malformed("it is an error without fields")

    remaining = dict(values)
    offset = start + 1
    parts = [unit[:offset]]
    key_count = unit[start] - _SMALL_MAP.start
    for _ in range(key_count):
        key, value_start = load(unit, offset)
        _, end = load(unit, value_start)
        parts.append(unit[offset:value_start])
        parts.append(_pack_scalar(remaining.pop(key)) if key in remaining else unit[value_start:end])
        offset = end

    if remaining:
        raise Malformed(f"it has no field {next(iter(remaining)).decode()}")
    return b"".join([*parts, unit[offset:]])


CODEC = Codec(
    name="hashicorp-raft",
    summary="hashicorp/raft: Consul, Nomad, rqlite (not over TLS)",
    begins=_begins,
    joins=lambda segment: _REQUEST_START.search(segment) is not None or _RESPONSE_START.search(segment) is not None,
    taps=lambda out: pairs(out, lambda flow, dials, joined: HashicorpTap(out, flow, asks=dials, joined=joined)),
    systems=("hashicorp-raft",),
    why_not="its messages are cut out of their streams, not changed in place",
    unit=unit_at,
    kinds_begun=_list_kinds_begun,
    rewriter=UnitRewriter(_WRITABLE, _write_fields),
    unit_begins=lambda segment: _START.match(segment) is not None or _RESPONSE_START.match(segment) is not None,
    in_order=True,
    instead_of=instead_of,
    refuses={
        "duplicate": f"{_IN_ORDER}, so a copy would be answered in another's place",
        "replay": f"{_IN_ORDER}, so an old message would be answered in another's place",
        "forge": f"{_IN_ORDER}, so a forged message would be answered in another's place",
    },
    ordered=frozenset({"peer"}),
    stale_senders=True,
    group=INFER,
    deviations=("votes are refused while a leader is known, unless leadership is transferred",),
    without_pre_vote="no pre-vote before 1.7",
    variant=Variant(
        acks_match=True,
        heartbeats_commit=True,
        change_types=frozenset({2, 3, 5}),
        asks_voters=True,
        stores_before=("MsgVote", "MsgPreVote", "MsgApp"),
        restores_by_snapshot=True,
        shows_snapshots=True,
    ),
)
