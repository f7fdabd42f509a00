"""Executes schedules on a running cluster, step by step. Each step is processed by all nodes before the next one."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from raftmon.driver.analysis.results.wire import RuleViolation
from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.linearizability.register_models import CasRegister
from raftmon.driver.checkers.linearizability.search import search
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.history import History
from raftmon.driver.search.messages.controlled_network import Asked, ControlledNetwork
from raftmon.driver.search.messages.in_flight import Flight
from raftmon.driver.search.messages.quiescence import Quiet
from raftmon.driver.search.messages.steps import (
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

MOST_STEPS = 200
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
    the broken rule of Raft. ``missed`` counts the steps that were impossible, for example because their message never
    came. ``overtaken`` is whether a message was delivered after a newer one of its channel, and ``copied`` whether one
    was delivered twice.
    """

    steps: list[str] = field(default_factory=list)
    trace: list[str] = field(default_factory=list)
    asked: list[Asked] = field(default_factory=list)
    changes: list[Asked] = field(default_factory=list)
    ends: list[Asked] = field(default_factory=list)
    states: set[str] = field(default_factory=set)
    wrong: str | None = None
    on_wire: bool = False
    missed: int = 0
    overtaken: bool = False
    copied: bool = False
    began_ns: int = 0
    seconds: float = 0.0
    reset_s: float = 0.0

    @property
    def beyond_tcp(self) -> str:
        """Describe what happened to messages that TCP never does within a connection. Empty if nothing did."""
        found = ("messages come twice",) * self.copied
        found += ("messages overtake each other on one connection",) * self.overtaken
        return " and ".join(found)

    def has_delivered(self, name: str) -> bool:
        """Whether a step delivered the message ``name``. A lost message was not delivered."""
        return not {f"{GIVE} {name}", f"{AGAIN} {name}"}.isdisjoint(self.steps)

    @property
    def requests(self) -> tuple[Asked, ...]:
        """Return the operations and the membership changes."""
        return (*self.asked, *self.changes)


@dataclass(slots=True)
class Situation:
    """The messages in flight, whether a client is still waiting for a response, and the schedule so far."""

    flight: Flight
    waiting: bool
    played: ScheduleResult = field(default_factory=ScheduleResult)


class Chooser(Protocol):
    """Chooses the next step of a schedule."""

    def next(self, now: Situation) -> str | None:
        """Return a step (``steps.py``), or None at the end."""


class Recorded:
    """Repeats known steps.

    If ``alike`` and a step's message is missing, the next one of its kind on that link is used. This is needed if steps
    were removed. Without a write, for example, every later entry has another index.
    """

    def __init__(self, steps: Iterable[str], *, alike: bool = False) -> None:
        self._steps: Iterator[str] = iter(steps)
        self._alike = alike

    def next(self, now: Situation) -> str | None:
        step = next(self._steps, None)
        if step is None or not self._alike:
            return step
        verb, _, rest = step.partition(" ")
        if verb in (GIVE, LOSE):
            return f"{verb} {now.flight.like(rest)}"
        return f"{verb} {now.flight.delivered_like(rest)}" if verb == AGAIN else step


class Player:
    """Runs schedules, each on a new key. ``played`` is the current or last schedule.

    With ``local_reads``, only the reads after a schedule must be up to date.
    """

    def __init__(self, network: ControlledNetwork, prefix: str = "s", *, local_reads: bool = False) -> None:
        self._network = network
        self._prefix = prefix
        self._local_reads = local_reads
        self._number = 0
        self.played = ScheduleResult()
        self._quiet = Quiet(on_disk=network.on_disk)
        self._quiet.watch(network.pids())
        network.even()

    def close(self) -> None:
        """Stop watching the processes."""
        self._quiet.close()

    def play(self, chooser: Chooser, most_steps: int = MOST_STEPS) -> ScheduleResult:
        """Run a schedule, make all logs equal again, and check the results. Raises RaftmonError if that fails."""
        played = self.played = ScheduleResult(began_ns=time.monotonic_ns())
        self._number += 1
        key = f"{self._prefix}{self._number}"
        self._quiet.watch()
        self._end_of_last()
        start = self._network.start
        flight = Flight(RelativeNames(start.term, start.index), beats=self._network.beats)
        flight.leaders[start.leader] = start.term
        ends_ns = played.began_ns + round(self._network.lasts_s * 1e9)
        died: list[str] = []
        try:
            while len(played.steps) < most_steps and time.monotonic_ns() < ends_ns:
                waiting = any(not one.ended for one in played.requests)
                step = chooser.next(Situation(flight, waiting, played))
                if step is None:
                    break
                self._take(step, flight, played, key)
        except RaftmonError:
            if not (died := until(self._network.deaths, _DIES_S, _LOOK_S)):
                raise
            played.trace.append(died[0])
        for one in played.requests:
            one.poll()
            one.close()
        died += self._network.deaths()
        ended_ns = time.monotonic_ns()
        died += self._even()
        if died or any(step.startswith(KILL) for step in played.steps):
            self._quiet.watch(self._network.pids())
        played.ends = self._network.ends(key)
        checked = [request for request in played.asked if not (self._local_reads and request.f == "read")]
        broken = (*died, _wrong_history([*checked, *played.ends]), _wrong_ends(played.ends))
        played.wrong = next(filter(None, broken), None)
        now_ns = time.monotonic_ns()
        played.seconds, played.reset_s = (now_ns - played.began_ns) / 1e9, (now_ns - ended_ns) / 1e9
        return played

    def _even(self) -> list[str]:
        """Make all logs equal again. Return a message for each node that a late message has crashed."""
        try:
            self._network.even()
        except RaftmonError:
            if not (died := until(self._network.deaths, _DIES_S, _LOOK_S)):
                raise
            self._network.even()
            return died
        return []

    def _end_of_last(self) -> None:
        """Drop late messages of the last schedule, or deliver them if the channel is a stream."""
        for _ in range(_LATE_ROUNDS):
            start = self._network.start
            late = Flight(RelativeNames(start.term, start.index), beats=self._network.beats)
            if not self._settle(late):
                return
            if self._network.beats:
                for _, message in late.waiting():
                    self._network.give(message)
            elif self._network.start != start:
                self._network.even()
            else:
                return

    def _take(self, step: str, flight: Flight, played: ScheduleResult, key: str) -> None:
        twice = step.startswith(f"{AGAIN} ") and played.has_delivered(step.partition(" ")[2])
        played.steps.append(step)  # before its execution, because the step may crash a node
        if _needs(step) & flight.down or not self._carried_out(step, flight, played, key):
            played.steps.pop()
            played.missed += 1
            return
        played.copied |= twice
        new = self._settle(flight)
        answers = [str(one) for one in played.requests if not one.ended and one.poll()]
        played.states.add(flight.state())
        played.trace.append("; ".join(sorted(new) + answers))

    def _carried_out(self, step: str, flight: Flight, played: ScheduleResult, key: str) -> bool:
        verb, _, rest = step.partition(" ")
        if verb == DO:
            return self._done(rest.split(), played, key)
        if verb == BEAT:
            leader, target = rest.split()
            term = flight.leaders.get(leader)
            if term is not None:
                self._network.beat(leader, term, target)
            return term is not None
        if verb == WAIT:
            time.sleep(WAIT_S)
            return True
        if verb == KILL:
            self._network.kill(rest)
            flight.crashed(rest)
            return True
        if verb == START:
            if rest not in flight.down:
                return False
            self._network.revive(rest)
            flight.started(rest)
            self._quiet.watch(self._network.pids())
            return True
        message = flight.delivered(rest) if verb == AGAIN else flight.take(rest)
        if message is None and verb != AGAIN and self._network.beats:
            message = self._awaited(flight, rest, _BEAT_S if "MsgHeartbeat " in rest else _SETTLED_S)
        if message is None:
            return False
        if verb in (GIVE, AGAIN):
            played.overtaken |= verb == GIVE and flight.is_late(message)
            self._network.give(message)
        else:
            assert verb == LOSE, step
        return True

    def _done(self, words: Sequence[str], played: ScheduleResult, key: str) -> bool:
        what, node, *given = words
        if what == STAND:
            self._network.stand(node)
            return True
        if what in CHANGES:
            change = self._network.change(what, node)
            if change is not None:
                played.changes.append(change)
            return change is not None
        value = 1 + sum(one.f == "write" for one in played.asked) if what == "write" else None
        played.asked.append(self._network.ask(what, node, key, int(given[0]) if given else value))
        return True

    def _awaited(self, flight: Flight, name: str, within_s: float) -> TakenMessage | None:
        """Return a message that a node's own timer or a busy machine has yet to bring, or None."""
        deadline = time.monotonic() + within_s
        while (found := flight.take(name)) is None and (left_s := deadline - time.monotonic()) > 0:
            self._network.wait(left_s)
            flight.add(self._network.new())
        return found

    def _settle(self, flight: Flight) -> list[str]:
        """Wait until all processes sleep and no new message comes. Return the names of the new messages."""
        came: list[str] = []
        now_s = time.monotonic()
        deadline, awake_s = now_s + _SETTLED_S, now_s + self._network.naps_s
        while True:
            self._quiet.reached(deadline - now_s)
            new = flight.add(self._network.new())
            came += new
            now_s = time.monotonic()
            if new:
                awake_s = now_s + self._network.naps_s
            if now_s >= min(awake_s, deadline):
                return came
            self._network.wait(awake_s - now_s)


def held_to_wire(played: ScheduleResult, broken: Callable[[], list[RuleViolation]]) -> ScheduleResult:
    """Return the schedule. If it has no violation yet, add the first rule of Raft that its messages broke."""
    if played.wrong is None:
        played.wrong = next((str(one) for one in broken() if one.time_ns >= played.began_ns), None)
        played.on_wire = played.wrong is not None
    return played


def _needs(step: str) -> set[str]:
    """Return the nodes that must be alive for a step. A message from a node that crashed may still arrive."""
    verb, *words = step.split()
    return set({KILL: words[:1], BEAT: words[:2], START: []}.get(verb, words[1:2]))


def _wrong_history(asked: Sequence[Asked]) -> str | None:
    """Return why these operations on one register, initially empty, are not linearizable. None if they are."""
    operations = [one.operation(number) for number, one in enumerate(asked)]
    if search(operations, CasRegister()).valid is not Valid.NO:
        return None
    return RegisterChecker().check(History(operations)).sentence.removeprefix("invalid: ")


def _wrong_ends(ends: Sequence[Asked]) -> str | None:
    """Return why these last reads, one through each node, cannot all be right. None if they can."""
    if len({one.value for one in ends}) <= 1:
        return None
    found = ", ".join(f"{one.node} {one.value}" for one in ends)
    return f"the nodes hold different values, though everybody has the same log: {found}"
