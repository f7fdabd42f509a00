"""Finds the link of a packet, and translates its addresses between arrival, delivery and the recording.

A packet between peers arrives as real source -> presented destination, leaves as presented source -> real destination,
and is recorded as real -> real. If the source moves by +k and the destination by -k, no checksum changes (the idea of
checksum-neutral prefixes, RFC 6296). Otherwise checksums are updated incrementally (RFC 1624). Pure: no I/O.
"""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass
from typing import NamedTuple

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.packets.checksums import readdress
from raftmon.monitor.packets.headers import (
    IPV4_PAIR_BYTES,
    address_pair,
    locate_transport,
)
from raftmon.monitor.packets.view import ACK, SYN, TCP, UDP
from raftmon.setup.speedups.loader import fastest
from raftmon.setup.topology import Link

_MAX_CONNECTIONS = 65_536
_SHORTEST = {TCP: 20, UDP: 8}  # headers
_readdress_fast = fastest(readdress)  # it takes only ``bytes``


@dataclass(frozen=True, slots=True)
class LinkRoute:
    """A directed link, with its source and destination address at each stage: 8 bytes for IPv4, 32 for IPv6."""

    link_id: int
    link: Link
    arrival: bytes
    delivery: bytes
    recorded: bytes

    @property
    def moves(self) -> bool:
        """Whether the monitor changes the packet's addresses."""
        return self.arrival != self.delivery


class DialledConnection(NamedTuple):
    """A connection between hosts that share an address: the dialling port, and the port that was dialled.

    As a port can dial again, ``first`` is the sequence number of the first packet (None if that was not seen).
    """

    port: int
    dialled: int
    first: int | None


class AddressBook:
    """Finds the route of a packet by its address pair, or by its ports if hosts share an address.

    ``by_pair`` maps source and destination as in the header (8 or 32 bytes) to a route. ``to_itself`` is for nodes that
    dial their own presented address. It maps the address pair of such a packet to the pair for its delivery.

    If hosts share an address, only the dialled port identifies a host. ``undecided`` returns a connection whose other
    end is unknown, and ``settle`` sets the host of that end.
    """

    def __init__(self, config: MonitorConfig) -> None:
        self.links = config.links()
        self.by_pair: dict[bytes, LinkRoute] = {}  # by source and target address on arrival
        # The routes of hosts that share an address: address pair -> (source name, target name) -> route.
        self._shared: dict[bytes, dict[tuple[str | None, str | None], LinkRoute]] = {}
        self._ports = {host.port: host.name for host in config.hosts if host.port is not None}
        self._dialled: dict[tuple[int, int], tuple[int | None, str | None]] = {}  # ports -> first sequence number, host
        addresses = [host.address for host in config.hosts]
        shared = {address for address in addresses if addresses.count(address) > 1}
        self._recorded: dict[tuple[int, int], bytes] = {}  # link and IP version -> addresses in the recording
        hosts = {host.name: host for host in config.hosts}

        # The addresses on arrival and on delivery of packets that a node sends to its own presented address.
        self.to_itself: dict[bytes, bytes] = {}
        for host in config.hosts:
            for real, presented in ((host.address, host.presented), (host.address6, host.presented6)):
                if real and presented and real != presented:
                    self.to_itself[_pack(real, presented)] = _pack(presented, real)

        for link_id, link in enumerate(self.links):
            source = hosts[link.source]
            target = hosts[link.target]
            if source.address in shared and target.address in shared:
                pair = _pack(source.address, target.address)
                self._shared.setdefault(pair, {})[link.source, link.target] = LinkRoute(link_id, link, pair, pair, pair)
                continue
            self._add_route(link_id, link, source.address, source.presented, target.address, target.presented)
            if source.address6 and target.address6:
                self._add_route(link_id, link, source.address6, source.presented6, target.address6, target.presented6)

    def _add_route(
        self,
        link_id: int,
        link: Link,
        source: str,
        source_presented: str | None,
        target: str,
        target_presented: str | None,
    ) -> None:
        """Add a link's route for one IP version. A presented address is the one by which a node's peers know it."""
        real = _pack(source, target)
        if source_presented is None or target_presented is None:  # a client uses real addresses
            arrival = delivery = real
        else:
            arrival = _pack(source, target_presented)
            delivery = _pack(source_presented, target)

        self.by_pair[arrival] = LinkRoute(link_id, link, arrival, delivery, recorded=real)
        if arrival != delivery:
            ip_version = 4 if len(real) == IPV4_PAIR_BYTES else 6
            self._recorded[link_id, ip_version] = real

    def find(self, data: bytes, pair: bytes) -> LinkRoute | None:
        """Return the route of the packet ``data`` with the addresses ``pair``, or None if it belongs to no link."""
        route = self.by_pair.get(pair)
        if route is not None or pair not in self._shared:
            return route

        # Several hosts share these addresses, so the ports decide.
        ports = _ports(data)
        if ports is None:
            return None
        source, target = ports
        return self._shared[pair].get((self._find_host(source, target), self._find_host(target, source)))

    def _find_host(self, port: int, other: int) -> str | None:
        """Return the host at this port of a connection. None if it is unknown, or if the port belongs to no host."""
        return self._ports.get(port) or self._dialled.get((port, other), (None, None))[1]

    @property
    def shares_addresses(self) -> bool:
        """Whether some hosts share an address."""
        return bool(self._shared)

    def undecided(self, data: bytes) -> DialledConnection | None:
        """Return the packet's connection if hosts share its address and its opener is still unknown, else None."""
        _, protocol = locate_transport(data)
        ports = _ports(data) if address_pair(data) in self._shared and protocol == TCP else None
        if ports is None:
            return None
        source, target = ports
        if (source in self._ports) == (target in self._ports):  # both ends are known, or no node is involved
            return None

        port, dialled = (source, target) if target in self._ports else (target, source)
        known = self._dialled.get((port, dialled))  # (sequence number of its SYN, host)
        syn_seq = _read_syn_seq(data)
        # A SYN with another sequence number opens a new connection, which may be another node's.
        if known is not None and syn_seq in (None, known[0]):
            return None
        return DialledConnection(port, dialled, syn_seq)

    def settle(self, connection: DialledConnection, name: str | None) -> None:
        """Set the host that dialled a connection. None means none of the hosts."""
        if len(self._dialled) >= _MAX_CONNECTIONS:
            self._dialled.clear()  # they are settled again when needed
        self._dialled[connection.port, connection.dialled] = connection.first, name

    def present(self, data: bytes) -> bytes:
        """Return the packet ``data`` (arrival addresses) with its delivery addresses."""
        route = self.find(data, address_pair(data))
        return data if route is None or not route.moves else readdress(data, route.delivery)

    def recorded(self, link_id: int, data: bytes) -> bytes:
        """Return a packet of a link, which has arrival addresses, with those of the recording."""
        real = self._recorded.get((link_id, data[0] >> 4)) if data else None
        return data if real is None else _readdress_fast(data, real)


def _ports(data: bytes) -> tuple[int, int] | None:
    """Return the source and target port of a TCP or UDP packet. None for other protocols, or a short header."""
    start, protocol = locate_transport(data)
    if len(data) < start + _SHORTEST.get(protocol, len(data)):
        return None
    return data[start] << 8 | data[start + 1], data[start + 2] << 8 | data[start + 3]


def _read_syn_seq(data: bytes) -> int | None:
    """Return the sequence number of a TCP packet that opens a connection (SYN alone), None for others."""
    start, _ = locate_transport(data)
    flags = data[start + 13]
    seq = data[start + 4 : start + 8]
    return int.from_bytes(seq, "big") if flags & (SYN | ACK) == SYN else None


def _pack(source: str, target: str) -> bytes:
    return ipaddress.ip_address(source).packed + ipaddress.ip_address(target).packed
