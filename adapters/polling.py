"""Sends questions to a node: repeatedly until the result is true, or once, on a separate connection."""

from __future__ import annotations

import contextlib
import http.client
import threading
import time
from collections.abc import Callable, Mapping
from email.utils import parsedate_to_datetime
from functools import partial
from types import MappingProxyType
from typing import Any, TypeVar

import orjson

from raftmon.adapters.base import Client, Definite, Indefinite
from raftmon.adapters.capabilities import Members
from raftmon.adapters.tls_identity import TlsIdentity, open_http
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import attempt

_POLL_S = 0.1

_C = TypeVar("_C", bound=Client)
_T = TypeVar("_T")


_LAST_ATTEMPT = threading.local()


def ask_until(ask: Callable[[float], bool], timeout_s: float, pause_s: float) -> bool:
    """Call ``ask(left_s)`` every ``pause_s`` until it returns true. Return False if it did not within ``timeout_s``.

    An exception means *not yet*, except for a mistake such as a NameError or an InputError. The last exception is
    kept, so that raftmon can say why a node is not ready.
    """
    deadline = time.monotonic() + timeout_s
    _LAST_ATTEMPT.error = None
    while (left_s := deadline - time.monotonic()) > 0:
        succeeded, _LAST_ATTEMPT.error = attempt(partial(ask, left_s))
        if succeeded:
            return True
        time.sleep(min(pause_s, max(0.0, deadline - time.monotonic())))
    return False


def why_not_yet() -> Exception | None:
    """Return what the last attempt of this thread's last ``ask_until`` raised, None if it raised nothing."""
    return getattr(_LAST_ATTEMPT, "error", None)


def ask_client(client: _C, ask: Callable[[_C], _T]) -> _T | None:
    """Return ``ask(client)``, or None if it failed or was not understood. The client is closed."""
    try:
        return ask(client)
    except (Definite, Indefinite, KeyError, TypeError, ValueError):
        return None
    finally:
        client.close()


def http_date(target: str, path: str, timeout_s: float, *, tls: TlsIdentity | None = None) -> float | None:
    """Return a server's time (UNIX, s) from the ``Date`` of its response, or None. ``target`` is ``address:port``."""

    def read_date(response: http.client.HTTPResponse) -> float | None:
        text = response.getheader("Date")
        return None if text is None else parsedate_to_datetime(text).timestamp()

    return _http_get(target, path, timeout_s, read_date, tls=tls)


def http_json(
    target: str,
    path: str,
    timeout_s: float,
    headers: Mapping[str, str] = MappingProxyType({}),
    *,
    tls: TlsIdentity | None = None,
) -> Any:
    """Return a server's response in JSON, or None without such a response. ``target`` is ``address:port``."""
    return _http_get(target, path, timeout_s, lambda response: orjson.loads(response.read()), headers, tls)


def _http_get(
    target: str,
    path: str,
    timeout_s: float,
    read: Callable[[http.client.HTTPResponse], _T],
    headers: Mapping[str, str] = MappingProxyType({}),
    tls: TlsIdentity | None = None,
) -> _T | None:
    """Send a GET request, and return ``read(response)``. Return None if either fails."""
    try:
        with contextlib.closing(open_http(target, timeout_s, tls)) as connection:
            connection.request("GET", path, headers=dict(headers))
            return read(connection.getresponse())
    except (OSError, http.client.HTTPException, ValueError):
        return None


def await_member(adapter: Members, through: Host, node: Host, timeout_s: float) -> None:
    """Wait until the cluster has ``node``, which requests membership itself at startup. Raises RaftmonError."""
    if not ask_until(lambda left_s: node.name in adapter.members(through, left_s), timeout_s, _POLL_S):
        error = why_not_yet()
        reason = "" if error is None else f": {error}"
        raise RaftmonError(f"{node.name} has not joined the cluster within {timeout_s:g} s{reason}")


def serves(
    connect: Callable[[float], _C],
    ask: Callable[[_C], object],
    timeout_s: float,
    each_s: float = 3.0,
    pause_s: float = 0.1,
) -> bool:
    """Whether a node answers a question within ``timeout_s``. It is repeated, with ``pause_s`` between attempts.

    ``connect(seconds)`` creates a client with this timeout, at most ``each_s``. ``ask`` raises Definite or Indefinite
    as long as the node does not serve.
    """

    def try_once(left_s: float) -> bool:
        # The tuple distinguishes the response None from a failure.
        return ask_client(connect(min(left_s, each_s)), lambda client: (ask(client),)) is not None

    return ask_until(try_once, timeout_s, pause_s)
