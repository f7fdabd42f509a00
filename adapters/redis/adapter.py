"""Adapter for Redis with Sentinel: each node has a server and a sentinel. ``cluster.py`` has the cluster mode.

The sentinels elect a new master if the current one does not respond. Replication is asynchronous: a master responds
before any replica has a write, so a failover may lose acknowledged writes. Valkey is the same under another name
(``--server valkey``).
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import orjson
from redis.exceptions import RedisError

from raftmon.adapters.base import Client, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.hooks import ASKS_FOR_CREDENTIALS, CRASH, QUOTA_IS_FULL
from raftmon.adapters.options import Options, program
from raftmon.adapters.polling import ask_until
from raftmon.adapters.redis.client import CHANGED, CLIENT_PORT, GROUP, SENTINEL_PORT, RedisClient, ask_once, pairs
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host, Topology, node_at

ASK_AGAIN_S = 0.1
FAILURES = (RedisError, OSError, KeyError, ValueError)


class RedisServers:
    """What the adapters of both modes have in common: settings of the servers, and questions to one of them."""

    name = "redis"
    survives = (CRASH,)  # its documentation promises no more
    needs_majority = False  # replication is asynchronous
    transparent = True  # servers and sentinels report the addresses that they bind to each other and to clients

    def __init__(self, given: Options) -> None:
        given.choice("mode", "sentinel", "cluster")  # see redis_adapter
        self._server = given.text("server", None)
        self._flags = given.server_flags(written="dir|logfile|pidfile|unixsocket|cluster-config-file")
        self._down_ms = given.number("down_ms", 1000, least=50)
        self._min_replicas = given.number("min_replicas", 0)
        self._wait = int(given.number("wait", 0) or 0)
        self._fsync = given.choice("fsync", "always", "everysec", "no")

    def find_waiver(self, node: Host, error: str, timeout_s: float) -> str:
        """See ``AdapterHooks``. Redis has neither a password nor a limit of memory unless the user sets one."""
        if "Authentication required" in error:
            return ASKS_FOR_CREDENTIALS
        return QUOTA_IS_FULL if "'maxmemory'" in error else ""

    def _write_server_config(self, node: Host, data: Path, port: int, *more: str) -> str:
        """Write a server's configuration file into its folder, unless it exists, and return its path."""
        data.mkdir(parents=True, exist_ok=True)
        lines = [
            *_common_settings(node, data, port),
            "appendonly yes",
            f"appendfsync {self._fsync}",
            "save ''",
            "repl-diskless-sync-delay 0",
            f"min-replicas-to-write {self._min_replicas}",
            "min-replicas-max-lag 2",
            *more,
            *self._flags,
        ]
        return write_config_once(data / "server.conf", lines)

    def native(self, node: Host, timeout_s: float) -> Any:
        """See ``Native``. This is redis-py's client of the node's server, whatever its role."""
        import redis

        return redis.Redis(node.address, CLIENT_PORT, socket_timeout=timeout_s, decode_responses=True)

    def log_files(self, data: Path) -> list[Path]:
        """See ``WriteAheadLog``. The log is the append-only file, which consists of increments."""
        return sorted(data.glob("appendonlydir/*.incr.aof"), key=lambda path: int(path.name.split(".")[-3]))

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """See ``NodeClock``. The time is that of the command ``TIME``."""
        try:
            seconds, micros = ask_once(node.address, CLIENT_PORT, timeout_s, "TIME")
            return int(seconds) + int(micros) / 1e6
        except FAILURES:
            return None


class RedisAdapter(RedisServers):
    """A master, its replicas, and a sentinel for each of them.

    Options: ``server`` (a path of redis-server or valkey-server), ``server_flags`` (further settings of the server,
    such as ``maxmemory 10mb``), ``down_ms`` (the time of silence after which a master counts as down; default 1000),
    ``min_replicas`` (a master with fewer replicas refuses writes; default 0), ``wait`` (the number of replicas that
    must have a write before it counts as done; default 0), ``fsync`` (``always``, the default; ``everysec``, which is
    Redis's default; or ``no``), ``sentinel`` (default true; without sentinels there is no failover, which may lose data
    by design, and raftmon's own clients cannot find the master). ``mode=cluster`` runs Redis Cluster instead.
    """

    client_class = clients_are(RedisClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        super().__init__(given)
        self._sentinel = bool(given.flag("sentinel", True))
        given.done()

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. The server is the node's main program, and the sentinel is its second one."""
        binary = program(self._server, "redis-server", self.name)
        data = folder / "data"
        master = topology.nodes[0]
        replica_settings = [] if node == master else [f"replicaof {master.address} {CLIENT_PORT}"]
        server_config = self._write_server_config(node, data, CLIENT_PORT, *replica_settings)

        sentinel_settings = [
            *_common_settings(node, data, SENTINEL_PORT),
            f"sentinel monitor {GROUP} {master.address} {CLIENT_PORT} {len(topology.nodes) // 2 + 1}",
            f"sentinel down-after-milliseconds {GROUP} {self._down_ms}",
            f"sentinel failover-timeout {GROUP} 5000",
            # the sentinel writes these lines itself; without them, it would ask the master for its replicas only every
            # 10 s
            *(f"sentinel known-replica {GROUP} {other.address} {CLIENT_PORT}" for other in topology.nodes[1:]),
        ]
        sentinel_command = (binary, write_config_once(data / "sentinel.conf", sentinel_settings), "--sentinel")
        programs = {"sentinel": sentinel_command} if self._sentinel else {}
        return NodeCommand((binary, server_config), data, beside=programs)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The node must be the master or follow it.

        With sentinels, the node's sentinel must also know all others, because there is no failover without them.
        """

        def is_ready(left_s: float) -> bool:
            try:
                role = role_of(node, left_s)
                knows_all_peers = True
                if self._sentinel:
                    group = _query_sentinel(node, left_s)
                    peer_count = len(topology.nodes) - 1
                    knows_all_peers = int(group["num-slaves"]) == int(group["num-other-sentinels"]) == peer_count
            except FAILURES:
                return False
            return knows_all_peers and is_master_or_linked(role)

        return ask_until(is_ready, timeout_s, ASK_AGAIN_S)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client gets the master's address from this node's sentinel."""
        return RedisClient(node.address, timeout_s, wait=self._wait)

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. The term is the sentinel's epoch, or 0 without sentinels, and for a replaced master."""
        try:
            leads = role_of(node, timeout_s)[0] == b"master"
            if not self._sentinel:
                return Leadership(leads, 0)
            group = _query_sentinel(node, timeout_s)
            replaced = leads and group["ip"] != node.address
            return Leadership(leads, 0 if replaced else int(group["config-epoch"]))
        except FAILURES:
            return None

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        """See ``MoveLeader``. The sentinel chooses the replica (``SENTINEL FAILOVER``).

        The old master accepts writes for about ten more seconds, and loses them. The sentinels wait until it notices
        the change.
        """
        try:
            ask_once(leader.address, SENTINEL_PORT, timeout_s, "SENTINEL", "FAILOVER", GROUP)
        except FAILURES as error:
            raise RaftmonError(f"the sentinel of {leader.name} refused a failover: {error}") from error

        master_address = leader.address

        def is_replaced(left_s: float) -> bool:
            nonlocal master_address
            master_address = _query_sentinel(leader, left_s)["ip"]
            return master_address != leader.address

        if not ask_until(is_replaced, timeout_s, ASK_AGAIN_S):
            raise RaftmonError(f"{leader.name} is still the master {timeout_s:g} s after a failover was asked for")
        return f"{node_at(master_address)} is the master now"

    def applied_index(self, node: Host, timeout_s: float) -> int | None:
        """See ``Inspect``. The index is the time of the node's last change, by its master's clock (µs)."""
        try:
            return int(ask_once(node.address, CLIENT_PORT, timeout_s, "GET", CHANGED) or 0)
        except FAILURES:
            return None

    def contents(self, node: Host, limit: int, timeout_s: float, after: str = "") -> dict[str, list[Any]]:
        """Return the first ``limit`` keys after ``after``, each with [revision, value]. Redis has no revisions (0)."""
        try:
            all_keys = ask_once(node.address, CLIENT_PORT, timeout_s, "KEYS", "*")
            names = [key.decode() for key in all_keys]
            keys = sorted(name for name in names if name > after and name != CHANGED)[:limit]
            texts = ask_once(node.address, CLIENT_PORT, timeout_s, "MGET", *keys) if keys else []
        except FAILURES as error:
            raise RaftmonError(f"{node.name} did not tell its keys: {error}") from error
        return {key: [0, orjson.loads(text or b"null")] for key, text in zip(keys, texts, strict=True)}


def _common_settings(node: Host, data: Path, port: int) -> list[str]:
    folder = json.dumps(str(data), ensure_ascii=False)
    return [f"bind {node.address}", "protected-mode no", f"dir {folder}", f"port {port}"]


def role_of(node: Host, timeout_s: float, port: int = CLIENT_PORT) -> Any:
    """Return the response to ``ROLE``: [b"master", …] or [b"slave", address, port, state of the link, offset]."""
    return ask_once(node.address, port, timeout_s, "ROLE")


def is_master_or_linked(role: Sequence[Any]) -> bool:
    """Whether a result of ``role_of`` is that of a master, or of a replica that is connected to its master."""
    return bool(role[0] == b"master" or role[3] == b"connected")


def _query_sentinel(node: Host, timeout_s: float) -> dict[str, str]:
    return pairs(ask_once(node.address, SENTINEL_PORT, timeout_s, "SENTINEL", "MASTER", GROUP))


def write_config_once(path: Path, lines: Sequence[str]) -> str:
    """Write a configuration file, and return its path. An existing one is kept: Redis itself updates it."""
    if not path.exists():
        with path.open("w") as file:
            file.write("\n".join(lines) + "\n")
            file.flush()
            os.fsync(file.fileno())
    return str(path)
