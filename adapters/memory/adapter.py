"""A register in memory that can lie, for testing the driver and the checkers without a cluster.

It is part of the client host's process, so its runs have exactly one client host (``one_host``). Each operation takes
effect at a single time between its call and its return, under a lock. Without lies, every history is linearizable.

A lie is a wrong result that the system returns on purpose, in such a way that a checker *can* detect it. Each is
written to ``lies_log`` with process, key, value and time, so that a test can compare the log with a checker's findings.
``timeout-applied`` and ``timeout-lost`` are not lies, but the two correct meanings of an unknown outcome. A history
with them is still correct.
"""

from __future__ import annotations

import itertools
import os
import threading
import time
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import orjson

from raftmon.adapters.base import Client, Definite, Indefinite, NodeCommand
from raftmon.adapters.options import Options
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Host, Topology

KEPT = 64  # versions per key
# A writer receives its response slightly after it is recorded here. Versions closer than this count as concurrent.
MARGIN_NS = 20_000_000
_NEVER = 2**63 - 1


@dataclass(slots=True)
class Version:
    """A value of a key. Times are CLOCK_MONOTONIC (ns). ``answered_ns`` is huge until the writer's response."""

    value: Any
    called_ns: int
    answered_ns: int = _NEVER


class MemoryRegister:
    """A register with many keys and a single lock."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._versions: dict[str, deque[Version]] = {}

    def _versions_of(self, key: str) -> deque[Version]:
        return self._versions.setdefault(key, deque([Version(None, 0, 0)], maxlen=KEPT))

    def read(self, key: str) -> Any:
        """Return the current value of the key."""
        with self._lock:
            return self._versions_of(key)[-1].value

    def write(self, key: str, value: Any, called_ns: int) -> Version:
        """Set the key, and return the new version."""
        with self._lock:
            self._versions_of(key).append(Version(value, called_ns))
            return self._versions_of(key)[-1]

    def cas(self, key: str, expected: Any, new: Any, called_ns: int) -> tuple[Version | None, Any]:
        """Set the key if its value is ``expected``. Return the new version or None, and the previous value."""
        with self._lock:
            versions = self._versions_of(key)
            seen = versions[-1].value
            if seen != expected:
                return None, seen
            versions.append(Version(new, called_ns))
            return versions[-1], seen

    def stale(self, key: str, before_ns: int) -> Version | None:
        """Return the newest version that was certainly replaced before ``before_ns``, or None.

        No order of events can explain a read of it after that. Certainly means that a later version was called after
        this one's response, and had its own response before ``before_ns``.
        """
        with self._lock:
            versions = self._versions_of(key)
            for older in range(len(versions) - 2, -1, -1):
                ended_ns = versions[older].answered_ns
                for newer in range(older + 1, len(versions)):
                    if versions[newer].called_ns > ended_ns and versions[newer].answered_ns < before_ns:
                        return versions[older]
            return None


LIES: dict[str, str] = {
    "stale-read": "a read returns a value that was replaced before the read began",
    "lost-write": "a write is acknowledged and forgotten",
    "dirty-cas": "a compare-and-set succeeds though the value was another",
    "phantom-read": "a read returns a value that nobody wrote",
    "false-fail": "a write takes effect and is reported as certainly failed",
    "timeout-applied": "a write or cas takes effect and is reported as unknown (no lie)",
    "timeout-lost": "a write or cas does not take effect and is reported as unknown (no lie)",
}


class Liar:
    """Decides when to lie, and logs its lies as JSON: time_ns, lie, process, key, value. Thread-safe."""

    def __init__(self, lies: Iterable[str], probability: float, random: Random) -> None:
        self._lies = frozenset(lies)
        self._probability = probability
        self._random = random
        self._lock = threading.Lock()
        self._phantoms = itertools.count(1)
        self._descriptor = -1

    def log_to(self, path: Path) -> None:
        """Open the log, unless it is open already. Raises InputError if it cannot be written."""
        if self._descriptor < 0:
            try:
                self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
            except OSError as error:
                raise InputError(f"the log of lies {path} cannot be written ({error.strerror})") from error

    def wants(self, lie: str) -> bool:
        """Whether to return this wrong result now. It must be enabled, and is then chosen at random."""
        if lie not in self._lies:
            return False
        with self._lock:
            return self._random.random() < self._probability

    def phantom(self) -> str:
        """Return a value that no workload writes."""
        return f"phantom-{next(self._phantoms)}"

    def log(self, lie: str, process: int, key: str, value: Any, **more: Any) -> None:
        """Log a lie, in a single write."""
        entry = {"time_ns": time.monotonic_ns(), "lie": lie, "process": process, "key": key, "value": value, **more}
        if self._descriptor >= 0:
            os.write(self._descriptor, orjson.dumps(entry, default=str) + b"\n")


class MemoryAdapter:
    """An in-memory register that can simulate anomalies (lies).

    Options: ``lie`` (names of lies, separated by commas or as a list), ``lie_probability`` (for each opportunity
    to lie; default 0.05), ``latency_ms`` (mean time of an operation; default 1, 0 for none), ``lie_seed``, ``lies_log``
    (path of the log of lies; default ``lies.jsonl`` in the run's folder).
    """

    name = "memory"
    nodes_needed = False
    one_host = True

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        lies = given.words("lie")
        probability = given.number("lie_probability", 0.05, least=0, most=1)
        latency_ms = given.number("latency_ms", 1, least=0, most=10_000)
        seed = given.text("lie_seed", "0")
        log = given.text("lies_log", None)
        given.done()

        for lie in lies:
            if lie not in LIES:
                raise InputError(f"the system memory knows no lie {lie!r}; it knows {', '.join(LIES)}")

        self._latency_s = float(latency_ms or 0) / 1e3
        self._seed = seed
        self._register = MemoryRegister()
        self._liar = Liar(lies, float(probability or 0), Random(f"{seed}/lies"))
        if log:
            self._liar.log_to(Path(log))
        self._client_numbers = itertools.count(1)

    def use_folder(self, folder: Path) -> None:
        """See ``Adapter``. The log of lies is written to the run's folder, unless a path was given."""
        self._liar.log_to(folder / "lies.jsonl")

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """Raise RaftmonError, because there are no nodes to start."""
        raise RaftmonError(f"the system {self.name} has no nodes to start")

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. It is always ready."""
        return True

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. All clients use the same register, and ``node`` is ignored."""
        number = next(self._client_numbers)
        return MemoryClient(self._register, self._liar, self._latency_s, Random(f"{self._seed}/latency/{number}"))


class MemoryClient:
    """One thread's client of the register. The driver sets ``process``, for the log of lies."""

    def __init__(self, register: MemoryRegister, liar: Liar, latency_s: float, random: Random) -> None:
        self.process = -1
        self._register = register
        self._liar = liar
        self._latency_s = latency_s
        self._random = random

    def _wait(self) -> None:
        """Wait for half of the latency, before and after the effect of an operation, so that operations overlap."""
        if self._latency_s:
            time.sleep(self._random.expovariate(2 / self._latency_s))

    def read(self, key: str) -> Any:
        """See ``Client``. The result may be a lie."""
        called_ns = time.monotonic_ns()
        self._wait()
        value = self._register.read(key)

        if self._liar.wants("stale-read"):
            stale = self._register.stale(key, called_ns - MARGIN_NS)
            if stale is not None:
                value = stale.value
                self._liar.log("stale-read", self.process, key, value)
        elif self._liar.wants("phantom-read"):
            value = self._liar.phantom()
            self._liar.log("phantom-read", self.process, key, value)

        self._wait()
        return value

    def write(self, key: str, value: Any) -> None:
        """See ``Client``. The result may be a lie."""
        called_ns = time.monotonic_ns()
        self._wait()
        if self._liar.wants("lost-write"):
            self._liar.log("lost-write", self.process, key, value)
            self._wait()
            return
        if self._liar.wants("timeout-lost"):
            raise Indefinite("timed out (it did not happen)")

        version = self._register.write(key, value, called_ns)
        if self._liar.wants("timeout-applied"):
            raise Indefinite("timed out (it did happen)")
        if self._liar.wants("false-fail"):
            self._liar.log("false-fail", self.process, key, value)
            raise Definite("refused (it did happen)")

        self._wait()
        version.answered_ns = time.monotonic_ns()

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. The result may be a lie."""
        called_ns = time.monotonic_ns()
        self._wait()
        if self._liar.wants("timeout-lost"):
            raise Indefinite("timed out (it did not happen)")

        version, seen = self._register.cas(key, expected, new, called_ns)
        if version is None and self._liar.wants("dirty-cas"):
            version = self._register.write(key, new, called_ns)
            self._liar.log("dirty-cas", self.process, key, [expected, new], found=seen)
        elif version is not None and self._liar.wants("timeout-applied"):
            raise Indefinite("timed out (it did happen)")

        self._wait()
        if version is None:
            raise Definite(f"{key} was {seen!r}, not {expected!r}", seen=seen, has_seen=True)
        version.answered_ns = time.monotonic_ns()

    def close(self) -> None:
        """Do nothing."""


class NothingAdapter(MemoryAdapter):
    """Responds immediately and stores nothing, to measure the driver's own cost. Its histories are meaningless."""

    name = "nothing"
    one_host = False

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        Options(self.name, options).done()

    def use_folder(self, folder: Path) -> None:
        """Do nothing, as there are no lies."""

    def connect(self, node: Host, timeout_s: float) -> Client:
        """Return a client that does nothing."""
        return _NothingClient()


class _NothingClient:
    def read(self, key: str) -> Any:
        return None

    def write(self, key: str, value: Any) -> None:
        pass

    def cas(self, key: str, expected: Any, new: Any) -> None:
        pass

    def close(self) -> None:
        pass
