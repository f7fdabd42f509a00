"""Remembers what a test changes with a plain client, in case a recorded client uses the same key."""

from __future__ import annotations

import copy
import functools
import inspect
import itertools
import time
from collections.abc import Callable, Collection
from contextlib import closing
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Client, Definite
from raftmon.driver.checkers.wire.checker import same_text
from raftmon.driver.histories.event_writer import EventWriter, said, why_not_recordable
from raftmon.driver.histories.operation import Outcome

_FIRST_PROCESS = 2_050_000_000
"""Process ids and event indexes begin here, between those of recorded clients and of the writers under load."""
_REGISTER_METHODS = {"write": 2, "cas": 3}
"""The methods whose calls a history of registers can hold, and the number of their arguments."""
_OTHER_METHODS = ("append", "write_held", "write_leased", "change", "branch", "acquire", "enqueue", "dequeue", "send")
"""The other methods of the capabilities that change the key in their first argument."""
_is_calling = ContextVar("is_calling", default=False)  # a frozen test moves a call and its context to another thread


@dataclass(slots=True)
class _Change:
    """One call. It ``is_recordable`` if it is a write or cas of a value that JSON has."""

    node: str
    f: str
    key: Any
    value: Any
    is_recordable: bool
    call_ns: int
    end_ns: int = 0
    outcome: Outcome = Outcome.INFO
    error: str = "no response yet"
    is_recorded: bool = False


class PlainWrites:
    """The changes by a test's plain clients that are not in the history."""

    def __init__(self) -> None:
        self._changes: list[_Change] = []
        self._numbers = itertools.count(_FIRST_PROCESS, 2)  # each change has two events

    def watch(self, client: Client, node: str) -> bool:
        """Let a client report its changes. It keeps its class. Return False if it has slots, which prevent that."""
        if not hasattr(client, "__dict__"):
            return False
        for name in (*_REGISTER_METHODS, *_OTHER_METHODS, "transact"):
            if callable(method := getattr(client, name, None)):
                vars(client)[name] = self._wrap(method, name, node)
        return True

    def _wrap(self, method: Callable[..., Any], name: str, node: str) -> Callable[..., Any]:
        @functools.wraps(method)
        def call(*arguments: Any, **keywords: Any) -> Any:
            __tracebackhide__ = True
            if _is_calling.get():  # the client implements one method by another
                return method(*arguments, **keywords)

            values = inspect.signature(method).bind(*arguments, **keywords).args if keywords else arguments
            changes = _list_changes(node, name, values)
            self._changes += changes
            outcome, error_text = Outcome.OK, ""
            token = _is_calling.set(True)
            try:
                return method(*arguments, **keywords)
            except BaseException as error:
                outcome = Outcome.FAIL if isinstance(error, Definite) else Outcome.INFO
                error_text = said(error)
                raise
            finally:
                _is_calling.reset(token)
                for change in changes:
                    change.end_ns, change.outcome, change.error = time.monotonic_ns(), outcome, error_text

        return call

    def record(self, path: Path, keys: Collection[str]) -> int:
        """Add the new writes and compare-and-sets of these keys to the history in ``path``. Return their number."""
        changes = [change for change in self._changes if change.is_recordable and not change.is_recorded]
        changes = [change for change in changes if same_text(change.key) in keys]
        for change in changes:
            change.is_recorded = True
            number = next(self._numbers)
            subject = (change.f, change.key, change.value)
            ending = {} if change.outcome is Outcome.OK else {"error": change.error}
            with closing(EventWriter(path, number)) as events:
                events.put(change.call_ns, number, "invoke", *subject, {"node": change.node, "host": "scenario"})
                events.put(change.end_ns or time.monotonic_ns(), number, change.outcome.value, *subject, ending)
        return len(changes)

    def list_keys(self) -> set[str]:
        """Return the keys that may have been changed, apart from the changes that ``record`` has added."""
        unrecorded = [change for change in self._changes if not change.is_recorded]
        return {same_text(change.key) for change in unrecorded if change.outcome is not Outcome.FAIL}


def _list_changes(node: str, name: str, arguments: tuple[Any, ...]) -> list[_Change]:
    """Return one change for each key of a call that begins now."""
    call_ns = time.monotonic_ns()
    if len(arguments) == _REGISTER_METHODS.get(name) and why_not_recordable(list(arguments)) is None:
        value = arguments[1] if name == "write" else list(arguments[1:])
        return [_Change(node, name, arguments[0], copy.deepcopy(value), True, call_ns)]
    keys = [key for writes in arguments[1:2] for key in writes] if name == "transact" else arguments[:1]
    return [_Change(node, name, key, None, False, call_ns) for key in keys]
