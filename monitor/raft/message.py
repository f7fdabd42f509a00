"""The Raft message, neutral to the system that sent it (names after etcd's raftpb, terms after Ongaro 2014).

``kinds_named`` and its neighbours accept other names of messages everywhere: those of the Raft paper (Ongaro and
Ousterhout 2014) and of Ongaro's thesis, with the endings of implementations (RequestVoteArgs and RequestVoteReply in
MIT's course 6.5840, AppendEntriesResponse, append_request). Case, spaces, underscores, hyphens and a trailing "RPC" do
not matter.

The log is compared with the clients' results by the effect of each entry on its key, which the codec defines
(``LoggedOperation.effect``). A recording stores it by the operation's name: one with several effects is conditional.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from typing import Any, NamedTuple

from raftmon.setup.errors import InputError, suggestion

STEADY_KINDS = (
    "MsgApp",
    "MsgAppResp",
    "MsgHeartbeat",
    "MsgHeartbeatResp",
    "MsgProp",
    "MsgReadIndex",
    "MsgReadIndexResp",
)
"""Kinds of messages that are sent all the time while a cluster works. The others are rare, and show its main events."""

KINDS: tuple[str, ...] = (
    "MsgHup", "MsgBeat", "MsgProp", "MsgApp", "MsgAppResp", "MsgVote", "MsgVoteResp", "MsgSnap", "MsgHeartbeat",
    "MsgHeartbeatResp", "MsgUnreachable", "MsgSnapStatus", "MsgCheckQuorum", "MsgTransferLeader", "MsgTimeoutNow",
    "MsgReadIndex", "MsgReadIndexResp", "MsgPreVote", "MsgPreVoteResp", "MsgStorageAppend", "MsgStorageAppendResp",
    "MsgStorageApply", "MsgStorageApplyResp", "MsgForgetLeader",
)  # fmt: skip
"""etcd's message types by number; other systems' messages are mapped to these and to ``MsgPropResp``."""

APPEND_END = "append_end"
"""In ``extra`` of a MsgAppResp whose ``index`` is below the end of its append: that end, which the leader may count."""
GUESSED = "guessed"
"""In ``extra`` of a message whose meaning its codec cannot be sure of: a phrase that says where. No check reads it."""
LEADER_KINDS = frozenset({"MsgApp", "MsgHeartbeat", "MsgSnap", "MsgTimeoutNow"})
"""The kinds that only the leader of a term sends."""

SNAPSHOT_SENT = "snapshot sent"
SNAPSHOT_INCOMPLETE = "snapshot incomplete"
"""The kinds of events that end the transfer of a snapshot. Their text is the size that was seen: ``20480 bytes``."""
SNAPSHOT_ANSWERED = "snapshot answered"
"""The kind of event for a response to a snapshot that is no Raft message. Its text is the status."""


@dataclass(frozen=True, slots=True)
class LoggedOperation:
    """One change that an entry makes to the replicated state.

    ``name`` is ``put``, ``delete_range``, ``range``, ``txn``, ``lease_grant``, ``conf_change``, ``noop`` and so on.
    ``key`` and ``value`` are empty if the operation has none. ``detail`` describes the rest. ``effect`` is what happens
    to the key: ``write`` (it gets the value), ``conditional`` (it gets the value if a condition holds), ``none``, or
    empty if the codec does not define it.
    """

    name: str
    key: bytes = b""
    value: bytes = b""
    request_id: int = 0
    detail: str = ""
    effect: str = ""


_TO_THE_LAST_KEY = "to the last key"
_SHOWN_END_BYTES = 256


def text_of(raw: bytes) -> str:
    """Return a key as text: printable UTF-8 unchanged, anything else as ``0x`` and hexadecimal digits."""
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        return "0x" + raw.hex()
    return text if text.isprintable() else "0x" + raw.hex()


def restore_key(text: str) -> bytes:
    """Return the key that ``text_of`` stored as this text."""
    if text.startswith("0x"):
        with suppress(ValueError):
            key = bytes.fromhex(text.removeprefix("0x"))
            if text_of(key) == text:
                return key
    return text.encode()


def describe_range_end(end: bytes) -> str:
    """Return the ``detail`` of an operation on the keys before ``end``. As in etcd, a null byte means no end."""
    if end == b"\0":
        return _TO_THE_LAST_KEY
    return f"to {text_of(end[:_SHOWN_END_BYTES])}{'…' if len(end) > _SHOWN_END_BYTES else ''}" if end else ""


def is_in_range(key: bytes, first: str, detail: str) -> bool:
    """Whether a key is in the range of an operation with the recorded key ``first`` and ``describe_range_end``."""
    if not detail.startswith("to ") or key < restore_key(first):
        return False
    return detail == _TO_THE_LAST_KEY or key < restore_key(detail.removeprefix("to "))


def name_group(group: str, preposition: str = "of") -> str:
    """Return the words that follow a term, an entry or a node, such as `` of group 2``. Empty if there is one group."""
    return f" {preposition} group {group}" if group else ""


def spell_as_recorded(key: str) -> str:
    """Return a client's key as ``messages.sqlite`` has it."""
    if key.isprintable():
        return key
    try:
        return text_of(key.encode(errors="surrogateescape"))
    except UnicodeEncodeError:  # no client can have sent it
        return key


def _unread(_kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    return (LoggedOperation("noop") if not data else LoggedOperation("opaque", value=data),)


@dataclass(slots=True)
class Entry:
    """One log entry as contained in a message. In a proposal, ``term`` and ``index`` are 0: the leader sets them."""

    term: int
    index: int
    data: bytes
    type: int = 0
    reader: Callable[[int, bytes], tuple[LoggedOperation, ...]] = field(default=_unread, compare=False)

    @property
    def operations(self) -> tuple[LoggedOperation, ...]:
        """Decode the entry's operations. A transaction's nested operations are included. The result is never empty."""
        return self.reader(self.type, self.data)


@dataclass(slots=True)
class VariableEntry(Entry):
    """An entry whose ``data`` a correct node may encode differently each time. Checks compare only ``fixed``.

    If that lacks the entry's content, ``left_out`` completes the caveat "log_matching was not checked ...".
    """

    fixed: bytes = b""
    left_out: str = ""


@dataclass(slots=True)
class Channel:
    """The connection that carried a message, with its framing and its two ends.

    ``name`` is ``message``, ``msgapp``, ``pipeline`` or ``snapshot`` for etcd, ``route`` for nats, and usually ``peer``
    for other systems. ``system`` is the codec's name. ``ordered``, ``answers_bear_own_term``, ``stale_senders`` and
    ``answers_last`` are explained in ``Codec``. ``opened_ns`` is the time at which the protocol was recognised.
    ``source`` and ``target`` are the nodes' names, or None until they are known. ``cluster`` is the cluster's name in
    the protocol, if there is one. ``group`` is the Raft group for messages that do not state their group. It is None
    before the first message, and empty in the first cluster of a capture. ``server_port`` is the port that was dialled,
    or 0 if the connection's start was not captured.
    """

    stream: int
    name: str
    system: str
    source: str | None = None
    target: str | None = None
    source_address: str = ""
    target_address: str = ""
    ordered: bool = True
    answers_bear_own_term: bool = True
    opened_ns: int = 0
    stale_senders: bool = False
    cluster: str = ""
    group: str | None = None
    answers_last: bool = False
    server_port: int = 0
    age_ns: int = 0  # how long the connection may have been open at ``opened_ns``

    @property
    def dialled_ns(self) -> int:
        """The earliest time at which the connection may have been opened. Its first bytes can come much later."""
        return self.opened_ns - self.age_ns


@dataclass(slots=True)
class RaftMessage:
    """One message between two nodes.

    ``source`` and ``target`` are node names, or ids as long as the names are unknown, or None if the sender or receiver
    is unknown. ``index`` and ``log_term`` depend on the kind: in a MsgApp they refer to the entry before ``entries``,
    and in a MsgAppResp to the follower's log. ``first_packet`` and ``last_packet`` are the numbers of the packets with
    the first and the last byte. ``time_ns`` is the time of the last packet. ``raw`` has the message's bytes with
    framing, without a snapshot's database. ``size`` is the number of these bytes in the stream.
    """

    time_ns: int
    kind: str
    source: str | None
    target: str | None
    term: int
    log_term: int
    index: int
    commit: int
    entries: tuple[Entry, ...]
    reject: bool
    reject_hint: int
    context: bytes
    channel: Channel
    first_packet: int
    last_packet: int
    size: int
    raw: bytes
    group: str = ""
    snapshot_index: int = 0
    snapshot_term: int = 0
    extra: dict[str, Any] | None = field(default=None)

    def sentence(self) -> str:
        """Return a description of the message in one line, as all reports show it."""
        parts = [f"{self.kind} {self.source or '?'}->{self.target or '?'} term {self.term}"]
        if self.group:
            parts.append(f"group {self.group}")
        if self.kind in ("MsgApp", "MsgAppResp", "MsgVote", "MsgPreVote", "MsgReadIndexResp", "MsgProp"):
            parts.append(f"index {self.index}")
        if self.kind in ("MsgApp", "MsgVote", "MsgPreVote"):
            parts.append(f"log term {self.log_term}")
        if self.entries:
            first = self.entries[0].index
            last = self.entries[-1].index
            span = f" {first}..{last}" if first else ""
            parts.append(f"{len(self.entries)} entr{'y' if len(self.entries) == 1 else 'ies'}{span}")
        if self.kind in ("MsgApp", "MsgHeartbeat"):
            parts.append(f"commit {self.commit}")
        if self.snapshot_index:
            parts.append(f"snapshot {self.snapshot_index} of term {self.snapshot_term}")
        if self.reject:
            parts.append(f"rejected, hint {self.reject_hint}")
        return ", ".join(parts)


class StreamPosition(NamedTuple):
    """Identifies a message by its connection, and the TCP sequence number at which its frame begins.

    ``number`` counts the messages of that frame from 0.
    """

    source_port: int
    target_port: int
    seq: int
    number: int = 0

    def __str__(self) -> str:
        text = f"{self.source_port}>{self.target_port}:{self.seq}"
        return f"{text}+{self.number}" if self.number else text


Receipt = Callable[[int, bool], None]
"""Gets the time (ns) at which a delivery by the monitor ended, and whether the message arrived."""


@dataclass(slots=True)
class MessageHead:
    """The fields of a message's header. None if the bytes received so far do not contain the field.

    ``entries`` is the number of entries. ``keys`` and ``operations`` (``LoggedOperation.name``) are those of the
    entries that begin within the received bytes. ``size`` is in bytes, with the framing and without a snapshot's
    database. MsgReadIndex and its response have their ``context`` in an entry. ``group`` is empty in systems with one
    Raft group. The functions in ``wanted`` are called when the message is complete. ``raw`` is then the complete
    raftpb.Message.

    ``logged`` has the same operations as ``operations``, each with its key, value and detail. ``channel`` and
    ``system`` are the ``name`` and ``system`` of the message's ``Channel``. An empty ``channel`` means ``carrier``.

    ``offset`` is where its frame begins, as the editor of its stream counts. ``position`` is the same for the recorder.
    """

    kind: str
    carrier: str
    sender: int | None = None
    receiver: int | None = None
    term: int | None = None
    log_term: int | None = None
    index: int | None = None
    entries: int | None = None
    keys: list[bytes] = field(default_factory=list)
    commit: int | None = None
    wanted: tuple[Callable[[MessageHead], None], ...] = ()
    raw: bytes | None = None
    size: int | None = None
    context: bytes | None = None
    operations: list[str] = field(default_factory=list)
    group: str = ""
    reject: bool | None = None
    reject_hint: int | None = None
    snapshot_index: int | None = None
    first_index: int | None = None
    last_index: int | None = None
    logged: list[LoggedOperation] = field(default_factory=list)
    channel: str = ""
    system: str = ""
    offset: int = field(default=0, compare=False)
    position: StreamPosition | None = field(default=None, compare=False)
    receipts: tuple[Receipt, ...] = field(default=(), compare=False)

    def report_delivery(self, time_ns: int, has_arrived: bool) -> None:
        """Report that the monitor has delivered the message or a copy, or has given up. Any thread may call this."""
        for receipt in self.receipts:
            receipt(time_ns, has_arrived)


ALL_KINDS: tuple[str, ...] = (
    *KINDS,
    "MsgPropResp",
    "MsgTimeoutNowResp",
    "MsgNotification",
    "MsgFollowerInfo",
    "MsgObserverInfo",
    "MsgLeaderInfo",
    "MsgAckEpoch",
    "MsgAppStream",
    "MsgDiff",
    "MsgTrunc",
    "MsgUpToDate",
)
"""All kinds of the built-in codecs: etcd's, and additional ones of other systems."""

PAPER_NAMES: Mapping[str, tuple[str, ...]] = {
    "AppendEntries": ("MsgApp", "MsgHeartbeat"),
    "AppendEntriesResponse": ("MsgAppResp", "MsgHeartbeatResp"),
    "Heartbeat": ("MsgHeartbeat",),
    "HeartbeatResponse": ("MsgHeartbeatResp",),
    "RequestVote": ("MsgVote",),
    "RequestVoteResponse": ("MsgVoteResp",),
    "PreVote": ("MsgPreVote",),
    "PreVoteResponse": ("MsgPreVoteResp",),
    "InstallSnapshot": ("MsgSnap",),
    "InstallSnapshotResponse": ("MsgAppResp",),
    "TimeoutNow": ("MsgTimeoutNow",),
    "TimeoutNowResponse": ("MsgTimeoutNowResp",),
    "ReadIndex": ("MsgReadIndex",),
    "ReadIndexResponse": ("MsgReadIndexResp",),
}
"""Maps the names in the Raft paper to kinds of messages, the main one first.

An AppendEntries without entries is the paper's heartbeat, so AppendEntries includes heartbeats (``MsgApp`` and
``Heartbeat`` distinguish them). All systems respond to a snapshot as they respond to an append.
"""

_SYNONYMS = {"appendentry": "appendentries", "requestprevote": "prevote", "prerequestvote": "prevote"}
_SHORT = {"append": "appendentries", "vote": "requestvote", "snapshot": "installsnapshot"}
"""Names of calls that say too little alone, but are clear with an ending: append_request, vote_reply."""

_ENDING = re.compile(
    r"(?P<call>.+?)(?:rpc)?(?:(?P<asks>args?|request|req)|(?P<answers>repl(?:y|ies)|resp(?:onse)?|results?))?"
)


def _normalise(name: str) -> str:
    return re.sub(r"[\s_-]+", "", name).lower()


_KINDS = {_normalise(kind): (kind,) for kind in ALL_KINDS}
_PAPER = {_normalise(name): kinds for name, kinds in PAPER_NAMES.items()}


@cache
def kinds_named(name: str) -> tuple[str, ...]:
    """Return the kinds of a name such as ``MsgApp`` or ``AppendEntries``, the main one first. Empty if unknown."""
    normalised = _normalise(name)
    if normalised in _KINDS:
        return _KINDS[normalised]

    # Split a name such as "requestvotereply" into the call and an ending for a request or a response.
    match = _ENDING.fullmatch(normalised)
    if match is None:
        return ()

    call = match["call"]
    if match["asks"] or match["answers"]:
        call = _SHORT.get(call, call)  # "vote" in "vote_reply" means RequestVote
    call = _SYNONYMS.get(call, call)
    return _PAPER.get(call + ("response" if match["answers"] else ""), ())


def kinds_asked(names: Iterable[str]) -> tuple[str, ...]:
    """Return the kinds for several names. Raises InputError for an unknown name, with a suggestion."""
    all_kinds: list[str] = []
    for name in names:
        kinds = kinds_named(name)
        if not kinds:
            known = (*KINDS, *PAPER_NAMES)
            if containing := [kind for kind in KINDS if name and name.lower() in kind.lower()]:
                raise InputError(f"unknown message {name!r}; did you mean {' or '.join(containing[:6])}?")
            raise InputError(f"unknown message {name!r}; {suggestion(name, known)}(available: {', '.join(known)})")
        all_kinds += kinds
    return tuple(all_kinds)


@cache
def kinds_like(part: str) -> tuple[str, ...]:
    """Return the kinds whose name contains ``part``. If there are none, search the names in the Raft paper.

    ``Vote`` thus means etcd's names, and ``RequestVote`` both the request and its response.
    """
    by_own_name = tuple(kind for kind in ALL_KINDS if part in kind)
    if by_own_name or not part:
        return by_own_name
    normalised = _normalise(part)
    by_paper_name = {kind for name, kinds in _PAPER.items() if normalised in name for kind in kinds}
    return tuple(kind for kind in ALL_KINDS if kind in by_paper_name or kind in kinds_named(part))


WRITE = "write"
CONDITIONAL = "conditional"
NO_EFFECT = "none"
EFFECTS: Mapping[str, str] = {
    WRITE: "the key holds the value from then on",
    CONDITIONAL: "the same if a condition holds, such as that of a compare-and-set",
    NO_EFFECT: "no key changes",
}
"""Each effect and what it means."""

_BY_NAME = {"put": WRITE, "txn_put": CONDITIONAL, "noop": NO_EFFECT, "conf_change": NO_EFFECT, "barrier": NO_EFFECT}


def effect_of(name: str, told: Mapping[str, str]) -> str:
    """Return the effect of operations with this name according to the codecs, or an empty text."""
    return told.get(name) or _BY_NAME.get(name, "")


def merge_effect(effects: dict[str, str], name: str, effect: str) -> None:
    """Add the effect of an operation. Operations of one name with different effects are CONDITIONAL."""
    if effect in EFFECTS and effects.setdefault(name, effect) != effect:
        effects[name] = CONDITIONAL
