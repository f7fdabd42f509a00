"""Picks the connections between members out of a capture, and sorts their segments by directed link."""

from __future__ import annotations

import re
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.findings.headers import Endpoint, HeaderReader, Headers
from raftmon.driver.analysis.findings.series import Column, group_rows
from raftmon.driver.analysis.findings.tcp import Segments, sort_into_flows, trace_segments
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.view import ACK, SYN

Link = tuple[str, str]

UNKNOWN_PEER = "a peer"
"""The name of the dialling end if several members share its address."""
ETCD_PEER_PORT = 2380
_CHANNEL_ENDS = """
    SELECT c.source_address, COALESCE(m.source, c.source), c.target_address, COALESCE(m.target, c.target)
    FROM channels c LEFT JOIN (
        SELECT MAX(id), channel, source, target FROM messages
        WHERE kind != 'MsgProp' AND channel IN (SELECT id FROM channels WHERE source IS NULL OR target IS NULL)
        GROUP BY channel
    ) m ON m.channel = c.id
"""


class _Connection(NamedTuple):
    client: Endpoint
    server: Endpoint
    client_flow: int


class MemberNames:
    """Names the ends of connections as the decoded messages do, else by ``given`` names, else by address."""

    def __init__(self, database: sqlite3.Connection, given: Mapping[str, str]) -> None:
        self.decoded: set[str] = set()  # the endpoints of connections that a codec recognized
        self._given = given
        self._by_endpoint: dict[str, str] = {}
        self._by_host: dict[str, str] = {}
        self._shared_hosts: set[str] = set()
        self._hosts_by_stem: dict[str, set[str]] = defaultdict(set)  # by a name without its member ID

        for source_address, source, target_address, target in database.execute(_CHANNEL_ENDS):
            if _host_of(source_address) == _host_of(target_address):
                self.share_host(_host_of(source_address))
            for address, name in ((source_address, source), (target_address, target)):
                self.decoded.add(address)
                if name:
                    self._by_endpoint[address] = self._by_host[_host_of(address)] = name
                    self._hosts_by_stem[name.partition("/")[0]].add(_host_of(address))

    def shorten(self, text: str) -> str:
        """Remove the ID from names such as ``n3/56a81c83713bfacb``, if a host has an ID in each of two clusters."""

        def choose(name: re.Match[str]) -> str:
            hosts = self._hosts_by_stem.get(name[1], set())
            return name[1] if len(hosts) == 1 and hosts.isdisjoint(self._shared_hosts) else name[0]

        return re.sub(r"(\S+)/[0-9a-f]{8,16}\b", choose, text)

    def share_host(self, host: str) -> None:
        """Note that several members have this address."""
        self._shared_hosts.add(host)

    def knows(self, host: str) -> bool:
        """Whether messages were sent from this address or to it."""
        return host in self._by_host

    def find(self, address: str, *, listens: bool) -> str:
        """Return the name of the member at ``IP:port``."""
        host = _host_of(address)
        if host in self._shared_hosts:
            return self._by_endpoint.get(address) or self._given.get(address, address if listens else UNKNOWN_PEER)

        named = (name for known, name in self._given.items() if host in (known, _host_of(known)))
        return self._by_host.get(host) or next(named, host)


def _host_of(address: str) -> str:
    return address.rpartition(":")[0]


def read_links(
    packets: Iterable[CapturedPacket], reader: HeaderReader, names: MemberNames, ports: Collection[int]
) -> dict[Link, Segments]:
    """Return the segments of each link and its reverse. Without ``ports``, the members' ports are inferred."""
    headers, flow = sort_into_flows(reader.read(packets))
    connections = _select_peers(_list_connections(reader, headers, flow), names, ports)
    if not connections:
        return {}

    for client, server, _ in connections:
        if client.host == server.host:
            names.share_host(client.host)

    numbers: dict[Link, int] = {}
    link_of_flow = np.full(flow.max() + 2, -1)
    for client, server, client_flow in connections:
        dialler = names.find(str(client), listens=False)
        listener = names.find(str(server), listens=True)
        if dialler != listener:
            link_of_flow[client_flow] = numbers.setdefault((dialler, listener), len(numbers))
            link_of_flow[client_flow ^ 1] = numbers.setdefault((listener, dialler), len(numbers))

    segments = trace_segments(headers, flow)
    by_time = np.argsort(segments.time_s, kind="stable")
    rows = dict(group_rows(link_of_flow[flow[by_time]]))
    return {link: segments[by_time[rows.get(number, slice(0))]] for link, number in sorted(numbers.items())}


def _list_connections(reader: HeaderReader, headers: Headers, flow: Column) -> list[_Connection]:
    """Return the connections. Without a handshake, the server is the end with more connections or the lower port."""
    first = np.unique(flow // 2, return_index=True)[1]
    sources = headers.source[first].tolist()
    targets = headers.target[first].tolist()
    uses = Counter(sources + targets)
    endpoints = {code: reader.to_endpoint(code) for code in uses}
    dialling = set(flow[headers.flags & (SYN | ACK) == SYN].tolist())

    connections = []
    for source, target, number in zip(sources, targets, flow[first].tolist(), strict=True):
        forward = (number in dialling, uses[target], endpoints[source].port)
        backward = (number ^ 1 in dialling, uses[source], endpoints[target].port)
        if forward > backward:
            connections.append(_Connection(endpoints[source], endpoints[target], number))
        else:
            connections.append(_Connection(endpoints[target], endpoints[source], number ^ 1))
    return connections


def _select_peers(connections: list[_Connection], names: MemberNames, ports: Collection[int]) -> list[_Connection]:
    """Leave out the connections of clients, of health checks and of other programs."""
    ports = ports or _infer_peer_ports(connections, names)
    to_peer_port = [connection for connection in connections if connection.server.port in ports]
    listeners = {connection.server.host for connection in to_peer_port}
    if len(listeners) == 1 and not names.decoded:
        return to_peer_port  # the capture of a member that dials no peer
    return [each for each in to_peer_port if each.client.host in listeners or names.knows(each.client.host)]


def _infer_peer_ports(connections: list[_Connection], names: MemberNames) -> set[int]:
    """Return the ports with Raft messages and etcd's port, or else those on which two hosts dial each other."""
    servers = {connection.server for connection in connections}
    if known := {server.port for server in servers if str(server) in names.decoded or server.port == ETCD_PEER_PORT}:
        return known

    dialled: dict[int, set[Link]] = defaultdict(set)
    for client, server, _ in connections:
        if client.host != server.host:
            dialled[server.port].add((client.host, server.host))
    return {port for port, pairs in dialled.items() if any(pair[::-1] in pairs for pair in pairs)}
