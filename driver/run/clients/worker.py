"""A client thread: takes calls from its plan, executes each once, and records the outcome.

The checkers assume that a call takes effect at most once, so no call is retried.

A *slot* is one of the run's ``--clients``. A *process* is its id in the history, until an outcome is unknown, or
the client fails over to another node (node_choice.py).
"""

from __future__ import annotations

import contextlib
import itertools
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from random import Random
from types import MappingProxyType
from typing import Any

from raftmon.adapters.base import Client, Definite, Indefinite
from raftmon.driver.histories.event_writer import EventWriter, describe_error
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.clients.call_recorder import UNRECORDABLE, CallRecorder, CallResult
from raftmon.driver.run.clients.host_config import HostConfig, arrivals_ns
from raftmon.driver.run.clients.latency import bucket
from raftmon.driver.run.clients.node_choice import NodeChooser
from raftmon.driver.storage.client_counts import NodeCounts
from raftmon.driver.workloads.base import Call, Workload, hooks, slot_random
from raftmon.driver.workloads.registry import check_client, leave_out
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import with_place

# A closed loop on a node that refuses at once would spin. The pause doubles with each consecutive refusal.
FIRST_PAUSE_S = 0.001
LAST_PAUSE_S = 0.05
_RECONNECT_S = 0.1
REFUSING_S = 3.0
"""A node that refuses for this long while another serves clients does so by design, and not because of an election."""
_LONGEST_REFUSAL_S = 1.0


def is_refusal(error: Exception, took_s: float) -> bool:
    """Whether the error is a refusal by the node, and not the lack of a response."""
    cause = error.__cause__
    is_network_error = isinstance(cause, TimeoutError | EOFError) or (
        isinstance(cause, OSError) and cause.errno is not None
    )
    return isinstance(error, Definite) and not is_network_error and took_s < _LONGEST_REFUSAL_S


class StartSignal:
    """Starts and stops all threads of a host. Times are CLOCK_MONOTONIC ns."""

    def __init__(self) -> None:
        self._opened = threading.Event()
        self._stopped = threading.Event()
        self.begin_ns = 0
        self.deadline_ns = 0

    def open(self, begin_ns: int, deadline_ns: int) -> None:
        """Let the threads begin at ``begin_ns``."""
        self.begin_ns = begin_ns
        self.deadline_ns = deadline_ns
        self._opened.set()

    def stop(self) -> None:
        """Start no more operations."""
        self.deadline_ns = min(self.deadline_ns, time.monotonic_ns())
        self._stopped.set()
        self._opened.set()

    @property
    def stopped(self) -> bool:
        """Whether ``stop`` was called."""
        return self._stopped.is_set()

    def wait_open(self) -> bool:
        """Wait until ``open`` was called and its time has come. Return False if ``stop`` was called first."""
        self._opened.wait()
        return self.sleep_until(self.begin_ns)

    def sleep_until(self, due_ns: int) -> bool:
        """Sleep until ``due_ns``. Return False if ``stop`` was called first."""
        while not self._stopped.is_set():
            left_s = (due_ns - time.monotonic_ns()) / 1e9
            if left_s <= 0:
                return True
            self._stopped.wait(left_s)
        return False


class ClientSession:
    """Executes calls on one node, each once, and records them under the process id ``process``.

    After an unknown outcome, the process id grows by ``step``, and the connection is closed. ``where`` has further
    fields for each ``invoke`` event. ``raised`` is the first exception that the adapter should have handled, with
    its source location.
    """

    def __init__(
        self,
        connect: Callable[[], Any],
        workload: Workload,
        writer: EventWriter,
        process: int,
        step: int,
        where: Mapping[str, Any],
    ) -> None:
        self.recorder = CallRecorder(writer, itertools.count(process, step), where)
        self.raised = ""
        self._connect = connect
        self._workload = workload
        self._client: Any = None

    def connect(self) -> Any:
        """Return a new connection, which the next calls use."""
        self._client = self._connect()
        if hasattr(self._client, "process"):  # a client may need it for its own log
            self._client.process = self.recorder.process
        return self._client

    def move(self, node: str, connect: Callable[[], Any]) -> None:
        """Send the next calls to another node, as another process: some systems order only a connection's calls."""
        self.close()
        self.recorder.renew_process()
        self.recorder.where["node"] = node
        self._connect = connect

    def perform(self, call: Call, call_ns: int, more: Mapping[str, Any] = MappingProxyType({})) -> CallResult:
        """Execute a call that began at ``call_ns``, and record its invocation and its completion.

        ``more`` are further fields of the invocation. The outcome is OK, FAIL (it certainly had no effect) or INFO (its
        effect is unknown).
        """
        self.recorder.record_invocation(call, call_ns, more)
        try:
            value = self._workload.perform(self._ensure_connected(), call)
        except Exception as error:
            result = self.recorder.record_error(call, error, time.monotonic_ns(), self._name_other_server())
            if not self.raised and not isinstance(error, Definite | Indefinite | OSError | EOFError):
                self.raised = f"{call.f}: {with_place(error)}"
        else:
            result = self.recorder.record_result(call, value, time.monotonic_ns(), self._name_other_server())

        if result.outcome is Outcome.INFO:
            self.close()  # a late response must not reach the next operation
            if not self.raised and result.error.startswith(UNRECORDABLE):
                self.raised = f"{call.f}: {result.error}"
        return result

    def _name_other_server(self) -> dict[str, str]:
        """Return the field ``served_by`` if the client has followed a refusal to another node."""
        served_by = getattr(self._client, "served_by", None)
        is_other = isinstance(served_by, str) and served_by != self.recorder.where.get("node")
        return {"served_by": str(served_by)} if is_other else {}

    def _ensure_connected(self) -> Any:
        if self._client is not None:
            return self._client
        try:
            return self.connect()
        except Exception as error:
            raise Definite(f"no connection, nothing was sent: {error}") from error

    def close(self) -> None:
        """Close the connection. A faulty adapter must not end the run, so this never raises."""
        client = self._client
        self._client = None
        if client is not None:
            with contextlib.suppress(Exception):
                client.close()


class ClientThread(threading.Thread):
    """The thread of one slot. The process id of its ``session`` starts as ``slot``, and grows by ``total_slots``.

    Only this thread writes ``counts`` (by node) and ``buckets`` (latencies). Others may read them at any time.
    ``connect`` has a function for each node, which takes another timeout than the operations' as its optional argument.
    ``refused`` is the node's error if it refuses clients while others serve them. ``left_out`` describes what the
    workload leaves out, because the system's clients do not support it. With a ``chooser``, the client fails over from
    its ``node``.
    """

    def __init__(
        self,
        config: HostConfig,
        slot: int,
        connect: Mapping[str, Callable[..., Client]],
        workload: Workload,
        writer: EventWriter,
        start_signal: StartSignal,
        chooser: NodeChooser | None = None,
    ) -> None:
        super().__init__(name=f"slot-{slot}", daemon=True)
        load = config.load
        self.slot = slot
        self.node = config.targets[slot]
        self.counts = {node: NodeCounts() for node in (chooser.nodes if chooser else [self.node])}
        self.buckets: dict[int, int] = {}
        self.connected = threading.Event()
        self.failure: BaseException | None = None
        self.connect_error = self.refused = ""
        self.left_out: list[str] = []

        where = {"node": self.node, "host": config.host}
        self.session = ClientSession(connect[self.node], workload, writer, process=slot, step=load.clients, where=where)
        self._connect_to_others = [connect_to_node for node, connect_to_node in connect.items() if node != self.node]
        self._connect_patiently: list[Callable[[], Client]] = []
        if config.round_trip_s:
            timeout_s = config.topology.allow_for_latency(load.op_timeout_s)
            self._connect_patiently = [partial(connect[self.node], timeout_s)]
        self._workload = workload
        self._hooks = hooks(workload)
        self._start_signal = start_signal
        # A workload that prepares its data, or adapts to the clients, cannot begin without a response.
        self._awaits_response = load.awaits_response or hasattr(workload, "prepare") or bool(self._hooks.optional)

        self._chooser = chooser
        self._connect = connect
        self._current_node = self.node
        self._was_served = True

        self._plan = workload.slot(slot, load.clients, slot_random(load.seed, slot))
        self._arrivals: Iterator[int] | None = None
        self._next_due_ns: int | None = None  # of the first operation that has not been sent
        self._mean_gap_ns = math.inf
        if load.rate is not None:
            self._mean_gap_ns = load.clients / load.rate * 1e9
            random = Random(f"{load.seed}/{slot}/arrivals")
            self._arrivals = arrivals_ns(load.arrival, load.rate, slot, load.clients, random)

    def run(self) -> None:
        """Run the thread. If raftmon itself fails, ``failure`` has the exception."""
        try:
            if self._connect_initially() and self._start_signal.wait_open():
                if self._arrivals is None:
                    self._closed_loop()
                else:
                    self._open_loop(self._arrivals)
            self.session.close()
        except BaseException as error:
            self.failure = error

    def count_unsent(self) -> int:
        """Return how many operations were due before the end, and never began. For random arrivals, an estimate."""
        if self._next_due_ns is None:
            return 0
        backlog_ns = self._start_signal.deadline_ns - self._next_due_ns
        return max(0, math.ceil(round(backlog_ns / self._mean_gap_ns, 6)))  # due times are rounded to ns

    def _connect_initially(self) -> bool:
        """Connect, and test the connection by reading a key that the workload does not use.

        Reads change nothing, so this can be repeated. A node may refuse all clients by design, as followers of some
        systems do. Another node must then serve them. Returns False if ``stop`` was called first.
        """
        refusing_since_s: float | None = None
        while not self._start_signal.stopped:
            attempt_s = time.monotonic()
            try:
                self._probe_client(self.session.connect())
                self.connected.set()
                return True
            except InputError:
                raise
            except Exception as error:
                # An adapter's usual errors need no source location.
                is_expected = isinstance(error, Definite | Indefinite)
                kind = Definite if isinstance(error, Definite) else type(error)
                self.connect_error = f"{kind.__name__}: {error}" if is_expected else with_place(error)
                self.session.close()

                # The links' latency may exceed the operations' timeout. That is a result, and no reason not to begin.
                if not self._awaits_response or self._is_served_by(self._connect_patiently):
                    self.connected.set()
                    return True
                if not is_refusal(error, time.monotonic() - attempt_s):
                    refusing_since_s = None
                elif refusing_since_s is None:
                    refusing_since_s = attempt_s
                elif attempt_s - refusing_since_s > REFUSING_S and self._is_served_by(self._connect_to_others):
                    self.refused = describe_error(error)
                    self.connected.set()
                    return True
                time.sleep(_RECONNECT_S)
        return False

    def _probe_client(self, client: Client) -> None:
        """Check that the client serves and supports the workload. The first slot also prepares the workload."""
        client.read("raftmon-connect")
        check_client(self._workload, client)
        self.left_out = leave_out(self._workload, client)
        if self.slot == 0:
            self._hooks.prepare(client)

    def _is_served_by(self, ways_to_connect: Iterable[Callable[[], Client]]) -> bool:
        for connect in ways_to_connect:
            with contextlib.suppress(Exception), contextlib.closing(connect()) as client:
                self._probe_client(client)
                return True
        return False

    def _closed_loop(self) -> None:
        """Start each operation as soon as the previous one has ended, or after the workload's pause."""
        backoff_s = 0.0
        while not self._start_signal.stopped:
            now_ns = time.monotonic_ns()
            if now_ns >= self._start_signal.deadline_ns:
                break

            call = self._plan.next()
            pause_ms = self._hooks.pause_ms(call)
            if pause_ms > 0:
                due_ns = now_ns + round(pause_ms * 1e6)
                if due_ns >= self._start_signal.deadline_ns or not self._start_signal.sleep_until(due_ns):
                    break
                now_ns = time.monotonic_ns()

            # Back off exponentially while the node does not serve.
            if self._execute(call, now_ns, due_ns=None):
                backoff_s = 0.0
            else:
                backoff_s = min(max(FIRST_PAUSE_S, 2 * backoff_s), LAST_PAUSE_S)
                time.sleep(backoff_s)

    def _open_loop(self, arrivals: Iterator[int]) -> None:
        """Start operations at the given times, in ns after the beginning.

        A workload's pause that outlasts such a time postpones all later ones, because it is no backlog of the system.
        """
        origin_ns = self._start_signal.begin_ns

        def take_due_ns() -> int | None:
            after_ns = next(arrivals, None)
            return None if after_ns is None else origin_ns + after_ns

        self._next_due_ns = take_due_ns()
        while (due_ns := self._next_due_ns) is not None:
            call = self._plan.next()
            now_ns = time.monotonic_ns()
            ready_ns = now_ns + round(self._hooks.pause_ms(call) * 1e6)
            postponed_ns = max(0, ready_ns - max(now_ns, due_ns))
            origin_ns += postponed_ns
            self._next_due_ns = due_ns = due_ns + postponed_ns

            start_ns = max(due_ns, ready_ns)
            if start_ns >= self._start_signal.deadline_ns or not self._start_signal.sleep_until(start_ns):
                break
            now_ns = time.monotonic_ns()
            if now_ns >= self._start_signal.deadline_ns:
                break
            self._next_due_ns = take_due_ns()
            self._execute(call, now_ns, due_ns)

    def _execute(self, call: Call, call_ns: int, due_ns: int | None) -> bool:
        """Execute one operation. Return whether the node served it (a cas that found another value counts)."""
        if self._chooser is not None:
            self._choose_node(self._chooser, call_ns)
        result = self.session.perform(call, call_ns, {} if due_ns is None else {"due_ns": due_ns})
        if self._chooser is not None:
            self._chooser.report(self._current_node, call_ns, result.return_ns, has_served=result.served)
            self._was_served = result.served

        counts = self.counts[self._current_node]
        if result.outcome is Outcome.OK:
            counts.ok += 1
            counts.last_ok_ns = result.return_ns
            # At a fixed rate, latency counts from the planned start, so that it includes the client's backlog.
            latency_bucket = bucket(result.return_ns - (call_ns if due_ns is None else due_ns))
            self.buckets[latency_bucket] = self.buckets.get(latency_bucket, 0) + 1
        elif result.outcome is Outcome.FAIL:
            counts.fail += 1
            counts.conflicts += result.served
        else:
            counts.info += 1
        self._plan.observe(result.call, result.outcome, result.seen)
        return result.served

    def _choose_node(self, chooser: NodeChooser, now_ns: int) -> None:
        """Move the session to the node that gets the next call."""
        if self._was_served:
            node = chooser.choose_after_answer(self.node, self._current_node, now_ns)
        else:
            node = chooser.choose_after_failure(self._current_node)
        if node != self._current_node:
            self._current_node = node
            self.session.move(node, self._connect[node])
