"""Controls the messages, timers and clients of a running cluster for an executor of schedules."""

from __future__ import annotations

import contextlib
import select
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.faults.injector import FaultInjector
from raftmon.driver.testing.stepping.steps import CHANGES
from raftmon.monitor.control.client import Stop, TakenMessage, TakenMessages
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.errors import InputError, RaftmonError


@dataclass(frozen=True, slots=True)
class Start:
    """The state in which a schedule begins: the leader, its ``term``, and the last ``index`` of all logs."""

    leader: str
    term: int
    index: int


class PendingOperation:
    """An operation of a client, which may still be in progress. ``poll`` never blocks."""

    def __init__(self, f: str, node: str, key: str, value: Any, call_ns: int) -> None:
        self.f = f
        self.node = node
        self.key = key
        self.value = value
        self.call_ns = call_ns
        self.return_ns: int | None = None
        self.outcome = Outcome.INFO

    @property
    def ended(self) -> bool:
        """Whether ``poll`` has seen a response."""
        return self.return_ns is not None

    def precedes(self, other: PendingOperation) -> bool:
        """Whether this operation ended before the other one began."""
        return self.return_ns is not None and self.return_ns < other.call_ns

    def poll(self) -> bool:
        """Check for a response without blocking. Return whether the operation has ended."""
        raise NotImplementedError

    def close(self) -> None:
        """Stop waiting for the response."""
        raise NotImplementedError

    def operation(self, process: int) -> Operation:
        """Return the operation for a checker. An unanswered one may have happened, so it has no return time."""
        known = self.outcome is not Outcome.INFO
        return Operation(
            process,
            self.f,
            self.key,
            self.value,
            self.call_ns,
            self.return_ns if known else None,
            self.outcome,
            node=self.node,
        )

    def __str__(self) -> str:
        succeeded = self.outcome is Outcome.OK
        if self.f in CHANGES:
            action = f"{self.f}s a member" if succeeded else f"refuses to {self.f} a member"
        elif self.f == "write":
            action = f"acknowledges {self.value}" if succeeded else f"refuses {self.value}"
        else:
            action = f"reads {self.value}" if succeeded else "refuses a read"
        return f"{self.node} {action}"


_CONNECT_S = 2.0


class SocketOperation(PendingOperation):
    """An operation that sends ``request`` to ``address``. Raises RaftmonError if the node cannot be reached."""

    def __init__(self, address: tuple[str, int], request: bytes, f: str, node: str, key: str, value: Any) -> None:
        try:
            self._socket = socket.create_connection(address, _CONNECT_S)
            super().__init__(f, node, key, value, time.monotonic_ns())
            self._socket.sendall(request)
        except OSError as error:
            raise RaftmonError(f"{node} takes no client: {error}") from error
        self._socket.setblocking(False)
        self._answer = b""

    def _closed(self) -> bool:
        """Read the available data. Return whether the connection has ended."""
        try:
            while data := self._socket.recv(65536):
                self._answer += data
        except BlockingIOError:
            return False
        except ConnectionError:
            pass
        return True

    def _end(self) -> None:
        self.return_ns = time.monotonic_ns()
        self._socket.close()

    def close(self) -> None:
        if not self.ended:
            self._socket.close()


_LOOK_S = 0.001
_ROUNDS = 5


class ControlledNetwork:
    """A running cluster whose messages are held. ``new`` returns them, and only ``give`` delivers them."""

    beats: bool
    """Whether nodes send heartbeats by their own timers. The executor then waits for them."""
    lasts_s: float
    """Maximum duration of a schedule. After it, the nodes' own election timers would expire."""
    naps_s = 0.0
    """How long a node with work may sleep. Some nodes only poll every few milliseconds."""
    answer_s = 10.0
    """The time limit for all last reads of a key."""
    ask_again_s = 1.0
    """The time limit for a single response."""
    needs_all = True
    """Whether a last read counts only if every node answers."""
    records_fates = False
    """Whether the recording shows when each message arrived. A search saves that time."""

    _taken: TakenMessages
    _clients: Any = None
    """The process of ``AdapterClients``, if operations go through the adapter's clients."""

    def __init__(self, cluster: Cluster) -> None:
        if cluster.monitor is None:
            raise RaftmonError("messages are taken by the monitor, and this cluster runs without it")
        self._cluster = cluster
        self._monitor = cluster.monitor
        self._injector = FaultInjector(cluster)
        self.nodes = cluster.topology.node_names()
        self.on_disk = not (cluster.folder.path / "nodes").is_symlink()  # a link leads to a folder in memory
        self._down: set[str] = set()
        self._waiting: dict[int, TakenMessage] = {}  # undelivered messages by number, the oldest first
        self.start = Start(leader=self.nodes[0], term=0, index=0)

    def pids(self) -> set[int]:
        """Return the processes that a step may wake: the nodes', the monitor's and the clients'."""
        others = (self._cluster.monitor_pid, self._clients and self._clients.pid)
        return {*(pid for node in self.nodes for pid in self._cluster.processes(node)), *filter(None, others)}

    def new(self) -> list[TakenMessage]:
        """Return the messages that were held since the last call. Does not block."""
        return self._new()

    def stops(self) -> list[Stop]:
        """Return the rules that have stopped all nodes since the last call."""
        stops = list(self._taken.stops)
        self._taken.stops.clear()
        return stops

    def wait(self, timeout_s: float) -> None:
        """Wait until a message may have arrived, at most ``timeout_s``."""
        select.select([self._taken], [], [], timeout_s)

    def give(self, message: TakenMessage) -> None:
        """Deliver a message. It may be delivered several times."""
        raise NotImplementedError

    def stand(self, node: str) -> None:
        """Make the node's election timer expire. Raises InputError if the system does not support it."""
        raise InputError(f"{node} starts an election only when its own timer expires")

    def beat(self, leader: str, term: int, target: str) -> None:
        """Deliver a leader's heartbeat to ``target``. Raises InputError if the system does not support it."""
        raise InputError(f"{leader} sends a heartbeat only when its own timer expires")

    def change(self, f: str, node: str) -> PendingOperation | None:
        """Ask a node to ``add`` a member that never starts, or to ``remove`` it. None if there is none to remove."""
        raise InputError(f"{node} cannot {f} a member: membership steps work only with etcd")

    def kill(self, node: str) -> None:
        """Crash the node. ``converge`` restarts it."""
        raise NotImplementedError

    def _crash(self, node: str, *, host: bool | None = None) -> None:
        """Kill the node with this real name. ``host`` is that of ``Target.kill``."""
        self._injector.inject("kill", node, host=host)
        self._down.add(node)

    def revive(self, node: str) -> None:
        """Restart a crashed node, and return once it accepts messages."""
        self._down.discard(node)
        self._cluster.start(node)

    def deaths(self) -> list[str]:
        """Return a message for each node that has crashed by itself since the last call. ``converge`` restarts them."""
        deaths = self._cluster.deaths()
        if deaths:
            self._down |= {node for node in self.nodes if not self._cluster.processes(node)}
        return deaths

    def ask(self, f: str, node: str, key: str, value: int | None) -> PendingOperation:
        """Begin a write or a read through a node."""
        raise NotImplementedError

    def converge(self) -> None:
        """Deliver all messages until there is a leader and all logs are equal. Raises RaftmonError on a timeout."""
        raise NotImplementedError

    def close(self) -> None:
        """Let messages pass again, and end the clients."""
        self._taken.close()
        if self._clients is not None:
            self._clients.close()

    def ends(self, key: str) -> list[PendingOperation]:
        """Read a key through each node until all agree or time is up. Return the last reads. Raises RaftmonError."""
        deadline = time.monotonic() + self.answer_s
        rounds = 0
        while True:
            rounds += 1
            reads = self._await_responses([self.ask("read", node, key, None) for node in self.nodes])
            answered = [read for read in reads if read.outcome is Outcome.OK]
            silent = ", ".join(read.node for read in reads if read.outcome is not Outcome.OK)
            all_agree = not silent and len({read.value for read in reads}) == 1
            if all_agree:
                return reads

            # A late write may have come between the reads of one round, so a single one proves nothing.
            if time.monotonic() > deadline and rounds >= _ROUNDS:
                lacks_required_node = bool(silent) and self.needs_all
                if answered and not lacks_required_node:
                    return answered
                raise RaftmonError(f"{silent} answered no read within {self.answer_s:g} s")

    def _await_responses(self, reads: list[PendingOperation], within_s: float | None = None) -> list[PendingOperation]:
        """Return the reads once all have a response, or after ``within_s`` (default: ``ask_again_s``)."""
        within_s = self.ask_again_s if within_s is None else within_s

        def poll_all() -> bool:
            have_ended = [read.poll() for read in reads]  # a list, so that no read is skipped
            return all(have_ended)

        self._deliver_until(poll_all, within_s)
        for read in reads:
            read.close()
        return reads

    def _new(self) -> list[TakenMessage]:
        """Return the messages held since the last call, with the nodes' real names."""
        messages = self._taken.new()
        self._waiting.update((message.message, message) for message in messages)
        self._advance_start_index(messages)
        return messages

    def _advance_start_index(self, messages: list[TakenMessage]) -> None:
        """Advance the index at which the next schedule starts, if these messages show a longer log of the leader."""
        for message in messages:
            if message.kind in LEADER_KINDS and message.term == self.start.term:
                self.start = replace(self.start, index=max(self.start.index, message.index + message.entries))

    def _deliver(self, _messages: list[TakenMessage]) -> None:
        """Deliver all held messages."""
        if self._waiting:
            with contextlib.suppress(RaftmonError):
                self._monitor.give(*self._waiting)
            self._waiting.clear()

    def _restart_down_nodes(self) -> list[str]:
        """Start the nodes that are down, and return their names."""
        started = sorted(self._down)
        self._down.clear()
        for node in started:
            self._cluster.start(node)
        return started

    def _deliver_until(
        self, done: Callable[[], bool], within_s: float, note: Callable[[TakenMessage], None] = lambda _one: None
    ) -> bool:
        """Deliver all messages until ``done()``, and show each to ``note``. Return False after ``within_s``."""
        deadline = time.monotonic() + within_s
        while True:
            messages = self._new()
            for message in messages:
                note(message)
            self._deliver(messages)

            if done():
                return True
            if not messages:
                if time.monotonic() > deadline:
                    return False
                self.wait(_LOOK_S)
