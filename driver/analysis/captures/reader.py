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

from raftmon.driver.analysis.captures.conversation import CLIENT, SERVER, Conversation, Receiver, address
from raftmon.driver.analysis.captures.effects import ALL_KEYS
from raftmon.driver.analysis.captures.operations import Observed
from raftmon.driver.analysis.captures.strays import StrayRequest, StrayRequests
from raftmon.driver.analysis.captures.tls import KeyLog, TlsConnection
from raftmon.driver.histories.readers.memory_limit import check_memory
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.link_layer import CapturedPacket, CaptureNotes
from raftmon.monitor.packets.tcp_table import Budget, Flow, StreamTable, read_segment
from raftmon.monitor.raft.codecs.base import TapCounters, is_tls
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import by_name, declared
from raftmon.setup.process.limits import taken_bytes

_BATCH = 2048  # packets between two checks of the memory
_SAMPLE_BYTES = 100_000_000  # of memory, from which on the need of the whole capture is estimated
_COMPARED = 200_000  # packets of each capture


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
    """Return the clock of a capture. ``first_times`` has the time of each segment in the first capture."""
    differences: dict[bytes, list[int]] = {}  # by addresses, source first
    counted: set[int] = set()
    for identity, addresses, time_ns in _segments(path):
        if identity in first_times and identity not in counted:  # a repeated packet proves nothing
            counted.add(identity)
            differences.setdefault(addresses, []).append(time_ns - first_times[identity])

    least = -(1 << 62)
    greatest = 1 << 62
    for addresses, outbound in differences.items():
        half = len(addresses) // 2
        inbound = differences.get(addresses[half:] + addresses[:half])
        if inbound is not None and max(inbound) <= min(outbound):  # outbound: from the first host to this one
            least = max(least, max(inbound))
            greatest = min(greatest, min(outbound))
    if greatest == 1 << 62:
        return Clock(path, 0, None)
    return Clock(path, (least + greatest) // 2, (greatest - least) // 2)


def _segments(path: Path) -> Iterator[tuple[int, bytes, int]]:
    """Yield (identity, addresses, time) of the first TCP segments with data."""
    for packet in itertools.islice(read_capture(path), _COMPARED):
        segment = read_segment(packet.data)
        if segment is not None and segment.payload:
            yield hash((segment.key, segment.seq, len(segment.payload))), segment.key[:-4], packet.time_ns


_MASK = 0xFFFFFFFF
_HALF = 0x80000000
_MOST_BEGUN = 10_000  # connections that are compared with new ones
_IDENTIFYING_BYTES = 8  # bytes that identify the protocol of a new connection

Mark = tuple[int, int, CapturedPacket]
"""(time by the first capture's clock, number of the capture, packet)."""


class Traffic:
    """All connections of the captures, which are read as one capture. ``shared`` is storage for protocols."""

    def __init__(self, observed: Observed, tls_keys: Path | None = None) -> None:
        self.observed = observed
        self.protocols: tuple[type[Conversation], ...] = tuple(
            by_name(name) for names in declared("TRAFFIC") for name in names
        )
        self.taps = TapCounters()
        self.buffers = Budget(64 << 20)
        self.counts: Counter[str] = Counter()
        self.shared: dict[str, Any] = {}
        self.servers: dict[str, set[str]] = {}
        self.notes: list[CaptureNotes] = []
        self._owners: dict[tuple[tuple[str, int], ...], int] = {}
        self.encrypted: Counter[str] = Counter()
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
        segment = read_segment(request[2].data)
        assert segment is not None  # it had payload
        return (acknowledged_by(response) - segment.seq - len(segment.payload)) & _MASK < _HALF

    def is_copy(self, mark: Mark, connection: object) -> bool:
        """Whether a connection that begins with this packet was already seen under other addresses (NAT)."""
        segment = read_segment(mark[2].data)
        first = (
            connection if segment is None else self._first_segments.setdefault((segment.seq, segment.ack), connection)
        )
        if len(self._first_segments) > _MOST_BEGUN:
            del self._first_segments[next(iter(self._first_segments))]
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
            for mark in itertools.chain([first], itertools.islice(merged, _BATCH)):
                tables[mark[1]].packet(mark[2].data, mark)
            if not mark[2].data and not mark[2].time_ns:
                path = clocks[mark[1]].path
                raise InputError(f"{path} has only zeros in place of packet {mark[2].number:,}: capture again")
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

        def opened(client: Flow, server: Flow) -> tuple[_Side, _Side]:
            ends = tuple(sorted(((client.source, client.source_port), (server.source, server.source_port))))
            link = _Connection(self, client, server)
            link.sides = link.side(CLIENT), link.side(SERVER)
            if len(self.notes) > 1 and self._owners.setdefault(ends, place) != place:
                link.foreign = True  # another capture has this connection, too
                self.counts["connections in several captures"] += 1
            return link.sides

        return StreamTable(opened, failed=self._failed)

    def _failed(self, error: Exception, size: int) -> _Side:
        if isinstance(error, InputError | MemoryError):
            raise error
        self.taps.not_understood(size, error)
        return _Side()

    def sentences(self) -> list[str]:
        """Return messages for the user on what was found in the captures, and on what they lack."""
        sentences = [
            f"{name}: {len(servers)} server{'s' * (len(servers) != 1)} ({', '.join(sorted(servers)[:5])}), "
            f"{self.counts[f'{name} connections']} connections"
            for name, servers in sorted(self.servers.items())
        ]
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
class _Side:
    """One direction of a connection: the ``Consumer`` of the stream table."""

    data: Receiver = lambda payload, mark: None
    hole: Callable[[int], None] = lambda size: None
    end: Callable[[], None] = lambda: None


class _Connection:
    """A connection: it is followed as soon as its protocol is known."""

    def __init__(self, traffic: Traffic, client: Flow, server: Flow) -> None:
        self._traffic = traffic
        self._flows = (client, server)
        self._joined = not client.from_start
        self._conversation: Conversation | None = None
        self._tls: TlsConnection | None = None
        self._client_side = 0  # 1 if the first captured packet was the server's
        self._start = b""
        self._sides_ended = 0
        self._seen = [False, False]
        self._acknowledged: list[int | None] = [None, None]
        self.foreign = False
        self._is_unrecognised = False
        self._strays: list[StrayRequest | None] = [None, None]  # of each side, until the other one sends
        self.sides: tuple[_Side, _Side]

    def side(self, side: int) -> _Side:
        return _Side(functools.partial(self.data, side), functools.partial(self.hole, side), self.end)

    def data(self, side: int, payload: bytes, mark: Mark) -> None:
        if not any(self._seen) and self._traffic.is_copy(mark, self):
            self.foreign = True
            self._traffic.counts["copies of connections"] += 1
        if not any(self._seen) and not self.foreign:
            self._traffic.strays.note_first_data(address(self._flows[side]), mark[0], joined=self._joined)
        self._end_stray(1 - side, mark[0])
        self._seen[side] = True
        if not self._seen[1 - side]:
            acknowledged = acknowledged_by(mark)
            before = self._acknowledged[side]
            self._acknowledged[side] = acknowledged
            if before is not None and self._joined:  # none of the other side's bytes are in the capture
                self._traffic.missing_bytes += (acknowledged - before) & _MASK

        if self._tls is not None:
            payload = self._tls.data(side, payload)
            if self._tls.is_sealed:
                self._give_up()
        if self._conversation is not None:
            receive = self._conversation.receiver(side ^ self._client_side)
            self._traffic.has_responses |= side != self._client_side
            if self._seen[1 - side] and self._tls is None:
                self.sides[side].data = receive  # further bytes can skip this method
            if payload:
                receive(payload, mark)
        elif payload and not self.foreign:
            self._identify(side, payload, mark)
        elif payload and self._is_unrecognised and side == CLIENT:
            self._begin_stray(side, payload, mark)

    def _begin_stray(self, side: int, payload: bytes, mark: Mark) -> None:
        if self._strays[side] is None:
            self._strays[side] = self._traffic.strays.note_request(address(self._flows[1 - side]), payload, mark[0])

    def _end_stray(self, side: int, time_ns: int) -> None:
        if (request := self._strays[side]) is not None:
            request.end_ns = time_ns
            self._traffic.observed.end_unknown(request.effects, time_ns)
            self._strays[side] = None

    def _identify(self, side: int, payload: bytes, mark: Mark) -> None:
        if not self._joined:
            if side == SERVER:  # some servers speak first
                return
            payload = self._start + payload
            if len(payload) < _IDENTIFYING_BYTES and (payload[:1] == b"*" or not payload.endswith(b"\r\n")):
                self._start = payload
                return

        traffic = self._traffic
        sender = address(self._flows[side])
        protocol = next(
            (
                candidate
                for candidate in traffic.protocols
                if candidate.recognises(payload, from_start=not self._joined)
            ),
            None,
        )
        if protocol is not None and sender in traffic.servers.get(protocol.name, ()):
            return  # a response that looks like a request
        if protocol is None:
            if self._tls is None and is_tls(payload):
                self._tls = TlsConnection(traffic.tls_keys)
                self._start = b""
                if not self._joined:
                    self._tls.data(CLIENT, payload)
                    return
                self._give_up()
            else:
                self._is_unrecognised = True
                self._begin_stray(side, payload, mark)
            self.foreign |= not self._joined
            return

        self._client_side = side
        client, server = self._flows[::-1] if side else self._flows
        self._conversation = protocol(traffic, client, server, joined=self._joined)
        traffic.counts["joined"] += self._joined
        self._conversation.data(CLIENT, payload, mark)

    def _give_up(self) -> None:
        """Count a connection that cannot be decrypted, or not any more."""
        server = min(self._flows, key=lambda flow: flow.source_port) if self._joined else self._flows[SERVER]
        self._traffic.encrypted[address(server)] += 1
        self._tls = None
        self.foreign = True
        if self._conversation is not None:
            self._traffic.missing_bytes += 1
            self._conversation.close()
            self._conversation = None

    def hole(self, side: int, size: int) -> None:
        if self._tls is not None:
            self._tls.hole(side)
        if self._conversation is not None:
            self._traffic.missing_bytes += size
            self._conversation.hole(side ^ self._client_side)

    def end(self) -> None:
        self._sides_ended += 1
        if self._sides_ended != 2:
            return
        if self._tls is not None and not self._tls.is_open:
            self._give_up()
        if self._conversation is not None:
            self._traffic.counts["decrypted connections"] += self._tls is not None
            self._conversation.close()
            for client in self._conversation.clients.values():
                self._traffic.observed.leave(client)
