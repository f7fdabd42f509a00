"""Adapter for raftmon's own server (setup/raftkv) on hashicorp/raft, the library of Consul, Nomad and Vault."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.base import NodeCommand
from raftmon.adapters.clients.line_adapter import LineAdapter
from raftmon.adapters.options import Options, configured, program
from raftmon.adapters.outcomes import Row
from raftmon.adapters.raft_traits import RaftTraits, timeouts_from
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host, Topology

CLIENT_PORT = 7002
PEER_PORT = 7001

OUTCOMES = (
    Row("NO_LEADER", "", True, "the node knew no leader that it could pass the request on to"),
    Row("NOT_LEADER", "", True, "hashicorp/raft's ErrNotLeader: refused before it entered the log"),
    Row("NOT_QUEUED", "", True, "hashicorp/raft's ErrEnqueueTimeout: it never entered the log"),
    Row("TRANSFERRING", "", True, "hashicorp/raft's ErrLeadershipTransferInProgress: refused"),
    Row("UNKNOWN_OPERATION", "", True, "not understood"),
    Row("LOST", "", False, "leadership was lost, or the leader's answer did not come"),
)


class HashicorpRaftAdapter(LineAdapter):
    """A cluster of ``raftkv`` servers.

    Options: ``server`` (path of the binary that ``raftmon servers install hashicorp-raft`` builds), ``election_ms`` and
    ``heartbeat_ms`` (timeouts of hashicorp/raft; default 1000), ``snapshot_threshold`` (entries between snapshots;
    default 8192), ``snapshot_interval_ms`` (time between checks of that; default 120000), ``trailing_logs`` (entries
    kept after a snapshot; default 10240), ``heartbeats_in_loop`` (true: Raft's main loop also answers heartbeats,
    instead of the transport's own goroutine; default false).
    """

    name = "hashicorp-raft"
    needs_majority = True
    joins_running = True
    client_port = CLIENT_PORT
    outcomes = OUTCOMES

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._raft: dict[str, Any] = {
            "election_ms": given.number("election_ms", 1000, least=50),
            "heartbeat_ms": given.number("heartbeat_ms", 1000, least=50),
            "snapshot_threshold": given.number("snapshot_threshold", 8192, least=1),
            "snapshot_interval_ms": given.number("snapshot_interval_ms", 120_000, least=10),
            "trailing_logs": given.number("trailing_logs", 10_240, least=0),
        }
        self._raft["heartbeats_in_loop"] = given.flag("heartbeats_in_loop", False)
        given.done()
        self.raft_traits = RaftTraits(
            # A follower looks at its last contact once in one to two timeouts.
            election_timeout_s=timeouts_from(self._raft["heartbeat_ms"], 3),
            check_quorum=True,
            leader_stickiness=True,
            append_entries=64,
            timeout_now=True,
            changes_voters=True,
            snapshot_options={"snapshot_threshold": 10, "snapshot_interval_ms": 100, "trailing_logs": 2},
            snapshot_writes=16,
        )

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. Peers use presented addresses, and each node listens on its real one."""
        binary = program(self._server, "raftkv", self.name)
        data = folder / "data"
        config = {
            "name": node.name,
            "bind": f"{node.address}:{PEER_PORT}",
            "advertise": f"{node.presented}:{PEER_PORT}",
            "serve": f"{node.address}:{CLIENT_PORT}",
            "folder": str(data),
            "peers": {peer.name: f"{peer.presented}:{PEER_PORT}" for peer in topology.nodes},
            "join": topology.established,
            **self._raft,
        }
        return NodeCommand((binary, configured(folder, "config.json", config)), data)

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        """See ``MoveLeader``. This is ``LeadershipTransferToServer``."""
        self._ask(leader, {"op": "transfer", "key": to.name}, timeout_s)
        leadership = self.leadership(to, timeout_s)
        leads = (
            f"leads in term {leadership.term}" if leadership is not None and leadership.leads else "does not lead yet"
        )
        return f"{leader.name} handed its leadership over; {to.name} {leads}"

    def snapshot(self, node: Host, timeout_s: float) -> str:
        """See ``Snapshot``. The snapshot shortens the node's log to ``trailing_logs`` entries."""
        self._ask(node, {"op": "snapshot"}, timeout_s)
        return f"{node.name} saved a snapshot"

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. The identity is the Raft address in the newest configuration that the node knows."""
        return dict(self._ask(through, {"op": "members"}, timeout_s))

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. The leader, to which ``through`` forwards the request, executes ``AddVoter``."""
        request = {"op": "add_member", "key": node.name, "value": f"{node.presented}:{PEER_PORT}"}
        self._ask(through, request, timeout_s)

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. The leader executes ``RemoveServer``."""
        self._ask(through, {"op": "remove_member", "key": node.name}, timeout_s)

    def contents(self, node: Host, limit: int, timeout_s: float, after: str = "") -> dict[str, list[Any]]:
        """See ``Inspect``. The node reads its own store, without asking the others."""
        response = self._ask(node, {"op": "contents", "key": after, "limit": limit}, timeout_s)
        return {key: [0, value] for key, value in response.items()}

    def log(self, node: Host, limit: int, timeout_s: float) -> list[dict[str, Any]]:
        """Return the newest ``limit`` entries of the node's own log: ``index``, ``term``, ``type``, ``data``."""
        return list(self._ask(node, {"op": "log", "limit": limit}, timeout_s))

    def _ask(self, node: Host, request: dict[str, Any], timeout_s: float) -> Any:
        try:
            return super()._ask(node, request, timeout_s)
        except RaftmonError as error:
            if "UNKNOWN_OPERATION" not in str(error):
                raise
            advice = "build it again with `raftmon servers install hashicorp-raft --again`"
            raise RaftmonError(f"{node.name} runs a raftkv that is too old for {request['op']}: {advice}") from error
