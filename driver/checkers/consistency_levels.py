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
from typing import Any, ClassVar, cast

from raftmon.driver.checkers.advice import Advice
from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.checkers.formatting import timeline
from raftmon.driver.checkers.linearizability.explain import EXPLAIN_S, SearchingChecker
from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.linearizable import Linearizable, describe_unsupported, scale_of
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

_ORDERING_GUARANTEE = {
    (False, False): "monotonic-reads",
    (True, False): "read-your-writes",
    (True, True): "monotonic-writes",
}
"""The guarantee that orders two operations of a process, by whether the first and the second are updates."""
_ALIASES = {"linearizability": LINEARIZABLE, "sequential-consistency": "sequential", "causal-consistency": "causal"}


def consistency_level(name: str) -> str:
    """Return the level's name as in LEVELS. Raises InputError with the available levels."""
    word = name.strip().lower().replace("_", "-")
    word = _ALIASES.get(word, word)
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
    keeps_process_order = level in ("sequential", "causal", "pram")
    earlier: dict[int, list[int]] = defaultdict(list)  # by process
    before = [0] * len(processes)
    for number, process in enumerate(processes):
        for other in earlier[process]:
            is_ordered = keeps_process_order or _ORDERING_GUARANTEE.get((updates[other], updates[number])) in guarantees
            if certain[other] and is_ordered:
                before[number] |= 1 << other
            if "writes-follow-reads" in guarantees and updates[number]:
                before[number] |= sum(1 << source for source in sources[other])
        earlier[process].append(number)
        if needs_sources(level):
            before[number] |= sum(1 << source for source in sources[number])
    return _transitive_closure(before) if needs_sources(level) else before


def bits(mask: int) -> Iterator[int]:
    """Yield the numbers in a bit set."""
    while mask:
        low = mask & -mask  # only the lowest bit that is set
        yield low.bit_length() - 1
        mask ^= low


def _transitive_closure(before: list[int]) -> list[int]:
    """Return for each operation the bit set of its direct and indirect predecessors."""
    previous: list[int] = []
    while previous != before:
        previous = before
        before = list(previous)
        for number, predecessors in enumerate(previous):
            for predecessor in bits(predecessors):
                before[number] |= previous[predecessor]
    return previous


_Marks = tuple[Collection[Hashable], Collection[Hashable], bool]  # written, seen, whether these are complete


def sources(model: Model, places: Sequence[Hashable], prepared: Sequence[Any]) -> tuple[list[list[int]], bool]:
    """Return the updates that each operation must have seen, by number, and whether all of them are known.

    An operation must have seen an update if it saw a value that only this update wrote. ``places`` has the partition
    (key) of each operation.
    """
    accesses = [_written_and_seen(model, operation) for operation in prepared]
    all_known = all(is_complete for _, _, is_complete in accesses)
    writers_of: dict[Hashable, list[int]] = defaultdict(list)
    for number, (wrote, _, _) in enumerate(accesses):
        for value in wrote:
            writers_of[places[number], value].append(number)

    sources_of: list[list[int]] = [[] for _ in prepared]
    for number, (_, saw, _) in enumerate(accesses):
        for value in saw:
            writers = [n for n in writers_of.get((places[number], value), ()) if n != number]
            if len(writers) == 1 and not _is_initial_value(model, value):
                sources_of[number].append(writers[0])
            elif writers:
                all_known = False
    return sources_of, all_known


def only_sources_matter(model: Model, prepared: Sequence[Any]) -> bool:
    """Whether updates that no read returned can be left out of a view: with registers, and sets that only grow."""
    if isinstance(model, CasRegister):
        return all(kind not in (MISMATCH, DELETE) for kind, _, _ in prepared)
    if isinstance(model, SetModel):
        return all(f in ("add", "read") and there is None for f, _, there in prepared)
    return isinstance(model, MultiRegister)


def _is_initial_value(model: Model, seen: Hashable) -> bool:
    """Whether a value that an operation saw may be the model's initial one, and so need not come from an update."""
    if isinstance(model, CasRegister):
        return bool(seen == model.initial_value)
    if isinstance(model, MultiRegister):
        assert isinstance(seen, tuple)
        register, value = seen
        initial_values = cast(tuple[Any, ...], model.initial())
        return bool(initial_values[register] == value)
    return isinstance(model, KeyValue) and seen == ""


def _written_and_seen(model: Model, prepared: Any) -> _Marks:
    """Return the values that a prepared operation wrote, those that it saw, and whether these lists are complete."""
    if isinstance(model, CasRegister):
        kind, saw, wrote = prepared
        written = [wrote] if kind in (WRITE, CAS, DELETE) else []
        seen = [saw] if kind in (READ, CAS) else []
        return written, seen, True
    if isinstance(model, MultiRegister):
        saw, wrote = prepared
        return wrote, saw, True
    if not isinstance(model, SetModel | FifoQueue | Stack | KeyValue):
        # The values of other models are opaque, so it is unknown what an observation saw.
        return (), (), not model.observes(prepared)

    f, value = prepared[:2]
    if isinstance(model, SetModel):
        was_present = prepared[2]
        if f == "read":
            return (), value, True
        wrote = (value,) if f == "add" else ()
        saw = (value,) if was_present else ()
        return wrote, saw, f == "add" and was_present is None

    # Containers and texts. "taken" is a removal with a known result, and "take" one with an unknown result.
    is_complete = f in ("get", "put", "taken", "empty")
    if f in ("get", "taken"):
        return (), (value,), is_complete
    if f in ("take", "empty"):
        return (), (), is_complete
    return (value,), (), is_complete


class _ViewSearch:
    """Searches for views of the relevant operations, which are numbered in order of call.

    ``parts`` are their partitions' numbers, and ``before`` those that must come before each of them. ``refused``: an
    update of another session was illegal at least once. A view need not explain the results of other sessions, so its
    lack then proves nothing.
    """

    def __init__(self, operations: Sequence[Operation], model: Model, level: str, limits: Limits) -> None:
        """Prepare the operations, and compute which of them must precede which at this consistency level."""
        self.model = model
        self.limits = limits
        self.refused = False

        # The model prepares None for an operation that cannot matter, such as a failed read.
        pairs = [(operation, model.prepare(operation)) for operation in operations]
        self.operations = [operation for operation, prepared in pairs if prepared is not None]
        self.prepared = [prepared for _, prepared in pairs if prepared is not None]
        self.observes = list(map(model.observes, self.prepared))
        self.certain = [not operation.indefinite and operation.return_ns is not None for operation in self.operations]

        partitions = list(map(model.partition, self.operations))
        partition_numbers = {partition: number for number, partition in enumerate(dict.fromkeys(partitions))}
        self.parts = [partition_numbers[partition] for partition in partitions]

        self.reads_from, self.reads_from_is_complete = sources(model, partitions, self.prepared)
        is_update = [not observes for observes in self.observes]
        processes = [operation.process for operation in self.operations]
        self.before = edges(level, processes, is_update, self.certain, self.reads_from)

    def dependencies(self, usable: list[int], needed: list[int]) -> list[int]:
        """Return the usable operations on which the needed ones depend, directly or indirectly."""
        allowed = set(usable)
        wanted = set(needed)
        waiting = list(needed)
        while waiting:
            number = waiting.pop()
            for other in (*self.reads_from[number], *bits(self.before[number])):
                if other in allowed and other not in wanted:
                    wanted.add(other)
                    waiting.append(other)
        return sorted(wanted)

    def find(self, usable: Sequence[int], needed: Sequence[int], mine: int) -> tuple[bool, str | None]:
        """Search depth-first for a view: a legal order of ``usable`` operations that contains all ``needed`` ones.

        Return whether there is one, and why the search was given up, or None. ``mine``, the session's own operations,
        and ``placed``, those in the order so far, are bit sets. ``states`` has one state per partition.
        """
        observations = [n for n in usable if self.observes[n]]
        updates = [n for n in usable if not self.observes[n]]
        goal = sum(1 << number for number in needed)
        allowed = sum(1 << number for number in usable)

        def state_after(number: int, placed: int, states: tuple[Hashable, ...]) -> Any:
            """Return the partition's state after an operation, ILLEGAL if that cannot come now."""
            is_placed = placed >> number & 1
            if is_placed or self.before[number] & allowed & ~placed:  # or a predecessor is missing
                return ILLEGAL
            state = self.model.step(states[self.parts[number]], self.prepared[number])
            if state is ILLEGAL and not mine >> number & 1:
                self.refused = True  # the result of another session's update stood in the way
            return state

        partitions = max(self.parts, default=0) + 1
        initial_states = (self.model.initial(),) * partitions
        stack: list[tuple[int, tuple[Hashable, ...]]] = [(0, initial_states)]
        visited: set[tuple[int, tuple[Hashable, ...]]] = set()
        while stack:
            placed, states = stack.pop()
            # an observation that is legal changes nothing, and later operations may wait for it
            while legal := [n for n in observations if state_after(n, placed, states) is not ILLEGAL]:
                placed |= sum(1 << number for number in legal)
            if placed & goal == goal:
                return True, None

            if (placed, states) in visited:
                continue
            visited.add((placed, states))
            reason = self.limits.reached(len(visited))
            if reason is not None:
                return False, reason

            # updates that the next needed operation waits for come first
            waiting = next((n for n in needed if not placed >> n & 1), None)
            wanted = 0 if waiting is None else self.before[waiting] | 1 << waiting
            for number in sorted(updates, key=lambda n: not wanted >> n & 1, reverse=True):
                state = state_after(number, placed, states)
                part = self.parts[number]
                if state is not ILLEGAL:
                    stack.append((placed | 1 << number, (*states[:part], state, *states[part + 1 :])))
        return False, None


_KEEPS = {
    "sequential": "every process's own order",
    "causal": "what happened before what",
    "pram": "every process's own order",
    "monotonic": "the four session guarantees",
}
_MAX_SHRUNK = 200  # operations; with more, the counterexample contains those that the failed view needed
_MAX_TIMELINE_OPERATIONS = 40


@dataclass(slots=True)
class _LevelVerdict:
    valid: Valid
    reason: str = ""
    needed: Sequence[Operation] = ()  # the operations without a view, and those on which they depend
    process: int | None = None
    reached_limits: bool = False


@dataclass(frozen=True, slots=True)
class AtLevel(SearchingChecker):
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
        model = self.model
        limits = Limits(self.timeout_s, self.memory_mb)
        if history.meta.initial is not None:
            model = model.starting_at(history.meta.initial)
        operations = sorted(history.operations, key=lambda operation: operation.call_ns)
        sessions = len({operation.process for operation in operations})
        details: dict[str, Any] = {"level": self.level, "model": model.name, "sessions": sessions}
        if operations and model.functions and not history.functions() & model.functions:
            return Result(
                Valid.UNKNOWN, self.name, describe_unsupported(model, history), details, advice=[Advice.CHOOSE_CHECKER]
            )

        timeout_s = 5.0 if self.timeout_s is None else self.timeout_s / 4
        quick: Linearizable | RegisterChecker = Linearizable(model, timeout_s=timeout_s, explain_s=0.0)
        if type(model) is CasRegister:
            quick = RegisterChecker(timeout_s=timeout_s, explain_s=0.0)
        if quick.check(history).valid is Valid.YES:  # linearizability implies every level, and is fast to check
            sentence = f"valid: {len(operations):,} operations are linearizable as {model.name}, so also {self.level}"
            return Result(Valid.YES, self.name, sentence, details)

        verdict = _check_level(operations, model, self.level, limits)
        if verdict.valid is Valid.NO:
            counterexample = self._explain(history, model, operations, verdict, self.explanation_s(limits))
            return Result(Valid.NO, self.name, f"not {self.level}: {counterexample.sentence}", details, counterexample)
        if verdict.valid is Valid.UNKNOWN:
            sentence = f"unknown whether {self.level}: {verdict.reason}"
            advice = [Advice.RAISE_LIMITS] if verdict.reached_limits else []
            return Result(Valid.UNKNOWN, self.name, sentence, details, advice=advice)
        sentence = f"valid: {len(operations):,} operations of {sessions} sessions are {self.level} as {model.name}"
        return Result(Valid.YES, self.name, sentence, details)

    def _explain(
        self, history: History, model: Model, operations: list[Operation], verdict: _LevelVerdict, budget_s: float
    ) -> Counterexample:
        """Return a counterexample for a violated level. A small history is first shrunk, for at most ``budget_s``."""
        witnesses = sorted(verdict.needed, key=lambda operation: operation.call_ns) or operations
        if len(operations) <= _MAX_SHRUNK:
            witnesses = _shrink(operations, model, self.level, budget_s)
        # After shrinking, another process may be the one whose reads cannot be explained.
        recheck = _check_level(witnesses, model, self.level, Limits(timeout_s=1.0, memory_mb=1000))
        process = recheck.process if recheck.valid is Valid.NO else verdict.process

        scale = scale_of(history)
        subject = "no order" if process is None else f"no order in which process {process} saw the updates"
        names = "; ".join(map(scale.words, witnesses[:6])) + ("; …" if len(witnesses) > 6 else "")
        sentence = f"{subject} keeps {_KEEPS.get(self.level, self.level)} and explains these: {names}"
        picture = timeline(witnesses[-_MAX_TIMELINE_OPERATIONS:], scale)
        key = witnesses[0].key if len({repr(operation.key) for operation in witnesses}) == 1 else None
        return Counterexample(
            tuple(witnesses), sentence, key, max(operation.call_ns for operation in witnesses), picture
        )


@dataclass(frozen=True)
class Causal(AtLevel):
    """Jepsen's ``causal`` test: registers that are initially 0, each used by one process in causal order."""

    model: Model = field(default_factory=Register)
    level: str = "causal"
    name: str = "causal"

    def check(self, history: History) -> Result:
        """Check the history with registers that start at 0. Reads without a value are left out."""
        informative = [
            operation for operation in history.operations if operation.f != "read" or operation.value is not None
        ]
        meta = replace(history.meta, initial=0, initial_known=True)
        return AtLevel.check(self, History(informative, problems=history.problems, meta=meta))


def _check_level(operations: Sequence[Operation], model: Model, level: str, limits: Limits) -> _LevelVerdict:
    """Decide a consistency level by searching for views: orders of the updates that explain what was observed.

    Sequential consistency needs one view for all processes. Weaker levels need one per process, or per operation.
    """
    views = _ViewSearch(operations, model, level, limits)
    kept = views.operations
    everything = range(len(views.operations))
    certain = [n for n in everything if views.certain[n]]
    if level == "sequential":
        has_view, reason = views.find(everything, certain, mine=-1)  # -1 has all bits set
        if reason:
            return _LevelVerdict(Valid.UNKNOWN, reason, kept, reached_limits=True)
        return _LevelVerdict(Valid.YES if has_view else Valid.NO, "", kept)

    prune = views.reads_from_is_complete and only_sources_matter(model, views.prepared)
    doubt = ""
    for process in dict.fromkeys(operation.process for operation in kept):
        own = [n for n in certain if kept[n].process == process]
        mine = sum(1 << n for n in everything if kept[n].process == process)
        groups = [own] if has_one_view(level) else [[n] for n in own]
        for needed in groups:
            # A view may use every update, but only the observations that it has to explain.
            usable = [n for n in everything if not views.observes[n] or n in needed]
            usable = views.dependencies(usable, needed) if prune else usable
            views.refused = False
            has_view, reason = views.find(usable, needed, mine if has_one_view(level) else 1 << needed[0])
            if reason:
                return _LevelVerdict(Valid.UNKNOWN, reason, reached_limits=True)
            # A missing view proves nothing if the result of another process's update was the obstacle ("refused").
            if not has_view and not views.refused:
                return _LevelVerdict(Valid.NO, "", [kept[n] for n in usable], process)
            if not has_view:
                doubt = "it would take what other sessions were answered for granted"

    if not doubt and needs_sources(level) and not views.reads_from_is_complete:
        doubt = "which update each observation saw is not known (values written twice, or a sum)"
    if doubt and _check_level(operations, model, "sequential", limits).valid is not Valid.YES:
        return _LevelVerdict(Valid.UNKNOWN, doubt)
    return _LevelVerdict(Valid.YES)  # sequential consistency implies every level below


def _shrink(operations: list[Operation], model: Model, level: str, budget_s: float) -> list[Operation]:
    """Drop operations one at a time, the last first, as long as the rest still violates the level.

    Only reads and unseen updates are dropped, because a missing update could itself cause a violation.
    """
    deadline = time.perf_counter() + budget_s
    kept = list(operations)
    for operation in reversed(operations):
        if time.perf_counter() > deadline:
            break
        rest = [other for other in kept if other is not operation]
        prepared = model.prepare(operation)
        others = [step for other in rest if (step := model.prepare(other)) is not None]
        is_removable = prepared is None or model.observes(prepared) or model.unnoticed(prepared, others)
        if is_removable:
            trial_limits = Limits(timeout_s=budget_s / 20, memory_mb=1000)
            if _check_level(rest, model, level, trial_limits).valid is Valid.NO:
                kept = rest
    return kept
