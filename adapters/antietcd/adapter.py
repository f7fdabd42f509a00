"""Adapter for antietcd: a key-value store on TinyRaft with a REST API, in JavaScript."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.base import Client, Definite, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.clients.http_client import HttpClient
from raftmon.adapters.options import Options, program
from raftmon.adapters.outcomes import Row
from raftmon.adapters.polling import ask_client, serves
from raftmon.setup.topology import Host, Topology

PORT = 2379
OUTCOMES = (
    Row(None, "Not leader", True, "checked before anything is done"),
    Row(None, "Quorum not available", True, "checked before anything is done"),
    Row(None, "Leader is unavailable", True, "the request was not passed on"),
)


def _encode_base64(text: bytes) -> str:
    return base64.b64encode(text).decode()


class AntietcdClient(HttpClient):
    """Client for the keys of one node."""

    def __init__(self, address: str, timeout_s: float) -> None:
        super().__init__((address, PORT), timeout_s, OUTCOMES)

    def read(self, key: str) -> Any:
        pairs = self.ask("POST", "/v3/kv/range", {"key": _encode_base64(key.encode())}, read=True).get("kvs")
        return orjson.loads(base64.b64decode(pairs[0]["value"])) if pairs else None

    def write(self, key: str, value: Any) -> None:
        self.ask(
            "POST", "/v3/kv/put", {"key": _encode_base64(key.encode()), "value": _encode_base64(orjson.dumps(value))}
        )

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. The server decodes the key of a comparison from base64, but not its value."""
        encoded_key = _encode_base64(key.encode())
        comparison: dict[str, Any] = {"key": encoded_key, "target": "VALUE", "value": orjson.dumps(expected).decode()}
        if expected is None:
            comparison = {"key": encoded_key, "target": "VERSION", "version": 0}
        put = {"request_put": {"key": encoded_key, "value": _encode_base64(orjson.dumps(new))}}
        response = self.ask("POST", "/v3/kv/txn", {"compare": [comparison], "success": [put], "failure": []})
        if not response.get("succeeded"):
            raise Definite(f"{key} was not {expected!r}", is_mismatch=True)


class AntietcdAdapter:
    """A cluster of antietcd.

    Options: ``server`` (path of ``antietcd``, else on PATH), ``server_flags`` (list of extra flags), ``stale_read``
    (any node answers reads, as by antietcd's default; else the leader does; default false), ``use_locks`` (transactions
    are isolated by locks; default true, as antietcd's), ``persist`` (nodes keep their data on disk; default true).
    """

    name = "antietcd"
    needs_majority = True
    client_port = PORT
    client_class = clients_are(AntietcdClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._flags = given.server_flags(written="data", unanchored=".*")
        defaults = {"stale_read": False, "use_locks": True}
        self._settings = {name: int(bool(given.flag(name, default))) for name, default in defaults.items()}
        self._persist = given.flag("persist", True)
        given.done()

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. Peers and clients use the same port."""
        binary = program(self._server, "antietcd", self.name)
        data = folder / "data"
        data.mkdir(parents=True, exist_ok=True)
        settings = {
            "ip": node.address,
            "port": PORT,
            "node_id": node.name,
            "cluster_key": "raftmon",
            "cluster": ",".join(f"{peer.name}=http://{peer.presented}:{PORT}" for peer in topology.nodes),
            "logs": "cluster",
            **({"data": data / "db.gz"} if self._persist else {}),
            **self._settings,
        }
        flags = (word for name, value in settings.items() for word in (f"--{name}", str(value)))
        return NodeCommand((binary, *flags, *self._flags), data)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether the node answers a read."""
        return serves(
            lambda left_s: AntietcdClient(node.address, left_s), lambda client: client.read("raftmon-ready"), timeout_s
        )

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this node."""
        return AntietcdClient(node.address, timeout_s)

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        def read_leadership(client: AntietcdClient) -> Leadership:
            status = client.ask("POST", "/v3/maintenance/status", {}, read=True)
            return Leadership(status.get("raftState") == "leader", int(status.get("raftTerm") or 0))

        return ask_client(AntietcdClient(node.address, timeout_s), read_leadership)
