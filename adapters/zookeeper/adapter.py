"""Adapter for ZooKeeper 3.8: one server per node. The ensemble is replicated by Zab, a protocol similar to Raft."""

from __future__ import annotations

import contextlib
import json
import re
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Client, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.options import Options, program
from raftmon.adapters.polling import ask_until
from raftmon.adapters.zookeeper.client import ZooKeeperClient, new_session, start_session
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host, Topology

CLIENT_PORT = 2181
PEER_PORT = 2888
ELECTION_PORT = 3888
_ASK_AGAIN_S = 0.1
_SKIP_ACL = "-Dzookeeper.skipACL=yes"  # without it, only an authenticated superuser may change the members
_LOGGING = (
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn -Dorg.slf4j.simpleLogger.showDateTime=true "
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=yyyy-MM-dd_HH:mm:ss.SSSZ"
)
_SERVES = re.compile(r"^Mode: (leader|follower|standalone)$", re.MULTILINE)
_MEMBER = re.compile(r"^server\.(\d+)=(\S+)$", re.MULTILINE)
_ZXID = re.compile(r"^Zxid: 0x([0-9a-f]+)$", re.MULTILINE)


class ZooKeeperAdapter:
    """An ensemble of ZooKeeper servers.

    Options: ``server`` (path of the launcher that ``raftmon servers install zookeeper`` creates), ``tick_ms`` (default
    500), ``init_limit`` (in ticks, default 20), ``sync`` (false: reads may be stale), ``jvm_flags``.
    """

    name = "zookeeper"
    needs_majority = True
    joins_running = True
    client_port = CLIENT_PORT
    client_class = clients_are(ZooKeeperClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._tick_ms = given.number("tick_ms", 500, least=1)
        self._init_limit = given.number("init_limit", 20, least=1)
        self._sync = bool(given.flag("sync", True))
        self._jvm_flags = given.text("jvm_flags", "-Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1")
        given.done()

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. ``zoo.cfg`` and ``myid`` are written to the node's folder. Peers use presented addresses."""
        binary = program(self._server, "zookeeper", self.name)
        data = folder / "data"
        data.mkdir(parents=True, exist_ok=True)
        (data / "myid").write_text(f"{node.index}\n")

        lines = [
            f"tickTime={self._tick_ms}",
            f"initLimit={self._init_limit}",
            "syncLimit=10",
            f"dataDir={json.dumps(str(data))[1:-1]}",  # properties files have the same escapes
            f"clientPort={CLIENT_PORT}",
            f"clientPortAddress={node.address}",
            # A node cannot listen on its presented address.
            f"quorumListenOnAllIPs={'false' if topology.transparent else 'true'}",
            "maxClientCnxns=0",
            "admin.enableServer=false",
            "standaloneEnabled=false",
            "4lw.commands.whitelist=srvr,cons,conf",
            "reconfigEnabled=true",
            *(_server(host) for host in topology.nodes),
        ]
        path = folder / "zoo.cfg"
        for old in folder.glob("zoo.cfg.dynamic*"):  # ZooKeeper's own file, with previous members
            old.unlink()
        path.write_text("\n".join(lines) + "\n")

        # Older caches have Debian's jars with several SLF4J bindings, and the first one is used. It must write to
        # stderr, not be silent.
        binding = Path(binary).resolve().parent / "usr/share/java/slf4j-simple.jar"
        env = {"CLASSPATH_FIRST": str(binding), "JVMFLAGS": f"{_SKIP_ACL} {_LOGGING} {self._jvm_flags or ''}"}
        return NodeCommand((binary, str(path)), data, env)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The server must report its role. Without a quorum, its response is different."""
        return ask_until(
            lambda left_s: bool(_SERVES.search(_send_admin_command(node, b"srvr", left_s))), timeout_s, _ASK_AGAIN_S
        )

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this node."""
        return ZooKeeperClient(f"{node.address}:{CLIENT_PORT}", timeout_s, sync=self._sync)

    def read_local(self, node: Host, topology: Topology, key: str, timeout_s: float) -> Any:
        """See ``LocalRead``. A server answers every read from its own store."""
        with contextlib.closing(ZooKeeperClient(f"{node.address}:{CLIENT_PORT}", timeout_s, sync=False)) as client:
            return client.read(key)

    def native(self, node: Host, timeout_s: float) -> Any:
        """See ``Native``. This is kazoo's client, with a session at this node."""
        return start_session(f"{node.address}:{CLIENT_PORT}", timeout_s)

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. The identity is the server's line in the node's configuration (``conf``)."""
        servers = _MEMBER.findall(_send_admin_command(through, b"conf", timeout_s))
        if not servers:
            raise RaftmonError(f"{through.name} did not tell its members")
        return {f"n{number}": line for number, line in servers}

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. This is ``reconfig``. The node already runs, and follows the leader without a vote."""
        self._reconfigure(through, timeout_s, f"{_server(node)};{node.address}:{CLIENT_PORT}", None)

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. This is ``reconfig``."""
        self._reconfigure(through, timeout_s, None, str(node.index))

    @staticmethod
    def _reconfigure(through: Host, timeout_s: float, joining: str | None, leaving: str | None) -> None:
        with contextlib.closing(ZooKeeperClient(f"{through.address}:{CLIENT_PORT}", timeout_s)) as client:
            client.reconfigure(joining, leaving)

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """See ``NodeClock``. The time is when a new session was established, as reported by the node (``cons``)."""
        with new_session(f"{node.address}:{CLIENT_PORT}", timeout_s) as session:
            if session is None:
                return None
            established = re.search(rf"sid=0x{session:x},.*?\best=(\d+)", _send_admin_command(node, b"cons", timeout_s))
        return None if established is None else int(established[1]) / 1000

    def log_files(self, data: Path) -> list[Path]:
        """See ``WriteAheadLog``. The names of the transaction logs contain the number of their first transaction."""
        return sorted((data / "version-2").glob("log.*"), key=lambda log: int(log.suffix[1:], 16))

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. The term is Zab's epoch, the upper half of the number of the node's last transaction."""
        status = _send_admin_command(node, b"srvr", timeout_s)
        mode = _SERVES.search(status)
        zxid = _ZXID.search(status)
        if mode is None or zxid is None:
            return None
        return Leadership(mode[1] == "leader", int(zxid[1], 16) >> 32)


def _server(host: Host) -> str:
    """Return the server's line in a configuration, with the address for other servers."""
    return f"server.{host.index}={host.presented}:{PEER_PORT}:{ELECTION_PORT}"


def _send_admin_command(node: Host, word: bytes, timeout_s: float) -> str:
    """Return the response to one of ZooKeeper's four-letter commands, or an empty text if there is none."""
    response = b""
    try:
        with socket.create_connection((node.address, CLIENT_PORT), timeout_s) as connection:
            connection.sendall(word)
            while data := connection.recv(4096):
                response += data
    except OSError:
        return ""
    return response.decode(errors="replace")
