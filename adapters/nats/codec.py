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

from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap, Malformed
from raftmon.monitor.raft.codecs.rewriter import UnitRewriter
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


def peer_hash(name: str) -> str:
    """The 8 characters under which a server of this name appears in Raft messages."""
    return bytes(_DIGITS[byte % 62] for byte in hashlib.sha256(name.encode()).digest()[:8]).decode()


def begins(start: bytes, from_start: bool) -> bool | None:
    """Whether a stream that starts so is a route's: both ends greet first. PING and PONG are other protocols' too."""
    if start == b"CONNECT ":
        return None
    return _GREETING(start) is not None or (not from_start and _LINE(start) is not None)


def line_size(data: bytes | bytearray, place: int) -> int | None:
    """Bytes of the line at ``place`` with its payload; None while its end has not come. Raises Malformed."""
    end = data.find(b"\r\n", place)
    if end < 0:
        start = bytes(data[place : place + 8])
        known = any(verb.startswith(start.split(b" ")[0].rstrip(b"\r")) for verb in SIZED | _PLAIN)
        if known and len(data) - place < _MAX_LINE:
            return None
        raise Malformed("no line of a route")
    verb, _, rest = bytes(data[place:end]).partition(b" ")
    if verb in _PLAIN:
        return end + 2 - place
    size = rest.split()[-1:]
    if verb not in SIZED or not size or not size[0].isdigit() or len(size[0]) > 9 or int(size[0]) > _MAX_PAYLOAD:
        raise Malformed("a line of a route without the size of its payload")
    return end + 2 - place + int(size[0]) + 2


def unit(data: bytes | bytearray) -> int | None:
    """See ``Codec.unit``: one line, with its payload."""
    return line_size(data, 0)


FORGED = ("MsgHeartbeat", "MsgVote", "MsgAppResp")
"""A vote is answered at an inbox that only its candidate names, in the other direction: it cannot be forged."""

_APPEND = re.compile(rb"RMSG ((?:\$SYS )?)\$NRG\.AE\.(\S+) (\$NRG\.R\.\S+) \d+\r\n").match
_ANSWER = re.compile(rb"RMSG ((?:\$SYS )?\$NRG\.R\.\S+)(?: \S+)? 25\r\n").match


def forged_after(kind: str, unit: bytes) -> bool:
    """Whether a message of this kind can be made after ``unit``: appends name the group, answers their inbox."""
    return (_ANSWER if kind == "MsgAppResp" else _APPEND)(unit) is not None


def forge(kind: str, fields: Mapping[str, int], like: bytes) -> bytes:
    """See ``Codec.forge``: in the group and in the name of who sent ``like``."""
    term, index = fields["term"], fields["index"]
    if kind == "MsgAppResp" and (match := _ANSWER(like)) is not None:
        peer = like[match.end() + 16 : match.end() + 24]
        payload = struct.pack("<QQ8sB", term, index, peer, not fields["reject"])
        return b"RMSG %s 25\r\n" % match[1] + payload + b"\r\n"
    match = _APPEND(like)
    if match is None or kind not in ("MsgHeartbeat", "MsgVote"):
        raise Malformed(f"of nats-server {', '.join(FORGED)} can be forged, after an append or an answer to one")
    account, group, inbox = match.groups()
    sender = like[match.end() : match.end() + 8]
    if kind == "MsgVote":
        payload = struct.pack("<QQQ8s", term, fields["log_term"], index, sender)
        subject = b"$NRG.V." + group
    else:
        payload = struct.pack("<8sQQQQH", sender, term, fields["commit"], fields["log_term"], index, 0)
        subject = b"$NRG.AE." + group
        if struct.unpack_from("<H", like, match.end() + 40)[0] == 0:  # newer versions end it with one byte more
            payload += like[match.end() + 42 : -2][:1]
        elif not account:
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
_MESSAGE, _BATCH, _BATCH_END = 4, 16, 17


def read_operations(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return the operation of an entry. A message to a stream has its subject as the key, and its headers as detail."""
    name = _ENTRIES[kind] if kind < len(_ENTRIES) else f"entry_{kind}"
    if kind == 0:
        try:
            return (_proposed(name, data),)
        except (IndexError, struct.error):
            pass  # another proposal, or a message over 8 KB, which is compressed
    return (LoggedOperation(name, value=data),)


def _proposed(name: str, data: bytes) -> LoggedOperation:
    """Return the message that a proposal adds to its stream. Raises IndexError or struct.error if it is another one."""
    at = 0
    if data[0] in (_BATCH, _BATCH_END):  # the batch's id and a varint precede the message
        at = 3 + struct.unpack_from("<H", data, 1)[0]
        while data[at] & 0x80:
            at += 1
        at += 1
    if data[at] != _MESSAGE:
        raise IndexError
    at += 17  # the type, the last sequence and the time
    texts = []
    for size_format in ("<H", "<H", "<H", "<I"):
        (size,) = struct.unpack_from(size_format, data, at)
        at += struct.calcsize(size_format)
        if at + size > len(data):
            raise IndexError
        texts.append(data[at : at + size])
        at += size
    subject, _, headers, value = texts
    detail = ", ".join(headers.decode("utf-8", "replace").split("\r\n")[1:]).strip(", ")
    # The servers refuse a message if its subject has another last message than its headers expect.
    return LoggedOperation(name, subject, value, detail=detail, effect=CONDITIONAL)


_CODEC = "nats-server"
_MAX_INBOXES = 10_000
_SERVER_NAME = re.compile(rb'"server":\{"name":"([^"\\]{1,200})"').search
_SNAPSHOTS = (1, 6)  # types of entries


class _Shared:
    """What the directions of all routes of one capture know together."""

    def __init__(self) -> None:
        self.inboxes: OrderedDict[bytes, tuple[str, str, int]] = OrderedDict()
        self.names: dict[str, str] = {}

    def remember(self, inbox: bytes, kind: str, group: str, term: int) -> None:
        """What comes to this inbox answers messages of ``group``; the newest one had this term."""
        self.inboxes[inbox] = (kind, group, term)
        self.inboxes.move_to_end(inbox)
        if len(self.inboxes) > _MAX_INBOXES:
            self.inboxes.popitem(last=False)

    def name(self, peer: bytes) -> str:
        text = peer.decode("latin-1")
        return self.names.get(text, text)


class NatsTap(FramedTap):
    """One direction of a route."""

    def __init__(self, out: Output, flow: Flow, shared: _Shared, *, joined: bool) -> None:
        super().__init__(out, out.channel("route", flow, _CODEC), joined=joined)
        self._shared = shared
        self._introduced = joined
        self._dedicated = False

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        found = JOIN.search(data, place)
        return -1 if found is None else found.start()

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """See ``FramedTap``; ``resume`` is the size of a line with its payload, once the line has come."""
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
        verb, _, rest = raw[: raw.index(b"\r\n")].partition(b" ")
        if verb in SIZED:
            if not raw.endswith(b"\r\n"):
                raise Malformed("a payload that does not end where its line says")
            self._payload(verb, rest.split(), raw, first, mark)
        elif verb == b"INFO":
            self._introduce(rest)
        return 0

    def _payload(self, verb: bytes, words: list[bytes], raw: bytes, first: int, mark: int) -> None:
        """A line with its payload: Raft's, or what a server says of itself from time to time."""
        if words[0].startswith(b"$NRG.") or (self._dedicated and words[0].startswith(b"$SYS.")):
            words.insert(0, b"$SYS")  # the dedicated route of an account leaves its name out
        if len(words) < 3:
            return
        if words[1].startswith(b"$NRG."):
            reply = b""
            if words[2] == b"+" and len(words) > 4:
                reply = words[3]
            elif words[2] != b"|" and len(words) == 4:
                reply = words[2]
            payload = raw[raw.index(b"\r\n") + 2 : -2]
            if verb != b"RMSG" or not self._raft(words[1], reply, payload, raw, first, mark):
                self.out.taps.unparsed += len(raw)
        elif verb == b"RMSG" and words[1].startswith(b"$SYS.SERVER."):
            said = _SERVER_NAME(raw)
            if said is not None:
                self._call(said[1].decode("utf-8", "replace"))

    def _introduce(self, info: bytes) -> None:
        if not self._introduced and b'"route_account":"' in info:
            self._dedicated = self.peer._dedicated = True
        found = re.search(rb'"server_name":"([^"\\]{1,200})"', info)
        if found is not None:
            name = found[1].decode("utf-8", "replace")
            self._call(name)
            if not self._introduced:  # later ones pass on what other servers said of themselves
                self._introduced = True
                self._speaks(name)

    def _call(self, name: str) -> None:
        """A server of this name is part of the cluster: its hash is known from now on."""
        peer = peer_hash(name)
        if peer not in self._shared.names and len(self._shared.names) < 4096:
            self._shared.names[peer] = name
            self.out.directory.renamed[peer] = name

    def _speaks(self, name: str) -> None:
        self.channel.source = self.peer.channel.target = name

    def _raft(self, subject: bytes, reply: bytes, payload: bytes, raw: bytes, first: int, mark: int) -> bool:
        words = subject.split(b".", 2)
        kind, group = words[1].decode("latin-1"), words[-1].decode("latin-1")
        asked_term, stored = 0, False
        if kind in ("R", "CR"):
            asked = self._shared.inboxes.get(subject)
            if asked is None:  # its request came before the capture, so its group is unknown
                is_reply = len(payload) in (17, 25) or len(payload) >= 42
                self.out.lost_at_join += is_reply
                return is_reply
            kind, group, asked_term = asked
            stored = kind == "AE"
        message: RaftMessage | None
        if kind == "V" and len(payload) == 32:
            term, last_term, last_index, candidate = struct.unpack("<QQQ8s", payload)
            message = self._make("MsgVote", self._shared.name(candidate), group, term, first, mark, raw)
            message.log_term, message.index = last_term, last_index
            self._shared.remember(reply, "VR", group, message.term)
        elif kind == "VR" and len(payload) == 17:
            term, peer, flags = struct.unpack("<Q8sB", payload)
            message = self._make("MsgVoteResp", self._shared.name(peer), group, term, first, mark, raw)
            message.reject = not flags & 1  # newer versions say by bit 1 that the voter's log is empty
            if term == asked_term:  # older versions answer with the term that the voter had before
                message.extra = {"vote_term": term}
        elif kind == "AE" and len(payload) >= 42:
            message = self._append(payload, group, first, mark, raw, stored=stored)
            if message is not None and stored:
                message.term = asked_term
            if reply and message is not None:
                self._shared.remember(reply, "AER", group, message.term)
        elif kind == "AER" and len(payload) == 25:
            if reply:
                self._shared.remember(reply, "AE", group, asked_term)
            term, index, peer, okay = struct.unpack("<QQ8sB", payload)
            message = self._make("MsgAppResp", self._shared.name(peer), group, term, first, mark, raw)
            message.index, message.reject = index, not okay
        elif kind in ("P", "RP"):
            message = self._make("MsgProp", self.channel.source, group, 0, first, mark, raw)
            message.entries = (Entry(0, 0, payload, 0 if kind == "P" else 4, read_operations),)
        else:
            return False
        if message is not None:
            self.out.message(message)
        return message is not None

    def _append(
        self, payload: bytes, group: str, first: int, mark: int, raw: bytes, *, stored: bool
    ) -> RaftMessage | None:
        """An append. One that is sent to catch up (``stored``) is the leader's copy of what the leader of then sent: it
        bears that one's name, term and commit, and says nothing of the sender's. To a follower that lacks what was
        compacted the leader sends its snapshot the same way (raft.go, sendSnapshotToFollower): that is a MsgSnap.
        """
        leader, term, commit, previous_term, previous_index, count = struct.unpack_from("<8sQQQQH", payload)
        entries = []
        place = 42
        for _ in range(count):
            if place + 5 > len(payload):
                return None
            size = int.from_bytes(payload[place : place + 4], "little")
            stop = place + 4 + size
            if size < 1 or stop > len(payload):
                return None
            # All of one append entry share one place in the log.
            entries.append(
                Entry(term, previous_index + 1, payload[place + 5 : stop], payload[place + 4], read_operations)
            )
            place = stop
        extra = self._after_entries(payload, place)
        kind = "MsgApp" if count else "MsgHeartbeat"
        said = self._shared.name(leader)
        installs = stored and any(entry.type in _SNAPSHOTS for entry in entries)
        if installs:  # a snapshot up to the previous entry: what it holds has no place of its own in the log
            kind = "MsgSnap"
            entries = [Entry(0, 0, entry.data, entry.type, entry.reader) for entry in entries]
        if stored:
            extra = {**(extra or {}), "stored": True, "stored_term": term}
        message = self._make(kind, self.channel.source if stored else said, group, term, first, mark, raw)
        message.log_term, message.index, message.commit = previous_term, previous_index, commit
        message.entries, message.extra = tuple(entries), extra
        if installs:
            message.snapshot_term, message.snapshot_index = previous_term, previous_index
        return message

    def _after_entries(self, payload: bytes, place: int) -> dict[str, Any] | None:
        """A varint that newer versions append (the term of what is caught up with); anything else is counted."""
        if place == len(payload):
            return None
        value = 0
        for shift, byte in enumerate(payload[place : place + 10]):
            value |= (byte & 0x7F) << 7 * shift
            if byte < 0x80:
                self.out.unknown_field_bytes += len(payload) - place - shift - 1
                return {"catchup_term": value}
        self.out.unknown_field_bytes += len(payload) - place
        return None

    def _make(
        self, kind: str, source: str | None, group: str, term: int, first: int, mark: int, raw: bytes
    ) -> RaftMessage:
        if source is not None and source != self.channel.source:
            self._speaks(source)  # routes are one hop: who a message is from is who sends here
        message = self.message(kind, term, first, mark, raw)
        message.source, message.group = source, group
        return message


def _taps(out: Output) -> PairTaps:
    shared = _Shared()

    def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
        one, two = NatsTap(out, client, shared, joined=joined), NatsTap(out, server, shared, joined=joined)
        one.peer, two.peer = two, one
        return one, two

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
    """See ``UnitRewriter.write``. A location is an offset in the payload. Success is the lowest bit of a byte."""
    rewritten = bytearray(line)
    payload = line.index(b"\r\n") + 2
    for offset, value in values.items():
        if isinstance(value, bool):
            rewritten[payload + offset] = line[payload + offset] & ~1 | value
        else:
            struct.pack_into("<Q", rewritten, payload + offset, value)
    return bytes(rewritten)


CODEC = Codec(
    _CODEC,
    "nats-server 2.9 to 2.15: the Raft groups of JetStream on route connections",
    begins,
    _taps,
    systems=("nats",),
    why_not="nats-server's messages are cut out of their streams, not changed in place",
    unit=unit,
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
        not_asked="answers may carry an older term, catch-up repeats old appends: rules about them are not asked",
    ),
)
