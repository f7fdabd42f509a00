"""Clients that ask the one node that a directed test names, and what their failures prove about that node."""

from __future__ import annotations

import errno
import functools
import sys
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, NamedTuple, TypeVar

from raftmon.adapters.base import NoConnection
from raftmon.adapters.capabilities import ConfirmedWrites, OneNode
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster

T = TypeVar("T")

_UNREACHABLE = (errno.EHOSTUNREACH, errno.ENETUNREACH)
_calling_client: ContextVar[NodeClient | None] = ContextVar("calling_client", default=None)


class Detour(NamedTuple):
    """A request for ``node`` that succeeded at ``time_ns``, because the client sent it to ``served_by``."""

    node: str
    served_by: str
    time_ns: int


class NodeClient:
    """A recorded client of ``node``. Unless it ``may_search`` for the leader, it must ask no other node.

    A client without the capability OneNode may still ask other nodes. ``detours`` has the requests that it sent
    elsewhere.
    """

    def __init__(self, cluster: TestCluster, node: str, timeout_s: float | None, *, may_search: bool = False) -> None:
        self.node = node
        self.detours: list[Detour] = []
        self._node_names = {host.address: host.name for host in cluster.inner.topology.hosts()}
        self._last_dialled = node

        _watch_connections()
        self._recorded = self._watch(lambda: cluster.recorded(node, timeout_s))
        self._inner = self._recorded.inner
        if isinstance(self._inner, OneNode) and not may_search:
            self._inner.stay_at_node()
        if isinstance(self._inner, ConfirmedWrites):
            self._inner.confirm_writes()

    @property
    def served_by(self) -> str:
        """The node that got the last request: as reported by the client, or else the last node that it dialled."""
        reported = getattr(self._inner, "served_by", None)
        return reported if isinstance(reported, str) else self._last_dialled

    def read(self, key: str) -> Any:
        """Return the value of a key, or None."""
        return self._request(lambda: self._recorded.read(key))

    def write(self, key: str, value: Any) -> None:
        """Set a key."""
        self._request(lambda: self._recorded.write(key, value))

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """Set a key if it has the expected value. Otherwise raise Definite."""
        self._request(lambda: self._recorded.cas(key, expected, new))

    def _request(self, call: Callable[[], T]) -> T:
        result = self._watch(call)
        if self.served_by != self.node:
            self.detours.append(Detour(self.node, self.served_by, time.monotonic_ns()))
        return result

    def _watch(self, call: Callable[[], T]) -> T:
        """Return ``call()``. The connections that this thread opens meanwhile count as this client's."""
        token = _calling_client.set(self)
        try:
            return call()
        finally:
            _calling_client.reset(token)

    def _note_connection(self, address: str) -> None:
        self._last_dialled = self._node_names.get(address, self._last_dialled)


@functools.cache
def _watch_connections() -> None:
    """Install the audit hook that shows which node a client dials. It sees the sockets of Python only."""

    def observe(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect" and (client := _calling_client.get()) is not None:
            _socket, address = arguments
            if isinstance(address, tuple):
                client._note_connection(address[0])

    sys.addaudithook(observe)


def is_connection_failure(error: BaseException | None) -> bool:
    """Whether a request failed for lack of a connection, so that its node may never have seen it."""
    while error is not None:
        if isinstance(error, NoConnection | ConnectionError):
            return True
        if isinstance(error, OSError) and error.errno in _UNREACHABLE:
            return True
        error = error.__cause__ or error.__context__
    return False
