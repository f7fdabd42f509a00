"""Reduces an invalid history to a few operations that contradict each other, and explains them in a sentence.

First, the shortest invalid prefix of the history is found. Operations that had not returned by its end count as
indefinite. Then operations are removed, first many at a time and finally one by one, as long as the rest is invalid.
Only operations whose absence cannot make a history invalid are removed: observations, and operations that no other one
noticed (``Model.unnoticed``; for a register, see ``sources``). The remaining operations therefore prove that the whole
history is invalid. They are *minimal* if each single one was found to be necessary for that proof.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple, Self

from raftmon.driver.checkers.base import Counterexample, Valid
from raftmon.driver.checkers.formatting import Scale, initial_option, timeline, value_text
from raftmon.driver.checkers.linearizability.model import Model
from raftmon.driver.checkers.linearizability.register_models import CasRegister, Register
from raftmon.driver.checkers.linearizability.search import Limits, search
from raftmon.driver.checkers.linearizability.sources import RegisterSources
from raftmon.driver.checkers.zones.observations import observe
from raftmon.driver.checkers.zones.zones import Conflict, ZoneConflict, find_violations
from raftmon.driver.histories.functions import SWAPPING
from raftmon.driver.histories.history import OUTCOME_FAIL, Columns, freeze, is_pair
from raftmon.driver.histories.operation import Operation, Outcome


def on_key(key: Any) -> str:
    """Return ``on key 'k1', ``, or an empty text if there is no key."""
    return "" if key is None else f"on key {value_text(key)}, "


def _describe(
    operations: Sequence[Operation], model: Model, scale: Scale, key: Any, beside: Sequence[Operation]
) -> tuple[str, str, Operation]:
    """Return a sentence on why ``operations`` are not linearizable, the anomaly's name or "", and its offender.

    A register with unique values gets a specific explanation. Otherwise the operations are only listed. ``beside`` are
    further operations that may have happened.
    """
    if isinstance(model, CasRegister):
        columns = Columns.of(sorted((*operations, *beside), key=lambda operation: operation.call_ns))
        seen = observe(columns, model.initial_value)
        wrote = seen.wrote[seen.wrote >= 0].tolist()
        values = [*wrote, seen.initial]
        are_unique = len(set(values)) == len(values)
        violations = find_violations(seen) if are_unique else []
        if violations:
            first = violations[0]
            sentence = describe_violation(first, columns, scale, key)
            return sentence, name_violation(first, columns), find_offender(first, columns)
    return _list_operations(operations, scale, key), "", max(operations, key=lambda operation: operation.call_ns)


def _list_operations(operations: Sequence[Operation], scale: Scale, key: Any) -> str:
    """Return a sentence that names the last of the operations that no order explains."""
    *others, last = sorted(operations, key=lambda operation: operation.call_ns)
    if not others:
        return f"{on_key(key)}{scale.words(last)} is impossible whatever else happened"
    more = f"{len(others) - 5} earlier operations, " if len(others) > 5 else ""
    named = "; ".join(map(scale.words, others[-5:]))
    return f"{on_key(key)}no order explains {scale.words(last)} together with {more}{named}"


def name_violation(violation: ZoneConflict, columns: Columns) -> str:
    """Return ``double-cas``, ``aborted-read`` or ``stale-read`` if a violation is such an anomaly, otherwise ""."""
    operations = [columns.operation(row) for row in violation.rows]
    if violation.conflict is Conflict.DOUBLE_CAS:
        return "double-cas"
    if violation.conflict is Conflict.NEVER_WRITTEN and _find_failed_write(operations[0], columns) is not None:
        return "aborted-read"
    if violation.conflict is Conflict.CHAIN_ORDER and _replaced_value_of(*operations):
        return "stale-read"
    if violation.conflict is Conflict.ZONES:
        # Two operations on the value a, and between them a single operation on the value b, make a stale read.
        a1, b2, b1, a2 = operations
        return "stale-read" if b1 == b2 and a1 != a2 else ""
    return ""


def find_offender(violation: ZoneConflict, columns: Columns) -> Operation:
    """Return the operation of a violation that saw what it cannot have seen."""
    return columns.operation(violation.rows[0 if violation.conflict is Conflict.FUTURE_READ else -1])


def _replaced_value_of(cas: Operation, observer: Operation) -> bool:
    """Whether ``cas`` is a compare-and-set that replaced the value of a read or write."""
    if cas.f not in SWAPPING or cas.failed or observer.f in SWAPPING:
        return False
    return bool(freeze(cas.value[0]) == freeze(_seen_by(observer)))


def describe_violation(violation: ZoneConflict, columns: Columns, scale: Scale, key: Any) -> str:
    """Return a sentence that explains a contradiction among the operations on one register."""
    operations = [columns.operation(row) for row in violation.rows]
    labels = list(map(scale.words, operations))
    first = labels[0]
    last = labels[-1]
    match violation.conflict:
        case Conflict.CHAIN_ORDER | Conflict.ZONES if name_violation(violation, columns) == "stale-read":
            text = _describe_stale_read(operations[-1], operations[-2], scale)
        case Conflict.NEVER_WRITTEN:
            text = _describe_unwritten_value(operations[0], scale, columns)
        case Conflict.FUTURE_READ:
            text = f"{first} saw the value of {last}, which began only after that"
        case Conflict.DOUBLE_CAS:
            text = (
                f"{first} and {last} both replaced {value_text(_seen_by(operations[0]))}, which was written only once"
            )
        case Conflict.CAS_CYCLE:
            ring = "; ".join(labels[:4]) + ("; …" if len(labels) > 4 else "")
            text = f"each of these saw what another of them wrote, so that none can be first: {ring}"
        case Conflict.CHAIN_ORDER:
            text = _describe_chain_order(operations, labels)
        case Conflict.ZONES:
            text = _describe_zone_conflict(operations, labels)
        case Conflict.INITIAL if operations[-1].f == "read" and operations[-1].node is not None:
            text = _describe_stale_read(operations[-1], operations[0], scale)
        case Conflict.INITIAL:
            text = f"{last} saw the initial value, though {first} had ended before it began"
    return on_key(key) + text


def _seen_by(operation: Operation, *, after: bool = False) -> Any:
    """Return the register's value at this operation. For a cas it is the old one, or with ``after`` the new one."""
    if operation.failed and operation.has_seen:
        return operation.seen
    if operation.f in SWAPPING:
        old, new = operation.value
        return new if after else old
    return operation.value


def _find_failed_write(observer: Operation, columns: Columns) -> Operation | None:
    """Return a write that certainly failed, and whose value an operation has seen. None if there is none."""
    value = _seen_by(observer)
    for row in range(len(columns)):
        candidate = columns.value[row]
        has_value = candidate == value or (is_pair(candidate) and candidate[1] == value)
        if has_value and columns.outcome[row] == OUTCOME_FAIL:
            operation = columns.operation(row)
            if operation.key == observer.key and operation.f not in ("read", "get", "r"):
                return operation
    return None


def _describe_unwritten_value(observer: Operation, scale: Scale, columns: Columns) -> str:
    """Explain a value that no successful write produced: name a failed write of it, or else suggest ``--initial``."""
    value = _seen_by(observer)
    if (write := _find_failed_write(observer, columns)) is not None:
        failed = f"{scale.words(write)}, which certainly failed"
        return f"{scale.words(observer)} saw {value_text(value)}, which only came from {failed}"

    hint = f" (if registers hold it at first, say so: raftmon check {initial_option(value)})"
    fits_in_option = isinstance(value, int | str) and not isinstance(value, bool)
    return f"{scale.words(observer)} saw {value_text(value)}, which was never written{hint if fits_in_option else ''}"


def _describe_stale_read(stale: Operation, newer: Operation, scale: Scale) -> str:
    """Explain an operation that saw a value after ``newer`` had ended, which wrote or saw the value's successor."""
    new_value = _seen_by(newer, after=True)
    successor = "a delete had removed" if new_value is None else f"{value_text(new_value)} had replaced"
    when = scale.earlier(newer, stale)
    if stale.node is None or stale.f != "read":
        return f"{scale.words(stale)} was stale: {successor} that value {when}"
    return f"a read through {stale.node} returned {value_text(stale.value)}, although {successor} it {when}"


def _describe_chain_order(operations: list[Operation], labels: list[str]) -> str:
    """Explain two operations whose order in time contradicts the order that compare-and-sets gave their values."""
    first, second = operations
    first_label, second_label = labels
    order = f"put {value_text(_seen_by(first, after=True))} after {value_text(_seen_by(second, after=True))}"
    return f"{first_label} ended before {second_label} began, though the cas between them {order}"


def _describe_zone_conflict(operations: list[Operation], labels: list[str]) -> str:
    """Explain why each of two values, a and b, must have been in the register before the other.

    The operation a1 ended before b2 began, and b1 ended before a2 began. ``labels`` has their texts, in this order.
    """
    a1, b2, b1, a2 = operations
    first, second, third, fourth = labels
    if b1 == b2 and a1 == a2:
        return f"{first} and {third} each ended before the other began"
    return (
        f"{first} ended before {second} began, so {value_text(_seen_by(a1, after=True))} was there before "
        f"{value_text(_seen_by(b2, after=True))}; yet {third} ended before {fourth} began, so it was there after"
    )


EXPLAIN_S = 2.0
_MAX_DRAWN = 40  # the number of operations in a picture


class SearchingChecker:
    """Base class of checkers that search, within limits on time and memory, and then shrink a counterexample.

    Subclasses are dataclasses with these fields. None means no limit.
    """

    __slots__ = ()
    timeout_s: float | None
    memory_mb: float | None
    explain_s: float

    def limited(self, timeout_s: float | None, memory_mb: float | None) -> Self:
        """Return a copy with these limits, if they are tighter than its own."""
        timeout_s = min((limit for limit in (self.timeout_s, timeout_s) if limit is not None), default=None)
        memory_mb = min((limit for limit in (self.memory_mb, memory_mb) if limit is not None), default=None)
        return replace(self, timeout_s=timeout_s, memory_mb=memory_mb)  # type: ignore[type-var]

    def explaining(self, explain_s: float) -> Self:
        """Return a copy that spends at most ``explain_s`` seconds on shrinking a counterexample."""
        return replace(self, explain_s=explain_s)  # type: ignore[type-var]

    def explanation_s(self, limits: Limits) -> float:
        """Return the seconds to spend on an explanation.

        This is ``explain_s``, capped at a quarter of the remaining time unless you requested more than the default.
        """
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
        self.sources: RegisterSources | None = None
        self.all_decided = True  # whether all trials of the last round were decided

    def use_history(self, history: Sequence[Operation]) -> None:
        """Set the operations of which ``leave_out`` gets a part."""
        if type(self.model) in (CasRegister, Register):  # a user's subclass may behave in any way
            assert isinstance(self.model, CasRegister)
            self.sources = RegisterSources(history, self.model)

    def is_invalid(self, operations: Sequence[Operation], *, trial: bool = False) -> bool:
        """Whether there is no linearization. Raises _OutOfTime if the time limit is reached first.

        A *trial* gets only a small part of the time, because a shorter history can need a longer search. An undecided
        trial counts as valid, and the result is then not proved minimal.
        """
        left_s = max(0.0, self.deadline - time.perf_counter())
        timeout_s = min(left_s, self.trial_s) if trial else left_s
        result = search([*operations, *self.beside], self.model, Limits(timeout_s, memory_mb=1000))
        if result.valid is Valid.UNKNOWN:
            if not trial or left_s <= self.trial_s:
                raise _OutOfTime
            self.all_decided = False
        return result.valid is Valid.NO

    def shortest_invalid_prefix(self, operations: list[Operation]) -> list[Operation]:
        """Return the history as it was known at the first return after which it is invalid, by binary search."""
        ends = sorted({operation.return_ns for operation in operations if operation.return_ns is not None})

        def is_invalid_at(end_ns: int) -> bool:
            return self.is_invalid(_known_at(operations, end_ns))

        # Find the first True. The last prefix is known to be invalid, so it is not tested.
        position = bisect_left(ends, True, hi=len(ends) - 1, key=is_invalid_at)
        return _known_at(operations, ends[position])

    def leave_out(self, operations: list[Operation]) -> list[Operation]:
        """Remove unnecessary operations, in chunks whose size is halved, and return the rest."""
        chunk = max(1, len(operations) // 2)
        while True:
            before = len(operations)
            self.all_decided = True
            start = 0
            while start < len(operations):
                kept = self._without(operations, range(start, min(start + chunk, len(operations))))
                if len(kept) < len(operations) and self.is_invalid(kept, trial=True):
                    self.smallest = operations = kept
                else:
                    start += chunk
            if chunk == 1 and len(operations) == before:
                return operations
            chunk = max(1, chunk // 2)

    def _without(self, operations: list[Operation], positions: range) -> list[Operation]:
        """Return ``operations`` without those at ``positions`` whose absence cannot make a history invalid.

        These are irrelevant operations, reads, and changes that no remaining operation saw. A register loses all of
        them, together with the operations that may have seen them.
        """
        if self.sources is not None:
            return self.sources.keep_closed(operations[: positions.start] + operations[positions.stop :])

        prepared: list[Any] = list(map(self.model.prepare, [*operations, *self.beside]))
        removed = {
            position for position in positions if prepared[position] is None or self.model.observes(prepared[position])
        }
        for position in positions:
            if position in removed:
                continue
            rest = [step for n, step in enumerate(prepared) if n != position and n not in removed and step is not None]
            if self.model.unnoticed(prepared[position], rest):
                removed.add(position)
        return [operation for position, operation in enumerate(operations) if position not in removed]

    def may_have_spare(self, operations: list[Operation]) -> bool:
        """Whether one of two equal changes had to stay untried, although the rest is invalid without it."""
        steps = list(map(self.model.prepare, operations))
        changes = [n for n, step in enumerate(steps) if step is not None and not self.model.observes(step)]
        repeated = (n for n in changes if steps.count(steps[n]) > 1)
        return any(self.is_invalid(operations[:n] + operations[n + 1 :], trial=True) for n in repeated)


class Reduction(NamedTuple):
    """Invalid operations, whether they are proved minimal, and whether more time might remove some."""

    operations: list[Operation]
    is_minimal: bool
    is_unfinished: bool = False

    @property
    def remark(self) -> str:
        """The text to append to the counterexample's sentence, if any."""
        if not self.is_unfinished:
            return ""
        return "; shrinking was not finished (raftmon check --explain goes on until its --timeout)"


def _known_at(operations: Sequence[Operation], end_ns: int) -> list[Operation]:
    """Return the operations as known at ``end_ns``: without later calls, and with later returns as indefinite."""
    known = []
    for operation in operations:
        if operation.call_ns > end_ns:
            continue
        if operation.return_ns is None or operation.return_ns <= end_ns:
            known.append(operation)
        elif not operation.failed:
            known.append(_unanswered(operation))
    return known


def _unanswered(operation: Operation) -> Operation:
    return replace(operation, return_ns=None, outcome=Outcome.INFO)


def _identity(operation: Operation) -> tuple[int, int, str, int]:
    return operation.process, operation.call_ns, operation.f, operation.index


def shrink(operations: Sequence[Operation], model: Model, timeout_s: float = EXPLAIN_S) -> Reduction:
    """Reduce invalid operations to a few that are still invalid, or to the fewest that are found in time."""
    shrinker = _Shrinker(model, timeout_s)
    originals = {_identity(operation): operation for operation in operations}
    best = list(operations)
    minimal = False
    try:
        if not shrinker.is_invalid(best):
            return Reduction(best, False)
        # the largest step first: it makes every later search short
        best = shrinker.smallest = shrinker.shortest_invalid_prefix(best)
        shrinker.use_history(best)
        best = shrinker.leave_out(best)

        # Cutting the history off has removed later responses. With them, even fewer operations may suffice.
        with_responses = [originals[_identity(operation)] for operation in best]
        lost_responses = any(operation is not other for operation, other in zip(best, with_responses, strict=True))
        if lost_responses:
            # These responses may reflect changes that were left out, so the searches allow for those.
            shrinker.use_history(operations)
            if shrinker.sources is None:
                shrinker.beside = may_have_happened(with_responses, operations, model)
            else:
                with_responses = shrinker.sources.keep_closed(with_responses)
            if shrinker.is_invalid(with_responses, trial=True):
                best = shrinker.smallest = shrinker.leave_out(with_responses)
        minimal = shrinker.sources is not None or not shrinker.may_have_spare(best)
    except _OutOfTime:
        best = shrinker.smallest or best
        shrinker.all_decided = False
    kept = [originals[_identity(operation)] for operation in best]
    return Reduction(kept, minimal and shrinker.all_decided, not shrinker.all_decided)


def may_have_happened(kept: Sequence[Operation], operations: Sequence[Operation], model: Model) -> list[Operation]:
    """Return all other operations that may have changed something before ``kept`` ended, as indefinite ones."""
    kept_identities = {_identity(operation) for operation in kept}
    possible = []
    end_ns = max((operation.last_ns for operation in kept), default=0)
    for operation in _known_at(operations, end_ns):
        if _identity(operation) in kept_identities:
            continue
        prepared = model.prepare(_unanswered(operation))
        if prepared is not None and not model.observes(prepared):
            possible.append(_unanswered(operation))
    return possible


def explain(
    operations: Sequence[Operation], model: Model, scale: Scale, key: Any = None, timeout_s: float = EXPLAIN_S
) -> Counterexample:
    """Return the counterexample for a partition that is invalid under ``model``. Without time, it is not reduced."""
    if timeout_s <= 0:  # only the verdict is needed, and a short search would end before it checked the clock
        last_ns = max(
            (operation.return_ns for operation in operations if operation.return_ns is not None), default=None
        )
        sample = "; ".join(map(scale.words, operations[:3]))
        sentence = f"{on_key(key)}no order explains all of {len(operations):,} operations, among them {sample}"
        return Counterexample(tuple(operations), sentence, key, last_ns, timeline(operations[:_MAX_DRAWN], scale))

    reduction = shrink(operations, model, timeout_s)
    witnesses = reduction.operations
    beside = may_have_happened(witnesses, operations, model)
    witnesses.sort(key=lambda operation: operation.call_ns)
    at_ns = max((operation.call_ns for operation in witnesses), default=None)
    picture = timeline(witnesses[-_MAX_DRAWN:], scale)
    if len(witnesses) > _MAX_DRAWN:
        picture = f"(the last {_MAX_DRAWN} of {len(witnesses)})\n{picture}"
    sentence, anomaly, offender = _describe(witnesses, model, scale, key, beside)
    sentence += reduction.remark
    return Counterexample(tuple(witnesses), sentence, key, at_ns, picture, reduction.is_minimal, anomaly, offender)
