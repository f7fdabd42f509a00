"""Chooses the node for each call of clients that fail over.

A client that stays on a dead node fails all its calls, so the throughput shows how the clients were distributed, and
not what the cluster can do. The obvious remedy is to move on to the next node after each failure. But then no client
ever comes back. The history does not show when the node served again, so its outage has no end, and after a few faults
all clients sit on one node, and test no other.

So each client has a *home* node, and the clients of a host share which nodes have failed, as the callers of one client
library do. They avoid a failed node, except for one call at a time, which tries it again after a pause. As soon as the
node has answered, its clients return. The pattern is known as a circuit breaker.

Only the next call goes elsewhere. The call that failed is never sent again, because it may have taken effect.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Sequence

RETRY_NS = 1_000_000_000
"""From a node's last failure to the call that tries it again. The end of its outage may be noticed that much later."""


class NodeChooser:
    """What the clients of one host know about their ``nodes``. Times are CLOCK_MONOTONIC."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self.nodes = list(dict.fromkeys(nodes))
        self._retry_ns: dict[str, float] = {}  # of each node whose latest call got no answer
        self._served_ns = dict.fromkeys(nodes, -1)
        self._lock = threading.Lock()

    def report(self, node: str, call_ns: int, return_ns: int, *, has_served: bool) -> None:
        """Note how a call to a node has ended."""
        with self._lock:
            if has_served:
                self._served_ns[node] = return_ns
                self._retry_ns.pop(node, None)
            # A call that an election has lost times out when its node has long been serving others again.
            elif call_ns > self._served_ns[node] or node in self._retry_ns:
                self._retry_ns[node] = return_ns + RETRY_NS

    def choose_after_answer(self, home: str, current: str, now_ns: int) -> str:
        """Return the node for a client whose last call was served. The caller must ``report`` its call to that node."""
        with self._lock:
            if self._retry_ns.get(home, math.inf) <= now_ns:
                self._retry_ns[home] = math.inf  # no other client tries it until this call has ended
                return home
            return next((node for node in self._list_from(home) if node not in self._retry_ns), current)

    def choose_after_failure(self, failed: str) -> str:
        """Return the next node that serves. If all have failed, as during an election, they are asked in turn."""
        nodes = [*self._list_from(failed)[1:], failed]
        with self._lock:
            return next((node for node in nodes if node not in self._retry_ns), nodes[0])

    def _list_from(self, first: str) -> list[str]:
        position = self.nodes.index(first)
        return self.nodes[position:] + self.nodes[:position]
