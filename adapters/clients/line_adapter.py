"""Base class of adapters for the line protocol (docs/reference/line-protocol.md). Only ``command`` is missing."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from raftmon.adapters.base import Client
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.clients.line_client import LineClient, ask_node
from raftmon.adapters.outcomes import Row
from raftmon.adapters.polling import ask_client, serves
from raftmon.setup.topology import Host, Topology

_ASK_AGAIN_S = 0.05


class LineAdapter:
    """Base class of an adapter for the line protocol (docs/reference/line-protocol.md).

    Nodes respond to ``status`` with ``leader`` (whether the node leads), ``term``, ``applied`` and ``now_ns``.
    """

    client_port: int
    outcomes: ClassVar[Sequence[Row]]

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The node must answer a read through the log."""
        return serves(
            lambda seconds: self._client(node, seconds),
            lambda client: client.read("raftmon-ready"),
            timeout_s,
            each_s=topology.allow_for_latency(1.0),
            pause_s=_ASK_AGAIN_S,
        )

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this node."""
        return self._client(node, timeout_s)

    def native(self, node: Host, timeout_s: float) -> LineClient:
        """See ``Native``. This is a client whose ``ask`` sends any request of the line protocol."""
        return self._client(node, timeout_s)

    def client_class(self) -> type:
        """Return the class of what ``connect`` returns (see ``AdapterHooks``)."""
        return LineClient

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        status = self._status(node, timeout_s)
        return Leadership(bool(status["leader"]), int(status["term"])) if status else None

    def applied_index(self, node: Host, timeout_s: float) -> int | None:
        """See ``Inspect``. The index is ``applied`` in the node's status."""
        applied: int | None = self._status(node, timeout_s).get("applied")
        return applied

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """See ``NodeClock``. The time is ``now_ns`` in the node's status."""
        now_ns = self._status(node, timeout_s).get("now_ns")
        return None if now_ns is None else float(now_ns / 1e9)

    def _client(self, node: Host, timeout_s: float) -> LineClient:
        return LineClient((node.address, self.client_port), timeout_s, self.outcomes)

    def _status(self, node: Host, timeout_s: float) -> Mapping[str, Any]:
        client = self._client(node, timeout_s)
        return ask_client(client, lambda client: dict(client.ask({"op": "status"}, read=True)["value"])) or {}

    def _ask(self, node: Host, request: dict[str, Any], timeout_s: float) -> Any:
        return ask_node(node, self.client_port, request, timeout_s, self.outcomes).get("value")
