"""Clients that write their operations into the run's history, so that a scenario or a test can be checked."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

from raftmon.adapters.base import Client, Definite, Indefinite
from raftmon.adapters.capabilities import Lock
from raftmon.driver.histories.event_writer import EventWriter, said, why_not_recordable
from raftmon.setup.errors import RaftmonError

FIRST_PROCESS = 2_000_000_000
"""The first process id of recorded clients, to avoid those of workloads and final reads."""


class RecordedClient:
    """Client that records the beginning and the end of each operation of ``inner`` on the disk.

    Exceptions are passed on. Definite is *fail*, and everything else is *info*, after which the process id is not used
    again. ``processes`` has unused ones.
    """

    def __init__(self, inner: Client, node: str, events: EventWriter, processes: Iterator[int]) -> None:
        self._inner = inner
        self._node = node
        self._events = events
        self._processes = processes
        self._process = next(processes)

    @property
    def inner(self) -> Client:
        """The adapter's client. The history does not contain operations that are sent through it directly."""
        return self._inner

    def read(self, key: str) -> Any:
        return self._record("read", key, None, lambda: self._inner.read(key))

    def write(self, key: str, value: Any) -> None:
        self._record("write", key, value, lambda: self._inner.write(key, value))

    def cas(self, key: str, expected: Any, new: Any) -> None:
        self._record("cas", key, [expected, new], lambda: self._inner.cas(key, expected, new))

    def acquire(self, name: str, ttl_s: float) -> Any:
        """Acquire a lock (capability Lock), and return its fencing token. Its lease of ``ttl_s`` is not renewed."""
        return self._record("acquire", name, None, lambda: self._lock().acquire(name, ttl_s))

    def release(self, name: str, token: Any) -> None:
        """Release a lock. Raises Definite if it was lost before."""
        self._record("release", name, token, lambda: self._lock().release(name, token))

    def add(self, key: str, element: Any, to: list[Any]) -> None:
        """Add an element to a set that was read as ``to``. This overwrites the set at ``key``."""
        self._record("add", key, element, lambda: self._inner.write(key, [*to, element]))

    def close(self) -> None:
        self._inner.close()

    def _lock(self) -> Lock:
        if not isinstance(self._inner, Lock):
            raise RaftmonError("this system's client has no locks (capability Lock)")
        return self._inner

    def _record(self, f: str, key: str, value: Any, operation: Any) -> Any:
        """Call ``operation``, and record its beginning and its outcome as the function ``f``."""
        process = self._process

        def put(kind: str, value: Any, extra: dict[str, Any]) -> None:
            self._events.put(time.monotonic_ns(), process, kind, f, key, value, extra)
            self._events.flush()

        put("invoke", value, {"node": self._node, "host": "scenario"})
        try:
            answer = operation()
        except Definite as error:
            extra: dict[str, Any] = {"seen": error.seen} if error.has_seen else {"error": str(error)}
            if error.is_conflict and not error.has_seen:
                extra["mismatch" if error.is_mismatch else "conflict"] = True
            put("fail", value, extra)
            raise
        except BaseException as error:
            self._process = next(self._processes)
            text = str(error) if isinstance(error, Indefinite) else f"{type(error).__name__}: {said(error)}"
            put("info", value, {"error": text})
            raise

        result = answer if f in ("read", "acquire") else value
        defect = why_not_recordable(result)
        if defect is None:
            put("ok", result, {})
        else:
            self._process = next(self._processes)
            put("info", value, {"error": f"the adapter returned what no history can hold: {defect}"})
        return answer
