"""nats-server's Raft groups (2.9 to 2.15), from its route connections (server/raft.go; text with sized payloads).

From 2.10 on routes are pooled, and one is dedicated to the system account: its lines name no account. Payloads are the
same, but that an append ends in a varint more in newer versions.

Every stream, consumer and ``_meta_`` is its own Raft group; ``RaftMessage.group`` names it. Replies go to an inbox
subject, so the group of a reply is the one whose request named that inbox. A server is known by the first 8 characters
of a hash of its name.
"""

from __future__ import annotations

import hashlib
import re
import struct
from collections import OrderedDict
from collections.abc import Mapping
from typing import Any

from raftmon.adapters.nats.group_names import GroupNames
from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps, UnitRewriter
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap, Malformed
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import CONDITIONAL, Entry, LoggedOperation, RaftMessage

_GREETING = re.compile(rb"(?:INFO|CONNECT) \{").match
_LINE = re.compile(rb"(?:[RH]MSG|[RL]S[+-]|A[+-]) [^\r\n]{1,4096}\r\n").match
_MAX_LINE = 1 << 20
_MAX_PAYLOAD = 64 << 20
SIZED = {b"RMSG", b"HMSG", b"LMSG", b"MSG", b"PUB", b"HPUB"}
_PLAIN = {
    b"INFO", b"CONNECT", b"RS+", b"RS-", b"LS+", b"LS-", b"A+", b"A-",
    b"PING", b"PONG", b"+OK", b"-ERR", b"SUB", b"UNSUB",
}  # fmt: skip
JOIN = re.compile(
    rb"(?:\A|(?<=\r\n))(?:[RH]MSG (?:[^\s|+]+ )?\$[A-Z]+\.\S+ [^\r\n]*\d\r\n|RS[+-] \S+[^\r\n]*\r\n|P[IO]NG\r\n)"
)
_DIGITS = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

# The payloads of Raft's messages
_VOTE_REQUEST_LAYOUT = struct.Struct("<QQQ8s")  # term, last term, last index, candidate
_VOTE_RESPONSE_LAYOUT = struct.Struct("<Q8sB")  # term, voter, flags
_APPEND_LAYOUT = struct.Struct("<8sQQQQH")  # leader, term, commit, previous term and index, number of entries
_APPEND_RESPONSE_LAYOUT = struct.Struct("<QQ8sB")  # term, index, follower, success
_PEER_HASH_BYTES = 8
_MAX_VARINT_BYTES = 10


def peer_hash(name: str) -> str:
    """The 8 characters under which a server of this name appears in Raft messages."""
    return bytes(_DIGITS[byte % 62] for byte in hashlib.sha256(name.encode()).digest()[:8]).decode()


def begins(start: bytes, from_start: bool) -> bool | None:
    """Whether a connection is a route. Both ends greet first. Other protocols have PING and PONG, too."""
    if start == b"CONNECT ":
        return None
    return _GREETING(start) is not None or (not from_start and _LINE(start) is not None)


def line_size(data: bytes | bytearray, place: int) -> int | None:
    """Return the size of the line at ``place`` with its payload, or None if it is incomplete. Raises Malformed."""
    end = data.find(b"\r\n", place)
    if end < 0:
        # The line is incomplete. Wait for the rest only if it begins like a known verb.
        start = bytes(data[place : place + 8])
        first_word = start.split(b" ")[0].rstrip(b"\r")
        may_be_verb = any(verb.startswith(first_word) for verb in SIZED | _PLAIN)
        if may_be_verb and len(data) - place < _MAX_LINE:
            return None
        raise Malformed("no line of a route")

    verb, _, arguments = bytes(data[place:end]).partition(b" ")
    line_bytes = end + len(b"\r\n") - place
    if verb in _PLAIN:
        return line_bytes

    # The last argument is the payload's size: "RMSG account subject 25".
    words = arguments.split()
    size = words[-1] if words else b""
    if verb not in SIZED or not size.isdigit() or len(size) > 9 or int(size) > _MAX_PAYLOAD:
        raise Malformed("a line of a route without the size of its payload")
    return line_bytes + int(size) + len(b"\r\n")


def unit(data: bytes | bytearray) -> int | None:
    """See ``Codec.unit``: one line, with its payload."""
    return line_size(data, 0)


FORGED = ("MsgHeartbeat", "MsgVote", "MsgAppResp")
"""A vote is answered at an inbox that only its candidate names, in the other direction: it cannot be forged."""

_APPEND = re.compile(rb"RMSG ((?:\$SYS )?)\$NRG\.AE\.(\S+) (\$NRG\.R\.\S+) \d+\r\n").match
_APPEND_RESPONSE = re.compile(rb"RMSG ((?:\$SYS )?\$NRG\.R\.\S+)(?: \S+)? 25\r\n").match


def _list_kinds_begun(start: bytes) -> tuple[str, ...] | None:
    """See ``Codec.kinds_begun``. The subject of an inbox shows no kind."""
    return ("MsgApp", "MsgHeartbeat") if _APPEND(start) else None


def forged_after(kind: str, unit: bytes) -> bool:
    """Whether a message of this kind can be made after ``unit``: appends name the group, answers their inbox."""
    return (_APPEND_RESPONSE if kind == "MsgAppResp" else _APPEND)(unit) is not None


def forge(kind: str, fields: Mapping[str, int], like: bytes) -> bytes:
    """Return a new Raft message with these fields, and with the group and sender of the real message ``like``."""
    term = fields["term"]
    index = fields["index"]
    if kind == "MsgAppResp" and (match := _APPEND_RESPONSE(like)) is not None:
        destination = match[1]
        peer_offset = match.end() + struct.calcsize("<QQ")  # after the term and the index
        peer = like[peer_offset : peer_offset + _PEER_HASH_BYTES]
        payload = _APPEND_RESPONSE_LAYOUT.pack(term, index, peer, not fields["reject"])
        return b"RMSG %s %d\r\n" % (destination, len(payload)) + payload + b"\r\n"

    match = _APPEND(like)
    if match is None or kind not in ("MsgHeartbeat", "MsgVote"):
        raise Malformed(f"of nats-server {', '.join(FORGED)} can be forged, after an append or an answer to one")
    account, group, inbox = match.groups()
    sender = like[match.end() : match.end() + _PEER_HASH_BYTES]

    if kind == "MsgVote":
        payload = _VOTE_REQUEST_LAYOUT.pack(term, fields["log_term"], index, sender)
        subject = b"$NRG.V." + group
    else:
        payload = _APPEND_LAYOUT.pack(sender, term, fields["commit"], fields["log_term"], index, 0)
        subject = b"$NRG.AE." + group
        *_, entry_count = _APPEND_LAYOUT.unpack_from(like, match.end())
        # Newer versions end an append with one byte more.
        if entry_count == 0:  # ``like`` is a heartbeat, too: copy that byte if it has one
            trailer = like[match.end() + _APPEND_LAYOUT.size : -len(b"\r\n")]
            payload += trailer[:1]
        elif not account:  # only 2.10 and newer leave the account out
            payload += b"\0"
    return b"RMSG %s%s %s %d\r\n" % (account, subject, inbox, len(payload)) + payload + b"\r\n"


_ENTRIES = (
    "proposal",
    "old_snapshot",
    "peer_state",
    "add_peer",
    "remove_peer",
    "leader_transfer",
    "snapshot",
    "catchup",
)
"""What the entries do, by their type (``encodeStreamMsg`` in server/jetstream_cluster.go has that of a proposal)."""
_PROPOSAL_ENTRY = _ENTRIES.index("proposal")
_REMOVE_PEER_ENTRY = _ENTRIES.index("remove_peer")
# The first byte of a proposal
_STREAM_MESSAGE = 4
_BATCH = 16
_BATCH_END = 17


def read_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return the operation of an entry. A message to a stream has its subject as the key, and its headers as detail."""
    name = _ENTRIES[kind] if kind < len(_ENTRIES) else f"entry_{kind}"
    if kind == _PROPOSAL_ENTRY:
        try:
            return (_parse_proposal(name, data),)
        except (IndexError, struct.error):
            pass  # another proposal, or a message over 8 KB, which is compressed
    return (LoggedOperation(name, value=data),)


def _parse_proposal(name: str, data: bytes) -> LoggedOperation:
    """Return the message that a proposal adds to its stream. Raises IndexError or struct.error if it is another one."""
    offset = 0
    if data[0] in (_BATCH, _BATCH_END):  # the batch's id and a varint precede the message
        (batch_id_size,) = struct.unpack_from("<H", data, 1)
        offset = struct.calcsize("<BH") + batch_id_size
        while data[offset] & 0x80:  # this bit is set in all bytes of a varint except the last
            offset += 1
        offset += 1
    if data[offset] != _STREAM_MESSAGE:
        raise IndexError
    offset += 17  # the type, the last sequence and the time

    # Four parts follow, each after its size: the subject, the reply subject, the headers and the value.
    parts = []
    for size_format in ("<H", "<H", "<H", "<I"):
        (size,) = struct.unpack_from(size_format, data, offset)
        offset += struct.calcsize(size_format)
        if offset + size > len(data):
            raise IndexError
        parts.append(data[offset : offset + size])
        offset += size

    subject, _, headers, value = parts
    _version_line, *header_lines = headers.decode("utf-8", "replace").split("\r\n")
    detail = ", ".join(header_lines).strip(", ")
    # The servers refuse a message if its subject has another last message than its headers expect.
    return LoggedOperation(name, subject, value, detail=detail, effect=CONDITIONAL)


_CODEC = "nats-server"
_MAX_INBOXES = 10_000
_SERVER_NAME = re.compile(rb'"server":\{"name":"([^"\\]{1,200})"').search
_SNAPSHOTS = (1, 6)  # types of entries


class _RouteKnowledge:
    """The inboxes and the names of servers and groups that all routes of one capture share."""

    def __init__(self) -> None:
        self.inboxes: OrderedDict[bytes, tuple[str, str, int]] = OrderedDict()
        self.names: dict[str, str] = {}
        self.groups = GroupNames()

    def remember(self, inbox: bytes, kind: str, group: str, term: int) -> None:
        """Record the kind and group of the responses that this inbox gets, and the term of its newest request."""
        self.inboxes[inbox] = (kind, group, term)
        self.inboxes.move_to_end(inbox)
        if len(self.inboxes) > _MAX_INBOXES:
            self.inboxes.popitem(last=False)

    def name(self, peer: bytes) -> str:
        text = peer.decode("latin-1")
        return self.names.get(text, text)


def _parse_reply_subject(words: list[bytes]) -> bytes:
    """Return the reply subject in ``account subject [reply | "+" reply queues | "|" queues] size``, or b""."""
    _account, _subject, *optional, _size = words
    if len(optional) >= 2 and optional[0] == b"+":
        return optional[1]
    if len(optional) == 1 and optional[0] != b"|":
        return optional[0]
    return b""


class NatsTap(FramedTap):
    """One direction of a route."""

    def __init__(self, out: Output, flow: Flow, shared: _RouteKnowledge, *, joined: bool) -> None:
        super().__init__(out, out.channel("route", flow, _CODEC), joined=joined)
        self._shared = shared
        self._has_greeted = joined
        self._is_account_route = False
        self._given_name = out.directory.find_given_name(self.channel.source_address)

    def lost(self) -> None:
        self._shared.groups.note_gap()

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        match = JOIN.search(data, place)
        return -1 if match is None else match.start()

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the offset at which the message at ``place`` ends, or MORE if it is incomplete.

        ``resume`` keeps the size of an incomplete message, so that its first line is parsed only once.
        """
        if isinstance(self.resume, int):
            return place + self.resume if len(data) - place >= self.resume else MORE
        size = line_size(data, place)
        if size is None:
            return MORE
        if place + size > len(data):
            self.resume = size
            return MORE
        return place + size

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """Decode a complete protocol message from the packets ``first`` to ``mark``. Return 0: no bytes are skipped."""
        verb, _, rest = raw[: raw.index(b"\r\n")].partition(b" ")
        if verb in SIZED:
            if not raw.endswith(b"\r\n"):
                raise Malformed("a payload that does not end where its line says")
            self._read_payload(verb, rest.split(), raw, first, mark)
        elif verb == b"INFO":
            self._read_info(rest)
        return 0

    def _read_payload(self, verb: bytes, words: list[bytes], raw: bytes, first: int, mark: int) -> None:
        """Read a line with a payload: a Raft message, or a server's periodic report with its name."""
        if words[0].startswith(b"$NRG.") or (self._is_account_route and words[0].startswith(b"$SYS.")):
            words.insert(0, b"$SYS")  # the dedicated route of an account leaves its name out
        if len(words) < 3:
            return

        subject = words[1]
        if subject.startswith(b"$NRG."):  # the prefix of Raft's subjects
            payload = raw[raw.index(b"\r\n") + 2 : -2]
            is_understood = verb == b"RMSG" and self._read_raft_message(
                subject, _parse_reply_subject(words), payload, raw, first, mark
            )
            if not is_understood:
                self.out.taps.unparsed += len(raw)
        elif verb == b"RMSG" and subject.startswith(b"$SYS.SERVER."):
            match = _SERVER_NAME(raw)
            if match is not None:
                self._learn_name(match[1].decode("utf-8", "replace"))

    def _read_info(self, info: bytes) -> None:
        """Learn a server's name from an INFO line. The first one is the sender's greeting, and describes the route."""
        if not self._has_greeted and b'"route_account":"' in info:
            self._is_account_route = self.peer._is_account_route = True
        match = re.search(rb'"server_name":"([^"\\]{1,200})"', info)
        if match is not None:
            name = match[1].decode("utf-8", "replace")
            self._learn_name(name)
            if not self._has_greeted:  # later INFO lines are about other servers
                self._has_greeted = True
                self._set_sender(name)

    def _learn_name(self, name: str) -> None:
        """Remember the hash of a server's name, by which Raft messages refer to it."""
        peer = peer_hash(name)
        if peer not in self._shared.names and len(self._shared.names) < 4096:
            self._shared.names[peer] = name
            self.out.directory.renamed[peer] = name

    def _set_sender(self, name: str) -> None:
        self.channel.source = self.peer.channel.target = self._given_name or name

    def _read_raft_message(
        self, subject: bytes, reply: bytes, payload: bytes, raw: bytes, first: int, mark: int
    ) -> bool:
        """Report the Raft message on a subject ``$NRG.KIND.GROUP``. Return whether it was understood.

        The kinds are V (vote), AE (append), P (proposal) and RP (removal of a peer). R and CR are inboxes, which get
        the responses (here VR and AER), and the appends with which a follower catches up.
        """
        words = subject.split(b".", 2)
        kind = words[1].decode("latin-1")
        group = words[-1].decode("latin-1")
        request_term = 0
        stored = False
        if kind in ("R", "CR"):
            request = self._shared.inboxes.get(subject)
            if request is None:  # its request came before the capture, so its group is unknown
                response_sizes = (_VOTE_RESPONSE_LAYOUT.size, _APPEND_RESPONSE_LAYOUT.size)
                is_reply = len(payload) in response_sizes or len(payload) >= _APPEND_LAYOUT.size
                self.out.lost_at_join += is_reply
                return is_reply
            # An inbox's subject shows neither kind nor group. They were remembered from the request that named it.
            kind, group, request_term = request
            stored = kind == "AE"
        else:
            group = self._name_group(kind, group, payload)

        message: RaftMessage | None
        if kind == "V" and len(payload) == _VOTE_REQUEST_LAYOUT.size:
            term, last_term, last_index, candidate = _VOTE_REQUEST_LAYOUT.unpack(payload)
            message = self._create_message("MsgVote", self._shared.name(candidate), group, term, first, mark, raw)
            message.log_term = last_term
            message.index = last_index
            self._shared.remember(reply, "VR", group, message.term)
        elif kind == "VR" and len(payload) == _VOTE_RESPONSE_LAYOUT.size:
            term, peer, flags = _VOTE_RESPONSE_LAYOUT.unpack(payload)
            message = self._create_message("MsgVoteResp", self._shared.name(peer), group, term, first, mark, raw)
            message.reject = not flags & 1  # newer versions say by bit 1 that the voter's log is empty
            if term == request_term:  # older versions answer with the term that the voter had before
                message.extra = {"vote_term": term}
        elif kind == "AE" and len(payload) >= _APPEND_LAYOUT.size:
            message = self._read_append(payload, group, first, mark, raw, stored=stored)
            if message is not None and stored:
                message.term = request_term
            if reply and message is not None:
                self._shared.remember(reply, "AER", group, message.term)
        elif kind == "AER" and len(payload) == _APPEND_RESPONSE_LAYOUT.size:
            if reply:
                self._shared.remember(reply, "AE", group, request_term)
            term, index, peer, success = _APPEND_RESPONSE_LAYOUT.unpack(payload)
            message = self._create_message("MsgAppResp", self._shared.name(peer), group, term, first, mark, raw)
            message.index = index
            message.reject = not success
        elif kind in ("P", "RP"):
            message = self._create_message("MsgProp", self.channel.source, group, 0, first, mark, raw)
            entry_type = _PROPOSAL_ENTRY if kind == "P" else _REMOVE_PEER_ENTRY
            message.entries = (Entry(term=0, index=0, data=payload, type=entry_type, reader=read_operations),)
        else:
            return False

        if message is not None:
            self._shared.groups.learn(message)
            self.out.message(message)
        return message is not None

    def _name_group(self, kind: str, group: str, payload: bytes) -> str:
        """Return the name of the log to which a request on the subject ``$NRG.KIND.GROUP`` belongs."""
        last_index = None
        if kind == "V" and len(payload) == _VOTE_REQUEST_LAYOUT.size:
            *_, last_index, _candidate = _VOTE_REQUEST_LAYOUT.unpack(payload)
        elif kind == "AE" and len(payload) >= _APPEND_LAYOUT.size:
            *_, last_index, _entry_count = _APPEND_LAYOUT.unpack_from(payload)
        return self._shared.groups.name_log(group, is_empty=last_index == 0)

    def _read_append(
        self, payload: bytes, group: str, first: int, mark: int, raw: bytes, *, stored: bool
    ) -> RaftMessage | None:
        """Decode an append. Return None if it is malformed.

        A follower that catches up gets ``stored`` appends. They have the name, term and commit index of the leader that
        first sent them. A snapshot is sent the same way (raft.go, sendSnapshotToFollower), and becomes a MsgSnap.
        """
        leader, term, commit, previous_term, previous_index, count = _APPEND_LAYOUT.unpack_from(payload)
        entries = []
        offset = _APPEND_LAYOUT.size
        for _ in range(count):  # an entry has four bytes of size, one of type, and its data
            if offset + 5 > len(payload):
                return None
            size = int.from_bytes(payload[offset : offset + 4], "little")
            entry_end = offset + 4 + size
            if size < 1 or entry_end > len(payload):
                return None
            entry_type = payload[offset + 4]
            data = payload[offset + 5 : entry_end]
            # All entries of one append have the same index.
            entries.append(Entry(term, previous_index + 1, data, entry_type, read_operations))
            offset = entry_end

        extra = self._read_catchup_term(payload, offset)
        kind = "MsgApp" if count else "MsgHeartbeat"
        leader_name = self._shared.name(leader)
        is_snapshot = stored and any(entry.type in _SNAPSHOTS for entry in entries)
        if is_snapshot:  # it covers the log up to the previous entry, so its own entries have no index
            kind = "MsgSnap"
            entries = [Entry(0, 0, entry.data, entry.type, entry.reader) for entry in entries]
        if stored:
            extra = {**(extra or {}), "stored": True, "stored_term": term}

        message = self._create_message(
            kind, self.channel.source if stored else leader_name, group, term, first, mark, raw
        )
        message.log_term = previous_term
        message.index = previous_index
        message.commit = commit
        message.entries = tuple(entries)
        message.extra = extra
        if is_snapshot:
            message.snapshot_term = previous_term
            message.snapshot_index = previous_index
        return message

    def _read_catchup_term(self, payload: bytes, offset: int) -> dict[str, Any] | None:
        """Read the varint that newer versions put after the entries. Further bytes are counted as unknown."""
        if offset == len(payload):
            return None
        value = 0
        for index, byte in enumerate(payload[offset : offset + _MAX_VARINT_BYTES]):
            value |= (byte & 0x7F) << (7 * index)
            if byte < 0x80:  # the varint's last byte
                self.out.unknown_field_bytes += len(payload) - offset - index - 1
                return {"catchup_term": value}
        self.out.unknown_field_bytes += len(payload) - offset
        return None

    def _create_message(
        self, kind: str, source: str | None, group: str, term: int, first: int, mark: int, raw: bytes
    ) -> RaftMessage:
        """Return a group's message that arrived in the packets ``first`` to ``mark``, and remember its sender."""
        source = self._given_name or source
        if source is not None and source != self.channel.source:
            self._set_sender(source)  # routes have one hop, so a message's author is the sender on this connection
        message = self.message(kind, term, first, mark, raw)
        message.source = source
        message.group = group
        return message


def _taps(out: Output) -> PairTaps:
    """Return a factory for the two decoders of a connection. All connections share what they learn."""
    shared = _RouteKnowledge()

    def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
        client_tap = NatsTap(out, client, shared, joined=joined)
        server_tap = NatsTap(out, server, shared, joined=joined)
        client_tap.peer = server_tap
        server_tap.peer = client_tap
        return client_tap, server_tap

    return pair


_APPEND_OFFSETS = {"term": 8, "commit": 16, "log_term": 24, "index": 32}
_WRITABLE = {
    "MsgApp": _APPEND_OFFSETS,
    "MsgHeartbeat": _APPEND_OFFSETS,
    "MsgAppResp": {"term": 0, "index": 8, "reject": 24},
    "MsgVote": {"term": 0, "log_term": 8, "index": 16},
    "MsgVoteResp": {"term": 0, "reject": 16},
}


def _write_fields(line: bytes, values: Mapping[int, int]) -> bytes:
    """Return the message with ``values`` written at their offsets in the payload.

    A number takes eight bytes. A bool replaces only the lowest bit of its byte.
    """
    rewritten = bytearray(line)
    payload_start = line.index(b"\r\n") + 2
    for offset, value in values.items():
        if isinstance(value, bool):
            rewritten[payload_start + offset] = line[payload_start + offset] & ~1 | value
        else:
            struct.pack_into("<Q", rewritten, payload_start + offset, value)
    return bytes(rewritten)


CODEC = Codec(
    _CODEC,
    "nats-server 2.9 to 2.15: the Raft groups of JetStream on route connections",
    begins,
    _taps,
    systems=("nats",),
    signature=rb"\ACONNECT \{",
    why_not="nats-server's messages are cut out of their streams, not changed in place",
    unit=unit,
    kinds_begun=_list_kinds_begun,
    rewriter=UnitRewriter(_WRITABLE, _write_fields),
    forge=forge,
    forges=frozenset(FORGED),
    forged_after=forged_after,
    ordered=frozenset({"route"}),
    answers_bear_own_term=False,
    deviations=(
        "an answer may bear the term that its sender had before",
        "an append that is sent to catch up bears the term and the commit of when it was first sent",
    ),
    variant=Variant(
        heartbeats_commit=True,
        acks_indexed=True,
        sends_connected=("route",),
        change_types=frozenset({3, 4}),
        not_asked="answers may carry an older term, catch-up repeats old appends: their properties are not checked",
    ),
)
