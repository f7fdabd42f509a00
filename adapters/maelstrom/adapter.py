"""Starts a Maelstrom node behind ``bridge.py``."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.base import NodeCommand, clients_are
from raftmon.adapters.clients.leader_search import PROBE_KEY, PROBE_VALUE
from raftmon.adapters.maelstrom.client import MaelstromClient
from raftmon.adapters.options import Options
from raftmon.adapters.polling import ask_until
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.adapters.user_programs import locate_server, start_in_data_folder
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Topology

_BRIDGE = Path(__file__).with_name("bridge.py")
_POLL_S = 0.2
_PROBE_S = 2.0


class MaelstromAdapter:
    """A Maelstrom lin-kv node.

    Options: ``server`` (your program), ``server_flags`` (list of its arguments), ``only_leader_answers`` (true: clients
    search for the leader).
    """

    name = "maelstrom"
    speaks = "raft"
    transparent = True
    cas_creates = False
    survives: tuple[str, ...] = ()  # such nodes usually keep nothing on disk
    raft_traits = RaftTraits(election_timeout_s=(0.15, 4.0))  # Maelstrom's demos wait for up to 4 s
    client_class = clients_are(MaelstromClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self.server = given.text("server", None)
        self._flags = given.words("server_flags")
        self._only_leader_answers = bool(given.flag("only_leader_answers", False))
        given.done()

    def locate_node(self) -> list[str]:
        """Return the command of the user's node. Raises InputError if there is none."""
        if self.server is None:
            raise InputError("the system maelstrom runs your program: give --server PROGRAM")
        return locate_server(self.server)

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        members = ",".join(f"{member.name}={member.address}" for member in topology.nodes)
        bridge = [sys.executable, "-I", "-S", str(_BRIDGE), node.name, members]
        return start_in_data_folder([*bridge, *self.locate_node(), *self._flags], folder, {})

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether a write through the node is acknowledged."""
        probe_s = min(timeout_s, topology.allow_for_latency(_PROBE_S))

        def probe(_left_s: float) -> bool:
            with contextlib.closing(self.connect(node, probe_s, topology)) as client:
                client.write(PROBE_KEY, PROBE_VALUE)
            return True

        return ask_until(probe, timeout_s, _POLL_S)

    def connect(self, node: Host, timeout_s: float, topology: Topology | None = None) -> MaelstromClient:
        nodes = (node,) if topology is None else topology.nodes
        return MaelstromClient(node, nodes, timeout_s, only_leader_answers=self._only_leader_answers)
