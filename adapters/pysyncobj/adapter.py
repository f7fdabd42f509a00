"""Adapter for PySyncObj, a Raft library in Python: a register on its replicated state, with one process per node."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.base import NodeCommand
from raftmon.adapters.clients.line_adapter import LineAdapter
from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST
from raftmon.adapters.options import Options, configured
from raftmon.adapters.outcomes import Row
from raftmon.adapters.polling import ask_until
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.python_child import module_command
from raftmon.setup.topology import Host, Topology, node_at

CLIENT_PORT = 4322
PEER_PORT = 4321
_ASK_AGAIN_S = 0.05

# The names are those of pysyncobj.FAIL_REASON. Their meaning is taken from the code of syncobj.py that returns them.
OUTCOMES = (
    Row("QUEUE_FULL", "", True, "refused before it was queued"),
    Row("MISSING_LEADER", "", True, "refused: the node knew no leader to send it to"),
    Row("NOT_LEADER", "", True, "the node it was passed on to was no leader, and dropped it"),
    Row("REQUEST_DENIED", "", True, "refused by the leader"),
    Row("DISCARDED", "", True, "another command was committed in its place of the log"),
    Row("LEADER_CHANGED", "", False, "passed on to a leader that was replaced before it answered"),
    Row("UNKNOWN_OUTCOME", "", False, "its place of the log was applied before the leader's answer came"),
    Row("NO_ANSWER", "", False, "the node had no word of it in 30 s"),
)


class PySyncObjAdapter(LineAdapter):
    """A cluster of ``raftmon.adapters.pysyncobj.node`` processes.

    Options: ``election_min_ms`` and ``election_max_ms`` (default 1000 and 2000), ``heartbeat_ms`` (default 100),
    ``fallback_ms`` (the time after which a leader without a majority steps down; default 5000), ``silence_ms`` (the
    time after which a silent connection is closed; default 3500), ``server`` (a folder that contains the library;
    default: the installed one).
    """

    name = "pysyncobj"
    needs_majority = True
    survives = (CRASH, CRASH_OF_MOST)  # its documentation does not mention power cuts
    client_port = CLIENT_PORT
    outcomes = OUTCOMES

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        election_min_ms = given.number("election_min_ms", 1000, least=10)
        election_max_ms = given.number("election_max_ms", 2000, least=10)
        heartbeat_ms = given.number("heartbeat_ms", 100, least=1)
        fallback_ms = given.number("fallback_ms", 5000, least=1)
        silence_ms = given.number("silence_ms", 3500, least=1)
        self._library = given.text("server", None)
        given.done()

        self.raft_traits = RaftTraits(
            election_timeout_s=((election_min_ms or 0) / 1e3, max(election_min_ms or 0, election_max_ms or 0) / 1e3),
            check_quorum=True,
            refuses_silently=True,
            append_bytes=1 << 16,
            options={"silence_ms": 120_000},  # a node without connections starts no election
        )
        self._raft = {
            "autoTickPeriod": 0.01,
            "appendEntriesPeriod": (heartbeat_ms or 0) / 1e3,
            "raftMinTimeout": (election_min_ms or 0) / 1e3,
            "raftMaxTimeout": (election_max_ms or 0) / 1e3,
            "connectionTimeout": max(silence_ms or 0, election_max_ms or 0) / 1e3,
            "connectionRetryTime": 0.5,
            "leaderFallbackTimeout": (fallback_ms or 0) / 1e3,
        }

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. Peers use presented addresses, and each node listens on its real one."""
        data = folder / "data"
        config = {
            "self": _peer(node),
            "bind": f"{node.address}:{PEER_PORT}",
            "partners": [_peer(other) for other in topology.nodes if other != node],
            "serve": f"{node.address}:{CLIENT_PORT}",
            "folder": str(data),
            "raft": self._raft,
        }
        env = {} if self._library is None else {"PYTHONPATH": self._library}
        path = configured(folder, "config.json", config)
        return NodeCommand(tuple(module_command("raftmon.adapters.pysyncobj.node", path)), data, env)

    def compact(self, node: Host, timeout_s: float) -> str:
        """See ``Compact``. The node writes a dump and shortens its log (``forceLogCompaction``)."""
        before = self._ask(node, {"op": "status"}, timeout_s)["log_entries"]
        self._ask(node, {"op": "compact"}, timeout_s)

        def is_shorter(left_s: float) -> bool:
            return bool(self._ask(node, {"op": "status"}, left_s)["log_entries"] < before)

        compacted = ask_until(is_shorter, timeout_s, _ASK_AGAIN_S)
        after = self._ask(node, {"op": "status"}, timeout_s)["log_entries"]
        if not compacted:
            raise RaftmonError(f"{node.name} still has {after} log entries of {before}, {timeout_s:g} s later")
        return f"{node.name} compacted its log: {before} entries before, {after} after"

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. The identity is the node's address."""
        listed = self._ask(through, {"op": "status"}, timeout_s)["members"]
        return {node_at(address.partition(":")[0]): address for address in listed}

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. This is ``addNodeToCluster``, through the log."""
        self._ask(through, {"op": "add_member", "key": _peer(node)}, timeout_s)

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. This is ``removeNodeFromCluster``, through the log. A leader refuses to remove itself."""
        self._ask(through, {"op": "remove_member", "key": _peer(node)}, timeout_s)

    def contents(self, node: Host, limit: int, timeout_s: float, after: str = "") -> dict[str, list[Any]]:
        """See ``Inspect``. The node keeps no revisions."""
        response = self._ask(node, {"op": "contents", "after": after, "limit": limit}, timeout_s)
        return {key: [0, value] for key, value in sorted(response.items())}

    def log_files(self, data: Path) -> list[Path]:
        """See ``WriteAheadLog``. The log is the journal."""
        return [file for file in (data / "journal",) if file.exists()]


def _peer(node: Host) -> str:
    return f"{node.presented}:{PEER_PORT}"
