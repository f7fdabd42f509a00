"""Reduces an invalid history to a few operations that contradict each other, and explains them in a sentence.

First, the shortest invalid prefix of the history is found. Operations that had not returned by its end count as
indefinite. Then operations are removed, first many at a time and finally one by one, as long as the rest is invalid.
Only operations whose absence cannot make a history invalid are removed: observations, and operations that no other one
noticed (``Model.unnoticed``). The remaining operations therefore prove that the whole history is invalid. They are
*minimal* if the removal of each single one was tried and left a valid rest.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Self

from raftmon.driver.checkers.base import Counterexample, Valid
from raftmon.driver.checkers.formatting import Scale, initial_option, timeline, value_text
from raftmon.driver.checkers.linearizability.model import Model
from raftmon.driver.checkers.linearizability.register_models import CasRegister
from raftmon.driver.checkers.linearizability.search import Limits, search
from raftmon.driver.checkers.zones.observations import CAS, MISMATCH, WRITE, observe
from raftmon.driver.checkers.zones.zones import Conflict, ZoneConflict, find_violations
from raftmon.driver.histories.functions import SWAPPING
from raftmon.driver.histories.history import NEVER, Columns, freeze, is_pair
from raftmon.driver.histories.operation import Operation, Outcome


def on_key(key: Any) -> str:
    """Return ``on key 'k1', ``, or an empty text if there is no key."""
    return "" if key is None else f"on key {value_text(key)}, "


def describe(
    operations: Sequence[Operation], model: Model, scale: Scale, key: Any, beside: Sequence[Operation] = ()
) -> str:
    """Return a sentence on operations that are invalid under ``model``. ``beside`` may have happened too."""
    if isinstance(model, CasRegister):
        columns = Columns.of(sorted((*operations, *beside), key=lambda operation: operation.call_ns))
        seen = observe(columns, model.initial_value)
        wrote = seen.wrote[seen.wrote >= 0].tolist()
        unique = len({*wrote, seen.initial}) == len(wrote) + 1
        violations = find_violations(seen) if unique else []
        if violations:
            return describe_violation(violations[0], columns, scale, key)
    *others, last = sorted(operations, key=lambda operation: operation.call_ns)
    if not others:
        return f"{on_key(key)}{scale.words(last)} is impossible whatever else happened"
    more = f"{len(others) - 5} earlier operations, " if len(others) > 5 else ""
    named = "; ".join(map(scale.words, others[-5:]))
    return f"{on_key(key)}no order explains {scale.words(last)} together with {more}{named}"


def describe_violation(violation: ZoneConflict, columns: Columns, scale: Scale, key: Any) -> str:
    """Return a sentence on a violation that the zones show."""
    operations = [columns.operation(row) for row in violation.rows]
    words = list(map(scale.words, operations))
    first, last = words[0], words[-1]
    match violation.conflict:
        case Conflict.NEVER_WRITTEN:
            text = _never_written(operations[0], scale, columns)
        case Conflict.FUTURE_READ:
            text = f"{first} saw the value of {last}, which began only after that"
        case Conflict.DOUBLE_CAS:
            text = f"{first} and {last} both replaced {value_text(_seen_by(operations[0]))}, which was there once"
        case Conflict.CAS_CYCLE:
            ring = "; ".join(words[:4]) + ("; …" if len(words) > 4 else "")
            text = f"each of these saw what another of them wrote, so that none can be first: {ring}"
        case Conflict.CHAIN_ORDER:
            text = _chain_order(operations, words)
        case Conflict.ZONES:
            text = _zones(operations, words)
        case Conflict.INITIAL:
            text = f"{last} saw what was there at first, though {first} had ended before it began"
    return on_key(key) + text


def _seen_by(operation: Operation, after: int = 0) -> Any:
    """Return the value that the register held at this operation, or because of it (``after`` is 1)."""
    if operation.failed and operation.has_seen:
        return operation.seen
    return operation.value[after] if operation.f in SWAPPING else operation.value


def _never_written(observer: Operation, scale: Scale, columns: Columns) -> str:
    value = _seen_by(observer)
    for row in range(len(columns)):
        candidate = columns.value[row]
        hit = candidate == value or (is_pair(candidate) and candidate[1] == value)
        if hit and columns.outcome[row] == 1:
            operation = columns.operation(row)
            if operation.key == observer.key and operation.f not in ("read", "get", "r"):
                failed = f"{scale.words(operation)}, which certainly failed"
                return f"{scale.words(observer)} saw {value_text(value)}, which only came from {failed}"
    at_first = f" (if registers hold it at first, say so: {initial_option(value)})"
    plain = isinstance(value, int | str) and not isinstance(value, bool)
    return f"{scale.words(observer)} saw {value_text(value)}, which was never written{at_first if plain else ''}"


def _chain_order(operations: list[Operation], words: list[str]) -> str:
    later, earlier = operations
    replaces = later.f in SWAPPING and not later.failed and earlier.f not in SWAPPING
    if replaces and freeze(later.value[0]) == freeze(_seen_by(earlier)):
        return f"{words[1]} was stale: {words[0]}, which replaced that value, had ended before it began"
    order = f"put {value_text(_seen_by(later, 1))} after {value_text(_seen_by(earlier, 1))}"
    return f"{words[0]} ended before {words[1]} began, though the cas between them {order}"


def _zones(operations: list[Operation], words: list[str]) -> str:
    (a1, b2, b1, a2), (first, second, third, fourth) = operations, words
    if b1 == b2 and a1 == a2:
        return f"{first} and {third} each ended before the other began"
    if b1 == b2:
        return f"{fourth} was stale: {third} had ended before it began, and itself began after {first} had ended"
    return (
        f"{first} ended before {second} began, so {value_text(_seen_by(a1, 1))} was there before "
        f"{value_text(_seen_by(b2, 1))}; yet {third} ended before {fourth} began, so it was there after"
    )


EXPLAIN_S = 2.0
_SMALL = 40  # the number of operations in a picture


class Budgeted:
    """Base class of checkers that search, within limits on time and memory, and then shrink a counterexample.

    Subclasses are dataclasses with these fields. None means no limit.
    """

    __slots__ = ()
    timeout_s: float | None
    memory_mb: float | None
    explain_s: float

    def limited(self, timeout_s: float | None, memory_mb: float | None) -> Self:
        """Return a copy with these limits, if they are tighter than its own."""
        times, sizes = (self.timeout_s, timeout_s), (self.memory_mb, memory_mb)
        timeout_s, memory_mb = (min((one for one in pair if one is not None), default=None) for pair in (times, sizes))
        return replace(self, timeout_s=timeout_s, memory_mb=memory_mb)  # type: ignore[type-var]

    def explaining(self, explain_s: float) -> Self:
        """Return a copy that spends at most ``explain_s`` seconds on shrinking a counterexample."""
        return replace(self, explain_s=explain_s)  # type: ignore[type-var]

    def explanation_s(self, limits: Limits) -> float:
        """Return the time for an explanation: a quarter of what remains, unless more than the default was requested."""
        if self.timeout_s is None or self.explain_s > EXPLAIN_S:
            return self.explain_s
        return min(self.explain_s, max(0.05, limits.left_s() / 4))


class _OutOfTime(Exception):
    pass


class _Shrinker:
    """Removes operations as long as the rest is invalid under ``model``."""

    def __init__(self, model: Model, timeout_s: float) -> None:
        self.model = model
        self.deadline = time.perf_counter() + timeout_s
        self.trial_s = timeout_s / 20
        self.smallest: list[Operation] = []
        self.beside: list[Operation] = []  # operations that may have happened too; every search includes them
        self.sure = True  # whether all trials so far were decided

    def wrong(self, operations: Sequence[Operation], *, trial: bool = False) -> bool:
        """Whether there is no linearization. Raises _OutOfTime if the time limit is reached first.

        A *trial* gets only a small part of the time, because a shorter history can need a longer search. An undecided
        trial counts as valid, and the result is then not proved minimal.
        """
        left_s = max(0.0, self.deadline - time.perf_counter())
        found = search(
            [*operations, *self.beside], self.model, Limits(min(left_s, self.trial_s) if trial else left_s, 1000)
        )
        if found.valid is Valid.UNKNOWN:
            if not trial or left_s <= self.trial_s:
                raise _OutOfTime
            self.sure = False
        return found.valid is Valid.NO

    def shortest_beginning(self, operations: list[Operation]) -> list[Operation]:
        ends = sorted({one.return_ns for one in operations if one.return_ns is not None})
        place = bisect_left(ends, True, hi=len(ends) - 1, key=lambda end_ns: self.wrong(_until(operations, end_ns)))
        return _until(operations, ends[place])

    def leave_out(self, operations: list[Operation]) -> list[Operation]:
        """Remove unnecessary operations, in chunks whose size is halved, and return the rest."""
        chunk = max(1, len(operations) // 2)
        while True:
            before, start = len(operations), 0
            while start < len(operations):
                kept = self._without(operations, range(start, min(start + chunk, len(operations))))
                if len(kept) < len(operations) and self.wrong(kept, trial=True):
                    self.smallest = operations = kept
                else:
                    start += chunk
            if chunk == 1 and len(operations) == before:
                return operations
            chunk = max(1, chunk // 2)

    def _without(self, operations: list[Operation], places: range) -> list[Operation]:
        """Return ``operations`` without those at ``places`` that can be removed."""
        everything = [*operations, *self.beside]
        prepared: list[Any] = list(map(self.model.prepare, everything))
        gone = {place for place in places if prepared[place] is None or self.model.observes(prepared[place])}
        for place in (place for place in places if place not in gone):
            rest = [n for n, p in enumerate(prepared) if n != place and n not in gone and p is not None]
            if self.model.unnoticed(prepared[place], [prepared[n] for n in rest]) or (
                isinstance(self.model, CasRegister) and _superseded(everything, prepared, place, rest)
            ):
                gone.add(place)
        return [operation for place, operation in enumerate(operations) if place not in gone]


def _superseded(operations: list[Operation], prepared: list[Any], place: int, rest: list[int]) -> bool:
    """Whether a register's value was certainly written again before any operation saw it.

    That is the case if another operation wrote the same value and began after this one had ended, and if every
    operation that saw the value began after the end of the other one. The value of this operation was then never seen.
    """
    end, wrote = operations[place].end_ns, prepared[place][2]
    if any(prepared[n][0] == MISMATCH for n in rest):
        return False
    looks = (operations[n].call_ns for n in rest if prepared[n][0] != WRITE and prepared[n][1] == wrote)
    first_look = min(looks, default=NEVER)
    again = (operations[n] for n in rest if prepared[n][0] in (WRITE, CAS) and prepared[n][2] == wrote)
    return any(end < one.call_ns and one.end_ns < first_look for one in again)


def _until(operations: Sequence[Operation], end_ns: int) -> list[Operation]:
    """Return the operations as known at ``end_ns``: without later calls, and with later returns as indefinite."""
    known = (one for one in operations if one.call_ns <= end_ns)
    done = ((one, one.return_ns is None or one.return_ns <= end_ns) for one in known)
    return [one if ended else _unanswered(one) for one, ended in done if ended or not one.failed]


def _unanswered(operation: Operation) -> Operation:
    return replace(operation, return_ns=None, outcome=Outcome.INFO)


def _name(operation: Operation) -> tuple[int, int, str, int]:
    return operation.process, operation.call_ns, operation.f, operation.index


def shrink(operations: Sequence[Operation], model: Model, timeout_s: float = EXPLAIN_S) -> tuple[list[Operation], bool]:
    """Return a small invalid part of a partition, and whether it is minimal. It is the smallest found in time."""
    shrinker = _Shrinker(model, timeout_s)
    originals = {_name(one): one for one in operations}
    best, minimal = list(operations), False
    try:
        if not shrinker.wrong(best):
            return best, False
        # the largest step first: it makes every later search short
        best = shrinker.smallest = shrinker.shortest_beginning(best)
        best = shrinker.leave_out(best)
        whole = [originals[_name(one)] for one in best]
        if any(one is not other for one, other in zip(best, whole, strict=True)):
            # Fewer operations may suffice with the responses that came after that prefix. But the operations that
            # waited for these may have seen the effects of others that began until then. So all that may have changed
            # something are kept in ``beside``, as indefinite ones.
            shrinker.beside = may_have_happened(whole, operations, model)
            if shrinker.wrong(whole, trial=True):
                shrinker.sure = True
                best = shrinker.leave_out(whole)
        minimal = shrinker.sure
    except _OutOfTime:
        best = shrinker.smallest or best
    return [originals[_name(one)] for one in best], minimal


def may_have_happened(kept: Sequence[Operation], operations: Sequence[Operation], model: Model) -> list[Operation]:
    """Return all other operations that may have changed something before ``kept`` ended, as indefinite ones."""
    names, found = {_name(one) for one in kept}, []
    for one in _until(operations, max((one.last_ns for one in kept), default=0)):
        prepared = None if _name(one) in names else model.prepare(_unanswered(one))
        if prepared is not None and not model.observes(prepared):
            found.append(_unanswered(one))
    return found


def explain(
    operations: Sequence[Operation], model: Model, scale: Scale, key: Any = None, timeout_s: float = EXPLAIN_S
) -> Counterexample:
    """Return the counterexample for a partition that is invalid under ``model``. Without time, it is not reduced."""
    if timeout_s <= 0:  # only the verdict is needed, and a short search would end before it checked the clock
        last_ns = max((one.return_ns for one in operations if one.return_ns is not None), default=None)
        some = "; ".join(map(scale.words, operations[:3]))
        sentence = f"{on_key(key)}no order explains all of {len(operations)} operations, among them {some}"
        return Counterexample(tuple(operations), sentence, key, last_ns, timeline(operations[:_SMALL], scale))
    small, minimal = shrink(operations, model, timeout_s)
    beside = may_have_happened(small, operations, model)
    small.sort(key=lambda operation: operation.call_ns)
    at_ns = max((operation.call_ns for operation in small), default=None)
    picture = timeline(small[-_SMALL:], scale)
    if len(small) > _SMALL:
        picture = f"(the last {_SMALL} of {len(small)})\n{picture}"
    return Counterexample(tuple(small), describe(small, model, scale, key, beside), key, at_ns, picture, minimal)
