"""Checks any model at a consistency level below linearizability.

A *view* is an order of updates and of one session's observations (one process is one session), in which every
observation has the model's result. Updates that no operation saw can be left out.

- ``sequential``: one view of all operations, in each process's order (Lamport, 1979). It is not compositional, so all
  keys are checked together.
- ``causal``: one view per session that keeps *happened before*, the closure of process order and reads-from (Ahamad,
  Neiger, Burns, Kohli and Hutto, 1995; for any type Perrin, Mostefaoui and Jard, PPoPP 2016).
- ``pram``: one view per session that keeps each process's order (Lipton and Sandberg, 1988).
- ``monotonic``: the four session guarantees of Terry and others (PDIS 1994) together. Each has its own name:
  ``monotonic-reads`` (later observations come later), ``read-your-writes`` (own updates come before own later
  observations), ``monotonic-writes`` (each process's updates keep their order), ``writes-follow-reads`` (what a process
  saw before an update comes before the update). Without monotonic reads, each observation has its own view.

The search for a view is depth-first, remembers (operations placed, state), and is bounded by Limits. The sources of an
observation are the updates that it certainly saw: the *reads-from* relation, as far as values determine it. They can be
unknown: a value was written twice, a counter shows a sum, or the model is a user's.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import reduce
from operator import or_
from typing import Any, ClassVar, cast

from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.checkers.formatting import timeline
from raftmon.driver.checkers.linearizability.explain import EXPLAIN_S, Budgeted
from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.linearizable import Linearizable, nothing_known, scale_of
from raftmon.driver.checkers.linearizability.model import ILLEGAL, Model
from raftmon.driver.checkers.linearizability.models import FifoQueue, KeyValue, SetModel, Stack
from raftmon.driver.checkers.linearizability.register_models import CasRegister, MultiRegister, Register
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.zones.observations import CAS, DELETE, MISMATCH, READ, WRITE
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation
from raftmon.setup.errors import InputError

LINEARIZABLE = "linearizable"
_GUARANTEES = ("monotonic-reads", "read-your-writes", "monotonic-writes", "writes-follow-reads")
LEVELS = (LINEARIZABLE, "sequential", "causal", "pram", "monotonic", *_GUARANTEES)
"""The levels, the strongest first. The guarantees at the end do not imply each other."""

_ORDERED = {(False, False): "monotonic-reads", (True, False): "read-your-writes", (True, True): "monotonic-writes"}
"""The guarantee that orders two operations of a process, by whether the first and the second are updates."""
_SAME = {"linearizability": LINEARIZABLE, "sequential-consistency": "sequential", "causal-consistency": "causal"}


def consistency_level(name: str) -> str:
    """Return the level's name as in LEVELS. Raises InputError with the available levels."""
    word = name.strip().lower().replace("_", "-")
    word = _SAME.get(word, word)
    if word not in LEVELS:
        raise InputError(f"unknown consistency level {name!r} (available: {', '.join(LEVELS)})")
    return word


def needs_sources(level: str) -> bool:
    """Whether the level's order depends on which update each observation saw."""
    return level in ("causal", "monotonic", "writes-follow-reads")


def has_one_view(level: str) -> bool:
    """Whether a session's observations share a view. Without monotonic reads, each has its own."""
    return level in ("sequential", "causal", "pram", "monotonic", "monotonic-reads")


def edges(
    level: str,
    processes: Sequence[int],
    updates: Sequence[bool],
    certain: Sequence[bool],
    sources: Sequence[Sequence[int]],
) -> list[int]:
    """Return for each operation (numbered in order of call) a bit set of those that must come before it.

    ``updates`` is which operations change something, ``certain`` which certainly happened. Those that may not have
    happened must come before others only if they were seen (``sources``).
    """
    guarantees = set(_GUARANTEES) if level == "monotonic" else {level}
    whole = level in ("sequential", "causal", "pram")
    earlier: dict[int, list[int]] = defaultdict(list)
    before = [0] * len(processes)
    for number, process in enumerate(processes):
        for other in earlier[process]:
            if certain[other] and (whole or _ORDERED.get((updates[other], updates[number])) in guarantees):
                before[number] |= 1 << other
            if "writes-follow-reads" in guarantees and updates[number]:
                before[number] |= sum(1 << source for source in sources[other])
        earlier[process].append(number)
        if needs_sources(level):
            before[number] |= sum(1 << source for source in sources[number])
    return _closed(before) if needs_sources(level) else before


def bits(mask: int) -> Iterator[int]:
    """Yield the numbers in a bit set."""
    while mask:
        low = mask & -mask
        yield low.bit_length() - 1
        mask ^= low


def _closed(before: list[int]) -> list[int]:
    found: list[int] = []
    while found != before:
        found = before
        before = [reduce(or_, (found[number] for number in bits(mask)), mask) for mask in found]
    return found


_Marks = tuple[Collection[Hashable], Collection[Hashable], bool]  # written, seen, whether these are complete


def sources(model: Model, places: Sequence[Hashable], prepared: Sequence[Any]) -> tuple[list[list[int]], bool]:
    """Return the updates that each operation must have seen, by number, and whether all of them are known."""
    marks = [_marks(model, one) for one in prepared]
    known = all(tells for _, _, tells in marks)
    brought: dict[Hashable, list[int]] = defaultdict(list)
    for number, (brings, _, _) in enumerate(marks):
        for mark in brings:
            brought[places[number], mark].append(number)
    found: list[list[int]] = [[] for _ in prepared]
    for number, (_, saw, _) in enumerate(marks):
        for mark in saw:
            writers = [n for n in brought.get((places[number], mark), ()) if n != number]
            if len(writers) == 1 and not _holds_at_first(model, mark):
                found[number].append(writers[0])
            elif writers:
                known = False
    return found, known


def only_sources_matter(model: Model, prepared: Sequence[Any]) -> bool:
    """Whether updates that no read returned can be left out of a view: with registers, and sets that only grow."""
    if isinstance(model, CasRegister):
        return all(kind not in (MISMATCH, DELETE) for kind, _, _ in prepared)
    if isinstance(model, SetModel):
        return all(f in ("add", "read") and there is None for f, _, there in prepared)
    return isinstance(model, MultiRegister)


def _holds_at_first(model: Model, mark: Hashable) -> bool:
    if isinstance(model, CasRegister):
        return bool(mark == model.initial_value)
    if isinstance(model, MultiRegister):
        assert isinstance(mark, tuple)
        return bool(cast(tuple[Any, ...], model.initial())[mark[0]] == mark[1])
    return isinstance(model, KeyValue) and mark == ""


def _marks(model: Model, one: Any) -> _Marks:
    """Return the values that a prepared operation wrote and saw."""
    if isinstance(model, CasRegister):
        kind, saw, wrote = one
        return [wrote] if kind in (WRITE, CAS, DELETE) else [], [saw] if kind in (READ, CAS) else [], True
    if isinstance(model, MultiRegister):
        return one[1], one[0], True
    if not isinstance(model, SetModel | FifoQueue | Stack | KeyValue):
        return (), (), not model.observes(one)
    f, value = one[:2]
    if isinstance(model, SetModel):
        there = one[2]
        wrote, saw = (value,) if f == "add" else (), value if f == "read" else (value,) if there else ()
        return wrote, saw, f == "read" or (f == "add" and there is None)
    looks, known = f in ("get", "taken"), f in ("get", "put", "taken", "empty")
    return () if looks or f in ("take", "empty") else (value,), (value,) if looks else (), known


class _Views:
    """Searches for views of the relevant operations, which are numbered in order of call.

    ``parts`` are their partitions' numbers, and ``before`` those that must come before each of them. ``refused``: an
    update of another session was illegal at least once. A view need not explain the results of other sessions, so its
    lack then proves nothing.
    """

    def __init__(self, operations: Sequence[Operation], model: Model, level: str, limits: Limits) -> None:
        pairs = [(one, prepared) for one in operations if (prepared := model.prepare(one)) is not None]
        self.model, self.limits, self.refused = model, limits, False
        self.operations, self.prepared = [one for one, _ in pairs], [prepared for _, prepared in pairs]
        places = list(map(model.partition, self.operations))
        numbers = {place: number for number, place in enumerate(dict.fromkeys(places))}
        self.parts = [numbers[place] for place in places]
        self.observes = list(map(model.observes, self.prepared))
        self.seen, self.known = sources(model, places, self.prepared)
        self.certain = [not one.indefinite and one.return_ns is not None for one in self.operations]
        updates, processes = [not look for look in self.observes], [one.process for one in self.operations]
        self.before = edges(level, processes, updates, self.certain, self.seen)

    def reached(self, usable: list[int], needed: list[int]) -> list[int]:
        """Return the usable operations on which the needed ones depend, directly or indirectly."""
        allowed, wanted, waiting = set(usable), set(needed), list(needed)
        while waiting:
            number = waiting.pop()
            for other in (*self.seen[number], *bits(self.before[number])):
                if other in allowed and other not in wanted:
                    wanted.add(other)
                    waiting.append(other)
        return sorted(wanted)

    def find(self, usable: Sequence[int], needed: Sequence[int], mine: int) -> tuple[bool, str | None]:
        """Return whether there is a view of usable operations with all needed ones, and why the search was given up.

        ``mine`` are the session's own operations, as a bit set.
        """
        looks = [n for n in usable if self.observes[n]]
        changes = [n for n in usable if not self.observes[n]]
        goal, allowed = sum(1 << number for number in needed), sum(1 << number for number in usable)

        def after(number: int, placed: int, states: tuple[Hashable, ...]) -> Any:
            """Return the partition's state after an operation, ILLEGAL if that cannot come now."""
            if placed >> number & 1 or self.before[number] & allowed & ~placed:
                return ILLEGAL
            state = self.model.step(states[self.parts[number]], self.prepared[number])
            self.refused |= state is ILLEGAL and not mine >> number & 1
            return state

        stack: list[tuple[int, tuple[Hashable, ...]]] = [
            (0, (self.model.initial(),) * (max(self.parts, default=0) + 1))
        ]
        seen: set[tuple[int, tuple[Hashable, ...]]] = set()
        while stack:
            placed, states = stack.pop()
            # an observation that is legal changes nothing, and later operations may wait for it
            while more := [n for n in looks if after(n, placed, states) is not ILLEGAL]:
                placed |= sum(1 << number for number in more)
            if placed & goal == goal:
                return True, None
            if (placed, states) in seen:
                continue
            seen.add((placed, states))
            reason = self.limits.reached(len(seen))
            if reason is not None:
                return False, reason
            # updates that the next needed operation waits for come first
            waiting = next((n for n in needed if not placed >> n & 1), None)
            wanted = 0 if waiting is None else self.before[waiting] | 1 << waiting
            for number in sorted(changes, key=lambda n: not wanted >> n & 1, reverse=True):
                state, part = after(number, placed, states), self.parts[number]
                if state is not ILLEGAL:
                    stack.append((placed | 1 << number, (*states[:part], state, *states[part + 1 :])))
        return False, None


_KEEPS = {
    "sequential": "every process's own order",
    "causal": "what happened before what",
    "pram": "every process's own order",
    "monotonic": "the four session guarantees",
}
_MOST_SHRUNK = 200  # operations; with more, the counterexample contains those that the failed view needed
_SHOWN = 40


@dataclass(slots=True)
class _Judged:
    valid: Valid
    reason: str = ""
    needed: Sequence[Operation] = ()  # the operations without a view, and those on which they depend
    process: int | None = None


@dataclass(frozen=True, slots=True)
class AtLevel(Budgeted):
    """Checks whether the history satisfies ``level`` under ``model``, by searching a view for each session.

    ``details``: ``level``, ``model``, ``sessions``. The verdict is unknown if the search reaches its limits, if it
    matters which update an observation saw and that is unknown, or if the responses to other sessions would have to be
    assumed correct.
    """

    model: Model
    level: str
    name: str
    stops_by_itself: ClassVar[bool] = False
    timeout_s: float | None = None
    memory_mb: float | None = None
    explain_s: float = EXPLAIN_S

    def check(self, history: History) -> Result:
        """Check every session. At the level *sequential*, all sessions are checked together."""
        model, limits = self.model, Limits(self.timeout_s, self.memory_mb)
        if history.meta.initial is not None:
            model = model.starting_at(history.meta.initial)
        operations = sorted(history.operations, key=lambda one: one.call_ns)
        sessions = len({one.process for one in operations})
        details: dict[str, Any] = {"level": self.level, "model": model.name, "sessions": sessions}
        if operations and model.functions and not history.functions() & model.functions:
            return Result(Valid.UNKNOWN, self.name, nothing_known(model, history), details)
        timeout_s = 5.0 if self.timeout_s is None else self.timeout_s / 4
        quick: Linearizable | RegisterChecker = Linearizable(model, timeout_s=timeout_s, explain_s=0.0)
        if type(model) is CasRegister:
            quick = RegisterChecker(timeout_s=timeout_s, explain_s=0.0)
        if quick.check(history).valid is Valid.YES:  # linearizability implies every level, and is fast to check
            sentence = f"valid: {len(operations)} operations are linearizable as {model.name}, so also {self.level}"
            return Result(Valid.YES, self.name, sentence, details)
        judged = _judge(operations, model, self.level, limits)
        if judged.valid is Valid.NO:
            found = self._explain(history, model, operations, judged, self.explanation_s(limits))
            return Result(Valid.NO, self.name, f"not {self.level}: {found.sentence}", details, found)
        if judged.valid is Valid.UNKNOWN:
            return Result(Valid.UNKNOWN, self.name, f"unknown whether {self.level}: {judged.reason}", details)
        sentence = f"valid: {len(operations)} operations of {sessions} sessions are {self.level} as {model.name}"
        return Result(Valid.YES, self.name, sentence, details)

    def _explain(
        self, history: History, model: Model, operations: list[Operation], judged: _Judged, budget_s: float
    ) -> Counterexample:
        small = sorted(judged.needed, key=lambda one: one.call_ns) or operations
        if len(operations) <= _MOST_SHRUNK:
            small = _shrunk(operations, model, self.level, budget_s)
        again = _judge(small, model, self.level, Limits(1.0, 1000))
        process = again.process if again.valid is Valid.NO else judged.process
        scale = scale_of(history)
        whose = "no order" if process is None else f"no order in which process {process} saw the updates"
        names = "; ".join(map(scale.words, small[:6])) + ("; …" if len(small) > 6 else "")
        sentence = f"{whose} keeps {_KEEPS.get(self.level, self.level)} and explains these: {names}"
        picture = timeline(small[-_SHOWN:], scale)
        key = small[0].key if len({repr(one.key) for one in small}) == 1 else None
        return Counterexample(tuple(small), sentence, key, max(one.call_ns for one in small), picture)


@dataclass(frozen=True)
class Causal(AtLevel):
    """Jepsen's ``causal`` test: registers that are initially 0, each used by one process in causal order."""

    model: Model = field(default_factory=Register)
    level: str = "causal"
    name: str = "causal"

    def check(self, history: History) -> Result:
        informative = [one for one in history.operations if one.f != "read" or one.value is not None]
        meta = replace(history.meta, initial=0, initial_known=True)
        return AtLevel.check(self, History(informative, problems=history.problems, meta=meta))


def _judge(operations: Sequence[Operation], model: Model, level: str, limits: Limits) -> _Judged:
    views = _Views(operations, model, level, limits)
    kept, everything = views.operations, range(len(views.operations))
    certain = [n for n in everything if views.certain[n]]
    if level == "sequential":
        found, reason = views.find(everything, certain, -1)
        return _Judged(Valid.UNKNOWN if reason else Valid.YES if found else Valid.NO, reason or "", kept)
    prune = views.known and only_sources_matter(model, views.prepared)
    doubt = ""
    for process in dict.fromkeys(one.process for one in kept):
        own = [n for n in certain if kept[n].process == process]
        mine = sum(1 << n for n in everything if kept[n].process == process)
        for needed in [own] if has_one_view(level) else [[n] for n in own]:
            usable = [n for n in everything if not views.observes[n] or n in needed]
            usable = views.reached(usable, needed) if prune else usable
            views.refused = False
            found, reason = views.find(usable, needed, mine if has_one_view(level) else 1 << needed[0])
            if reason:
                return _Judged(Valid.UNKNOWN, reason)
            if not found and not views.refused:
                return _Judged(Valid.NO, "", [kept[n] for n in usable], process)
            doubt = doubt if found else "it would take what other sessions were answered for granted"
    if not doubt and needs_sources(level) and not views.known:
        doubt = "which update each observation saw is not known (values written twice, or a sum)"
    if doubt and _judge(operations, model, "sequential", limits).valid is not Valid.YES:
        return _Judged(Valid.UNKNOWN, doubt)
    return _Judged(Valid.YES)  # sequential consistency implies every level below


def _shrunk(operations: list[Operation], model: Model, level: str, budget_s: float) -> list[Operation]:
    """Return fewer operations that still violate the level, without any whose absence could cause that."""
    deadline = time.perf_counter() + budget_s
    small = list(operations)
    for one in reversed(operations):
        if time.perf_counter() > deadline:
            break
        rest = [other for other in small if other is not one]
        prepared = model.prepare(one)
        others = [made for other in rest if (made := model.prepare(other)) is not None]
        free = prepared is None or model.observes(prepared) or model.unnoticed(prepared, others)
        if free and _judge(rest, model, level, Limits(budget_s / 20, 1000)).valid is Valid.NO:
            small = rest
    return small
