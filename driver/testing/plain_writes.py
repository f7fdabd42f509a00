"""Notes the keys that a test changes with a client whose operations are not recorded."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from typing import Any

from raftmon.adapters.base import Client, Definite
from raftmon.driver.checkers.wire.checker import same_text


def watch_writes(client: Client, keys: set[str]) -> None:
    """Let a client add to ``keys`` each key that it may have changed. It keeps its class."""
    for name in ("write", "cas"):
        with contextlib.suppress(AttributeError):  # it lacks the method, or has slots
            setattr(client, name, _wrap(getattr(client, name), keys))


def _wrap(change: Callable[..., Any], keys: set[str]) -> Callable[..., Any]:
    @functools.wraps(change)
    def call(*arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        was_refused = False
        try:
            return change(*arguments, **keywords)
        except Definite:
            was_refused = True
            raise
        finally:
            if not was_refused:
                keys.add(same_text(arguments[0] if arguments else keywords.get("key")))

    return call
