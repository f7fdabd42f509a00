"""Sorts the segments between members by directed link, and the members by cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import TypeVar

import numpy as np

from raftmon.driver.analysis.health.columns.headers import HeaderReader, TcpEndpoint
from raftmon.driver.analysis.health.columns.payloads import Content
from raftmon.driver.analysis.health.columns.series import Column, Interval, Series
from raftmon.driver.analysis.health.columns.tcp import Segments, drop_translated_copies, sort_into_flows, trace_segments
from raftmon.driver.analysis.health.members.connections import PeerConnection, list_connections
from raftmon.driver.analysis.health.members.names import KnownNames
from raftmon.driver.analysis.health.members.roster import ETCD_PEER_PORT, Link, Roster, identify_members
from raftmon.monitor.packets.link_layer import CapturedPacket

_Rows = TypeVar("_Rows", bound=Series)


@dataclass(frozen=True)
class PeerNetwork:
    """The connections between members."""

    roster: Roster
    links: dict[Link, Segments] = field(default_factory=dict)  # each with its reverse
    undelivered: dict[Link, Series] = field(default_factory=dict)  # ICMP errors that say there is no route
    listeners: dict[str, TcpEndpoint] = field(default_factory=dict)  # where each member is dialled
    connections: Sequence[PeerConnection] = ()

    @property
    def ports(self) -> list[int]:
        """The peer ports."""
        return sorted({endpoint.port for endpoint in self.listeners.values()})

    def find_endpoint(self, member: str, packet: int) -> TcpEndpoint:
        """Return where a member listens on the network of a packet. If it is never dialled, its name is its address."""
        cited = {flow // 2 for sent in self.links.values() for flow in sent.flow[sent.packet == packet].tolist()}
        hosts = {end.host for each in self.connections if each.client_flow // 2 in cited for end in each[:2]}
        for server in sorted({each.server for each in self.connections if each.server.host in hosts}):
            if server.port in self.ports and self.roster.find_name(str(server), listens=True) == member:
                return server
        return self.listeners.get(member, TcpEndpoint(member, ETCD_PEER_PORT))

    def select(self, members: Set[str], period: Interval) -> PeerNetwork:
        """Return the part of one cluster in a period, without copying segments."""
        return PeerNetwork(
            self.roster,
            {link: sent.during(period) for link, sent in self.links.items() if link[0] in members},
            {link: errors for link, errors in self.undelivered.items() if link[0] in members},
            {member: endpoint for member, endpoint in self.listeners.items() if member in members},
            self.connections,
        )


def read_network(
    packets: Iterable[CapturedPacket], reader: HeaderReader, names: KnownNames, ports: Collection[int]
) -> PeerNetwork:
    """Return the connections between members. Without ``ports``, the members' ports are inferred."""
    headers = reader.read(packets)
    headers, flow = sort_into_flows(headers if names.decoded else drop_translated_copies(headers))
    roster, connections = identify_members(list_connections(reader, headers, flow), names, ports)
    if not connections:
        return PeerNetwork(roster)

    numbers: dict[Link, int] = {}
    listeners = {}
    link_of_flow = np.full(flow.max() + 2, -1)
    for client, server, client_flow, *_ in connections:
        dialler = roster.find_name(str(client), listens=False)
        listener = roster.find_name(str(server), listens=True)
        if dialler != listener:
            listeners[listener] = server
            link_of_flow[client_flow] = numbers.setdefault((dialler, listener), len(numbers))
            link_of_flow[client_flow ^ 1] = numbers.setdefault((listener, dialler), len(numbers))

    undelivered: dict[Link, Series] = {}
    is_error = headers.content == Content.NO_ROUTE
    if is_error.any():
        errors = Series(headers.time_s, headers.packet)[is_error]
        undelivered = _sort_by_link(errors, link_of_flow[flow[is_error]], numbers)
        headers, flow = headers[~is_error], flow[~is_error]
    segments = trace_segments(headers, flow)
    del headers  # frees the columns that the segments do not share
    links = _sort_by_link(segments, link_of_flow[flow], numbers)
    return PeerNetwork(roster, links, undelivered, listeners, connections)


def _sort_by_link(series: _Rows, link_of_row: Column, numbers: Mapping[Link, int]) -> dict[Link, _Rows]:
    """Order a series by link and time, in place, and return the part of each link."""
    order = np.lexsort((series.time_s, link_of_row))
    series.reorder(order)
    starts = link_of_row[order].searchsorted(np.arange(len(numbers) + 1))
    return {link: series[starts[number] : starts[number + 1]] for link, number in sorted(numbers.items())}


def split_into_clusters(groups: Iterable[Collection[str]]) -> list[set[str]]:
    """Return the sets of members that never talk to each other. Each group, such as a link, lies in one cluster."""
    clusters: list[set[str]] = []
    for group in filter(None, groups):
        joined = set(group).union(*(each for each in clusters if not each.isdisjoint(group)))
        clusters = [joined, *(each for each in clusters if each.isdisjoint(group))]
    return sorted(clusters, key=min)
