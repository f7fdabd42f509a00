"""Sends the requests of Maelstrom's workload lin-kv to a node's bridge.

The codes of errors are those of https://github.com/jepsen-io/maelstrom/blob/main/doc/protocol.md.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.leader_search import find_writable_node
from raftmon.adapters.clients.line_client import LineClient
from raftmon.adapters.maelstrom.bridge import CLIENT_PORT
from raftmon.setup.topology import Host
from raftmon.setup.util.numbered_keys import number_key

_UNAVAILABLE = 11
_NO_KEY = 20
_MISMATCH = 22
_DEFINITE_CODES = (1, 10, _UNAVAILABLE, 12, 14, _NO_KEY, 21, _MISMATCH, 30)


class MaelstromClient:
    """Asks ``node``, and the others if it is unavailable. ``served_by`` is the node that received the last request."""

    def __init__(
        self, node: Host, nodes: Sequence[Host], timeout_s: float, *, only_leader_answers: bool = False
    ) -> None:
        self.served_by = node.name
        self._node = node
        self._timeout_s = timeout_s
        self._only_leader_answers = only_leader_answers
        self._leader: Host | None = None
        self._stays_at_node = False
        self._bridges = {host: LineClient((host.address, CLIENT_PORT), timeout_s) for host in (node, *nodes)}

    def read(self, key: str) -> Any:
        return self._request({"type": "read", "key": number_key(key)}).get("value")

    def write(self, key: str, value: Any) -> None:
        self._request({"type": "write", "key": number_key(key), "value": value})

    def cas(self, key: str, expected: Any, new: Any) -> None:
        if expected is None:
            raise Definite("the cas of lin-kv cannot create a key, nothing was sent")
        self._request({"type": "cas", "key": number_key(key), "from": expected, "to": new})

    def stay_at_node(self) -> None:
        """See ``OneNode``."""
        self._stays_at_node = True

    def close(self) -> None:
        for bridge in self._bridges.values():
            bridge.close()

    def _request(self, body: dict[str, Any]) -> dict[str, Any]:
        """Return the successful reply to a request, or {} for a missing key. Raises Definite or Indefinite."""
        is_read = body["type"] == "read"
        reply = self._ask_in_turn(body)
        if reply.get("type") == f"{body['type']}_ok":
            return reply
        if is_read and reply.get("code") == _NO_KEY:
            return {}

        details = " ".join(str(reply[name]) for name in ("type", "code", "text") if name in reply)
        message = f"{self.served_by} answered {body['type']} with {details}"
        if is_read or reply.get("code") in _DEFINITE_CODES:
            raise Definite(message, is_mismatch=body["type"] == "cas" and reply.get("code") in (_NO_KEY, _MISMATCH))
        raise Indefinite(message)

    def _list_candidates(self) -> list[Host]:
        """Return the nodes to ask: only the leader, or else the own node, the last leader, and the others at random."""
        if self._stays_at_node:
            return [self._node]
        nodes = random.sample(list(self._bridges), len(self._bridges))
        if self._only_leader_answers:
            return [self._leader or find_writable_node(nodes, lambda node: MaelstromClient(node, (), self._timeout_s))]
        return sorted(nodes, key=lambda node: (node != self._node, node != self._leader))

    def _ask_in_turn(self, body: dict[str, Any]) -> dict[str, Any]:
        """Ask one node after another until one is available, and return the last reply."""
        candidates = self._list_candidates()
        self._leader = None
        reply: dict[str, Any] = {}

        for node in candidates:
            self.served_by = node.name
            reply = self._bridges[node].ask({"body": body}, read=body["type"] == "read")["body"]
            was_executed = reply.get("type") != "error" or reply.get("code") in (_NO_KEY, _MISMATCH)
            if was_executed:
                self._leader = node
            if reply.get("code") != _UNAVAILABLE:
                break
        return reply
