"""Executes schedules on a running cluster, step by step. Each step is processed by all nodes before the next one."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from raftmon.driver.analysis.anomalies.known_bugs import STALE_READ
from raftmon.driver.analysis.verdict.invariants import RuleViolation
from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.linearizability.register_models import CasRegister
from raftmon.driver.checkers.linearizability.search import search
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.testing.stepping.controlled_network import ControlledNetwork, PendingOperation
from raftmon.driver.testing.stepping.in_flight import InFlightMessages
from raftmon.driver.testing.stepping.quiescence import QuiescenceWatcher
from raftmon.driver.testing.stepping.stepped_cluster import SteppedCluster
from raftmon.driver.testing.stepping.steps import (
    AGAIN,
    BEAT,
    CHANGES,
    DO,
    GIVE,
    KILL,
    LOSE,
    STAND,
    START,
    WAIT,
    RelativeNames,
)
from raftmon.monitor.control.client import TakenMessage
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import until

MAX_STEPS = 200
WAIT_S = 0.55
"""Duration of a step ``wait``. etcd repeats its request for a read after 0.5 s."""

_SETTLED_S = 0.25
_LOOK_S = 0.001
_BEAT_S = 1.5
_DIES_S = 1.0  # a node's connections end before its process
_LATE_ROUNDS = 10  # each round answers the messages of the last one


@dataclass(slots=True)
class ScheduleResult:
    """The result of a schedule. ``trace`` has the new messages and responses after each of ``steps``.

    ``asked`` are the clients' operations, ``changes`` those on members, and ``ends`` the last reads. ``states`` are
    those that the messages showed. ``wrong`` describes an impossible result of clients or stores, or, if ``on_wire``,
    the broken property. ``missed`` counts the steps that were impossible, for example because their message never
    came. ``overtaken`` is whether a message was delivered after a newer one of its channel, and ``copied`` whether one
    was delivered twice.
    """

    steps: list[str] = field(default_factory=list)
    trace: list[str] = field(default_factory=list)
    asked: list[PendingOperation] = field(default_factory=list)
    changes: list[PendingOperation] = field(default_factory=list)
    ends: list[PendingOperation] = field(default_factory=list)
    states: set[str] = field(default_factory=set)
    wrong: str | None = None
    on_wire: bool = False
    anomaly: str = ""
    """The name of the broken property, or STALE_READ. Empty for other failures."""
    missed: int = 0
    overtaken: bool = False
    copied: bool = False
    began_ns: int = 0
    seconds: float = 0.0
    reset_s: float = 0.0

    @property
    def beyond_tcp(self) -> str:
        """Describe what happened to messages that TCP never does within a connection. Empty if nothing did."""
        anomalies = []
        if self.copied:
            anomalies.append("messages come twice")
        if self.overtaken:
            anomalies.append("messages overtake each other on one connection")
        return " and ".join(anomalies)

    def record_violation(self, violation: RuleViolation) -> None:
        """Make a broken property of Raft the schedule's failure."""
        self.wrong = str(violation)
        self.on_wire = True
        self.anomaly = violation.rule

    def has_delivered(self, name: str) -> bool:
        """Whether a step delivered the message ``name``. A lost message was not delivered."""
        return not {f"{GIVE} {name}", f"{AGAIN} {name}"}.isdisjoint(self.steps)

    @property
    def requests(self) -> tuple[PendingOperation, ...]:
        """Return the operations and the membership changes."""
        return (*self.asked, *self.changes)


@dataclass(slots=True)
class Situation:
    """The messages in flight, whether a client is still waiting for a response, and the schedule so far."""

    flight: InFlightMessages
    waiting: bool
    played: ScheduleResult = field(default_factory=ScheduleResult)


class Chooser(Protocol):
    """Chooses the next step of a schedule."""

    def next(self, now: Situation) -> str | None:
        """Return a step (``steps.py``), or None at the end."""


class RecordedSteps:
    """Repeats known steps.

    If ``alike`` and a step's message is missing, the next one of its kind on that link is used. This is needed if steps
    were removed. Without a write, for example, every later entry has another index.
    """

    def __init__(self, steps: Iterable[str], *, alike: bool = False) -> None:
        self._steps: Iterator[str] = iter(steps)
        self._accepts_similar_messages = alike

    def next(self, now: Situation) -> str | None:
        """Return the next recorded step, or None at the end. If allowed, a similar message replaces a missing one."""
        step = next(self._steps, None)
        if step is None or not self._accepts_similar_messages:
            return step

        verb, _, message = step.partition(" ")
        if verb in (GIVE, LOSE):
            return f"{verb} {now.flight.similar_waiting(message)}"
        if verb == AGAIN:
            return f"{verb} {now.flight.similar_delivered(message)}"
        return step


class ScheduleExecutor:
    """Runs schedules, each on a new key. ``played`` is the current or last schedule.

    With ``local_reads``, only the reads after a schedule must be up to date.
    """

    def __init__(self, network: ControlledNetwork, prefix: str = "s", *, local_reads: bool = False) -> None:
        self.nodes = network.nodes
        self._network = network
        self._key_prefix = prefix
        self._local_reads = local_reads
        self._schedule_count = 0
        self.played = ScheduleResult()
        self._cluster = SteppedCluster(network, QuiescenceWatcher(on_disk=network.on_disk), network.pids)
        network.converge()

    def close(self) -> None:
        """Stop watching the processes."""
        self._cluster.close()

    def play(self, chooser: Chooser, most_steps: int = MAX_STEPS) -> ScheduleResult:
        """Run a schedule, make all logs equal again, and check the results. Raises RaftmonError if that fails."""
        result = ScheduleResult(began_ns=time.monotonic_ns())
        self.played = result
        self._schedule_count += 1
        key = (
            f"{self._key_prefix}{self._schedule_count}"  # an unused key makes the schedule independent of earlier ones
        )
        self._cluster.watch_threads()  # the nodes may have new threads
        self._clear_late_messages()

        deaths = self._execute_steps(chooser, most_steps, result, key)
        for request in result.requests:
            request.poll()
            request.close()
        deaths += self._network.deaths()
        steps_ended_ns = time.monotonic_ns()

        deaths += self._converge()
        if deaths or any(step.startswith(KILL) for step in result.steps):
            self._cluster.watch_processes()  # restarted nodes have new processes

        result.ends = self._network.ends(key)  # a final read through each node
        self._check(result, deaths)

        now_ns = time.monotonic_ns()
        result.seconds = (now_ns - result.began_ns) / 1e9
        result.reset_s = (now_ns - steps_ended_ns) / 1e9
        return result

    def _execute_steps(self, chooser: Chooser, most_steps: int, result: ScheduleResult, key: str) -> list[str]:
        """Execute steps until the chooser or the time ends. If a step crashes nodes, return a message for each."""
        start = self._network.start
        flight = InFlightMessages(RelativeNames(start.term, start.index), beats=self._network.beats)
        flight.leaders[start.leader] = start.term

        # Nodes with their own heartbeats have received all messages until now, so their election timers are fresh.
        silent_since_ns = time.monotonic_ns() if self._network.beats else result.began_ns
        deadline_ns = silent_since_ns + round(self._network.lasts_s * 1e9)

        try:
            while len(result.steps) < most_steps and time.monotonic_ns() < deadline_ns:
                client_waits = any(not request.ended for request in result.requests)
                step = chooser.next(Situation(flight, client_waits, result))
                if step is None:
                    break
                self._execute_step(step, flight, result, key)
        except RaftmonError:
            # If a node has crashed, the error is a finding. Its process ends a moment after its connections.
            deaths = until(self._network.deaths, _DIES_S, _LOOK_S)
            if not deaths:
                raise
            result.trace.append(deaths[0])
            return deaths
        return []

    def _check(self, result: ScheduleResult, deaths: Sequence[str]) -> None:
        """Record the schedule's first failure: a crashed node, an impossible history, or differing final reads."""
        if deaths:
            result.wrong = deaths[0]
            return

        # Local reads may be stale, so only the final ones are checked.
        requests = [request for request in result.asked if not (self._local_reads and request.f == "read")]
        history = [*requests, *result.ends]
        result.wrong = _check_history(history)
        if result.wrong is None:
            result.wrong = _check_final_reads(result.ends)
        elif _has_stale_read(history):
            result.anomaly = STALE_READ

    def _converge(self) -> list[str]:
        """Make all logs equal again. Return a message for each node that a late message has crashed."""
        try:
            self._network.converge()
        except RaftmonError:
            deaths = until(self._network.deaths, _DIES_S, _LOOK_S)
            if not deaths:
                raise
            self._network.converge()  # restarts the crashed nodes
            return deaths
        return []

    def _clear_late_messages(self) -> None:
        """Drop late messages of the last schedule, or deliver them if the channel is a stream."""
        for _ in range(_LATE_ROUNDS):
            start = self._network.start
            late = InFlightMessages(RelativeNames(start.term, start.index), beats=self._network.beats)
            late_names = self._cluster.settle(late.add, _SETTLED_S)
            if not late_names:
                return

            if self._network.beats:
                # Such a network takes messages out of TCP streams, in which a gap would block what follows.
                for _, message in late.waiting():
                    self._network.give(message)
            elif self._network.start != start:  # a late proposal has made the leader's log longer
                self._network.converge()
            else:
                return

    def _execute_step(self, step: str, flight: InFlightMessages, result: ScheduleResult, key: str) -> None:
        """Perform a step, and add its consequences to the result. An impossible step is only counted."""
        verb, _, message_name = step.partition(" ")
        is_copy = verb == AGAIN and result.has_delivered(message_name)
        needs_crashed_node = bool(_required_nodes(step) & flight.down)

        result.steps.append(step)  # before its execution, because the step may crash a node
        if needs_crashed_node or not self._perform(step, flight, result, key):
            result.steps.pop()
            result.missed += 1
            return

        result.copied |= is_copy
        new_messages = self._cluster.settle(flight.add, _SETTLED_S)
        responses = [str(request) for request in result.requests if not request.ended and request.poll()]
        result.states.add(flight.state())
        result.trace.append("; ".join(sorted(new_messages) + responses))

    def _perform(self, step: str, flight: InFlightMessages, result: ScheduleResult, key: str) -> bool:
        """Act on the network as a step says. Return False if the step is impossible."""
        verb, _, operand = step.partition(" ")
        if verb == DO:
            return self._begin_operation(operand.split(), result, key)
        if verb == BEAT:
            leader, target = operand.split()
            term = flight.leaders.get(leader)
            if term is not None:
                self._network.beat(leader, term, target)
            return term is not None
        if verb == WAIT:
            time.sleep(WAIT_S)
            return True
        if verb == KILL:
            self._network.kill(operand)
            flight.crashed(operand)
            return True
        if verb == START:
            if operand not in flight.down:
                return False
            self._network.revive(operand)
            flight.started(operand)
            self._cluster.watch_processes()
            return True
        return self._move_message(verb, operand, flight, result)

    def _move_message(self, verb: str, name: str, flight: InFlightMessages, result: ScheduleResult) -> bool:
        """Deliver a message, deliver it again, or lose it. Return False if there is no message of this name."""
        message = flight.delivered(name) if verb == AGAIN else flight.take(name)
        if message is None and verb != AGAIN and self._network.beats:
            # The nodes run on their own timers, so the message may still come.
            timeout_s = _BEAT_S if "MsgHeartbeat " in name else _SETTLED_S
            message = self._await_message(flight, name, timeout_s)
        if message is None:
            return False

        if verb == GIVE and flight.is_late(message):
            result.overtaken = True
        if verb != LOSE:
            self._network.give(message)
        return True

    def _begin_operation(self, words: Sequence[str], result: ScheduleResult, key: str) -> bool:
        """Begin the operation of a step ``do``, such as ``write n1 5``. Return False if it is impossible."""
        operation, node, *arguments = words
        if operation == STAND:
            self._network.stand(node)
            return True
        if operation in CHANGES:
            change = self._network.change(operation, node)
            if change is not None:
                result.changes.append(change)
            return change is not None

        value = None
        if arguments:
            value = int(arguments[0])
        elif operation == "write":
            value = 1 + sum(request.f == "write" for request in result.asked)  # each write has its own value
        result.asked.append(self._network.ask(operation, node, key, value))
        return True

    def _await_message(self, flight: InFlightMessages, name: str, within_s: float) -> TakenMessage | None:
        """Return a message that a node's own timer or a busy machine has yet to bring, or None."""
        deadline = time.monotonic() + within_s
        while (message := flight.take(name)) is None and (left_s := deadline - time.monotonic()) > 0:
            self._network.wait(left_s)
            flight.add(self._network.new())
        return message


def check_wire(played: ScheduleResult, broken: Callable[[], list[RuleViolation]]) -> ScheduleResult:
    """Return the schedule. If it has no violation yet, add the first property of Raft that its messages broke."""
    if played.wrong is None:
        violations = [violation for violation in broken() if violation.time_ns >= played.began_ns]
        if violations:
            played.record_violation(violations[0])
    return played


def _required_nodes(step: str) -> set[str]:
    """Return the nodes that must be alive for a step. A message from a node that crashed may still arrive."""
    verb, *words = step.split()
    if verb == START:
        return set()
    if verb in (KILL, BEAT):
        return set(words)
    return set(words[1:2])  # the node of ``do write n1``, or the target of ``give n1 n2 MsgApp``


def _check_history(requests: Sequence[PendingOperation]) -> str | None:
    """Return why these operations on one register, initially empty, are not linearizable. None if they are."""
    operations = [request.operation(number) for number, request in enumerate(requests)]
    if search(operations, CasRegister()).valid is not Valid.NO:
        return None
    return RegisterChecker().check(History(operations)).text


def _has_stale_read(requests: Sequence[PendingOperation]) -> bool:
    """Whether a read returned a value that was certainly replaced before the read began. None is the initial value."""
    successes = [request for request in requests if request.outcome is Outcome.OK]

    def values_before(request: PendingOperation) -> set[int | None]:
        return {None, *(other.value for other in successes if other.precedes(request))}

    reads = [request for request in successes if request.f == "read"]
    for read in reads:
        # Look for this order: the read's value was seen, then another value was seen, then the read began.
        for newer in successes:
            replaces_value = newer.value not in (None, read.value) and read.value in values_before(newer)
            if replaces_value and newer.precedes(read):
                return True
    return False


def _check_final_reads(reads: Sequence[PendingOperation]) -> str | None:
    """Return why these last reads, one through each node, cannot all be right. None if they can."""
    if len({read.value for read in reads}) <= 1:
        return None
    values = ", ".join(f"{read.node} {read.value}" for read in reads)
    return f"the nodes hold different values, although all have the same log: {values}"
