"""Client for the line protocol: one JSON object per line over TCP. Each request is sent once.

A request is ``{"id": 7, "op": "cas", "key": "k", "expected": 1, "new": 2}``, a ``read``, or a ``write`` with ``value``.
The response has the same id: ``{"id": 7, "value": …}``, ``{"id": 7, "mismatch": true, "seen": …}`` if a cas found
another value, or ``{"id": 7, "error": "CODE"}``, whose meaning is in the system's table of outcomes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import orjson

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.tcp import RequestClient
from raftmon.adapters.outcomes import Row, raise_outcome
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host


class LineClient(RequestClient):
    """Client of one node. It connects for the first request, and again after any failure."""

    def __init__(self, address: tuple[str, int], timeout_s: float, outcomes: Sequence[Row] = ()) -> None:
        super().__init__(address, timeout_s)
        self._outcomes = outcomes

    def read(self, key: str) -> Any:
        return self.ask({"op": "read", "key": key}, read=True).get("value")

    def write(self, key: str, value: Any) -> None:
        self.ask({"op": "write", "key": key, "value": value})

    def cas(self, key: str, expected: Any, new: Any) -> None:
        response = self.ask({"op": "cas", "key": key, "expected": expected, "new": new})
        if response.get("mismatch"):
            seen = response.get("seen")
            raise Definite(
                f"{key} was {seen!r}, not {expected!r}", seen=seen, has_seen="seen" in response, is_mismatch=True
            )

    def ask(self, request: dict[str, Any], *, read: bool = False) -> dict[str, Any]:
        """Send one request, and return its response. Raises Definite or Indefinite. A failed ``read`` is Definite."""
        response = self._exchange(request, read=read)
        if "error" in response:
            code = str(response["error"])
            raise_outcome(self._outcomes, code, str(response.get("why", "")), read=read, cause=OSError(code))
        return response

    def _encode(self, request: dict[str, Any]) -> bytes:
        return orjson.dumps(request) + b"\n"

    def _next(self) -> dict[str, Any] | None:
        """Remove the first complete line from the buffer, and return its JSON. None if there is none yet."""
        line, newline, rest = self._buffer.partition(b"\n")
        if not newline:
            return None
        self._buffer = rest
        return dict(orjson.loads(line))


def ask_node(
    node: Host, port: int, request: dict[str, Any], timeout_s: float, outcomes: Sequence[Row] = ()
) -> dict[str, Any]:
    """Send one request to a node on a separate connection, and return its response. Raises RaftmonError."""
    client = LineClient((node.address, port), timeout_s, outcomes)
    try:
        return client.ask(request)
    except (Definite, Indefinite) as error:
        raise RaftmonError(f"{node.name}: {error}") from error
    finally:
        client.close()
