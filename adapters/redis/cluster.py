"""Adapter for Redis' cluster mode: the keys' hash slots are divided among masters, which have replicas.

The servers start with a finished table of the cluster (``nodes.conf``), in the format in which they save it themselves.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from redis.crc import REDIS_CLUSTER_HASH_SLOTS, key_slot

from raftmon.adapters.base import Adapter, Client, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.options import Options, program
from raftmon.adapters.polling import ask_until, why_not_yet
from raftmon.adapters.redis.adapter import (
    ASK_AGAIN_S,
    FAILURES,
    RedisAdapter,
    RedisServers,
    is_master_or_linked,
    role_of,
    write_config_once,
)
from raftmon.adapters.redis.client import CLIENT_PORT, ClusterClient, ask_once
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Host, Topology, node_at

_SECOND_PORT = 6380
_BUS_PORT_OFFSET = 10_000
"""The port of the cluster bus is higher by this number than that of clients."""
_MASTERS = 3
"""A failover needs the majority of the masters, so fewer would not survive the loss of one."""


class ClusterServer(NamedTuple):
    """One server, as a line of ``CLUSTER NODES`` and of ``nodes.conf`` describes it. ``master`` is - for a master."""

    identity: str
    address: str
    port: int
    master: str
    epoch: int
    slots: tuple[range, ...]

    @classmethod
    def parse(cls, line: str) -> ClusterServer:
        """Read a line. Slots that are being moved are in brackets, and belong to their old master until the end."""
        identity, endpoint, _flags, master, _sent, _received, epoch, _link, *slots = line.split()
        address, _, port = endpoint.partition("@")[0].rpartition(":")  # address:port@bus_port

        ranges = []
        for slot in slots:
            if not slot.startswith("["):
                first, _, last = slot.partition("-")  # "0-5460", or a single slot
                ranges.append(range(int(first), int(last or first) + 1))
        return cls(identity, address, int(port), master, int(epoch), tuple(ranges))

    @property
    def is_replica(self) -> bool:
        """Whether the server follows a master."""
        return self.master != "-"

    def line(self, myself: ClusterServer) -> str:
        """Return the line in the file of the server ``myself``."""
        role = "slave" if self.is_replica else "master"
        flags = f"myself,{role}" if self == myself else role
        slots = " ".join(f"{span.start}-{span.stop - 1}" for span in self.slots)
        endpoint = f"{self.address}:{self.port}@{self.port + _BUS_PORT_OFFSET}"
        return f"{self.identity} {endpoint} {flags} {self.master} 0 0 {self.epoch} connected {slots}".rstrip()


def first_servers(topology: Topology) -> list[ClusterServer]:
    """Return the servers of a new cluster, masters first. Raises InputError if there are too few nodes.

    Six nodes or more have one server each. Fewer have two, a master and a replica of the next node's master.
    """
    nodes = topology.nodes
    if len(nodes) < _MASTERS:
        raise InputError(f"mode=cluster of redis needs {_MASTERS} masters on different nodes: give --nodes 3 or more")

    endpoints = [(node.address, CLIENT_PORT) for node in nodes]
    if len(nodes) < 2 * _MASTERS:
        # The list is rotated by one, so that no replica is on its master's node.
        endpoints += [(node.address, _SECOND_PORT) for node in (nodes[-1], *nodes[:-1])]
    master_count = len(endpoints) // 2
    identities = [hashlib.sha1(f"{address}:{port}".encode()).hexdigest() for address, port in endpoints]
    # The masters get equal shares of the slots.
    bounds = [REDIS_CLUSTER_HASH_SLOTS * number // master_count for number in range(master_count + 1)]

    servers = []
    for index, (identity, endpoint) in enumerate(zip(identities, endpoints, strict=True)):
        if index < master_count:
            slots = range(bounds[index], bounds[index + 1])
            servers.append(ClusterServer(identity, *endpoint, master="-", epoch=index + 1, slots=(slots,)))
        else:
            master = identities[index % master_count]
            servers.append(ClusterServer(identity, *endpoint, master=master, epoch=0, slots=()))
    return servers


def _write_cluster_table(folder: Path, servers: Sequence[ClusterServer], myself: ClusterServer) -> None:
    """Write ``nodes.conf`` of the server ``myself``, unless it exists."""
    lines = [server.line(myself) for server in servers]
    current_epoch = max(server.epoch for server in servers)
    write_config_once(folder / "nodes.conf", [*lines, f"vars currentEpoch {current_epoch} lastVoteEpoch 0"])


def _has_replica_at(servers: Sequence[ClusterServer], address: str, port: int) -> bool:
    return any((server.address, server.port) == (address, port) and server.is_replica for server in servers)


def _choose_master(servers: Sequence[ClusterServer], replica_node: Host) -> ClusterServer:
    """Return the master with the fewest replicas. In a tie, one on another node than the new replica is preferred."""
    replica_counts = Counter(server.master for server in servers)
    masters = [server for server in servers if server.slots]
    return min(masters, key=lambda master: (replica_counts[master.identity], master.address == replica_node.address))


def _list_servers(address: str, port: int, timeout_s: float) -> list[ClusterServer]:
    """Return the servers of the cluster as known to one of them. Raises one of FAILURES."""
    lines = ask_once(address, port, timeout_s, "CLUSTER", "NODES").decode().splitlines()
    return [ClusterServer.parse(line) for line in lines]


class RedisClusterAdapter(RedisServers):
    """Masters with hash slots, and replicas that replace them (``mode=cluster``).

    Options: those of ``redis`` except ``sentinel``, and ``leads`` (the key whose master counts as the leader;
    default k0). ``down_ms`` is the setting ``cluster-node-timeout``.
    """

    joins_running = True
    client_class = clients_are(ClusterClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        super().__init__(given)
        self._slot = key_slot(str(given.text("leads", "k0")).encode())
        self._ports: tuple[int, ...] = (CLIENT_PORT,)  # of each node's servers
        given.done()

    def check_settings(self, topology: Topology) -> None:
        """See ``AdapterHooks``."""
        first_servers(topology)

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """Write the files of the node's one or two servers, and return the command that starts them."""
        binary = program(self._server, "redis-server", self.name)
        # A new cluster starts with a finished table of its servers. A node that joins later starts without one.
        servers = [] if topology.established else first_servers(topology)
        if servers:
            self._ports = tuple(sorted({server.port for server in servers}))

        data = folder / "data"
        commands = []
        for port in self._ports:
            server_folder = data if port == CLIENT_PORT else data / "second"
            settings = (
                "cluster-enabled yes",
                f"cluster-node-timeout {self._down_ms}",
                f"cluster-announce-ip {node.address}",
            )
            commands.append((binary, self._write_server_config(node, server_folder, port, *settings)))
            for server in servers:
                if (server.address, server.port) == (node.address, port):
                    _write_cluster_table(server_folder, servers, myself=server)

        second_server = {"second": commands[1]} if len(commands) > 1 else {}
        return NodeCommand(commands[0], data, beside=second_server)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The node's servers must see a master for every slot, and replicas must follow theirs."""

        def serves(port: int, left_s: float) -> bool:
            state = ask_once(node.address, port, left_s, "CLUSTER", "INFO").decode().split()
            role = role_of(node, left_s, port)
            served = {"cluster_state:ok", f"cluster_slots_ok:{REDIS_CLUSTER_HASH_SLOTS}"} <= set(state)
            return served and is_master_or_linked(role)

        return ask_until(lambda left_s: all(serves(port, left_s) for port in self._ports), timeout_s, ASK_AGAIN_S)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client begins with this node's server, which redirects it."""
        return ClusterClient(node.address, timeout_s, wait=self._wait)

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. The leader is the master of one key (option ``leads``), and the term is its epoch."""
        try:
            master, _ = self._find_master(node, timeout_s)
            return Leadership(master.address == node.address, master.epoch)
        except FAILURES:
            return None

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        """See ``MoveLeader``. Only a replica can take over (``CLUSTER FAILOVER``): that of ``to`` if it has one."""
        try:
            master, servers = self._find_master(leader, timeout_s)
            return _fail_over(master, servers, leader, to, timeout_s)
        except FAILURES as error:
            raise RaftmonError(f"no replica of {leader.name} can take over: {error}") from error

    def _find_master(self, node: Host, timeout_s: float) -> tuple[ClusterServer, list[ClusterServer]]:
        """Return the master of the leader's slot and all servers, as known to a node. Raises one of FAILURES."""
        servers = _list_servers(node.address, CLIENT_PORT, timeout_s)
        for master in servers:
            if any(self._slot in slots for slots in master.slots):
                return master, servers
        raise ValueError(f"{node.name} knows no master of slot {self._slot}")

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. Members have slots or replicate them, and their identity is that of one server."""
        try:
            servers = _list_servers(through.address, CLIENT_PORT, timeout_s)
        except FAILURES as error:
            raise RaftmonError(f"{through.name} did not tell its members: {error}") from error
        return {node_at(server.address): server.identity for server in servers if server.slots or server.is_replica}

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. The node's servers become replicas of the masters that have the fewest."""

        def try_to_join(port: int, left_s: float) -> bool:
            """Make the server at this port a replica, and return whether ``through`` already knows it as one."""
            cluster_view = _list_servers(through.address, CLIENT_PORT, left_s)
            own_view = _list_servers(node.address, port, left_s)
            if not _has_replica_at(own_view, node.address, port):
                ask_once(through.address, CLIENT_PORT, left_s, "CLUSTER", "MEET", node.address, port)
                master = _choose_master(cluster_view, node)
                ask_once(node.address, port, left_s, "CLUSTER", "REPLICATE", master.identity)
            return _has_replica_at(cluster_view, node.address, port)

        for port in self._ports:
            if not ask_until(partial(try_to_join, port), timeout_s, ASK_AGAIN_S):
                raise RaftmonError(f"{node.name} follows no master after {timeout_s:g} s: {why_not_yet()}")

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. Replicas on other nodes take over its slots first, and then the others forget it."""
        try:
            servers = _list_servers(through.address, CLIENT_PORT, timeout_s)
            for master in [server for server in servers if server.address == node.address and server.slots]:
                _fail_over(master, servers, through, to=through, timeout_s=timeout_s)
        except FAILURES as error:
            raise RaftmonError(f"the slots of {node.name} have no other master: {error}") from error

        def forget_node(left_s: float) -> bool:
            """Make all other servers forget the node's servers. Return whether none of them knew one any more."""
            references = []
            for server in servers:
                if server.address != node.address:
                    known = _list_servers(server.address, server.port, left_s)
                    references += [(server, other.identity) for other in known if other.address == node.address]

            for server, identity in references:
                ask_once(server.address, server.port, left_s, "CLUSTER", "FORGET", identity)
            return not references

        if not ask_until(forget_node, timeout_s, ASK_AGAIN_S):
            raise RaftmonError(f"{node.name} is still known to others after {timeout_s:g} s: {why_not_yet()}")


def _fail_over(
    master: ClusterServer, servers: Sequence[ClusterServer], through: Host, to: Host, timeout_s: float
) -> str:
    """Have a replica on another node take over, preferably on ``to``. Raises one of FAILURES, or RaftmonError."""
    replicas = [server for server in servers if server.master == master.identity and server.address != master.address]
    if not replicas:
        raise ValueError("there is none on another node")
    successor = next((server for server in replicas if server.address == to.address), replicas[0])
    ask_once(successor.address, successor.port, timeout_s, "CLUSTER", "FAILOVER")

    def has_taken_over(left_s: float) -> bool:
        current = _list_servers(through.address, CLIENT_PORT, left_s)
        return any(server.identity == successor.identity and server.slots for server in current)

    if not ask_until(has_taken_over, timeout_s, ASK_AGAIN_S):
        raise RaftmonError(
            f"{node_at(master.address)} is still the master {timeout_s:g} s after a failover was asked for"
        )
    return f"{node_at(successor.address)} is the master now"


def redis_adapter(options: Mapping[str, Any] | None = None) -> Adapter:
    """Return the adapter that the option ``mode`` selects: ``sentinel`` (the default) or ``cluster``."""
    return (RedisClusterAdapter if (options or {}).get("mode") == "cluster" else RedisAdapter)(options)
