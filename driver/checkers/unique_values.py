"""Checks stacks, priority queues and FIFO queues: in polynomial time if values are unique, otherwise by search.

The search also checks FIFO queues with a take that never returned (``fifo_walk.py`` is made for them), priority queues
whose values cannot be compared, and the few stacks and priority queues for which it matters which value such a take
got. Conditions that apply to every container are checked as for a bag (``queues.py``): a value must have been put in,
it comes out once and not too early, and the container is empty if it is found empty. The order of FIFO queues is
checked by ``queues.py``, all others here.

A complete history is valid for a stack if each operation can take effect at a time in its interval, so that the periods
in which values are inside are nested or disjoint. A value whose push and pop overlap can be pushed and popped at one
time, and blocks no other. All others are certainly inside from the push's return to the pop's call: their *core*. If
cores overlap without a gap, one value must lie under all others: it can be pushed before the first core begins, and
popped after the last one ends. Any such value can be chosen. (If a valid order has another one there, moving the chosen
value below it keeps the order valid.) It is removed, and the cores between the remaining gaps are checked in the same
way. The problem is that of Abdulla, Atig, Godbole, Krishna and Vahanwala, "Efficient linearizability monitoring" (PLDI
2025), and of Lee and Mathur, "Efficient decrease-and-conquer linearizability monitoring" (2024), who also remove values
one by one.

If a take of a stack or priority queue never returned, it may have removed a value that was not seen again, or none. A
value that stays inside forever blocks others that came out later. So some values must have been taken, each by a
certain time (``gone_by``). If too few takes had been called by then, the history is wrong. Otherwise it is right if it
is right with the takes distributed in one way. It is wrong if it is wrong even when every such value has its own take,
called as early as the first one.
"""

from __future__ import annotations

import contextlib
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.checkers.linearizability.explain import explain
from raftmon.driver.checkers.linearizability.linearizable import SearchWrapper, scale_of
from raftmon.driver.checkers.linearizability.models import FifoQueue, PriorityQueue, Stack
from raftmon.driver.checkers.queues import (
    IntervalSet,
    Pair,
    Verbs,
    check_as_bag,
    empty_dequeues,
    find_overtaken,
    has_repeated_values,
    pairs_of,
)
from raftmon.driver.histories.history import NEVER, History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.quantities import counted


class Lifetime(NamedTuple):
    """The intervals in which a value can be pushed and popped (NEVER: it stays), and its operations."""

    put_call: int
    put_return: int
    take_call: int
    take_return: int
    pair: Pair


def lifetimes(pairs: Sequence[Pair]) -> list[Lifetime]:
    """Return the intervals of each value that was certainly pushed, or that was popped."""
    values = []
    for pair in pairs:
        put, take = pair
        if take is not None:
            values.append(Lifetime(put.call_ns, put.end_ns, take.call_ns, take.end_ns, pair))
        elif put.end_ns < NEVER:  # otherwise it may never have been pushed
            values.append(Lifetime(put.call_ns, put.end_ns, NEVER, NEVER, pair))
    return values


class IncomparableValues(TypeError):
    """The values of a priority queue have no order, such as numbers among texts."""


def _argsort(values: Sequence[Any], *, reverse: bool = False) -> list[int]:
    try:
        return sorted(range(len(values)), key=values.__getitem__, reverse=reverse)
    except TypeError as error:
        raise IncomparableValues(str(error)) from error


def _time_columns(values: Sequence[Lifetime]) -> NDArray[np.int64]:
    """Return four arrays: the calls and the returns of the puts, and those of the takes."""
    return np.array([value[:4] for value in values], np.int64).reshape(-1, 4).T


def gone_by(values: Sequence[Lifetime], empties: Sequence[Operation], *, ranked: bool = False) -> list[int]:
    """Return a deadline for each value that no take returned: by then, a take without a response must have removed it.

    Such a value blocks the values below it, so it was gone when one of them was taken, or when the container was found
    empty. The deadline is NEVER if neither happened. In a stack, earlier values are below. In a priority queue
    (``ranked``), smaller ones are. Raises IncomparableValues if values cannot be compared.
    """
    put_call, put_return, take_call, take_return = _time_columns(values)
    rank = np.empty(len(values), np.int64)
    if ranked:
        ascending = _argsort([value.pair.put.value for value in values])
        rank[ascending] = np.arange(len(values))

    deadlines = []
    for index, value in enumerate(values):
        if value.take_call != NEVER:
            continue
        is_below = rank < rank[index] if ranked else put_return < put_call[index]
        is_blocked = is_below & (take_call > value.put_return)
        first_take_below = int(take_return[is_blocked].min(initial=NEVER))
        found_empty = [empty.end_ns for empty in empties if empty.call_ns > value.put_return]
        deadlines.append(min([first_take_below, *found_empty]))
    return deadlines


def find_stack_conflict(values: Sequence[Lifetime], spare: Sequence[int] = ()) -> list[Lifetime]:
    """Return values of which one must lie under the others, but none can. Empty if the history is valid.

    ``spare`` are the calls of pops that never returned. Each may have removed a value that was not seen again, or none.

    A value's core is the time in which it is certainly inside: from the return of its push to the call of its pop. In a
    run of overlapping cores, one value must be at the bottom all the time. It is removed, and the rest is checked
    again.
    """
    cores = sorted(
        (value for value in values if value.put_return < value.take_call), key=lambda value: value.put_return
    )
    put_call, begin, end, take_return = _time_columns(cores)
    spares = sorted(spare)
    waiting = [np.arange(len(cores))]
    while waiting:
        group = waiting.pop()
        latest_end = np.maximum.accumulate(end[group])
        gaps = np.flatnonzero(begin[group[1:]] >= latest_end[:-1]) + 1
        runs = np.split(group, gaps)
        waiting += runs[:-1]
        run = runs[-1]
        if len(run) < 2:
            continue  # a value alone is under all others

        # a value that can lie under the others still can after some of them are removed, so all such values go at once
        can_be_bottom = (put_call[run] <= begin[run[0]]) & (take_return[run] >= latest_end[-1])
        remaining = run[~can_be_bottom]
        if len(remaining) == len(run):
            staying = run[end[run] == NEVER]
            if not len(staying) or not spares:
                return [cores[number] for number in run]
            # The first value that stays connects values that were pushed before it and are popped. A pop called before
            # it was inside may have removed it at once. The last such pop is used: earlier ones can remove more values.
            first = staying[0]
            end[first] = spares.pop(max(0, bisect_right(spares, begin[first]) - 1))
            remaining = run[begin[run] < end[run]]
        waiting.append(remaining)
    return []


def find_priority_conflict(
    values: Sequence[tuple[Any, Lifetime]], empties: Sequence[Operation]
) -> list[Lifetime] | Operation | None:
    """Return why the values cannot have been extracted in descending order, or None if they can.

    The reason is a list of the value that was extracted out of order and all larger ones, or it is the operation that
    found the queue empty although a value was inside.

    This is exact, in O(n log n) plus the time of a sorted list. While a value is inside, no smaller value can be
    extracted, and the queue cannot be found empty. So the values are placed in descending order. Each is extracted at
    the first possible time when no larger value is inside (a later time would only delay smaller ones), and inserted as
    late as possible. If there is no such time before its extract returned, the history is wrong. (After Lee and Mathur,
    "Efficient decrease-and-conquer linearizability monitoring", 2024, and Bouajjani, Enea and Wang, CONCUR 2017.)

    ``values`` has each value with its sort key. Raises IncomparableValues if values cannot be compared.
    """
    blocked = IntervalSet()
    ordered = [values[index] for index in _argsort([key for key, _ in values], reverse=True)]
    for position, (_, value) in enumerate(ordered):
        extracted_at = NEVER if value.take_call == NEVER else blocked.after(max(value.take_call, value.put_call))
        if extracted_at > value.take_return:
            return [value, *(larger for _, larger in ordered[:position])]
        if value.put_return < extracted_at:
            blocked.add(value.put_return, extracted_at)

    for empty in empties:
        if blocked.after(empty.call_ns) > empty.end_ns:
            return empty
    return None


GoneBy = Callable[[Sequence[Lifetime], Sequence[Operation]], list[int]]
"""(all values, empty responses) -> the time by which each value never taken must be gone, or NEVER."""


@dataclass(frozen=True, slots=True)
class TakeAssignment:
    """A key's operations with values assigned to the takes that never returned.

    ``likely`` has one distribution of the takes, and ``best_case`` a separate take for every value. If there are too
    few takes, ``shortage_proof`` has the operations that prove it. ``spare`` are the calls of unassigned takes.
    """

    likely: list[Operation]
    best_case: list[Operation]
    shortage_proof: list[Operation]
    spare: tuple[int, ...] = ()


def assign_takes(operations: Sequence[Operation], gone_by: GoneBy, *, sparing: bool = False) -> TakeAssignment:
    """Assign values to the takes of one key that never returned. No value may have been put in twice.

    ``operations`` are enqueues and dequeues. With ``sparing`` only values that must have been taken get a take.
    """
    takes = [operation for operation in operations if operation.f == "dequeue" and operation.indefinite]
    takes.sort(key=lambda operation: operation.call_ns)
    definite = [operation for operation in operations if operation.f != "dequeue" or not operation.indefinite]
    if not takes:
        return TakeAssignment(likely=definite, best_case=definite, shortage_proof=[])

    values = lifetimes(pairs_of(definite))
    untaken = [value for value in values if value.take_call == NEVER]
    empties = empty_dequeues(definite)
    deadlines = gone_by(values, empties)  # by when each of the untaken values must have been removed
    best_case = definite + [_assign_value(takes[0], value) for value in untaken]  # as if the first take got them all

    # Hand out the takes, to the most urgent value first.
    waiting = sorted(zip(deadlines, untaken, strict=True), key=lambda pair: pair[0])
    free = list(takes)
    assigned = []
    for position, (deadline, value) in enumerate(waiting):
        if sparing and deadline == NEVER:
            break
        chosen = _choose_take(free, value.put_return, deadline)
        if chosen is None and deadline < NEVER:
            proof = _prove_shortage(values, waiting[: position + 1], empties, takes)
            return TakeAssignment(likely=definite, best_case=best_case, shortage_proof=proof)
        if chosen is None:
            break
        assigned.append(_assign_value(free.pop(chosen), value))
    spare = tuple(take.call_ns for take in free)
    return TakeAssignment(likely=definite + assigned, best_case=best_case, shortage_proof=[], spare=spare)


def _choose_take(free: Sequence[Operation], put_return: int, deadline: int) -> int | None:
    """Return the last take called before the value was in, or else the first. None if that is after the deadline."""
    position = max(0, bisect_right(free, min(put_return, deadline), key=lambda take: take.call_ns) - 1)
    return position if position < len(free) and free[position].call_ns <= deadline else None


def _assign_value(take: Operation, value: Lifetime) -> Operation:
    return replace(take, value=value.pair.put.value, outcome=Outcome.OK, return_ns=None)


def _prove_shortage(
    values: Sequence[Lifetime],
    late: Sequence[tuple[int, Lifetime]],
    empties: Sequence[Operation],
    takes: Sequence[Operation],
) -> list[Operation]:
    """Return the operations which show that too few takes of unknown outcome were called to remove the ``late`` values.

    ``late`` has each value with its deadline: the return of a take, or of an empty result, that needed it to be gone.
    """
    deadlines = {deadline for deadline, _ in late}
    proof = _operations_of([value for _, value in late] + [value for value in values if value.take_return in deadlines])
    proof += [operation for operation in empties if operation.return_ns in deadlines]
    return proof + [operation for operation in takes if operation.call_ns <= max(deadlines)]


_MAX_EXPLAINED = 60  # the largest number of operations that the search shrinks to a counterexample


def has_polynomial_time(model: type) -> bool:
    """Whether ``UniqueValues`` can check this model in polynomial time."""
    return model in _ORDERS


class UniqueValues(SearchWrapper):
    """Checks that every key is linearizable as ``search.model``: a stack, a priority queue or a FIFO queue.

    ``details``: ``model``, ``operations``, ``keys``, ``decided_by`` (*order*: in polynomial time; *search*: some key
    needed it).
    """

    def check(self, history: History) -> Result:
        """Decide each key in polynomial time if its values are unique, and search for a linearization of the others."""
        order = _ORDERS[type(self.search.model)]
        model = self.search.model.name
        keys = list(history.by_key().values())
        details = {"model": model, "operations": len(history), "keys": len(keys), "decided_by": "order"}

        searched = keys
        if history.meta.initial is None:
            with contextlib.suppress(IncomparableValues):  # the search reports them
                # Takes of unknown outcome are assigned values. None means that the key needs the search.
                assignments = [(operations, order.prepare(operations)) for operations in keys]
                decidable = [
                    (operations, assignment) for operations, assignment in assignments if assignment is not None
                ]
                violation = self._find_violation(history, decidable, order)
                if violation is not None:
                    bag_details, counterexample = violation
                    sentence = f"invalid: {counterexample.sentence}"
                    return Result(Valid.NO, self.name, sentence, bag_details | details, counterexample)
                searched = [
                    operations
                    for operations, assignment in assignments
                    if assignment is None or not self._is_valid(assignment, order)
                ]

        if searched or not keys:
            part = history
            if len(searched) < len(keys):
                part = history.with_operations(operation for operations in searched for operation in operations)
            result = self.search.check(part)
            result.details |= {**details, "decided_by": "search"}
            return result

        sentence = (
            f"valid: {len(history):,} operations on {counted(len(keys), 'key')} are linearizable as {model} "
            "(values are unique: decided by their order)"
        )
        return Result(Valid.YES, self.name, sentence, details)

    def _is_valid(self, assignment: TakeAssignment, order: _Order) -> bool:
        """Whether the history is right if the takes that never returned got the likely values."""
        if assignment.likely is assignment.best_case:
            return True  # every take returned, and the caller has found no violation
        bag = check_as_bag(self.name, History(assignment.likely))
        return bag.valid is Valid.YES and not order.find_conflict(assignment.likely, assignment.spare)

    def _find_violation(
        self, history: History, decidable: Sequence[tuple[list[Operation], TakeAssignment]], order: _Order
    ) -> tuple[dict[str, Any], Counterexample] | None:
        """Return details and a counterexample if the history is wrong even in the best case for its indefinite takes.

        Return None otherwise. The history is first checked without regard to order (as a bag), and then each key's
        order.
        """
        bag = check_as_bag(
            self.name,
            History(operation for _, assignment in decidable for operation in assignment.best_case),
            order.verbs,
        )
        if bag.valid is Valid.NO and bag.counterexample is not None:
            involved = tuple(originals(bag.counterexample.operations, history.operations))
            return bag.details, replace(bag.counterexample, operations=involved)

        for operations, assignment in decidable:
            proof = assignment.shortage_proof or order.find_conflict(assignment.best_case, ())
            if proof:
                proof = proof + [
                    operation for operation in operations if operation.f == order.take and operation.indefinite
                ]
                proof = originals(proof, operations)
                explain_s = self.search.explain_s if len(proof) <= _MAX_EXPLAINED else 0.0
                return {}, explain(proof, self.search.model, scale_of(history), proof[0].key, explain_s)
        return None


def originals(copies: Sequence[Operation], operations: Sequence[Operation]) -> list[Operation]:
    """Return the history's own operations for these copies or parts of them."""
    wanted = {(operation.process, operation.call_ns, operation.index) for operation in copies}
    return [operation for operation in operations if (operation.process, operation.call_ns, operation.index) in wanted]


def _operations_of(values: Sequence[Lifetime]) -> list[Operation]:
    return [operation for value in values for operation in value.pair if operation is not None]


def _find_fifo_violation(operations: Sequence[Operation], _spare: Sequence[int]) -> list[Operation]:
    conflict = find_overtaken(pairs_of(operations)) or ()
    return [operation for pair in conflict for operation in pair.operations]


def _find_priority_violation(operations: Sequence[Operation], _spare: Sequence[int]) -> list[Operation]:
    """Return the operations which show that values were not extracted largest first, or an empty list."""
    values = lifetimes(pairs_of(operations))
    conflict = find_priority_conflict([(value.pair.put.value, value) for value in values], empty_dequeues(operations))
    if conflict is None:
        return []
    if isinstance(conflict, Operation):  # it found the queue empty although a value was inside
        return [conflict, *_operations_of(values)]
    return _operations_of(conflict)


class _Order(NamedTuple):
    """How one kind of container is checked.

    ``put`` and ``take`` are the names of its functions. ``find_conflict`` returns enqueues and dequeues that no order
    explains; its second argument are the calls of takes that never returned and may have taken any value.
    ``gone_by`` is None if takes that never returned are left to the search; ``sparing``: see ``assign_takes``.
    """

    put: str
    take: str
    verbs: Verbs
    find_conflict: Callable[[Sequence[Operation], Sequence[int]], list[Operation]]
    gone_by: GoneBy | None = None
    sparing: bool = False

    def prepare(self, operations: Sequence[Operation]) -> TakeAssignment | None:
        """Rename one key's operations to enqueue and dequeue, and assign values to the takes of unknown outcome.

        Return None if only the search can check them.
        """
        if has_repeated_values(operations, self.put):
            return None

        names = {self.put: "enqueue", self.take: "dequeue"}
        renamed = [
            operation if names[operation.f] == operation.f else replace(operation, f=names[operation.f])
            for operation in operations
            if operation.f in names
        ]
        if all(operation.f == "enqueue" or not operation.indefinite for operation in renamed):
            return TakeAssignment(likely=renamed, best_case=renamed, shortage_proof=[])
        return None if self.gone_by is None else assign_takes(renamed, self.gone_by, sparing=self.sparing)


_ORDERS: dict[type, _Order] = {
    FifoQueue: _Order("enqueue", "dequeue", Verbs(), _find_fifo_violation),
    Stack: _Order(
        "push",
        "pop",
        Verbs("pushed", "popped", "a pop"),
        lambda operations, spare: _operations_of(find_stack_conflict(lifetimes(pairs_of(operations)), spare)),
        gone_by,
        sparing=True,
    ),
    PriorityQueue: _Order(
        "insert",
        "extract-max",
        Verbs("inserted", "extracted", "an extract-max"),
        _find_priority_violation,
        partial(gone_by, ranked=True),
    ),
}
