"""Interface of codecs: recognise and decode the connections of a protocol, and edit its messages if possible.

A codec sees no packets, does no I/O and has no clock. It gets the bytes of each direction through a
``Consumer``, and passes messages to an ``Output``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Literal, Protocol

from raftmon.monitor.packets.tcp_table import ByteBudget, Consumer, Flow
from raftmon.monitor.raft.codecs.call_editor import ChooseEditor
from raftmon.monitor.raft.directory import Directory
from raftmon.monitor.raft.group_finder import GroupFinder
from raftmon.monitor.raft.inferences import Inferences
from raftmon.monitor.raft.message import Channel, RaftMessage
from raftmon.monitor.raft.variant import Variant
from raftmon.setup.plugins.names import FOLDERS, by_name, declared
from raftmon.setup.plugins.user_code import short_place

MIN_SNIFFED = 8
"""The number of first bytes of a direction that a codec gets at least."""
MAX_SNIFFED = 4 << 10
"""A codec must accept or reject a connection within this many bytes from the start of one direction."""
BEGINNING_BYTES = 256
"""The most bytes that ``Codec.kinds_begun`` gets."""
_MAX_REASON_CHARS = 200
_MAX_PATHS = 32
_HTTP2_PREFACE = b"PRI * HTTP/2.0"


@dataclass(slots=True)
class PathCount:
    """The requests for one path, and the bytes of their headers and bodies, and of their responses'."""

    requests: int = 0
    bytes: int = 0


@dataclass(slots=True)
class TapCounters:
    """Counts the bytes of one capture that the taps could not use.

    - ``unparsed``: bytes of a followed connection that were not understood
    - ``skipped``: bytes before a message boundary was found, at the start of the capture or after a hole
    - ``foreign``: bytes of connections that carry another protocol
    - ``tls``: the part of ``foreign`` that is TLS
    - ``other_requests``: requests that a codec recognized as not Raft, by path. Unlike ``foreign``, they cannot hide a
      message, so no check considers them
    - ``names_shards``: whether a codec has named a group, in a protocol whose groups divide the clients' keys
    - ``why``: the first error of a codec's own code, and its source location
    - ``inferences``: what a codec inferred, and the properties that are skipped because it was unsure
    - ``on_frame``: if set, a tap calls it after each frame, with the number of bytes of the segment that follow
    """

    unparsed: int = 0
    skipped: int = 0
    foreign: int = 0
    why: str = ""
    tls: int = 0
    inferences: Inferences = field(default_factory=Inferences)
    on_frame: Callable[[int], None] | None = None
    other_requests: dict[str, PathCount] = field(default_factory=dict)
    names_shards: bool = False

    def find_count(self, path: str) -> PathCount:
        """Return the count of a path in ``other_requests``. Beyond 32 paths, all further ones share ``other``."""
        if path not in self.other_requests and len(self.other_requests) >= _MAX_PATHS:
            path = "other"
        return self.other_requests.setdefault(path, PathCount())

    def not_understood(self, size: int, error: Exception) -> None:
        """Count a message of ``size`` bytes for which a codec raised ``error``."""
        self.unparsed += size
        if not self.why:
            cause = error if error.__cause__ is None else error.__cause__
            self.why = f"{type(cause).__name__}: {cause} ({short_place(cause)})"[:_MAX_REASON_CHARS]


class Output(Protocol):
    """Receives what a codec decodes. The decoder of a capture implements it.

    ``now_ns`` is the time of the current packet. ``taps`` counts unused bytes. A codec adds the bytes that it buffers
    to ``buffers.used``, and subtracts them when it releases them. ``directory`` maps addresses to names, and ``groups``
    names the Raft groups.
    """

    now_ns: int
    taps: TapCounters
    buffers: ByteBudget
    directory: Directory
    groups: GroupFinder
    link_heartbeats: dict[str, int]
    lost_at_join: int
    unknown_field_bytes: int

    def message(self, message: RaftMessage) -> None:
        """Take a decoded message."""

    def event(self, kind: str, channel: Channel, text: str, packet: int) -> None:
        """Take an event that is not a message: a stream was opened, a peer was refused."""

    def channel(self, name: str, flow: Flow, codec: str) -> Channel:
        """Return a new channel of this codec on this flow."""


class PairTaps(Protocol):
    """Creates the consumers of both directions of a connection."""

    def __call__(self, client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
        """Return the taps of the opener's and the other direction. ``joined``: the start was not seen."""


def never(segment: bytes) -> bool:
    """Return False: segments from the middle of a connection do not identify the protocol."""
    return False


@dataclass(frozen=True, slots=True)
class UnitRewriter:
    """The value of ``Codec.rewriter``: how a codec writes the fields of its messages, for the action ``rewrite``.

    ``locations`` maps each kind of message to its writable fields, and each field to its location in the protocol's
    own terms, such as a key or an offset. ``write(unit, values)`` returns the changed unit, where ``values`` maps
    locations to new values. It raises Malformed if that is impossible. The value for ``reject`` is negated, because
    protocols have a field for success, not for rejection.
    """

    locations: Mapping[str, Mapping[str, Any]]
    write: Callable[[bytes, Mapping[Any, Any]], bytes]

    def rewrite(self, unit: bytes, kind: str, fields: Mapping[str, int | bytes]) -> bytes:
        """Return a unit of this kind with these fields, which must be writable. Raises Malformed."""
        locations = self.locations[kind]
        values = {locations[name]: not value if name == "reject" else value for name, value in fields.items()}
        return self.write(unit, values)


@dataclass(frozen=True, slots=True)
class Codec:
    """The entry that registers a codec, and describes its protocol.

    These fields say how to read the protocol:

    - ``name``: the ``system`` of its messages
    - ``summary``: a description in one line
    - ``begins(start, from_start)``: whether some bytes belong to this protocol, or None if it needs more bytes (at most
      4 KiB). If ``from_start`` is true, it gets at least the first 8 bytes of one direction. Otherwise it gets a
      segment from the middle of the connection. Either direction may come first, and the connection may use any
      protocol, so return None until enough bytes match
    - ``joins(segment)``: whether the protocol appears anywhere in a segment from the middle. It is called if no codec's
      ``begins`` recognizes a connection
    - ``taps(output)``: is called once per capture, and returns a function that creates the taps of each connection.
      Keep any state that the connections share in that function
    - ``systems``: glob patterns that match the ``name`` of adapters whose nodes use the protocol

    These fields describe what the protocol guarantees:

    - ``ordered``: names of the channels that carry all messages of a sender in one stream, so that terms and commit
      indexes cannot decrease
    - ``answers_bear_own_term``: False if a response may carry the term that the node had before it handled the request.
      The response's term then proves nothing (``one_vote``, ``no_stale_append``)
    - ``stale_senders``: a node may keep sending a leader's messages after it has lost its leadership. Such a message
      has the old term, but entries from the node's current log
    - ``answers_last``: when a node sends several messages at once, it sends the responses last. A response from the
      previous term may thus follow the node's request for votes
    - ``deviations``: sentences that describe where the protocol departs from published Raft. These departures are not
      reported as violations
    - ``without_pre_vote``: one more such sentence, for recordings that have no pre-vote
    - ``variant``: how the protocol implements Raft, so that more per-node properties are checked
      (docs/reference/raft.md, "Conformance of a node")

    These fields let rules act on single messages:

    - ``unit(data)``: returns the size of the first unit of a stream (a message with its framing), or None if it needs
      more bytes, and raises Malformed. It must be possible to remove or repeat a unit without an effect on the others,
      unless the following fields restrict that
    - ``unit_begins(segment)``: whether a segment from the middle begins with a unit (default: ``begins``)
    - ``kinds_begun(start)``: the kinds that the messages of a unit can have, given up to 256 of its first bytes, or
      None if it cannot tell. If no rule matches these kinds, a large unit passes as it comes
    - ``split(unit)``: for a unit with several messages, returns one unit for each of them, in their order, and then
      any units without a message. Without it, all messages of a unit share the fate of the first that a rule matches.
      It cannot be combined with ``in_order``
    - ``refuses``: why an action on messages is impossible, by the action's keyword, as the second half of a sentence
    - ``in_order``: units cannot overtake each other. A delayed or held unit holds back all units after it
    - ``instead_of(unit)``: returns a replacement for a dropped unit, for protocols in which the receiver must get
      something. It returns None if the unit cannot be dropped
    - ``forge(kind, fields, like)``: returns a forged unit, for the kinds in ``forges``. ``fields`` are term, index,
      log_term, commit and reject. ``like`` is the stream's last unit. Raises Malformed if it cannot forge the unit
    - ``forged_after(kind, unit)``: whether ``forge`` can create this kind after this unit (default: always)
    - ``rewriter``: writes fields of a unit. Without it, ``rewrite`` is refused
    - ``calls()``: takes the place of ``unit`` if callers wait for responses, as in ``GRPC_ROW`` and ``HTTP_ROW``. It is
      called once per monitor, and returns the function that chooses the ``CallEditor`` of each connection
    - ``why_not``: the reason why rules cannot edit the messages, as the second half of a sentence

    These fields are for built-in codecs:

    - ``editable``: whether message rules and triggers can read and edit the messages in place, as in etcd's protocol
    - ``editor``, ``heads``: for ``editable`` codecs, the function that returns the ``MessageRules``, and the class that
      finds the leader from message headers (``HeadScan``). Both are ``module:name``, so that modules are only loaded
      when needed
    - ``settings``: the text from which other processes create the codec ``raft``; empty for all other codecs
    - ``signature``: a regular expression for a protocol that begins like HTTP or JSON. If the first bytes of a
      connection contain it, the codec ``raft`` leaves that connection to this codec
    - ``group``: for protocols whose messages need not name their Raft group. With ``auto``, raftmon infers whether the
      ports are those of several groups. The other values are those of the key ``group`` in a system's file
    """

    name: str
    summary: str
    begins: Callable[[bytes, bool], bool | None]
    taps: Callable[[Output], PairTaps]
    joins: Callable[[bytes], bool] = never
    systems: tuple[str, ...] = ()
    editable: bool = False
    why_not: str = ""
    ordered: frozenset[str] = frozenset()
    answers_bear_own_term: bool = True
    deviations: tuple[str, ...] = ()
    unit: Callable[[bytes | bytearray], int | None] | None = None
    unit_begins: Callable[[bytes], bool] | None = None
    refuses: Mapping[str, str] = field(default_factory=dict)
    in_order: bool = False
    instead_of: Callable[[bytes], bytes | None] | None = None
    forge: Callable[[str, Mapping[str, int], bytes], bytes] | None = None
    forges: frozenset[str] = frozenset()
    forged_after: Callable[[str, bytes], bool] | None = None
    stale_senders: bool = False
    variant: Variant | None = None
    answers_last: bool = False
    editor: str = "raftmon.adapters.etcd.editing.rules:edited_rules"
    heads: str = ""
    rewriter: UnitRewriter | None = None
    settings: str = ""
    calls: Callable[[], ChooseEditor] | None = None
    without_pre_vote: str = ""
    signature: bytes = b""
    kinds_begun: Callable[[bytes], Collection[str] | None] | None = None
    group: str = ""
    split: Callable[[bytes], Sequence[bytes]] | None = None

    @property
    def takes_rules(self) -> bool:
        """Whether rules can act on single messages."""
        return self.editable or self.unit is not None or self.calls is not None

    def can_forge(self, kind: str, unit: bytes) -> bool:
        """Whether a message of this kind can be forged after this unit. False before the stream's first unit."""
        return bool(unit) and (self.forged_after is None or self.forged_after(kind, unit))

    def speaks(self, system: str) -> bool:
        """Whether the nodes of the adapter with this name use the protocol."""
        return system == self.name or any(fnmatchcase(system, pattern) for pattern in self.systems)


def load_built_in() -> tuple[Codec, ...]:
    """Return the codecs that the folders of ``adapters`` declare, in the order in which ``guess`` tries them."""
    return tuple(by_name(place) for places in declared("CODECS") for place in places)


def load_for_system(system: str) -> tuple[Codec, ...]:
    """Return the codecs of a built-in system's own folder, and import no other. Empty if none reads its nodes."""
    folders = [folder for folder in FOLDERS if system.startswith(folder)]
    codecs: list[Codec] = [by_name(place) for places in declared("CODECS", folders) for place in places]
    return tuple(codecs) if any(codec.speaks(system) for codec in codecs) else ()


def is_tls(start: bytes) -> bool:
    """Whether a connection, or a packet in its middle, begins with a TLS record (a handshake, or data)."""
    return start[:2] in (b"\x16\x03", b"\x17\x03")


def asked_first(system: str | None, codecs: Sequence[Codec]) -> tuple[Codec, ...]:
    """Return the codecs in the order in which ``guess`` asks them: those of the system's nodes first."""
    return tuple(sorted(codecs, key=lambda codec: system is None or not codec.speaks(system)))


def guess(codecs: Sequence[Codec], start: bytes, *, from_start: bool) -> Codec | Literal["foreign"] | None:
    """Return the codec of a connection, ``foreign`` if no codec matches, or None if more bytes are needed.

    Ports are ignored, because clusters choose their own. ``start`` has at least 8 bytes if ``from_start``. For a
    segment from the middle of a stream, None means that this segment does not decide it; another one may.
    """
    undecided = False
    for codec in codecs:
        recognised = codec.begins(start, from_start)
        if recognised:
            return codec
        undecided |= recognised is None

    if undecided and len(start) < MAX_SNIFFED:
        return None
    if _HTTP2_PREFACE.startswith(start[: len(_HTTP2_PREFACE)]) or is_tls(start):
        return "foreign"
    if from_start:
        return "foreign"
    return next((codec for codec in codecs if codec.joins(start)), None)
