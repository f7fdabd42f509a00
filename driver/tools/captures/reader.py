"""Reads captures, and passes the bytes of each connection to the protocol that its client speaks.

The clocks of several captures are compared by packets that two of them have. No packet arrives before it was sent:
packets from the first host to the other one bound the difference from above, and packets in the other direction from
below.
"""

from __future__ import annotations

import functools
import heapq
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmon.driver.histories.readers.memory_limit import check_memory
from raftmon.driver.tools.captures.conversation import CLIENT, SERVER, ClientConversation, Receiver, address
from raftmon.driver.tools.captures.effects import ALL_KEYS
from raftmon.driver.tools.captures.operations import Observed
from raftmon.driver.tools.captures.strays import StrayRequest, StrayRequests
from raftmon.driver.tools.captures.tls import KeyLog, TlsConnection
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.link_layer import CapturedPacket, CaptureNotes
from raftmon.monitor.packets.tcp_table import ByteBudget, Flow, StreamTable, read_segment
from raftmon.monitor.raft.codecs.base import TapCounters, is_tls
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import by_name, declared
from raftmon.setup.process.limits import taken_bytes

_BATCH = 2048  # packets between two checks of the memory
_SAMPLE_BYTES = 100_000_000  # of memory, from which on the need of the whole capture is estimated
_COMPARED = 200_000  # packets of each capture
_UNBOUNDED_NS = 1 << 62
_PORTS_BYTES = 4  # at the end of a segment's key, after the two addresses


@dataclass(frozen=True, slots=True)
class Clock:
    """The offset of a capture's clock from the first capture's, and its maximal error (None: both are unknown)."""

    path: Path
    ahead_ns: int = 0
    within_ns: int | None = 0


def compare_clocks(paths: Sequence[Path]) -> list[Clock]:
    """Return the clock of each capture, compared with the first one."""
    first_times: dict[int, int] = {}
    if len(paths) > 1:
        for identity, _, time_ns in _segments(paths[0]):
            first_times.setdefault(identity, time_ns)
    return [Clock(paths[0]), *(_estimate_clock(path, first_times) for path in paths[1:])]


def _estimate_clock(path: Path, first_times: dict[int, int]) -> Clock:
    """Return the clock of a capture. ``first_times`` has the time of each segment in the first capture.

    No packet arrives before it was sent. So the time differences of packets from the first host are upper bounds of the
    clock's offset, and those of packets to it are lower bounds.
    """
    differences: dict[bytes, list[int]] = {}  # by addresses, source first
    counted: set[int] = set()
    for identity, addresses, time_ns in _segments(path):
        if identity in first_times and identity not in counted:  # a repeated packet proves nothing
            counted.add(identity)
            differences.setdefault(addresses, []).append(time_ns - first_times[identity])

    least = -_UNBOUNDED_NS
    greatest = _UNBOUNDED_NS
    for addresses, outbound in differences.items():
        half = len(addresses) // 2
        reversed_addresses = addresses[half:] + addresses[:half]
        inbound = differences.get(reversed_addresses)
        if inbound is not None and max(inbound) <= min(outbound):  # outbound: from the first host to this one
            least = max(least, max(inbound))
            greatest = min(greatest, min(outbound))
    if greatest == _UNBOUNDED_NS:
        return Clock(path, ahead_ns=0, within_ns=None)
    return Clock(path, ahead_ns=(least + greatest) // 2, within_ns=(greatest - least) // 2)


def _segments(path: Path) -> Iterator[tuple[int, bytes, int]]:
    """Yield (identity, addresses, time) of the first TCP segments with data."""
    for packet in itertools.islice(read_capture(path), _COMPARED):
        segment = read_segment(packet.data)
        if segment is not None and segment.payload:
            identity = hash((segment.key, segment.seq, len(segment.payload)))
            addresses = segment.key[:-_PORTS_BYTES]
            yield identity, addresses, packet.time_ns


_SEQUENCE_MASK = 0xFFFFFFFF
_HALF_SEQUENCE_SPACE = 0x80000000
_MAX_BEGUN = 10_000  # connections that are compared with new ones
_IDENTIFYING_BYTES = 8  # bytes that identify the protocol of a new connection

Mark = tuple[int, int, CapturedPacket]
"""(time by the first capture's clock, number of the capture, packet)."""


class CapturedTraffic:
    """All connections of the captures, which are read as one capture. ``shared`` is storage for protocols."""

    def __init__(self, observed: Observed, tls_keys: Path | None = None) -> None:
        self.observed = observed
        # Each adapter declares the classes that read its clients' protocols.
        self.protocols: tuple[type[ClientConversation], ...] = tuple(
            by_name(name) for names in declared("TRAFFIC") for name in names
        )
        self.taps = TapCounters()
        self.buffers = ByteBudget(64 << 20)
        self.counts: Counter[str] = Counter()
        self.shared: dict[str, Any] = {}
        self.servers: dict[str, set[str]] = {}  # addresses by protocol
        self.notes: list[CaptureNotes] = []
        self._capture_of_connection: dict[tuple[tuple[str, int], ...], int] = {}
        self.encrypted: Counter[str] = Counter()  # connections that could not be decrypted, by server
        self.tls_keys = KeyLog(tls_keys, lambda: [note.tls_keys for note in self.notes])
        self._first_segments: dict[tuple[int, int], object] = {}
        self.missing_bytes = 0
        self.strays = StrayRequests()
        self.has_responses = False

    @property
    def is_complete(self) -> bool:
        """Whether all that clients sent to the servers was read. A server may have a second port for TLS."""
        hosts = {server.rpartition(":")[0] for servers in self.servers.values() for server in servers}
        return not self.describe_unread() and hosts.isdisjoint(server.rpartition(":")[0] for server in self.encrypted)

    def describe_unread(self) -> str:
        """Return which part of the clients' traffic was not read. Empty if all of it was."""
        encrypted = sum(self.encrypted[server] for servers in self.servers.values() for server in servers)
        reasons = [f"reading ended early: {notes.broken}" for notes in self.notes if notes.broken]
        reasons += counted(
            (sum(notes.cut for notes in self.notes), "packets are cut by a snap length"),
            (self.missing_bytes, "bytes of the connections are missing in the capture"),
            (self.taps.unparsed, "bytes were not understood"),
            (encrypted, "connections to these servers are encrypted (--tls-keys)"),
            (self.observed.logs.unread, "records are compressed by a method that is not read here (Snappy)"),
        )
        return ", and ".join(reasons)

    def record_strays(self) -> None:
        """Record the unrecognised data that went to a known server as requests with an unknown effect."""
        for protocol, servers in self.servers.items():
            for server in servers & self.strays.by_receiver.keys():
                client = self.observed.client("an unrecognised client", server, protocol)
                for request in self.strays.by_receiver.pop(server):
                    effects = self.observed.begin_unknown(client, "unrecognised data", [ALL_KEYS], request.call_ns)
                    self.observed.end_unknown(effects, request.end_ns)
                    request.effects = effects
                self.observed.leave(client)

    def time_ns(self, mark: Any) -> int:
        """Return when the packet was captured."""
        time_ns: int = mark[0]
        return time_ns

    def acknowledges(self, response: Mark, request: Mark) -> bool:
        """Whether the packet ``response`` acknowledges all of the packet ``request``."""
        _, _, request_packet = request
        segment = read_segment(request_packet.data)
        assert segment is not None  # it had payload
        request_end = segment.seq + len(segment.payload)
        # This is "ack >= end" for sequence numbers that wrap around.
        return (acknowledged_by(response) - request_end) & _SEQUENCE_MASK < _HALF_SEQUENCE_SPACE

    def is_copy(self, mark: Mark, connection: object) -> bool:
        """Whether a connection that begins with this packet was already seen under other addresses (NAT)."""
        _, _, packet = mark
        segment = read_segment(packet.data)
        if segment is None:
            return False

        # NAT changes addresses and ports, but not sequence numbers.
        first = self._first_segments.setdefault((segment.seq, segment.ack), connection)
        if len(self._first_segments) > _MAX_BEGUN:
            oldest = next(iter(self._first_segments))
            del self._first_segments[oldest]
        return first is not connection

    def read(self, clocks: Sequence[Clock]) -> None:
        """Read the packets of all captures in order of time, by the first capture's clock."""
        self.notes = [CaptureNotes() for _ in clocks]
        sources = [
            _packets(number, clock, notes) for number, (clock, notes) in enumerate(zip(clocks, self.notes, strict=True))
        ]
        tables = [self.table(number) for number in range(len(clocks))]
        merged = sources[0] if len(sources) == 1 else iter(heapq.merge(*sources, key=lambda entry: entry[0]))

        bytes_before = taken_bytes()
        for first in merged:
            batch = itertools.chain([first], itertools.islice(merged, _BATCH))
            for mark in batch:
                _, capture, packet = mark
                tables[capture].packet(packet.data, mark)

            # For speed, the file and the memory are checked only once per batch.
            if not packet.data and not packet.time_ns:
                path = clocks[capture].path
                raise InputError(f"{path} has only zeros in place of packet {packet.number:,}: capture again")
            self._check_size(taken_bytes() - bytes_before)

        for table in tables:
            table.finish()
        self.record_strays()

    def _check_size(self, used_bytes: int) -> None:
        """Raise InputError if the memory is used up, or will be at this rate before the captures end."""
        share = max(notes.share() or 1.0 for notes in self.notes)
        check_memory(round(used_bytes / share) - used_bytes if used_bytes > _SAMPLE_BYTES else 0)

    def table(self, place: int = 0) -> StreamTable:
        """Return a table that follows the connections of the capture with the number ``place``, from 0."""

        def opened(client: Flow, server: Flow) -> tuple[_CapturedSide, _CapturedSide]:
            """Return the consumers of a new connection. Only the first capture that has the connection reads it."""
            ends = tuple(sorted(((client.source, client.source_port), (server.source, server.source_port))))
            connection = _CapturedConnection(self, client, server)
            connection.sides = connection.side(CLIENT), connection.side(SERVER)
            has_several_captures = len(self.notes) > 1
            if has_several_captures and self._capture_of_connection.setdefault(ends, place) != place:
                connection.is_ignored = True
                self.counts["connections in several captures"] += 1
            return connection.sides

        return StreamTable(opened, failed=self._failed)

    def _failed(self, error: Exception, size: int) -> _CapturedSide:
        if isinstance(error, InputError | MemoryError):
            raise error
        self.taps.not_understood(size, error)
        return _CapturedSide()

    def sentences(self) -> list[str]:
        """Return messages for the user on what was found in the captures, and on what they lack."""
        sentences = []
        for name, servers in sorted(self.servers.items()):
            noun = "server" if len(servers) == 1 else "servers"
            examples = ", ".join(sorted(servers)[:5])
            connections = self.counts[f"{name} connections"]
            sentences.append(f"{name}: {len(servers)} {noun} ({examples}), {connections} connections")
        if self.encrypted:
            named = ", ".join(f"{server} ({count})" for server, count in self.encrypted.most_common(5))
            sentences.append(
                f"{self.encrypted.total()} connections are encrypted (TLS), so their requests cannot be read without "
                f"their secrets (--tls-keys): {named}"
            )
        sentences += counted(
            (self.counts["decrypted connections"], "connections were decrypted"),
            (self.counts["other services"], "calls are of another gRPC service than etcd"),
            (self.counts["joined"], "connections began before the capture"),
            (self.missing_bytes, "bytes of the connections are missing in the capture"),
            (self.taps.unparsed, f"bytes were not understood; the first: {self.taps.why or 'no message'}"),
            (self.counts["requests without a response"], "requests have no response in the capture"),
        )
        return sentences + [sentence for notes in self.notes for sentence in notes.sentences()]


def counted(*rows: tuple[int, str]) -> list[str]:
    """Return a sentence for each count that is not 0."""
    return [f"{count:,} {what}" for count, what in rows if count]


def acknowledged_by(mark: Mark) -> int:
    """Return the acknowledgement number of a packet."""
    segment = read_segment(mark[2].data)
    return 0 if segment is None else segment.ack


def _packets(number: int, clock: Clock, notes: CaptureNotes) -> Iterator[Mark]:
    path: Path = clock.path
    return ((packet.time_ns - clock.ahead_ns, number, packet) for packet in read_capture(path, notes))


@dataclass(slots=True)
class _CapturedSide:
    """One direction of a connection: the ``Consumer`` of the stream table."""

    data: Receiver = lambda payload, mark: None
    hole: Callable[[int], None] = lambda size: None
    end: Callable[[], None] = lambda: None


class _CapturedConnection:
    """A connection: it is followed as soon as its protocol is known."""

    def __init__(self, traffic: CapturedTraffic, client: Flow, server: Flow) -> None:
        self._traffic = traffic
        self._flows = (client, server)
        self._began_before_capture = not client.from_start
        self._conversation: ClientConversation | None = None
        self._tls: TlsConnection | None = None
        self._client_side = 0  # 1 if the first captured packet was the server's
        self._first_bytes = b""
        self._sides_ended = 0
        self._has_sent = [False, False]
        self._last_ack: list[int | None] = [None, None]
        self.is_ignored = False  # a duplicate, encrypted, or of an unknown protocol
        self._is_unrecognised = False
        self._strays: list[StrayRequest | None] = [None, None]  # of each side, until the other one sends
        self.sides: tuple[_CapturedSide, _CapturedSide]

    def side(self, side: int) -> _CapturedSide:
        return _CapturedSide(functools.partial(self.data, side), functools.partial(self.hole, side), self.end)

    def data(self, side: int, payload: bytes, mark: Mark) -> None:
        """Decrypt the next bytes of a side (0 or 1), and pass them to the protocol's reader, or find the protocol."""
        time_ns = mark[0]
        other_side = 1 - side
        if not any(self._has_sent):
            self._note_first_data(side, mark)
        self._end_stray(other_side, time_ns)
        self._has_sent[side] = True
        if not self._has_sent[other_side]:
            self._count_uncaptured_bytes(side, mark)

        if self._tls is not None:
            payload = self._tls.data(side, payload)
            if self._tls.is_sealed:
                self._give_up_decrypting()

        if self._conversation is not None:
            role = CLIENT if side == self._client_side else SERVER
            receive = self._conversation.receiver(role)
            self._traffic.has_responses |= role == SERVER
            if self._has_sent[other_side] and self._tls is None:
                self.sides[side].data = receive  # further bytes can skip this method
            if payload:
                receive(payload, mark)
        elif payload and not self.is_ignored:
            self._identify(side, payload, mark)
        elif payload and self._is_unrecognised and side == CLIENT:
            self._begin_stray(side, payload, mark)

    def _note_first_data(self, side: int, mark: Mark) -> None:
        """Ignore the connection if it is a copy of another one. Else note when its first data came."""
        if self._traffic.is_copy(mark, self):
            self.is_ignored = True
            self._traffic.counts["copies of connections"] += 1
        if not self.is_ignored:
            time_ns, _, _ = mark
            self._traffic.strays.note_first_data(address(self._flows[side]), time_ns, joined=self._began_before_capture)

    def _count_uncaptured_bytes(self, side: int, mark: Mark) -> None:
        """Count as missing what this side acknowledges, while the capture has no data of the other side."""
        ack = acknowledged_by(mark)
        previous_ack = self._last_ack[side]
        self._last_ack[side] = ack
        if previous_ack is not None and self._began_before_capture:
            self._traffic.missing_bytes += (ack - previous_ack) & _SEQUENCE_MASK

    def _begin_stray(self, side: int, payload: bytes, mark: Mark) -> None:
        if self._strays[side] is None:
            self._strays[side] = self._traffic.strays.note_request(address(self._flows[1 - side]), payload, mark[0])

    def _end_stray(self, side: int, time_ns: int) -> None:
        """End the unrecognised request of this side, if it has one, because the other side has responded."""
        if (request := self._strays[side]) is not None:
            request.end_ns = time_ns
            self._traffic.observed.end_unknown(request.effects, time_ns)
            self._strays[side] = None

    def _identify(self, side: int, payload: bytes, mark: Mark) -> None:
        """Start the reader of the protocol that recognises these bytes as a request. Their sender is the client."""
        if not self._began_before_capture:
            if side == SERVER:  # some servers speak first
                return
            payload = self._first_bytes + payload
            # Wait for more bytes, unless these are a complete line. "*" begins a Redis command of several lines.
            is_complete = payload.endswith(b"\r\n") and payload[:1] != b"*"
            if len(payload) < _IDENTIFYING_BYTES and not is_complete:
                self._first_bytes = payload
                return

        traffic = self._traffic
        from_start = not self._began_before_capture
        matching = (protocol for protocol in traffic.protocols if protocol.recognises(payload, from_start=from_start))
        protocol = next(matching, None)
        if protocol is None:
            self._handle_unknown_protocol(side, payload, mark)
            return
        if address(self._flows[side]) in traffic.servers.get(protocol.name, ()):
            return  # a response that looks like a request

        self._client_side = side
        client = self._flows[side]
        server = self._flows[1 - side]
        self._conversation = protocol(traffic, client, server, joined=self._began_before_capture)
        traffic.counts["joined"] += self._began_before_capture
        self._conversation.data(CLIENT, payload, mark)

    def _handle_unknown_protocol(self, side: int, payload: bytes, mark: Mark) -> None:
        """Begin to decrypt if the bytes are TLS. Else note them as a request with an unknown effect."""
        if self._tls is None and is_tls(payload):
            self._tls = TlsConnection(self._traffic.tls_keys)
            self._first_bytes = b""
            if self._began_before_capture:
                self._give_up_decrypting()  # the handshake is not in the capture
            else:
                self._tls.data(CLIENT, payload)
            return

        self._is_unrecognised = True
        self._begin_stray(side, payload, mark)
        # If the capture began within a message, a later packet may still be recognised.
        if not self._began_before_capture:
            self.is_ignored = True

    def _give_up_decrypting(self) -> None:
        """Count a connection that cannot be decrypted, or not any more."""
        # Without the handshake, the lower port is taken to be the server's.
        server = (
            min(self._flows, key=lambda flow: flow.source_port) if self._began_before_capture else self._flows[SERVER]
        )
        self._traffic.encrypted[address(server)] += 1
        self._tls = None
        self.is_ignored = True
        if self._conversation is not None:
            # The amount is unknown. Any missing byte marks the capture as incomplete.
            self._traffic.missing_bytes += 1
            self._conversation.close()
            self._conversation = None

    def hole(self, side: int, size: int) -> None:
        """Handle ``size`` bytes of one side that are missing in the capture."""
        if self._tls is not None:
            self._tls.hole(side)
        if self._conversation is not None:
            self._traffic.missing_bytes += size
            self._conversation.hole(CLIENT if side == self._client_side else SERVER)

    def end(self) -> None:
        """Handle the end of one side. After both have ended, close the protocol's reader."""
        self._sides_ended += 1
        if self._sides_ended != 2:
            return
        if self._tls is not None and not self._tls.is_open:
            self._give_up_decrypting()
        if self._conversation is not None:
            self._traffic.counts["decrypted connections"] += self._tls is not None
            self._conversation.close()
            for client in self._conversation.clients.values():
                self._traffic.observed.leave(client)
