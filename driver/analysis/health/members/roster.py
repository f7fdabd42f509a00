"""Decides which addresses are members, and which of them are the same member."""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass

import numpy as np

from raftmon.driver.analysis.health.members.connections import PeerConnection
from raftmon.driver.analysis.health.members.names import KnownNames, strip_port
from raftmon.monitor.raft.directory import is_loopback
from raftmon.setup.util.grouping import group_pairs

Link = tuple[str, str]
"""The source and the target of one direction between two members."""
UNKNOWN_PEER = "a peer"
"""The name of the dialling end if several members share its address."""
ETCD_PEER_PORT = 2380
PAIR_S = 0.03
"""etcd asks for its two streams within this time."""
_STREAM_SEGMENTS = 6  # a stream's listener sends so many more than its dialler. A response has fewer


@dataclass(frozen=True)
class Roster:
    """Whose the addresses of a capture are."""

    names: KnownNames
    shared_hosts: Set[str]  # on which several members listen, or from which they dial
    aliases: Mapping[str, str]  # a member's second address, and the one under which it is known
    strangers: Set[str]  # names that dial as members do, if it is not known on which addresses they listen
    unpaired: Set[str]  # the strangers, and the members that they may be
    outsiders: Mapping[str, int]  # the hosts of health checks and sidecars, with their connections to a peer port

    def find_name(self, address: str, *, listens: bool) -> str:
        """Return the name of the member at ``IP:port``. Without a known name, that is an address."""
        host = strip_port(address)
        if host in self.shared_hosts:
            return self.names.find_by_endpoint(address) or (address if listens else UNKNOWN_PEER)
        return self.name_host(host)

    def name_host(self, host: str) -> str:
        """Return the name of the only member at an IP address."""
        host = self.aliases.get(host, host)
        return self.names.find_by_host(host) or host


def identify_members(
    connections: list[PeerConnection], names: KnownNames, ports: Collection[int]
) -> tuple[Roster, list[PeerConnection]]:
    """Return the roster, and the connections between members. Without ``ports``, the peer ports are inferred."""
    ports = ports or _infer_peer_ports(connections, names)
    to_peer_port = [each for each in connections if each.server.port in ports]
    calls = [each for each in to_peer_port if not each.is_port_check]
    shared_hosts = _find_shared_hosts(calls, names)
    if not all(map(_is_local, calls)):  # then a connection inside a host is a sidecar's, or a health check
        calls = [each for each in calls if each.server.host in shared_hosts or not _is_local(each)]
    calls = _select_calls_of_members(calls, names)

    flows = {each.client_flow for each in calls}
    outsiders = Counter(each.client.host for each in to_peer_port if each.client_flow not in flows and each.asked)
    aliases, doubtful = _pair_addresses(calls, names)
    roster = Roster(
        names=names,
        shared_hosts=shared_hosts,
        aliases=aliases,
        strangers={names.find_by_host(caller) or caller for caller, _ in doubtful},
        unpaired={names.find_by_host(host) or host for pair in doubtful for host in pair},
        outsiders=outsiders,
    )
    return roster, calls


def _infer_peer_ports(connections: list[PeerConnection], names: KnownNames) -> set[int]:
    """Return the ports with Raft messages and etcd's port, or else those on which two hosts dial each other."""
    servers = {connection.server for connection in connections}
    if known := {server.port for server in servers if str(server) in names.decoded or server.port == ETCD_PEER_PORT}:
        return known

    dialled: dict[int, set[Link]] = defaultdict(set)
    for client, server, *_ in connections:
        if client.host != server.host:
            dialled[server.port].add((client.host, server.host))
    return {port for port, pairs in dialled.items() if any(pair[::-1] in pairs for pair in pairs)}


def _is_local(call: PeerConnection) -> bool:
    return call.client.host == call.server.host or is_loopback(call.client.host) or is_loopback(call.server.host)


def _find_shared_hosts(calls: list[PeerConnection], names: KnownNames) -> set[str]:
    """Return the address from which all members dial, as on loopback or behind a proxy, if there is one.

    Otherwise return the hosts that dial themselves, if they have two peer ports or the whole cluster is on one machine.
    """
    dialling_itself = {each.server.host for each in calls if each.client.host == each.server.host}
    callers = {each.client.host for each in calls}
    if len(callers) == 1:
        caller_names = {names.find_by_endpoint(str(each.client)) for each in calls} - {None}
        if is_loopback(*callers) or len(caller_names) > 1 or _is_relay(calls):
            return callers
    if all(map(_is_local, calls)):
        return dialling_itself
    ports = Counter(server.host for server in {each.server for each in calls})
    return {host for host in dialling_itself if ports[host] > 1}


def _select_calls_of_members(calls: list[PeerConnection], names: KnownNames) -> list[PeerConnection]:
    """Return the calls from hosts that listen on a peer port themselves, have a name, or call as a member does."""
    by_caller = group_pairs((each.client.host, each) for each in calls)

    listeners = {each.server.host for each in calls}
    members = {host for host in by_caller if host in listeners or names.find_by_host(host)}
    if not members and not names.decoded:
        return calls  # the capture of a member that dials no peer, or that no peer dials

    all_dial = all(each.server.host in members for each in calls if each.served)
    for host, own in by_caller.items():
        if _calls_like_a_member(own) and not (all_dial and _is_relay(own)):
            members.add(host)
    return [each for each in calls if each.client.host in members]


def _calls_like_a_member(calls: list[PeerConnection]) -> bool:
    """Whether a host keeps a stream of etcd, or keeps asking for two at once. A health check does neither."""
    calls = [each for each in calls if each.server.port == ETCD_PEER_PORT]
    starts_s = np.sort([each.start_s for each in calls if each.asked])
    pairs = len(np.unique(starts_s[1:][np.diff(starts_s) < PAIR_S].round()))
    return pairs >= 2 or any(map(_is_stream, calls))


def _is_stream(call: PeerConnection) -> bool:
    return call.served >= 2 * call.asked + _STREAM_SEGMENTS


def _is_relay(calls: list[PeerConnection]) -> bool:
    """Whether a host passes on the calls of several members: it has more than a member's two streams to one port."""
    streams = list(filter(_is_stream, calls))
    if not streams:
        return False
    busiest = max(streams, key=lambda each: each.served)
    middle_s = (busiest.start_s + busiest.end_s) / 2
    return sum(each.server == busiest.server and each.start_s < middle_s < each.end_s for each in streams) > 2


def _pair_addresses(calls: list[PeerConnection], names: KnownNames) -> tuple[dict[str, str], list[tuple[str, str]]]:
    """Return ``Roster.aliases``, and the (caller, listener) that may be one member, although that is not certain.

    Each member of etcd dials and listens. So one that only dials and one that only listens are the same, as behind
    NAT, unless they talk to each other or have different names.
    """
    calls = [each for each in calls if each.server.port == ETCD_PEER_PORT]
    dialled = {(each.client.host, each.server.host) for each in calls}
    known = {host: names.find_by_host(host) or host for pair in dialled for host in pair}
    two_way = {known[caller] for caller, _ in dialled} & {known[listener] for _, listener in dialled}
    callers = {caller for caller, _ in dialled if known[caller] not in two_way}
    listeners = {each.server.host for each in calls if each.served and known[each.server.host] not in two_way}

    pairs = [
        pair
        for pair in itertools.product(callers, listeners)
        if pair not in dialled and any(known[host] == host for host in pair)
    ]
    if len(pairs) != 1:
        return {}, pairs
    caller, listener = pairs[0]
    if known[caller] == caller:
        return {caller: listener}, []
    return {listener: caller}, []
