"""Decodes Raft messages from captured packets: reassembles TCP streams, and recognizes the protocol of each.

A codec supplies a *tap* for each direction of a connection: a parser that gets the stream's bytes in order, and calls
``Decoder.message``. Bytes that no tap reads are counted, because some checks hold only for a complete recording.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Literal

from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.tcp_table import ByteBudget, Consumer, Flow, StreamTable
from raftmon.monitor.packets.tls_share import begins_tls_record
from raftmon.monitor.raft.codecs.base import (
    MAX_SNIFFED,
    MIN_SNIFFED,
    Codec,
    PairTaps,
    TapCounters,
    guess,
    load_built_in,
)
from raftmon.monitor.raft.directory import Directory
from raftmon.monitor.raft.group_finder import CLUES, CONNECTION, GroupFinder
from raftmon.monitor.raft.message import Channel, RaftMessage
from raftmon.monitor.raft.treatment import parse_treatment
from raftmon.setup.plugins.raft_wire import ONE_GROUP, PORT
from raftmon.setup.plugins.user_code import short_place
from raftmon.setup.speedups.loader import fastest

__all__ = ["Decoder", "WireEvent"]


class _ByteCounter:
    """Adds the bytes of a connection that no codec reads to this field of the counters."""

    def __init__(self, counters: TapCounters, field: str) -> None:
        self._counters = counters
        self._field = field

    def data(self, payload: bytes, mark: int) -> None:
        setattr(self._counters, self._field, getattr(self._counters, self._field) + len(payload))

    def hole(self, size: int) -> None:
        pass

    def end(self) -> None:
        pass


class _TlsCounter(_ByteCounter):
    """Counts the bytes of a TLS connection. They are foreign bytes, too."""

    def __init__(self, counters: TapCounters) -> None:
        super().__init__(counters, "foreign")

    def data(self, payload: bytes, mark: int) -> None:
        super().data(payload, mark)
        self._counters.tls += len(payload)


_Protocol = Codec | Literal["foreign", "tls"]

_MAX_HELD_EVENTS = 10_000
_MAX_FAILURE = 300


@dataclass(slots=True)
class WireEvent:
    """An event in the traffic that is not a message: ``stream opened``, ``refused``."""

    time_ns: int
    kind: str
    channel: Channel
    text: str
    packet: int


class Decoder:
    """Decodes packets, which must be added in the order in which they were captured.

    ``names`` maps IP addresses to node names. Without it, names come from the traffic. ``max_bytes`` limits the memory
    for incomplete streams, and also that for incomplete messages. If ``ports`` is given, only connections to these
    server ports are decoded. If the beginning of a connection is missing, either end may have such a port. ``codecs``
    are the protocols. Exceptions of a codec are raised, unless the decoder is ``forgiving``: then only that connection
    is lost.
    """

    def __init__(
        self,
        names: Mapping[str, str] | None = None,
        *,
        max_bytes: int = 64 << 20,
        ports: Collection[int] | None = None,
        codecs: Sequence[Codec] | None = None,
        forgiving: bool = False,
    ) -> None:
        # Codecs keep the directory, which must not keep the decoder alive.
        weak_self = weakref.ref(self)
        self.directory = Directory(names, lambda: decoder.now_ns if (decoder := weak_self()) is not None else 0)
        self.buffers = ByteBudget(max_bytes)
        self.taps = TapCounters()  # bytes that the codecs did not decode, by reason
        self.left_out = TapCounters()  # bytes of connections to other ports
        self.now_ns = 0
        self.lost_at_join = 0  # messages that were undecodable because their stream's beginning is missing
        self.bytes_after_lost: int | None = None  # behind the last such message in the packet of ``locate_messages``
        self.unknown_field_bytes = 0
        self.link_heartbeats = {"msgapp": 0, "message": 0}
        self.events: list[WireEvent] = []
        self.channels: list[Channel] = []
        self.packets = 0
        self.messages = 0
        self.codec_failures = 0
        self.codec_failure = ""
        self.streams = fastest(StreamTable)(self._open, failed=self._failed, max_bytes=max_bytes)
        self._forgiving = forgiving
        self._out: list[RaftMessage] = []  # decoded, and not yet returned
        self._joined = False  # whether the capture lacks the beginning of a connection
        self._lacks_last_bytes = False  # of a connection
        self._next_channel = 1
        codecs = load_built_in() if codecs is None else tuple(codecs)
        self.codecs = codecs
        self._clusters: dict[str, str] = {}  # system -> the first cluster of it
        self._codec_by_name = {codec.name: codec for codec in codecs}
        self._taps: dict[str, PairTaps] = {}  # codec's name -> factory of a connection's two parsers
        self._ports = None if ports is None else frozenset(ports)
        setting = next((codec.group for codec in codecs if codec.group), ONE_GROUP)
        self.groups = GroupFinder(setting, self.taps.inferences)
        self._shardable = {codec.name for codec in codecs if codec.group and setting != ONE_GROUP}

    def packet(self, number: int, time_ns: int, data: bytes) -> Sequence[RaftMessage]:
        """Add an IP packet, and return the messages that it completes."""
        self.now_ns = time_ns
        self.packets += 1
        # TCP reassembly feeds the codecs, which append their messages to ``_out``.
        self.streams.packet(data, number)
        if self._out:
            messages = self._out
            self._out = []
            self.messages += len(messages)
            return messages
        return ()

    def add_captured(self, packet: CapturedPacket) -> Sequence[RaftMessage]:
        """Like ``packet``, for a packet of a capture, whose comment may say that the monitor edited its stream."""
        if packet.comment and parse_treatment(packet.comment).may_lengthen_stream:
            self.streams.mark_edited(packet.data)
        return self.packet(packet.number, packet.time_ns, packet.data)

    def locate_messages(self, number: int, time_ns: int, data: bytes) -> list[tuple[RaftMessage, int]]:
        """Like ``packet``, but return each message with the number of bytes that follow it in its last packet."""
        located: list[tuple[RaftMessage, int]] = []
        lost_at_join = self.lost_at_join
        self.bytes_after_lost = None

        def end_frame(bytes_after: int) -> None:
            nonlocal lost_at_join
            if self.lost_at_join > lost_at_join:
                lost_at_join = self.lost_at_join
                self.bytes_after_lost = bytes_after
            located.extend((message, bytes_after) for message in self._out)
            self._out.clear()

        self.now_ns = time_ns
        self.packets += 1
        self.taps.on_frame = end_frame
        try:
            self.streams.packet(data, number)
        finally:
            self.taps.on_frame = None
        end_frame(0)  # a body of HTTP ends with its segment
        self.messages += len(located)
        return located

    def finish(self) -> Sequence[RaftMessage]:
        """End the capture. Return the messages that were held back because of missing packets before them."""
        self.streams.finish()
        messages = self._out
        self._out = []
        self.messages += len(messages)
        return messages

    def counters(self) -> dict[str, Any]:
        """Return what was read and what was not, in bytes and messages. docs/reference/formats.md has the names."""
        return {
            "packets": self.packets,
            "messages": self.messages,
            "unparsed_bytes": self.taps.unparsed,
            "unparsed_first": self.taps.why,
            "skipped_bytes": self.taps.skipped,
            "foreign_bytes": self.taps.foreign,
            "tls_bytes": self.taps.tls,
            "other_requests": {path: asdict(count) for path, count in self.taps.other_requests.items()},
            "left_out_bytes": self.left_out.foreign,
            "hole_bytes": self.streams.hole_bytes,
            "duplicate_bytes": self.streams.duplicate_bytes,
            "unknown_field_bytes": self.unknown_field_bytes,
            "lost_at_join": self.lost_at_join,
            "link_heartbeats": dict(self.link_heartbeats),
            "codec_failures": self.codec_failures,
            "codec_failure": self.codec_failure,
        }

    def lacks_packets(self) -> bool:
        """Whether packets of a connection were not captured, at its beginning or later."""
        return bool(self.streams.hole_bytes) or self._joined or self._lacks_last_bytes

    def look_for_missing_ends(self) -> None:
        """Note if a connection lacks its last bytes. No hole shows that, so all connections have to be searched."""
        self._lacks_last_bytes = self._lacks_last_bytes or self.streams.lacks_acknowledged()

    def what_is_missing(self) -> str:
        """Describe which bytes between nodes are missing or were not read. Empty if there are none."""
        if self.taps.unparsed:
            first = f" (first {self.taps.why})" if self.taps.why else ""
            return f"{self.taps.unparsed:,} bytes between nodes could not be read{first}"
        if self.streams.hole_bytes:
            return f"{self.streams.hole_bytes:,} bytes that were sent are not in the record"
        if self._joined or self.taps.skipped or self.lost_at_join:
            return "a connection was open before the record began"
        if self._lacks_last_bytes:
            return "the last bytes of a connection are not in the record"
        return ""

    # What the codecs call (codecs.base.Output).

    def message(self, message: RaftMessage) -> None:
        """Add a decoded message. Codecs call this."""
        if not message.group:
            channel = message.channel
            if channel.group is None:
                channel.group = self._group_of(channel)
            message.group = channel.group
        if self._shardable or message.extra:
            self.name_group(message)
        self._out.append(message)

    def name_group(self, message: RaftMessage) -> None:
        """Set the group of a message of a sharded server, unless its codec has named it."""
        clues = {}
        if message.extra:
            clues = message.extra.pop(CLUES, {})
            message.extra = message.extra or None
        channel = message.channel
        if channel.system in self._shardable and (channel.server_port or clues) and not message.group:
            self.groups.add(message, {PORT: str(channel.server_port), CONNECTION: str(channel.stream), **clues})
        elif self.groups.may_rename:
            self.groups.count_early(message)

    def _group_of(self, channel: Channel) -> str:
        """Return the group of a channel. Each cluster in a capture is a separate group."""
        first_cluster = self._clusters.setdefault(channel.system, channel.cluster)
        if not first_cluster and channel.cluster:
            first_cluster = self._clusters[channel.system] = channel.cluster

        if channel.cluster not in ("", first_cluster):
            return channel.cluster
        # The first cluster of the first system has no name, so that a usual capture shows no groups.
        first_system = next(iter(self._clusters))
        return "" if channel.system == first_system else channel.system

    def event(self, kind: str, channel: Channel, text: str, packet: int) -> None:
        """Store a WireEvent. If no caller takes them, the oldest are dropped."""
        if len(self.events) >= _MAX_HELD_EVENTS:
            del self.events[: _MAX_HELD_EVENTS // 2]
        self.events.append(WireEvent(self.now_ns, kind, channel, text, packet))

    def channel(self, name: str, flow: Flow, codec: str) -> Channel:
        """Create a channel on this flow. It is listed in ``channels`` until a caller takes it from there."""
        self._joined = self._joined or not flow.from_start
        server_port = flow.target_port if flow.opener else flow.source_port
        channel = Channel(
            self._next_channel,
            name,
            codec,
            source_address=f"{flow.source}:{flow.source_port}",
            target_address=f"{flow.target}:{flow.target_port}",
            ordered=name in self._codec_by_name[codec].ordered,
            answers_bear_own_term=self._codec_by_name[codec].answers_bear_own_term,
            opened_ns=self.now_ns,
            age_ns=self.now_ns - flow.dialled_ns,
            stale_senders=self._codec_by_name[codec].stale_senders,
            answers_last=self._codec_by_name[codec].answers_last,
            server_port=server_port if flow.from_start else 0,
        )
        self._next_channel += 1
        if len(self.channels) >= _MAX_HELD_EVENTS:
            del self.channels[: _MAX_HELD_EVENTS // 2]
        self.channels.append(channel)
        return channel

    def _open(self, client: Flow, server: Flow) -> tuple[Consumer, Consumer]:
        """Return the consumers of both directions of a new connection. Those on unselected ports only count bytes."""
        if self._ports is not None:
            # If the handshake was not captured, either end may be the server.
            ends = {server.source_port} if client.from_start else {server.source_port, client.source_port}
            if self._ports.isdisjoint(ends):
                return _ByteCounter(self.left_out, "foreign"), _ByteCounter(self.left_out, "foreign")

        if client.from_start:
            client, server = client._replace(dialled_ns=self.now_ns), server._replace(dialled_ns=self.now_ns)
        client_tap = _ProtocolSniffer(self, client)
        server_tap = _ProtocolSniffer(self, server)
        client_tap.peer = server_tap
        server_tap.peer = client_tap
        return client_tap, server_tap

    def taps_for(self, codec: _Protocol, client: Flow, server: Flow) -> tuple[Consumer, Consumer]:
        """Return the consumers of both directions of a connection that uses this codec."""
        if codec == "tls":
            return _TlsCounter(self.taps), _TlsCounter(self.taps)
        if codec == "foreign":
            return _ByteCounter(self.taps, "foreign"), _ByteCounter(self.taps, "foreign")

        create_taps = self._taps.get(codec.name)
        if create_taps is None:
            create_taps = self._taps[codec.name] = codec.taps(self)
        return create_taps(client, server, joined=not client.from_start)

    def _failed(self, error: Exception, size: int) -> Consumer:
        """Count the rest of a connection as unparsed, because its codec raised an exception."""
        if not self._forgiving:
            raise error
        self.codec_failures += 1
        if not self.codec_failure:
            self.codec_failure = f"{type(error).__name__}: {error} ({short_place(error)})"[:_MAX_FAILURE]
        self.taps.unparsed += size
        return _ByteCounter(self.taps, "unparsed")


class _ProtocolSniffer:
    """One direction of a connection, which goes to the ``tap`` of its protocol once that is recognised."""

    __slots__ = ("_decoder", "_flow", "_from_start", "_held", "data", "end", "hole", "peer", "tap")
    data: Callable[[bytes, int], None]
    hole: Callable[[int], None]
    end: Callable[[], None]

    def __init__(self, decoder: Decoder, flow: Flow) -> None:
        self._decoder = decoder
        self._flow = flow
        self._from_start = flow.from_start  # whether no byte of the stream is missing so far
        self._held: list[tuple[bytes, int]] = []  # (payload, packet number), until the protocol is known
        self.peer = self  # the caller replaces it by the opposite direction
        self.tap: Consumer | None = None  # the protocol's parser

        # TCP reassembly calls these three. They are rebound to the parser's methods once the protocol is known.
        self.data = self._data
        self.hole = self._hole
        self.end = self._end

    def _decide(self, codec: _Protocol) -> None:
        """Pass both directions to ``codec``, with the bytes kept so far."""
        client, server = (self, self.peer) if self._flow.opener else (self.peer, self)
        sides = (client, server)
        taps = self._decoder.taps_for(codec, client._flow, server._flow)
        for side, tap in zip(sides, taps, strict=True):
            side.tap = tap
            side.data = tap.data
            side.hole = tap.hole
            side.end = tap.end

        for side in sides:
            held = side._held
            side._held = []
            for payload, mark in held:
                side.data(payload, mark)

    def _data(self, payload: bytes, mark: int) -> None:
        """Keep a segment, and try to recognise the protocol from the bytes so far."""
        self._held.append((payload, mark))
        start = payload if len(self._held) == 1 else b"".join(part for part, _ in self._held)
        if self._from_start and len(start) < MIN_SNIFFED:
            return

        # The guess is a codec, "foreign" if no codec reads this protocol, or None if it is too early to tell.
        codec = guess(self._decoder.codecs, start, from_start=self._from_start)
        if codec == "foreign" and not self._flow.opener and self._from_start and len(start) < MAX_SNIFFED:
            return  # a server may send first, as over HTTP/2: wait for the client's bytes
        if codec == "foreign" and begins_tls_record(start):
            self._decide("tls")
        elif codec is not None:
            self._decide(codec)
        elif not self._from_start:  # joined in mid-stream: try again with the next segment
            self._decoder.taps.skipped += len(start)
            self._held.clear()

    def _hole(self, size: int) -> None:
        self._from_start = False
        self._decoder.taps.skipped += sum(len(part) for part, _ in self._held)
        self._held.clear()

    def _end(self) -> None:
        self._decoder.taps.foreign += sum(len(part) for part, _ in self._held)
        self._held.clear()
