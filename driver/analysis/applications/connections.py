"""Finds the times in which a client host waited for a connection, from the TCP segments of the clients' capture.

The history lacks them, because a program that cannot connect sends no request. An *attempt* is open while a SYN is not
accepted, while the first bytes of a connection have no reply, or while later bytes are not acknowledged. A host waits
from its oldest open attempt until any node sends it data. New connections do not count while it has a working one to
another node, because clients redial a dead node in the background.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.storage.results import ConnectionWaitRow
from raftmon.monitor.packets.headers import IPV4_PAIR_BYTES
from raftmon.monitor.packets.tcp_table import Segment
from raftmon.monitor.packets.view import FIN, RST, SYN

_MIN_NS = OUTAGE_MS * 1e6
_IPV4_KEY_BYTES = IPV4_PAIR_BYTES + 4  # with both ports

_Connection = tuple[bytes, bytes]
"""The server's address and port, and the client's port."""


@dataclass(slots=True)
class _ClientHost:
    """``attempts`` has the start of each open attempt.

    ``fresh`` are the connections without a reply so far, and ``served`` the others that are still open.
    """

    name: str
    attempts: dict[_Connection, int] = field(default_factory=dict)
    fresh: set[_Connection] = field(default_factory=set)
    served: set[_Connection] = field(default_factory=set)
    last_attempt_ns: int = 0
    last_reply_ns: int = 0

    def has_working_connection(self, overdue_before_ns: float) -> bool:
        """Whether a connection is open to a server that has left no attempt from before this time unanswered."""
        failing = {server for (server, _), start_ns in self.attempts.items() if start_ns <= overdue_before_ns}
        return any(server not in failing for server, _ in self.served)


class WaitFinder:
    """Takes segments in the order of time. ``hosts`` maps names to addresses, and ``endpoints`` are ADDRESS[:PORT]."""

    def __init__(self, hosts: Mapping[str, str], endpoints: Iterable[str]) -> None:
        self._hosts = {socket.inet_aton(address): _ClientHost(name) for name, address in hosts.items()}
        self._servers = set()
        for endpoint in endpoints:
            address, _, port = endpoint.partition(":")
            packed_port = int(port).to_bytes(2, "big") if port else b""
            self._servers.add(socket.inet_aton(address) + packed_port)
        self._waits: list[ConnectionWaitRow] = []

    def feed(self, segment: Segment, time_ns: int) -> None:
        """Take the next segment. Those that are not between a client host and an endpoint are ignored."""
        key = segment.key
        if len(key) != _IPV4_KEY_BYTES:
            return
        source, target, source_port, target_port = key[:4], key[4:8], key[8:10], key[10:]
        if source in self._hosts and self._is_endpoint(target, target_port):
            self._take_from_client(self._hosts[source], (target + target_port, source_port), segment, time_ns)
        elif target in self._hosts and self._is_endpoint(source, source_port):
            self._take_from_server(self._hosts[target], (source + source_port, target_port), segment, time_ns)

    def finish(self) -> list[ConnectionWaitRow]:
        """Return the waits that are as long as an outage. One that got no reply lasts until its last attempt."""
        for host in self._hosts.values():
            self._record_wait(host, host.last_attempt_ns, at_least=True)
        return sorted(self._waits, key=lambda wait: wait.start_ns)

    def _is_endpoint(self, address: bytes, port: bytes) -> bool:
        return address + port in self._servers or address in self._servers

    def _take_from_client(self, host: _ClientHost, connection: _Connection, segment: Segment, time_ns: int) -> None:
        if segment.flags & SYN:
            host.fresh.add(connection)
        if segment.flags & SYN or segment.payload:
            host.attempts.setdefault(connection, time_ns)
            host.last_attempt_ns = time_ns
        if segment.flags & (FIN | RST) and connection in host.served:
            if connection not in host.attempts and host.has_working_connection(time_ns):
                host.attempts.clear()  # the program is done, and needs no other node
            host.served.remove(connection)

    def _take_from_server(self, host: _ClientHost, connection: _Connection, segment: Segment, time_ns: int) -> None:
        if segment.payload:
            self._record_wait(host, time_ns, at_least=False)
            host.attempts.clear()
            host.last_reply_ns = time_ns
            if connection in host.fresh:
                host.fresh.remove(connection)
                host.served.add(connection)
        elif (segment.flags & SYN or connection not in host.fresh) and connection in host.attempts:
            self._acknowledge(host, connection, time_ns)
        if segment.flags & (FIN | RST):
            host.served.discard(connection)

    def _acknowledge(self, host: _ClientHost, connection: _Connection, time_ns: int) -> None:
        """End an attempt to which the server's kernel has responded. If that took long, the host has waited."""
        if time_ns - host.attempts[connection] >= _MIN_NS:
            self._record_wait(host, time_ns, at_least=False)
            host.attempts.clear()
        else:
            del host.attempts[connection]

    def _record_wait(self, host: _ClientHost, stop_ns: int, *, at_least: bool) -> None:
        start_ns = min(host.attempts.values(), default=stop_ns)
        overdue_before_ns = stop_ns - _MIN_NS
        if host.has_working_connection(overdue_before_ns):
            stuck = host.attempts.keys() - host.fresh
            start_ns = min((host.attempts[connection] for connection in stuck), default=stop_ns)
        if start_ns > overdue_before_ns:
            return

        were_others_served = any(
            other.last_reply_ns > start_ns + _MIN_NS or other.has_working_connection(overdue_before_ns)
            for other in self._hosts.values()
        )
        self._waits.append(
            ConnectionWaitRow(
                host=host.name, start_ns=start_ns, stop_ns=stop_ns, at_least=at_least, is_outage=not were_others_served
            )
        )
