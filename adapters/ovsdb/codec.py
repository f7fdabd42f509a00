"""Codec for OVSDB's clustered databases: a sequence of JSON-RPC notifications (Open vSwitch, ovsdb(7), "Clustered").

Servers are identified by uuids. Greetings, joins and configuration entries contain their addresses. ``append_request``
without entries is the heartbeat. Entries are stored with sorted keys, because each server writes them in a different
order.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

import orjson

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps, UnitRewriter
from raftmon.monitor.raft.codecs.framing import Malformed, pairs
from raftmon.monitor.raft.codecs.framings import JsonStreamTap, made_message, unit_of
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import Entry, LoggedOperation

_MAX_SERVERS = 4096
_MAX_ROWS = 100_000
# The types of entries
_DATA_ENTRY = 0
_MEMBERSHIP_ENTRY = 1


class OvsdbServers:
    """The labels of the servers in one capture, by uuid, and the keys of its databases' rows."""

    def __init__(self, out: Output) -> None:
        self._out = out
        self._labels: dict[str, str] = {}
        self._vote_request_terms: dict[tuple[str, str], int] = {}
        self._keys: dict[str, str] = {}

    def read_operations(self, kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
        """Return what an entry does to each row. Only the entry that inserts a row has its key, so it is kept."""
        if len(self._keys) >= _MAX_ROWS:
            self._keys.clear()
        return _read_operations(kind, data, self._keys)

    def record_vote_request(self, content: dict[str, Any]) -> None:
        """Record that a server requests another one's vote."""
        if len(self._vote_request_terms) >= _MAX_SERVERS:
            self._vote_request_terms.clear()
        self._vote_request_terms[str(content["from"]), str(content["to"])] = int(content["term"])

    def requested_term(self, content: dict[str, Any]) -> int:
        """Return the term of the last vote request that this reply may answer, or 0 if none was seen."""
        return self._vote_request_terms.get((str(content["to"]), str(content["from"])), 0)

    def record_address(self, uuid: str, address: str, since_ns: int = 0) -> None:
        """Record a server's address. ``since_ns`` is when its connection was opened, if the server itself sent it."""
        if uuid and address and len(self._labels) < _MAX_SERVERS:
            _scheme, _, host_and_port = address.partition(":")
            name = self._out.directory.party(host_and_port)
            self._out.directory.incarnations.identify(name, uuid, since_ns or self._out.now_ns)
            self._labels[uuid] = name
            self._out.directory.renamed[uuid[:8]] = name  # earlier messages are labelled with the short uuid

    def label(self, uuid: str) -> str | None:
        """Return a server's name, or the beginning of its uuid. None if the uuid is empty."""
        return self._labels.get(uuid) or uuid[:8] or None


FORGED: dict[str, Callable[[Mapping[str, int]], dict[str, Any]]] = {
    "MsgVote": lambda of: {"method": "vote_request", "last_log_index": of["index"], "last_log_term": of["log_term"]},
    "MsgHeartbeat": lambda of: {
        "method": "append_request",
        "prev_log_index": of["index"],
        "prev_log_term": of["log_term"],
        "leader_commit": of["commit"],
        "log": [],
    },
    "MsgAppResp": lambda of: {
        "method": "append_reply",
        "log_end": of["index"] + 1,
        "prev_log_index": of["index"],
        "prev_log_term": of["log_term"],
        "n_entries": 0,
        "result": "inconsistency" if of["reject"] else "OK",
    },
    "MsgTimeoutNow": lambda of: {"method": "become_leader"},
}


def forge(kind: str, fields: Mapping[str, int], like: bytes) -> bytes:
    """See ``Codec.forge``. Sender and receiver are those of ``like``. A rejected vote is one for the sender itself."""
    try:
        parameters = orjson.loads(like)["params"][0]
        addressing = {name: parameters[name] for name in ("cluster", "to", "from")}
    except (orjson.JSONDecodeError, LookupError, TypeError) as error:
        raise Malformed("a message that names no sender and receiver") from error

    if kind == "MsgVoteResp":
        content = {
            "method": "vote_reply",
            "vote": addressing["from" if fields["reject"] else "to"],
            "term": fields["term"],
        }
    elif kind in FORGED:
        content = {**FORGED[kind](fields), "term": fields["term"]}
    else:
        raise Malformed(f"a {kind} cannot be forged")
    return orjson.dumps({"id": None, "method": content.pop("method"), "params": [{**addressing, **content}]})


# The keys of an object are in the order of a hash table, whose hash function depends on the build (SSE4.2, ARM's
# CRC32).
_BEGIN = re.compile(rb'\{"(?:id":(?:null|"echo"),"|method":"[a-z_]{4,40}"|params":\[)')
_METHOD = re.compile(
    rb'"method":"(?:hello_request|(?:append|vote|install_snapshot|add_server|remove_server|execute_command)'
    rb'_(?:request|reply)|become_leader)"'
)
_ANY_METHOD = re.compile(rb'"method":"')
_LONGEST_BEGIN = 64
_LONGEST_METHOD = 40


def _begins(start: bytes, _from_start: bool) -> bool | None:
    """Whether a connection begins with notifications of ovsdb-server's Raft, according to the method's name.

    None means that more bytes are needed to decide.
    """
    if not _BEGIN.match(start):
        may_be_cut_off = len(start) < _LONGEST_BEGIN and start.startswith((b'{"id"', b'{"method"', b'{"param'))
        return None if may_be_cut_off else False
    if _METHOD.search(start):
        return True
    # A method's name near the end may be cut off, and still be one of Raft's.
    has_other_method = _ANY_METHOD.search(start, 0, len(start) - _LONGEST_METHOD) is not None
    return False if has_other_method else None


def _read_operations(kind: int, data: bytes, keys: dict[str, str]) -> tuple[LoggedOperation, ...]:
    """Return what an entry does to each row: ``[schema or null, {table: {row: columns or null}}]``.

    ``keys`` are those of known rows, by uuid. New ones are added.
    """
    if kind != _DATA_ENTRY:
        return (LoggedOperation("conf_change", value=data),)
    if not data:
        return (LoggedOperation("noop"),)

    try:
        content = orjson.loads(data)
        if not isinstance(content, list):
            return (LoggedOperation("election_timer", value=data),)
        tables = content[1] if len(content) > 1 and isinstance(content[1], dict) else {}
        operations = []
        for table, rows in tables.items():
            if table.startswith("_") or not isinstance(rows, dict):
                continue
            for row_uuid, columns in rows.items():
                if isinstance(columns, dict) and "key" in columns:
                    keys[row_uuid] = str(columns["key"])
                key = (keys.get(row_uuid) or str(row_uuid)).encode()
                if columns is None:
                    operations.append(LoggedOperation("delete", key, b"", detail=table))
                else:
                    operations.append(LoggedOperation("update", key, orjson.dumps(columns), detail=table))
        return tuple(operations) or (LoggedOperation("opaque", value=data),)
    except (orjson.JSONDecodeError, orjson.JSONEncodeError):
        return (LoggedOperation("opaque", value=data),)


class OvsdbTap(JsonStreamTap):
    """One direction of a connection between two ovsdb-servers."""

    codec = "ovsdb"

    def __init__(self, out: Output, flow: Flow, servers: OvsdbServers, *, joined: bool) -> None:
        super().__init__(out, flow, joined=joined)
        self._servers = servers
        self.listens_at = ""

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        match = _BEGIN.search(data, place)
        return -1 if match is None else match.start()

    def read(self, content: Any, raw: bytes, first: int, mark: int) -> None:
        """Report the Raft message in a JSON-RPC notification. Keep-alives (echo) and their results are skipped."""
        method = content.get("method")
        if method == "echo" or "result" in content:
            return
        parameters = content["params"][0]
        self._learn_servers(parameters)
        if method != "hello_request":
            self._emit_message(str(method), parameters, raw, first, mark)

    def _learn_servers(self, content: dict[str, Any]) -> None:
        """Update the sender, the receiver, the cluster, and all addresses from a message."""
        self.channel.cluster = str(content.get("cluster", ""))[:8]  # OVN's two databases share hosts
        sender = str(content.get("from", ""))
        receiver = str(content.get("to", ""))
        if isinstance(content.get("address"), str):
            self._servers.record_address(sender, content["address"], self.channel.opened_ns)
        elif sender and self.listens_at:
            # The server that accepted the connection is known by the address that was dialled.
            self._servers.record_address(sender, self.listens_at, self.channel.opened_ns)
            self.listens_at = ""

        # Snapshots and membership entries list all servers, as {uuid: address}.
        configurations = [content.get("last_servers")]
        configurations += [entry.get("servers") for entry in content.get("log") or () if isinstance(entry, dict)]
        for servers in configurations:
            if not isinstance(servers, dict):
                continue
            for uuid, address in servers.items():
                if isinstance(address, str):
                    self._servers.record_address(uuid, address)

        if sender:
            self.channel.source = self.peer.channel.target = self._servers.label(sender)
        if receiver:
            self.channel.target = self.peer.channel.source = self._servers.label(receiver)

    def _emit_message(self, method: str, content: dict[str, Any], raw: bytes, first: int, mark: int) -> None:
        """Report a method and its parameters as a RaftMessage of the packets ``first`` to ``mark``."""
        if method not in _READERS:
            raise Malformed(f"no method of ovsdb-server's Raft: {method}")
        fields = {"term": int(content.get("term") or 0), **_READERS[method](content)}
        message = made_message(self.out, self.channel, fields.pop("kind"), raw, first, mark, **fields)
        for entry in message.entries:
            entry.reader = self._servers.read_operations

        if message.kind == "MsgVote":
            self._servers.record_vote_request(content)
        elif message.kind == "MsgVoteResp" and message.term < self._servers.requested_term(content):
            # A server that knows a leader ignores the request, and replies with its own term and its vote in that term.
            message.reject = True
        self.out.message(message)


def _canonical_json(content: Any) -> bytes:
    return orjson.dumps(content, option=orjson.OPT_SORT_KEYS)


def _append_request(request: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of the RaftMessage for an ``append_request``. Without entries, it is a heartbeat."""
    index = int(request["prev_log_index"])
    entries = []
    for entry_index, entry in enumerate(request["log"], start=index + 1):
        kind = _DATA_ENTRY
        data = b""
        if "servers" in entry:
            kind = _MEMBERSHIP_ENTRY
            data = _canonical_json(entry["servers"])
        elif "data" in entry:
            data = _canonical_json(entry["data"])
        elif "election_timer" in entry:
            data = orjson.dumps({"election_timer": entry["election_timer"]})
        entries.append(Entry(int(entry["term"]), entry_index, data, kind))

    return {
        "kind": "MsgApp" if entries else "MsgHeartbeat",
        "index": index,
        "log_term": int(request["prev_log_term"]),
        "commit": int(request["leader_commit"]),
        "entries": entries,
    }


def _membership(request: dict[str, Any]) -> dict[str, Any]:
    data = orjson.dumps({name: request[name] for name in ("address", "sid") if name in request})
    return {"kind": "MsgProp", "entries": (Entry(term=0, index=0, data=data, type=_MEMBERSHIP_ENTRY),)}


_READERS: dict[str, Callable[[dict[str, Any]], dict[str, Any]]] = {
    "append_request": _append_request,
    "append_reply": lambda of: {
        "kind": "MsgAppResp",
        "index": int(of["prev_log_index"]) + int(of["n_entries"]),
        "log_term": int(of.get("prev_log_term") or 0),
        "reject": of["result"] != "OK",
        "reject_hint": 0 if of["result"] == "OK" else max(0, int(of["log_end"]) - 1),
    },
    "vote_request": lambda of: {
        "kind": "MsgPreVote" if of.get("is_prevote") else "MsgVote",
        "index": int(of["last_log_index"]),
        "log_term": int(of["last_log_term"]),
        "context": b"CampaignTransfer" if of.get("leadership_transfer") else b"",
    },
    "vote_reply": lambda of: {  # a server that voted for another one sends its uuid
        "kind": "MsgPreVoteResp" if of.get("is_prevote") else "MsgVoteResp",
        "reject": of["vote"] != of["to"],
    },
    "install_snapshot_request": lambda of: {
        "kind": "MsgSnap",
        "snapshot_index": int(of["last_index"]),
        "snapshot_term": int(of["last_term"]),
    },
    "install_snapshot_reply": lambda of: {
        "kind": "MsgAppResp",
        "index": int(of["last_index"]),
        "log_term": int(of["last_term"]),
    },
    "become_leader": lambda _of: {"kind": "MsgTimeoutNow"},
    "execute_command_request": lambda of: {
        "kind": "MsgProp",
        "entries": (Entry(0, 0, _canonical_json(of.get("data"))),),
        "context": str(of.get("result", "")).encode(),
    },
    "execute_command_reply": lambda of: {
        "kind": "MsgPropResp",
        "reject": of.get("status") != "success",
        "commit": int(of.get("commit_index") or 0),
        "context": str(of.get("result", "")).encode(),
    },
    **dict.fromkeys(("add_server_request", "remove_server_request"), _membership),
    **dict.fromkeys(
        ("add_server_reply", "remove_server_reply"),
        lambda of: {"kind": "MsgPropResp", "reject": not of.get("success")},
    ),
}
"""By method: the fields of the message, given the method's parameters."""


def _taps(output: Output) -> PairTaps:
    """Return a factory for the two decoders of a connection. All connections share one table of servers."""
    servers = OvsdbServers(output)

    def listens(tap: OvsdbTap, address: str) -> None:
        tap.listens_at = f"tcp:{address}"

    return pairs(output, lambda flow, _dials, joined: OvsdbTap(output, flow, servers, joined=joined), listens)


_TERM_KEY = {"term": "term"}
_APPEND_KEYS = {**_TERM_KEY, "index": "prev_log_index", "log_term": "prev_log_term", "commit": "leader_commit"}
_VOTE_KEYS = {**_TERM_KEY, "index": "last_log_index", "log_term": "last_log_term"}
_WRITABLE = {
    **dict.fromkeys(("MsgApp", "MsgHeartbeat"), _APPEND_KEYS),
    **dict.fromkeys(("MsgVote", "MsgPreVote"), _VOTE_KEYS),
    **dict.fromkeys(("MsgAppResp", "MsgVoteResp", "MsgPreVoteResp", "MsgSnap", "MsgTimeoutNow"), _TERM_KEY),
}


def _write_fields(unit: bytes, values: Mapping[str, int]) -> bytes:
    """See ``UnitRewriter.write``."""
    call = orjson.loads(unit)
    call["params"][0].update(values)
    return orjson.dumps(call)


CODEC = Codec(
    name="ovsdb",
    summary="Open vSwitch's clustered databases",
    begins=_begins,
    joins=lambda segment: _BEGIN.search(segment) is not None and _METHOD.search(segment) is not None,
    taps=_taps,
    systems=("ovsdb",),
    signature=rb'"method":"(hello|add_server)_request"',
    why_not="its messages are read from the record only, not in the packets' path",
    ordered=frozenset({"peer"}),
    unit=unit_of(OvsdbTap),
    rewriter=UnitRewriter(_WRITABLE, _write_fields),
    forge=forge,
    forges=frozenset((*FORGED, "MsgVoteResp")),
    without_pre_vote="no pre-vote before Open vSwitch 3.2",
    variant=Variant(
        acks_match=True, heartbeats_commit=True, change_types=frozenset({1}), asks_voters=True, shows_snapshots=True
    ),
)
