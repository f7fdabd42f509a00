"""Adapter for Consul's servers: a key-value store on hashicorp/raft, whose members find each other by gossip."""

from __future__ import annotations

import base64
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import orjson

from raftmon.adapters.base import Client, Definite, Indefinite, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.clients.http_client import HttpClient
from raftmon.adapters.options import Options, configured, program
from raftmon.adapters.outcomes import Row
from raftmon.adapters.polling import ask_client, serves
from raftmon.adapters.raft_traits import RaftTraits, timeouts_from
from raftmon.setup.topology import Host, Topology

HTTP_PORT = 8500
_QUORUM = "consistent"
_SHORTEST_TTL_S = 10.0  # Consul accepts no shorter session
OUTCOMES = (
    Row(None, "No cluster leader", True, "no server took the request"),
    Row(None, "leader not found in server lookup", True, "gossip has no address of the leader yet"),
    Row(None, "node is not the leader", True, "a follower takes no entries"),
    Row(None, "timed out enqueuing operation", True, "it never came into the log"),
    Row("409", "", True, "a transaction that was rolled back"),
)


def encode_value(value: Any) -> str:
    """Encode a value for the JSON of a transaction."""
    return base64.b64encode(orjson.dumps(value)).decode()


def _decode_value(entry: Mapping[str, Any] | None) -> Any:
    return orjson.loads(base64.b64decode(entry["Value"])) if entry and entry["Value"] else None


class ConsulClient(HttpClient):
    """Keys of one server. ``reads`` is the consistency mode: ``default``, ``consistent`` or ``stale``."""

    def __init__(self, address: str, timeout_s: float, reads: str = _QUORUM) -> None:
        super().__init__((address, HTTP_PORT), timeout_s, OUTCOMES)
        self._reads = reads

    def _query(self, method: str, path: str, body: Any = None, reads: str = _QUORUM) -> Any:
        """Read, by default so that a quorum is asked: what depends on a value must not see an older one."""
        mode = "" if reads == "default" else f"?{reads}"
        return self.ask(method, f"/v1/{path}{mode}", body, read=True)

    def _put(self, path: str, body: Any, **query: Any) -> Any:
        return self.ask("PUT", f"/v1/{path}?{urlencode(query)}", body)

    def _read_entry(self, key: str, reads: str = _QUORUM) -> dict[str, Any] | None:
        entries = self._query("GET", f"kv/{quote(key)}", reads=reads)
        return entries[0] if entries else None

    def read(self, key: str) -> Any:
        return _decode_value(self._read_entry(key, self._reads))

    def write(self, key: str, value: Any) -> None:
        if self._put(f"kv/{quote(key)}", value) is not True:
            raise Indefinite(f"Consul answered a write of {key} with false")

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """Read the value and its index, then write on condition that the index is still the same."""
        entry = self._read_entry(key)
        current = _decode_value(entry)
        if current != expected or type(current) is not type(expected):
            raise Definite(f"{key} was {current!r}, not {expected!r}", seen=current, has_seen=True)
        if self._put(f"kv/{quote(key)}", new, cas=entry["ModifyIndex"] if entry else 0) is not True:
            raise Definite(f"{key} was changed meanwhile", is_conflict=True)

    def _read_entries(self, keys: Sequence[str], reads: str = _QUORUM) -> dict[str, dict[str, Any]]:
        """Return the entries of the keys that exist, all at one time. ``get`` would fail if one did not exist."""
        operations = [{"KV": {"Verb": "get-tree", "Key": key}} for key in keys]
        results = self._query("PUT", "txn", operations, reads)["Results"] or ()
        return {result["KV"]["Key"]: result["KV"] for result in results}

    def read_many(self, keys: Sequence[str]) -> dict[str, Any]:
        entries = self._read_entries(keys, self._reads)
        return {key: _decode_value(entries.get(key)) for key in keys}

    def transact(self, expected: Mapping[str, Any], writes: Mapping[str, Any]) -> None:
        """See ``Transactions``. The condition is that none of the expected keys has changed since it was read."""
        entries = self._read_entries(list(expected)) if expected else {}
        checks = []
        for key, value in expected.items():
            entry = entries.get(key)
            if (current := _decode_value(entry)) != value:
                raise Definite(f"{key} was {current!r}, not {value!r}", is_conflict=True)
            if entry:
                condition = {"Verb": "check-index", "Index": entry["ModifyIndex"]}
            else:
                condition = {"Verb": "check-not-exists"}
            checks.append({"KV": {**condition, "Key": key}})

        sets = [{"KV": {"Verb": "set", "Key": key, "Value": encode_value(value)}} for key, value in writes.items()]
        self._put("txn", checks + sets)

    def acquire(self, name: str, ttl_s: float) -> str:
        """See ``Lock``. The token is a session. Its time to live is at least 10 s, and Consul may double it."""
        settings = {"TTL": f"{max(_SHORTEST_TTL_S, ttl_s):.0f}s", "LockDelay": "0s", "NodeChecks": []}
        try:
            session = str(self._put("session/create", settings)["ID"])
        except Indefinite as error:
            raise Definite(f"no session for {name}: {error}") from error

        if self._put(f"kv/{quote(name)}", "held", acquire=session) is not True:
            raise Definite(f"another client holds {name}", is_conflict=True)
        return session

    def release(self, name: str, token: str) -> None:
        if self._put(f"kv/{quote(name)}", "free", release=token) is not True:
            raise Definite(f"{name} was not held any more")

    def write_held(self, key: str, value: Any, name: str, token: str) -> None:
        session_check = {"KV": {"Verb": "check-session", "Key": name, "Session": token}}
        self._put("txn", [session_check, {"KV": {"Verb": "set", "Key": key, "Value": encode_value(value)}}])


_SETTINGS: Mapping[str, Any] = {
    "disable_update_check": True,
    "ports": {"dns": -1, "grpc": -1, "serf_wan": -1},
    "connect": {"enabled": False},
    "retry_interval": "1s",
    "skip_leave_on_interrupt": True,
}


class ConsulAdapter:
    """A cluster of Consul servers.

    Options: ``server`` (path of the binary; else ``consul`` on PATH), ``server_flags`` (list of extra flags),
    ``reads`` (``consistent``: the leader asks a quorum first; ``default``, Consul's own: it answers alone;
    ``stale``: any server answers), ``node_id`` (``given`` on the command line; ``file``: Consul's own choice, kept in a
    file), ``raft_multiplier`` (an election takes about as many seconds; default 1).
    """

    name = "consul"
    needs_majority = True
    clean_exit_codes = (1,)  # a server does not leave the cluster at SIGTERM, and reports that with 1
    client_port = HTTP_PORT
    client_class = clients_are(ConsulClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._flags = given.server_flags(written="data-dir|log-file|pid-file", unanchored=".*")
        self._reads = given.choice("reads", "consistent", "default", "stale")
        self._node_id = given.choice("node_id", "given", "file")
        self._multiplier = given.number("raft_multiplier", 1, least=1, most=10)
        given.done()
        self.raft_traits = RaftTraits(
            election_timeout_s=timeouts_from(1000 * (self._multiplier or 1), 3),
            check_quorum=True,
            leader_stickiness=True,
            reads="linearizable" if self._reads == _QUORUM else "local",
            append_entries=64,
        )

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. Servers elect a leader when all nodes of the topology have joined."""
        binary = program(self._server, "consul", self.name)
        data = folder / "data"
        data.mkdir(parents=True, exist_ok=True)

        settings = {**_SETTINGS, "performance": {"raft_multiplier": self._multiplier}}
        flags = [
            f"-node={node.name}",
            f"-bind={node.address}",
            f"-client={node.address}",
            f"-advertise={node.presented}",
            f"-bootstrap-expect={len(topology.nodes)}",
            f"-data-dir={data}",
            f"-config-file={configured(folder, 'settings.json', settings)}",
            *(f"-retry-join={other.presented}" for other in topology.nodes if other != node),
        ]
        if self._node_id == "given":
            flags.append(f"-node-id={uuid.uuid5(uuid.NAMESPACE_DNS, node.name)}")
        return NodeCommand((binary, "agent", "-server", *flags, *self._flags), data)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The server must answer a linearizable read."""
        return serves(
            lambda left_s: ConsulClient(node.address, left_s), lambda client: client.read("raftmon-ready"), timeout_s
        )

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this server."""
        return ConsulClient(node.address, timeout_s, self._reads)

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        def read_leadership(client: ConsulClient) -> Leadership:
            raft = client.ask("GET", "/v1/agent/self", read=True)["Stats"]["raft"]
            return Leadership(raft["state"] == "Leader", int(raft["term"]))

        return ask_client(ConsulClient(node.address, timeout_s), read_leadership)
