"""Adapter for dqlite, SQLite replicated by Raft: ``dqlite-demo`` of Debian's go-dqlite, with one process per node."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Client, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.dqlite import client as dqlite
from raftmon.adapters.dqlite.client import DqliteClient
from raftmon.adapters.options import Options, program
from raftmon.adapters.polling import ask_client, ask_until, await_member, http_date, serves
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Host, Topology, node_at

API_PORT = 8001
PEER_PORT = 9001
_ASK_AGAIN_S = 0.1
_MAX_REPLICAS = 6
"""Three voters and three stand-bys get the log. Nodes that join after them are spares."""


def _list_replicas(node: Host) -> list[tuple[str, int]]:
    """Return the addresses of the nodes that have the log, if this node joins as a spare."""
    if node.index <= _MAX_REPLICAS:
        return []
    return [(replace(node, index=index).address, PEER_PORT) for index in range(1, _MAX_REPLICAS + 1)]


class DqliteAdapter:
    """A cluster of ``dqlite-demo`` processes. Clients use dqlite's own protocol.

    Only a leader executes requests. So a node's client asks the node for the leader and connects to that, as dqlite's
    own clients do.

    Options: ``server`` (path of the launcher that ``raftmon servers install dqlite`` creates),
    ``reads`` (``linearizable``: each read first increments a counter, so that a deposed leader cannot answer; or
    ``leader``: may be stale).

    A node listens on the same address by which its peers know it, so its runs are always *transparent*.
    """

    name = "dqlite"
    needs_majority = True
    most_voters = 3  # further nodes stand by
    transparent = True
    joins_running = True
    client_port = PEER_PORT
    client_class = clients_are(DqliteClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._leader_reads = given.choice("reads", "linearizable", "leader") == "leader"
        given.done()
        self.raft_traits = RaftTraits(
            election_timeout_s=(3.0, 6.0),
            check_quorum=True,
            leader_stickiness=True,
            concurrent_writes=False,
            reads="local" if self._leader_reads else "linearizable",
        )

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. The first node creates the cluster. Others join it, or any member once it is established."""
        binary = program(self._server, "dqlite-demo", self.name)
        if not topology.transparent:
            raise InputError("dqlite listens on the address its peers know it by: give --transparent")

        data = folder / "data"
        data.mkdir(parents=True, exist_ok=True)
        command = [
            binary,
            "--api",
            f"{node.address}:{API_PORT}",
            "--db",
            f"{node.address}:{PEER_PORT}",
            "--dir",
            str(data),
            "--verbose",
        ]
        if topology.established:
            join_targets = [peer for peer in topology.nodes if peer != node]
        else:
            join_targets = [topology.nodes[0]]
        if node not in join_targets:
            command += ["--join", ",".join(f"{peer.address}:{PEER_PORT}" for peer in join_targets)]
        return NodeCommand(tuple(command), data)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The node must know a leader that answers a read through the log."""

        def ask(client: DqliteClient) -> None:
            client.make_tables()
            client.read("raftmon-ready")

        connect = partial(DqliteClient, (node.address, PEER_PORT), members=_list_replicas(node))
        each_s = topology.allow_for_latency(3.0)
        return serves(connect, ask, timeout_s, each_s)

    def joinable(self, node: Host, timeout_s: float) -> bool:
        """See ``Joinable``. The API follows the tables: two nodes that create them at once lock the database."""
        api = f"{node.address}:{API_PORT}"
        return ask_until(lambda left_s: http_date(api, "/", left_s) is not None, timeout_s, _ASK_AGAIN_S)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client finds the leader through this node."""
        return DqliteClient(
            (node.address, PEER_PORT), timeout_s, leader_reads=self._leader_reads, members=_list_replicas(node)
        )

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        address = (leader.address, PEER_PORT)
        dqlite.transfer(address, self._find_node_id(leader, to, timeout_s), timeout_s)
        return f"{leader.name} handed its leadership to {to.name}"

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. dqlite gives three nodes a vote. The others are stand-bys."""
        known = dqlite.nodes((through.address, PEER_PORT), timeout_s)
        return {node_at(address.partition(":")[0]): str(identity) for address, identity in known.items()}

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """Wait until ``node`` has joined: it requests membership itself at startup. Raises RaftmonError."""
        await_member(self, through, node, timeout_s)

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. The leader, as reported by ``through``, removes the node."""
        identity = self._find_node_id(through, node, timeout_s)
        leader = ask_client(DqliteClient((through.address, PEER_PORT), timeout_s), DqliteClient.leader)
        if not leader:
            raise RaftmonError(f"{through.name} knows no leader that could remove {node.name}")
        host, _, port = leader.rpartition(":")
        dqlite.remove((host, int(port)), identity, timeout_s)

    def _find_node_id(self, through: Host, node: Host, timeout_s: float) -> int:
        members = self.members(through, timeout_s)
        if node.name not in members:
            raise RaftmonError(f"{node.name} is not a node of the cluster as {through.name} knows it")
        return int(members[node.name])

    def snapshot(self, node: Host, timeout_s: float) -> str:
        """See ``Snapshot``. The node sends a dump of its database and its log."""
        files = dqlite.dump((node.address, PEER_PORT), timeout_s)
        return f"{node.name} sent a dump: {', '.join(f'{name} of {len(data):,} B' for name, data in files.items())}"

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """See ``NodeClock``. The time is the ``Date`` of the node's HTTP responses."""
        return http_date(f"{node.address}:{API_PORT}", "/", timeout_s)

    def log_files(self, data: Path) -> list[Path]:
        """See ``WriteAheadLog``. Closed segments of the log come first, then open ones with data."""
        closed = sorted(data.glob("*/[0-9]*-[0-9]*"))
        opened = sorted(data.glob("*/open-*"), key=lambda segment: int(segment.name.removeprefix("open-")))
        return closed + [segment for segment in opened if _has_entries(segment)]

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. dqlite does not report the term, so it is 0."""
        leader = ask_client(DqliteClient((node.address, PEER_PORT), timeout_s), DqliteClient.leader)
        return None if leader is None else Leadership(leader == f"{node.address}:{PEER_PORT}", 0)


def _has_entries(segment: Path) -> bool:
    """Whether there is data after the format number. libraft creates segments in advance."""
    with segment.open("rb") as file:
        return any(file.read(4096)[8:])
