"""The hosts of a run and their addresses. Pure data, no I/O.

Node ``i`` (from 1) has the real address ``10.77.i.2``, and its veth ends in the router at ``10.77.i.1``. Its peers know
it as ``10.78.i.2``, its *presented* address, which belongs to the monitor. A client host ``j`` is ``10.79.j.2``. If the
kernel supports IPv6, the same hosts are ``fd77:0:0:i::2``, ``fd78:0:0:i::2`` and ``fd79:0:0:j::2`` (with a hexadecimal
index; unique local addresses, RFC 4193).

No host has a presented address, so nodes cannot talk past the monitor. It turns a packet ``10.77.1.2 -> 10.78.2.2``
into ``10.78.1.2 -> 10.77.2.2``. One address grows as much as the other shrinks, so all checksums stay valid.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from raftmon.setup.errors import InputError

NODE_NET = "10.77"
PRESENTED_NET = "10.78"
CLIENT_NET = "10.79"
MAX_NODES = 250
MTU = 1500


def _net6(net: str) -> str:
    """Return ``10.77`` as ``fd77``. Real and presented addresses differ by one, as in IPv4."""
    return "fd" + net.split(".")[1]


def node_at(address: str) -> str:
    """Return the name of the node at an IPv4 address, real or presented. Return other addresses unchanged."""
    first, second, index, _ = (*address.split("."), "", "", "", "")[:4]
    return f"n{index}" if f"{first}.{second}" in (NODE_NET, PRESENTED_NET) else address


@dataclass(frozen=True, slots=True, order=True)
class Link:
    """A *directed* pair of host names. A partition is a set of links."""

    source: str
    target: str

    def __str__(self) -> str:
        return f"{self.source}->{self.target}"

    @property
    def reverse(self) -> Link:
        """The same pair in the other direction."""
        return Link(self.target, self.source)


@dataclass(frozen=True, slots=True)
class Host:
    """One machine of a run: a node of the cluster (``n1``) or a client host (``c1``)."""

    name: str
    index: int
    net: str
    presented_net: str | None = None

    @property
    def address(self) -> str:
        """The host's real IPv4 address."""
        return f"{self.net}.{self.index}.2"

    @property
    def gateway(self) -> str:
        """The router's end of the host's veth."""
        return f"{self.net}.{self.index}.1"

    @property
    def presented(self) -> str:
        """The address by which its peers know the host: the real one if no other is presented."""
        return f"{self.presented_net or self.net}.{self.index}.2"

    @property
    def address6(self) -> str:
        """The host's real IPv6 address."""
        return f"{_net6(self.net)}:0:0:{self.index:x}::2"

    @property
    def gateway6(self) -> str:
        """The IPv6 address of the router's end of the host's veth."""
        return f"{_net6(self.net)}:0:0:{self.index:x}::1"

    @property
    def presented6(self) -> str:
        """The IPv6 address by which its peers know the host: the real one if no other is presented."""
        return f"{_net6(self.presented_net or self.net)}:0:0:{self.index:x}::2"

    @property
    def namespace(self) -> str:
        """The name of the host's network namespace (under the sandbox's own /run/netns)."""
        return self.name

    @property
    def router_interface(self) -> str:
        """The router's veth towards this host."""
        return f"v-{self.name}"


@dataclass(frozen=True, slots=True)
class Topology:
    """The nodes and client hosts of one run. ``spares`` are hosts for nodes that join later.

    If ``established`` is true, the cluster already exists: a node that starts with an empty data folder joins it.
    ``round_trip_s`` is twice the longest latency of a link, with its jitter. Faults and users' rules do not count.
    """

    nodes: tuple[Host, ...]
    clients: tuple[Host, ...] = ()
    spares: tuple[Host, ...] = ()
    established: bool = False
    round_trip_s: float = 0.0

    @classmethod
    def star(cls, nodes: int, client_hosts: int = 1, *, transparent: bool = False) -> Topology:
        """Return nodes ``n1..`` and clients ``c1..``, each one veth from the router. Raises InputError."""
        if not 1 <= nodes <= MAX_NODES:
            raise InputError(f"a cluster has 1 to {MAX_NODES} nodes, not {nodes}: give --nodes a number in that range")
        if not 0 <= client_hosts <= MAX_NODES:
            raise InputError(f"a run has 0 to {MAX_NODES} client hosts, not {client_hosts}: change --client-hosts")
        presented = None if transparent else PRESENTED_NET
        return cls(
            tuple(Host(f"n{i}", i, NODE_NET, presented) for i in range(1, nodes + 1)),
            tuple(Host(f"c{i}", i, CLIENT_NET) for i in range(1, client_hosts + 1)),
        )

    def with_spares(self, count: int) -> Topology:
        """Return the topology with hosts for ``count`` more nodes. Raises InputError above MAX_NODES."""
        first = len(self.nodes) + 1
        if first + count - 1 > MAX_NODES:
            raise InputError(f"{len(self.nodes)} nodes and {count} to come are more than {MAX_NODES}")
        presented = None if self.transparent else PRESENTED_NET
        spares = tuple(Host(f"n{i}", i, NODE_NET, presented) for i in range(first, first + count))
        return replace(self, spares=spares)

    def with_members(self, names: Iterable[str]) -> Topology:
        """Return the established cluster with those nodes and spares as its members, in the order of their numbers."""
        wanted = set(names)
        members = tuple(host for host in (*self.nodes, *self.spares) if host.name in wanted)
        return replace(self, nodes=members, spares=(), established=True)

    def allow_for_latency(self, limit_s: float, round_trips: int = 6) -> float:
        """Return ``limit_s``, which suffices without latency, plus the time of ``round_trips`` round trips.

        The default is enough to connect to a follower, and for a request that it forwards to the leader.
        """
        return limit_s + round_trips * self.round_trip_s

    @property
    def transparent(self) -> bool:
        """Whether nodes know each other by their real addresses."""
        return all(node.presented_net is None for node in self.nodes)

    def host(self, name: str) -> Host:
        """Return the host with that name. Raises InputError with the available names."""
        for host in self.hosts():
            if host.name == name:
                return host
        names = ", ".join(host.name for host in self.hosts())
        raise InputError(f"unknown host {name!r} (available: {names})")

    def hosts(self) -> Iterator[Host]:
        """Yield the nodes, then the hosts for later nodes, then the client hosts."""
        yield from self.nodes
        yield from self.spares
        yield from self.clients

    def node_names(self) -> tuple[str, ...]:
        """Return the nodes' names in order."""
        return tuple(node.name for node in self.nodes)

    def peer_links(self) -> tuple[Link, ...]:
        """Return every directed pair of different nodes."""
        return tuple(Link(a.name, b.name) for a in self.nodes for b in self.nodes if a is not b)
