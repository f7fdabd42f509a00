"""Moves a test's thread to a client host or a node, so that rules and faults reach the connections that it opens.

A test runs on the router, whose own packets no rule sees. raftmon's questions to the nodes, such as who leads, must
still come from there.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import os
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from raftmon.setup.process.named_namespaces import NETWORK
from raftmon.setup.process.named_namespaces import ROUTER as ROUTER

T = TypeVar("T")

_OWN_NAMESPACE = "/proc/thread-self/ns/net"
_names: dict[int, str] = {}
"""The router and the client hosts that threads were moved to, by the inode of their network namespace."""


def find_client_host() -> str | None:
    """Return the host that the calling thread is on, or None. A new thread starts on the host of its parent."""
    name = _names.get(os.stat(_OWN_NAMESPACE).st_ino) if _names else None
    return None if name == ROUTER else name


@contextlib.contextmanager
def on_host(host: str) -> Iterator[None]:
    """Move the calling thread to a client host during the block."""
    from raftmon.setup.network.namespaces import in_namespace  # pyroute2 is slow to import

    if not _names:
        NETWORK.name_current(ROUTER)
        _names[os.stat(_OWN_NAMESPACE).st_ino] = ROUTER
    with in_namespace(host):
        _names[os.stat(_OWN_NAMESPACE).st_ino] = host
        yield


def on_router() -> contextlib.AbstractContextManager[None]:
    """Return a context in which the calling thread is on the router."""
    return contextlib.nullcontext() if find_client_host() is None else on_host(ROUTER)


def _within(place: Callable[[], contextlib.AbstractContextManager[None]], function: Callable[..., T]) -> Any:
    @functools.wraps(function)
    def call(*arguments: Any, **keywords: Any) -> T:
        __tracebackhide__ = True
        with place():
            return function(*arguments, **keywords)

    return call


def stays_on_router(*, but: tuple[str, ...] = ()) -> Callable[[type[T]], type[T]]:
    """Let the public methods of a fixture's class run on the router, except those that ``but`` names."""

    def decorate(fixture: type[T]) -> type[T]:
        for name, member in list(vars(fixture).items()):
            if inspect.isfunction(member) and not name.startswith("_") and name not in but:
                setattr(fixture, name, _within(on_router, member))
        return fixture

    return decorate


def keep_on_host(client: object, host: str) -> None:
    """Let a client's methods run on this host, so that it reconnects from there wherever it is used."""
    for name, _ in inspect.getmembers(type(client), inspect.isfunction):
        if not name.startswith("_"):
            with contextlib.suppress(AttributeError):  # it has slots
                setattr(client, name, _within(functools.partial(on_host, host), getattr(client, name)))
