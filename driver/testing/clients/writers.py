"""One client per node that writes each key once. No later write can hide the loss of such a write."""

from __future__ import annotations

import itertools
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from raftmon.adapters.base import open_client
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.clients.call_recorder import CallResult
from raftmon.driver.run.clients.worker import ClientSession
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.faults.base import Background
from raftmon.driver.workloads.base import Call
from raftmon.driver.workloads.values import RegisterWorkload
from raftmon.setup.util.waiting import eventually

_FIRST_PROCESS = 2_100_000_000
"""Process ids and event indexes begin here, above those of workloads, final reads and recorded clients."""
_PROCESSES_PER_SESSION = 10_000
_PAUSE_S = 0.1
_STALE_S = 3.0
"""A write that stays invisible for this time is lost. One that appears is left to the checkers, as a stale read."""


@dataclass(slots=True)
class UniqueWrite:
    """The only write to a key, through ``node``. ``outcome`` is None while the client waits."""

    node: str
    number: int
    call_ns: int
    outcome: Outcome | None = None

    @property
    def key(self) -> str:
        """The key, whose value is ``number``."""
        return f"once-{self.number}"


class Writers:
    """Threads of the test's process that write new keys. All their operations are part of the run's history."""

    def __init__(self, cluster: Cluster, timeout_s: float) -> None:
        self.writes: list[UniqueWrite] = []
        self._cluster = cluster
        self._timeout_s = timeout_s
        self._events = EventWriter(cluster.folder.history, _FIRST_PROCESS)
        self._numbers = itertools.count(1)
        self._sessions: list[ClientSession] = []
        self._readers: dict[tuple[str, float], ClientSession] = {}  # by node and timeout
        self._single_writers: dict[str, ClientSession] = {}  # by node
        self._threads: list[Background] = []

    def _connect(self, node: str, timeout_s: float) -> ClientSession:
        topology = self._cluster.topology
        host = topology.host(node)
        connect = partial(open_client, self._cluster.adapter, host, timeout_s, topology)
        process = _FIRST_PROCESS + len(self._sessions) * _PROCESSES_PER_SESSION
        session = ClientSession(connect, RegisterWorkload(), self._events, process, 1, {"node": node, "host": "driver"})
        self._sessions.append(session)
        return session

    def add(self, node: str, timeout_s: float | None = None, pause_s: float = _PAUSE_S) -> Background:
        """Start a client that writes through ``node`` until ``stop``, and return its thread."""
        session = self._connect(node, timeout_s or self._timeout_s)
        thread = Background(f"writer-{node}")
        thread.repeat(pause_s, lambda: self._perform(session, self._create_write(node)))
        self._threads.append(thread)
        return thread

    def write_once(self, node: str) -> UniqueWrite:
        """Make one write through ``node``, and return it."""
        if node not in self._single_writers:
            self._single_writers[node] = self._connect(node, self._timeout_s)
        write = self._create_write(node)
        self._perform(self._single_writers[node], write)
        return write

    def begin_write(self, node: str) -> UniqueWrite:
        """Begin one write through ``node``, and return it without waiting for its outcome."""
        write = self._create_write(node)
        thread = Background(f"writer-{node}")
        thread.begin(partial(self._perform, self._connect(node, self._timeout_s), write))
        self._threads.append(thread)
        return write

    def _create_write(self, node: str) -> UniqueWrite:
        write = UniqueWrite(node, next(self._numbers), time.monotonic_ns())
        self.writes.append(write)
        return write

    def _perform(self, session: ClientSession, write: UniqueWrite) -> None:
        write.outcome = session.perform(Call("write", write.key, write.number), write.call_ns).outcome
        self._events.flush()  # the test may read the history meanwhile

    def begun_since(self, since_ns: int, nodes: Collection[str] | None = None) -> list[UniqueWrite]:
        """Return the writes that were called after a time, through ``nodes`` or through any node."""
        writes = [write for write in list(self.writes) if write.call_ns > since_ns]
        return [write for write in writes if nodes is None or write.node in nodes]

    def acknowledged_since(self, since_ns: int, nodes: Collection[str] | None = None) -> list[UniqueWrite]:
        """Return those of ``begun_since`` that were acknowledged."""
        return [write for write in self.begun_since(since_ns, nodes) if write.outcome is Outcome.OK]

    def read_once(self, write: UniqueWrite, node: str, timeout_s: float) -> CallResult:
        """Try to read a write's key through a node. The checkers judge the value."""
        if (node, timeout_s) not in self._readers:
            self._readers[node, timeout_s] = self._connect(node, timeout_s)
        return self._readers[node, timeout_s].perform(Call("read", write.key, None), time.monotonic_ns())

    def stop(self) -> None:
        """End all clients, and wait for their last writes."""
        for thread in self._threads:
            thread.over.set()
        for thread in self._threads:
            thread.end()
        self._events.flush()

    def find_lost(self, timeout_s: float) -> list[UniqueWrite]:
        """Read every acknowledged write, and return the missing ones.

        Raises NotInTime if no node responds to a read for ``timeout_s``.
        """
        # The leader comes first, because a deposed one may still have writes that the cluster has lost.
        leader = self._cluster.leader()
        nodes = sorted(self._cluster.topology.node_names(), key=lambda node: node != leader)
        readers = [self._connect(node, self._timeout_s) for node in nodes]

        def try_read(key: str) -> CallResult | None:
            read = readers[0].perform(Call("read", key, None), time.monotonic_ns())
            if read.outcome is Outcome.OK:
                return read
            readers.append(readers.pop(0))
            return None

        def select_missing(writes: list[UniqueWrite]) -> Iterator[UniqueWrite]:
            for write in writes:
                read = eventually(partial(try_read, write.key), f"a response to a read of {write.key}", timeout_s)
                if read.seen != write.number:
                    yield write

        missing = list(select_missing(self.acknowledged_since(0)))
        if missing:
            time.sleep(_STALE_S)
        return list(select_missing(missing))

    def describe_lost(self, lost: Sequence[UniqueWrite]) -> str:
        """Return a sentence about a result of ``find_lost`` that is not empty."""
        return (
            f"{len(lost):,} of {len(self.acknowledged_since(0)):,} acknowledged writes are lost; "
            f"the first is {lost[0].key}, written through {lost[0].node}"
        )

    def close(self) -> None:
        """End all clients, and complete the history."""
        self.stop()
        for session in self._sessions:
            session.close()
        self._events.close()
