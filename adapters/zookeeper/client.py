"""One thread's session with one ZooKeeper server, through kazoo's asynchronous calls, without any retries.

A key is a znode directly below the root. A read is preceded by ``sync``, so that the server has caught up with its
leader. A compare-and-set is a read, and a ``set`` that depends on the version which was read.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import orjson
from kazoo import exceptions as failures
from kazoo.client import KazooClient
from kazoo.retry import KazooRetry

from raftmon.adapters.base import Definite, Indefinite

_SESSION_S = 10.0
_PREFIX = "/raftmon-"
logging.getLogger("kazoo").setLevel(logging.CRITICAL)  # problems of the session are visible in the operations


class ZooKeeperSession(KazooClient):  # type: ignore[misc]
    """kazoo's client. ``close`` also ends its session."""

    def close(self) -> None:
        """End the session, and free its resources."""
        self.stop()
        super().close()


def start_session(address: str, timeout_s: float) -> ZooKeeperSession:
    """Return kazoo's client of one server, connected. Raises the exceptions of kazoo."""
    session = ZooKeeperSession(hosts=address, timeout=_SESSION_S)
    try:
        session.start(timeout_s)
    except BaseException:
        session.close()
        raise
    return session


class ZooKeeperClient:
    """Client for reads, writes and cas through one server. After any failure, the next call opens a new session."""

    def __init__(self, address: str, timeout_s: float, *, sync: bool = True) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._sync = sync
        self._session: Any = None

    def read(self, key: str) -> Any:
        return self._get(key, time.monotonic() + self._timeout_s)[0]

    def write(self, key: str, value: Any) -> None:
        """See ``Client``. Set or create the znode. A second request is sent only if the first one changed nothing."""
        deadline = time.monotonic() + self._timeout_s
        path = _PREFIX + key
        data = orjson.dumps(value)
        while True:
            with contextlib.suppress(failures.NoNodeError):
                self._send(lambda session: session.set_async(path, data), deadline)
                return
            with contextlib.suppress(failures.NodeExistsError):
                self._send(lambda session: session.create_async(path, data), deadline)
                return

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. Create the znode if None is expected, and otherwise set it if its version is unchanged."""
        deadline = time.monotonic() + self._timeout_s
        path = _PREFIX + key
        data = orjson.dumps(new)
        seen, version = self._get(key, deadline)
        if seen != expected or type(seen) is not type(expected):
            raise Definite(f"{key} was {seen!r}, not {expected!r}", seen=seen, has_seen=True)

        try:
            if version is None:
                self._send(lambda session: session.create_async(path, data), deadline)
            else:
                self._send(lambda session: session.set_async(path, data, version), deadline)
        except (failures.BadVersionError, failures.NodeExistsError, failures.NoNodeError) as error:
            raise Definite(f"{key} was changed meanwhile", is_conflict=True) from error

    def reconfigure(self, joining: str | None, leaving: str | None) -> None:
        """Change the members: ``joining`` has lines ``server.N=…``, ``leaving`` has server numbers."""
        deadline = time.monotonic() + self._timeout_s
        self._send(lambda session: session.reconfig_async(joining, leaving, None, -1), deadline)

    def _get(self, key: str, deadline: float) -> tuple[Any, int | None]:
        """Return a key's value and version, or two None. A ``sync`` first makes the server catch up with its leader."""
        path = _PREFIX + key
        try:
            if self._sync:
                self._send(lambda session: session.sync_async("/"), deadline)
            data, stat = self._send(lambda session: session.get_async(path), deadline)
        except failures.NoNodeError:
            return None, None
        except Indefinite as error:
            raise Definite(str(error)) from error  # a failed read changed nothing
        return orjson.loads(data), stat.version

    def _send(self, call: Callable[[Any], Any], deadline: float) -> Any:
        """Send one request, at most once. An error that is not about a znode ends the session, and is Indefinite."""
        session = self._ensure_session(deadline)
        try:
            return call(session).get(timeout=max(0.0, deadline - time.monotonic()))
        except (failures.NoNodeError, failures.NodeExistsError, failures.BadVersionError):
            raise
        except Exception as error:
            self.close()
            raise Indefinite(f"{type(error).__name__}: {error}") from error

    def _ensure_session(self, deadline: float) -> Any:
        if self._session is not None and self._session.connected:
            return self._session

        self.close()
        session = _session(self._address)
        connected = session.start_async()
        if not connected.wait(max(0.0, deadline - time.monotonic())):
            close_in_background(session)
            raise Definite(f"no session with {self._address}, nothing was sent")
        self._session = session
        return session

    def close(self) -> None:
        """End the session in the background. kazoo waits for a response even if the server is stopped."""
        session = self._session
        self._session = None
        if session is not None:
            close_in_background(session)


def _session(address: str) -> Any:
    """Return a session that is not open yet, and never retries."""
    never = KazooRetry(max_tries=0)
    return KazooClient(hosts=address, timeout=_SESSION_S, connection_retry=never, command_retry=never)


@contextlib.contextmanager
def new_session(address: str, timeout_s: float) -> Iterator[int | None]:
    """Yield the id of a new session with a server, or None if it cannot be established in time."""
    session = _session(address)
    try:
        yield session.client_id[0] if session.start_async().wait(timeout_s) else None
    finally:
        close_in_background(session)


def close_in_background(session: Any) -> None:
    """End a session without waiting for its server."""

    def end() -> None:
        with contextlib.suppress(Exception):
            session.stop()
            session.close()

    threading.Thread(target=end, name="zookeeper-close", daemon=True).start()
