"""nats-server with JetStream: a key-value bucket replicated by Raft over all nodes (at most five).

Its reads are answered by the stream's leader alone, without asking a quorum (nats-server has no other kind for a bucket
with writes): under a partition they may be stale. That is the system's promise, not an error of the adapter.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, TypeVar

from raftmon.adapters.base import Client, Definite, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST, SURVIVES
from raftmon.adapters.nats.client import STREAM, NatsClient, native
from raftmon.adapters.nats.request_client import CLIENT_PORT
from raftmon.adapters.options import Options, configured, program
from raftmon.adapters.polling import ask_until, http_json
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Topology
from raftmon.setup.util.waiting import attempt, until

_T = TypeVar("_T")
PEER_PORT = 6222
MONITOR_PORT = 8222
_MAX_REPLICAS = 5
_ASK_AGAIN_S = 0.1
_PAUSE_S = 0.05
_REQUEST_TIMEOUT_S = 1.0
_MEMBER_CHANGE_S = 2.0
_TOO_PRECISE = re.compile(r"(\.\d{1,6})\d*")  # nanoseconds, which Python does not read
_AT_LEAST_ONCE = dict.fromkeys(("deliveries", "delivery-order"), "total-queue")
"""A consumer whose leader changes may deliver a message again, out of order and without a mark."""
_FIRST_STREAMS = ("q0", "k0")
"""The first queue and the first log of a workload."""
_SYNC = re.compile(r"always|\d+(ms|s|m|h)")


class NatsAdapter:
    """A cluster of nats-servers.

    Options: ``server`` (path of the binary; else ``nats-server`` on PATH), ``server_flags`` (list of extra flags),
    ``ping_interval_s`` (between servers; default 5, so that a dead route is noticed), ``sync_interval`` (of JetStream's
    files: ``always``, ``10s``; nats-server 2.10 and newer; by default the server's own, two minutes).
    """

    name = "nats"
    leader_is_asked = True  # the wire has the leader of JetStream's own group too
    needs_majority = True
    most_voters = _MAX_REPLICAS
    promises = _AT_LEAST_ONCE
    joins_running = True
    clean_exit_codes = (1,)  # of some releases, such as 2.10.27
    client_port = CLIENT_PORT
    client_class = clients_are(NatsClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._flags = given.server_flags(written="sd|store_dir|l|log|(?-i:P)|pid|ports_file_dir", unanchored=".*")
        self._ping_interval_s = given.number("ping_interval_s", 5, least=1)
        self._sync_interval = given.text("sync_interval", None)
        if self._sync_interval is not None and not _SYNC.fullmatch(self._sync_interval):
            raise InputError(
                f"the nats option sync_interval is {self._sync_interval!r}: give always, or a time such as 10s"
            )
        given.done()

        self.raft_traits = RaftTraits(
            election_timeout_s=(4.0, 9.0),
            check_quorum=True,
            reads="local",
            append_entries=1,
            # A paused server keeps its routes.
            options={"ping_interval_s": 120},
        )
        self.survives = SURVIVES if self._sync_interval == "always" else (CRASH, CRASH_OF_MOST)

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """The server's configuration goes to ``nats.conf`` in its folder; peers are routes to presented addresses."""
        binary = program(self._server, "nats-server", self.name)
        data = folder / "data"
        # JetStream takes the number of routes for the size of its first Raft group. An even cluster must name itself
        # too, or half of it would be a majority; an odd one's majority is the same, without a route to itself.
        peers = [other for other in topology.nodes if other != node or len(topology.nodes) % 2 == 0]
        config: dict[str, Any] = {
            "server_name": node.name,
            "listen": f"{node.address}:{CLIENT_PORT}",
            "http": f"{node.address}:{MONITOR_PORT}",
            "ping_interval": f"{self._ping_interval_s}s",
            "jetstream": {"store_dir": str(data)},
        }
        if self._sync_interval is not None:
            config["jetstream"]["sync_interval"] = self._sync_interval
        if len(topology.nodes) > 1:
            config["cluster"] = {
                "name": "raftmon",
                "listen": f"{node.address}:{PEER_PORT}",
                "advertise": f"{node.presented}:{PEER_PORT}",
                "no_advertise": True,
                "routes": [f"nats-route://{peer.presented}:{PEER_PORT}" for peer in peers],
            }

        path = configured(folder, "nats.conf", config)  # its format takes JSON
        return NodeCommand((binary, "--config", path, *self._flags), data)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The bucket must be readable through the node. The first node that is asked creates it."""

        def ask(left_s: float) -> bool:
            with contextlib.closing(NatsClient(node, left_s)) as client:
                client.make_bucket(min(len(topology.nodes), _MAX_REPLICAS))
            return True

        return ask_until(ask, timeout_s, _ASK_AGAIN_S)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this node."""
        return NatsClient(node, timeout_s)

    def native(self, node: Host, timeout_s: float) -> Any:
        """See ``Native``. This is nats-py's client, whose calls are awaited for you."""
        return native(f"nats://{node.address}:{CLIENT_PORT}", timeout_s)

    def log_files(self, data: Path) -> list[Path]:
        """See ``WriteAheadLog``. The files are the blocks of the streams' Raft logs."""
        blocks = (data / "jetstream" / "$SYS" / "_js_").glob("S-*/msgs/*.blk")
        return sorted(blocks, key=lambda block: int(block.stem) if block.stem.isdigit() else 0)

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. This is the leader of the first queue or log, else of the bucket. There is no term (0)."""
        status = http_json(_monitoring_address(node), "/jsz?accounts=true&streams=true", timeout_s)
        if status is None:
            return None

        leader_by_stream = {}
        for account in status.get("account_details", []):
            for stream in account.get("stream_detail", []):
                leader_by_stream[stream.get("name")] = stream.get("cluster", {}).get("leader")

        for name in _FIRST_STREAMS:
            if name in leader_by_stream:
                return Leadership(leader_by_stream[name] == node.name, term=0)
        return Leadership(node.name in leader_by_stream.values(), term=0)

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """See ``NodeClock``. The time is ``now`` of the monitoring endpoint ``/varz``."""
        status = http_json(_monitoring_address(node), "/varz", timeout_s)
        if status is None or "now" not in status:
            return None
        in_microseconds = _TOO_PRECISE.sub(r"\1", status["now"])
        return datetime.fromisoformat(in_microseconds).timestamp()

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        """See ``MoveLeader``. The stream's leader steps down, and JetStream elects the next one."""
        old_leader = _poll_stream(leader, _get_leader, timeout_s)
        with _open_stream_api(leader, timeout_s) as ask:
            ask("LEADER.STEPDOWN")
        new_leader = _poll_stream(leader, _get_leader, timeout_s)
        return f"{old_leader or leader.name} stepped down as leader of the stream; {new_leader or 'no server'} leads"

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. The members are the servers that hold the bucket's stream."""
        with _open_stream_api(through, timeout_s) as ask:
            return {name: name for name in _list_peers(ask)}

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. The stream gets one replica more, on a server that holds none. JetStream chooses which.

        A stream that lost a peer still has the previous number of replicas in its configuration, which is lowered
        first. Its leader may not know all others yet, so it is lowered by one at most, or peers would be removed.
        """
        with _open_stream_api(through, timeout_s) as ask:
            info = ask("INFO")
            config = info["config"]
            cluster = info.get("cluster") or {}
            known_peers = 1 + len(cluster.get("replicas") or ())  # the leader is not in that list
            current_replicas = max(known_peers, config["num_replicas"] - 1)
            # First correct the configured number, then raise it.
            for replicas in (current_replicas, current_replicas + 1):
                if config["num_replicas"] != replicas:
                    config["num_replicas"] = replicas
                    ask("UPDATE", config)
        _poll_stream(through, lambda ask: len(_list_peers(ask)) > current_replicas, _MEMBER_CHANGE_S)

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. The server leaves the stream's Raft group, and JetStream replaces it if it has another one.

        If it has none, it answers with an error (10075, peer remap failed). nats-server 2.9 removes the server all the
        same. Newer releases do so only after the stream has one replica less.
        """
        with _open_stream_api(through, timeout_s) as ask:

            def has_left() -> bool:
                return bool(_poll_stream(through, lambda ask: node.name not in _list_peers(ask), _MEMBER_CHANGE_S))

            try:
                ask("PEER.REMOVE", {"peer": node.name})
            except Definite:
                if has_left():
                    return
                # The server is still a peer: configure one replica less, and remove it again if necessary.
                config = ask("INFO")["config"]
                ask("UPDATE", {**config, "num_replicas": config["num_replicas"] - 1})
                if not has_left():
                    ask("PEER.REMOVE", {"peer": node.name})
                    if not has_left():
                        raise


@contextlib.contextmanager
def _open_stream_api(through: Host, timeout_s: float) -> Iterator[Callable[..., dict[str, Any]]]:
    """Yield ``ask(request, body=None)``, for requests about the bucket's stream. See ``NatsClient.api``."""
    with contextlib.closing(NatsClient(through, timeout_s)) as client:
        yield lambda request, body=None: client.api(f"STREAM.{request}.{STREAM}", body, read=request == "INFO")


def _poll_stream(through: Host, read: Callable[[Callable[..., dict[str, Any]]], _T], timeout_s: float) -> _T | None:
    """Return the first true result of ``read(ask)``. A stream drops or refuses requests while it elects a leader."""
    with _open_stream_api(through, _REQUEST_TIMEOUT_S) as ask:
        return until(lambda: attempt(lambda: read(ask), not_yet=(Definite,))[0], timeout_s, _PAUSE_S)


def _list_peers(ask: Callable[..., dict[str, Any]]) -> list[str]:
    cluster = ask("INFO").get("cluster") or {}
    leader = [cluster["leader"]] if cluster.get("leader") else []
    return leader + [replica["name"] for replica in cluster.get("replicas") or ()]


def _get_leader(ask: Callable[..., dict[str, Any]]) -> str:
    return (ask("INFO").get("cluster") or {}).get("leader") or ""


def _monitoring_address(node: Host) -> str:
    return f"{node.address}:{MONITOR_PORT}"
