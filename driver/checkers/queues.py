"""Checks queues: ``enqueue``, ``dequeue`` and ``drain``, in FIFO order or in any.

``Queue(order="fifo")`` is exact in O(n log n) if values are unique and every dequeue ended (``overtaken``). Otherwise
it searches for a linearization. ``Queue(order="any")`` checks an unordered queue (a bag) with unique values exactly, in
O(n log n): every dequeue needs its enqueue before it, no value comes twice, and an empty answer needs a moment in its
interval at which no value was certainly inside. (The intervals are those of Abdulla, Atig, Godbole, Krishna and
Vahanwala, "Efficient linearizability monitoring", PLDI 2025.)

A ``drain`` is a number of dequeues, each somewhere in its interval, as in Jepsen's ``total-queue``: once the queue was
drained, everything that was enqueued has come out. A dequeue that succeeded with null, or failed with the error
``empty``, found the queue empty. Any other failure says nothing about the queue.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from raftmon.driver.checkers.base import ONLY_IF, Result, Valid
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.linearizability.linearizable import AroundSearch, Linearizable
from raftmon.driver.checkers.linearizability.models import FifoQueue
from raftmon.driver.checkers.sweep_line import with_highest_before
from raftmon.driver.histories.history import NEVER, History, freeze
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.setup.errors import InputError


def expand_drains(operations: Iterable[Operation]) -> list[Operation]:
    """Replace each drain by dequeues, and each dequeue that failed with an empty queue by one that returned null.

    The dequeues of a drain have their ``place`` in it, and whether their value was marked as ``redelivered``.
    """
    found = []
    for operation in operations:
        if operation.f == "drain":
            extra = operation.extra or {}
            marked = extra.get("redelivered")
            again = set(map(freeze, marked)) if isinstance(marked, list) else set()
            taken = operation.value if isinstance(operation.value, list | tuple) and not operation.failed else ()
            for place, value in enumerate(taken):
                told = {**extra, "place": place, "redelivered": bool(again) and freeze(value) in again}
                found.append(replace(operation, f="dequeue", value=value, extra=told))
        elif operation.f == "dequeue" and operation.failed and _says_empty(operation.error):
            found.append(replace(operation, outcome=Outcome.OK, value=None))
        else:
            found.append(operation)
    return found


def left_values(drain: Operation) -> bool:
    """Whether a drain says that it ended before the queue was empty. Jepsen's drains are always complete."""
    return not (drain.extra or {}).get("whole", True)


def fetched_in_parts(history: History) -> History:
    """Return publishes and fetches as enqueues and drains (Jepsen's test of nats). Only an empty fetch is complete."""
    if "fetch" not in history.functions():
        return history
    operations = []
    for one in history.operations:
        listed = isinstance(one.value, list | tuple)
        if one.f == "fetch" and (listed or not one.ok):
            one = replace(one, f="drain", extra={**(one.extra or {}), "whole": not one.value})
        elif one.f in ("fetch", "publish"):
            one = replace(one, f="dequeue" if one.f == "fetch" else "enqueue")
        operations.append(one)
    return history.with_operations(operations)


def _says_empty(error: str | None) -> bool:
    return error is not None and error.strip(":'\" ").lower() in ("empty", "exhausted")


class TotalQueue:
    """Checks that all acknowledged values, and no others, were dequeued after a drain (Jepsen's ``total-queue``).

    Harmless: a value was dequeued repeatedly (*duplicate*), or although its enqueue was not acknowledged
    (*recovered*). Not harmless: *lost* (though the queue was drained), *unexpected*, *too-early*.
    """

    name = "total-queue"

    def check(self, history: History) -> Result:
        """Compare the enqueued and dequeued values of each key's queue."""
        found = Findings()
        enqueued = dequeued = 0
        missing: list[Any] = []
        doubt = None
        for operations in history.by_key().values():
            puts, takes = by_value(expand_drains(operations))
            enqueued += sum(one.ok for some in puts.values() for one in some)
            dequeued += sum(map(len, takes.values()))
            for value, taken in takes.items():
                if _matched(taken, puts.get(value, []), found) and not any(one.ok for one in puts[value]):
                    sentence = f"{taken[0].value!r} came out, and its enqueue was not acknowledged"
                    found.add("recovered", sentence, [*puts[value], *taken])
            lost = _left(puts, takes)
            missing += [one.value for one in lost]
            why = drained(operations) if lost else None
            doubt = why or doubt
            for one in () if why else lost:
                found.add("lost", f"{one.value!r} was acknowledged and never came out, though all was taken out", [one])
        again = found.counts.get("duplicate", 0)
        return found.result(
            self.name,
            good=f"{enqueued} acknowledged values, and all came out"
            + (f", {again} more than once (--checker drained-queue forbids that)" if again else ""),
            details={"enqueued": enqueued, "dequeued": dequeued, "unaccounted": missing[:100]},
            harmless=("duplicate", "recovered"),
            unknown=doubt and _inside_or_lost(doubt, missing),
        )


_Groups = dict[Any, list[Operation]]


def by_value(operations: Iterable[Operation]) -> tuple[_Groups, _Groups]:
    """Return the enqueues, and the dequeues that returned a value, by value."""
    puts, takes = defaultdict[Any, list[Operation]](list), defaultdict[Any, list[Operation]](list)
    for one in operations:
        if one.f == "enqueue":
            puts[freeze(one.value)].append(one)
        elif one.f == "dequeue" and one.ok and one.value is not None:
            takes[freeze(one.value)].append(one)
    return puts, takes


def _left(puts: _Groups, takes: _Groups) -> list[Operation]:
    """Return the acknowledged enqueues of values that were not dequeued as often."""
    return [one for value, some in puts.items() for one in [put for put in some if put.ok][len(takes.get(value, ())) :]]


def _inside_or_lost(doubt: str, values: list[Any]) -> str:
    return f"{doubt}, so {len(values)} values may be inside or lost: {_some(values)}"


def _some(values: list[Any]) -> str:
    return ", ".join(map(repr, values[:5])) + (", …" if len(values) > 5 else "")


def drained(operations: Iterable[Operation]) -> str | None:
    """Return why missing values may still be inside the queue. None if the queue was completely drained."""
    listed = list(operations)
    last_put = max((one.end_ns for one in listed if one.f == "enqueue" and one.ok), default=0)
    takes = [one for one in listed if one.f != "enqueue"]
    unended = sum(one.indefinite for one in takes)
    if unended:
        return f"unknown: {unended} dequeues never ended"
    for one in takes:
        if one.f == "drain":
            whole = one.ok and not left_values(one)
        else:
            whole = one.value is None if one.ok else _says_empty(one.error)
        if whole and one.call_ns > last_put:
            return None
    return "unknown: the queue was not drained after the last enqueue"


ORDERS = ("fifo", "any")
Pair = tuple[Operation, Operation | None]
"""An enqueue and the dequeue of its value, or None while the value is inside."""
FUNCTIONS = frozenset(("enqueue", "dequeue", "drain"))


class Queue(AroundSearch):
    """Checks queues in the given ``order``: ``fifo`` or ``any``. Raises InputError for other values."""

    def __init__(self, order: str = "fifo") -> None:
        if order not in ORDERS:
            raise InputError(f"a queue has no order {order!r} (available: {', '.join(ORDERS)})")
        super().__init__(Linearizable(FifoQueue()))
        self.order = order
        self.name = "fifo-queue" if order == "fifo" else "unordered-queue"

    def check(self, history: History) -> Result:
        """Check the history, with one queue per key."""
        shown = history.with_operations(expand_drains(history.operations))
        result = self._ordered(shown)
        if result.valid is not Valid.NO:
            return result
        if self.order == "fifo":
            result.sentence += " (as a FIFO queue: --checker queue:order=any judges it without regard to the order)"
        told = [one for one in history.operations if one.f != "dequeue" or not one.failed]
        wrong = judged_as_bag(self.name, shown).details["anomalies"].keys()
        again = history.with_operations(expand_drains(told))
        if len(told) < len(history) and self._ordered(again).valid is Valid.YES:
            result.details[ONLY_IF] = (
                "dequeues failed as if the queue were empty while values were inside, and a queue whose dequeues may "
                "fail so (Jepsen's total-queue) is otherwise in order: name the checker if that is not allowed "
                "(--checker queue)"
            )
        elif wrong and wrong <= {"duplicate", "unexpected"} and TotalQueue().check(history).valid is not Valid.NO:
            result.details[ONLY_IF] = (
                "values came out more than once, or though their enqueue had failed, and a queue that may do so "
                "(--checker total-queue, as Jepsen's) is in order: name the checker if that is not allowed (--checker "
                "queue)"
            )
        endless = sum(one.f == "drain" and one.indefinite for one in history.operations)
        if endless:
            result.valid = Valid.UNKNOWN
            result.sentence = (
                f"unknown: {endless} drains never ended, and what they took is unknown. Without them it would be: "
                f"{result.sentence}"
            )
        return result

    def _ordered(self, history: History) -> Result:
        """Check the queue's order. FIFO takes polynomial time if values are unique and every dequeue returned."""
        if self.order == "fifo" and any(map(needs_search, history.by_key().values())):
            return replace(self.search, name=self.name).check(history)
        result = judged_as_bag(self.name, history)
        if self.order != "fifo":
            return result
        result.details["model"] = "fifo-queue"
        if result.valid is Valid.NO:
            return result
        found = Findings()
        for operations in history.by_key().values():
            pair = overtaken(pairs_of(operations))
            if pair is not None:
                behind, before = ([one for one in part if one is not None] for part in pair)
                what = "is still inside" if pair[0][1] is None else "was dequeued after it"
                sentence = f"{before[0].value!r} was enqueued after {behind[0].value!r}, and dequeued while that {what}"
                found.add("overtaken", sentence, [*behind, *before], key=before[0].key)
        good = f"valid: {len(history)} operations are linearizable as fifo-queue"
        return found.result(self.name, good=good, details=result.details)


class DrainedQueue(Queue):
    """As ``Queue("any")``, but missing values are *lost* if the queue was drained. Failed dequeues are ignored."""

    def __init__(self) -> None:
        super().__init__("any")
        self.name = "drained-queue"

    def check(self, history: History) -> Result:
        """Check the history, and count the values that the drains did not return."""
        kept = [one for one in history.operations if one.f != "dequeue" or not one.failed]
        result = super().check(history.with_operations(kept))
        missing = result.details["unaccounted"]
        if result.valid is not Valid.YES or not missing:
            return result
        doubt = drained(history.operations)
        result.valid = Valid.NO if doubt is None else Valid.UNKNOWN
        lost = f"lost {len(missing)} acknowledged values that no dequeue or drain brought: {_some(missing)}"
        result.sentence = lost if doubt is None else _inside_or_lost(doubt, missing)
        return result


def overtaken(pairs: Sequence[Pair]) -> tuple[Pair, Pair] | None:
    """Return the first pair (in order of enqueue) that overtook another, as (overtaken, overtaking), or None.

    A complete history of unique values is valid for a FIFO queue exactly if it is valid for a bag and no value was
    overtaken. A value is overtaken if its enqueue returned before another's was called, and if it was dequeued after
    the other's dequeue had returned, or never. (Henzinger, Sezgin and Vafeiadis, CONCUR 2013; Bouajjani, Emmi, Enea and
    Hamza, ICALP 2015.)
    """
    ended = [pair for pair in pairs if pair[0].end_ns < NEVER]

    def taken(pair: Pair) -> int:
        return NEVER if pair[1] is None else pair[1].call_ns

    for pair, latest in with_highest_before(
        pairs, ended, lambda pair: pair[0].call_ns, lambda pair: pair[0].end_ns, taken
    ):
        if latest is not None and pair[1] is not None and pair[1].end_ns < taken(latest):
            return latest, pair
    return None


def needs_search(operations: Iterable[Operation]) -> bool:
    """Whether a queue's values are not unique, or the outcome of some dequeue is unknown."""
    listed = list(operations)
    return has_repeated_values(listed) or any(one.f == "dequeue" and one.indefinite for one in listed)


def has_repeated_values(operations: Iterable[Operation], put: str = "enqueue") -> bool:
    """Whether a value may have been enqueued more than once. ``put`` is the name of the enqueue function."""
    values = [freeze(one.value) for one in operations if one.f == put and not one.failed]
    return len(set(values)) < len(values)


def pairs_of(operations: Iterable[Operation]) -> list[Pair]:
    """Return each enqueue that may have succeeded, with the dequeue of its value."""
    puts, takes = by_value(operations)
    pairs = [(one, takes[value][-1] if value in takes else None) for value, some in puts.items() for one in some]
    return [pair for pair in pairs if not pair[0].failed]


def judged_as_bag(name: str, history: History) -> Result:
    """Return the verdict regardless of order: each value comes once, after its enqueue, and not from an empty queue."""
    found = Findings()
    enqueued = dequeued = 0
    unaccounted: list[Any] = []
    doubtful = None
    for operations in history.by_key().values():
        puts, takes = by_value(one for one in operations if one.f != "enqueue" or not one.failed)
        enqueued += sum(one.ok for some in puts.values() for one in some)
        dequeued += sum(map(len, takes.values()))
        for value, taken in takes.items():
            _matched(taken, puts.get(value, []), found)
        empties = [one for one in operations if one.f == "dequeue" and one.ok and one.value is None]
        if empties and needs_search(operations):
            doubtful = "a dequeue found the queue empty, and values were enqueued twice or dequeues never ended"
        elif empties:
            _empty(empties, pairs_of(operations), found)
        unaccounted += [one.value for one in _left(puts, takes)]
    return found.result(
        name,
        good=f"{dequeued} of {enqueued} acknowledged values were dequeued, each once and none before it was enqueued; "
        f"{len(unaccounted)} were not seen again",
        details={"enqueued": enqueued, "dequeued": dequeued, "unaccounted": unaccounted[:100]},
        unknown=doubtful,
    )


def _matched(taken: list[Operation], put: list[Operation], found: Findings) -> bool:
    """Whether each dequeue of a value has its own enqueue, called before the dequeue returned. Else add a finding."""
    value = repr(taken[0].value)
    ends, begins = sorted(taken, key=lambda one: one.end_ns), sorted(put, key=lambda one: one.call_ns)
    early = next((pair for pair in zip(ends, begins, strict=False) if pair[0].end_ns < pair[1].call_ns), None)
    if not put:
        found.add("unexpected", f"{value} was dequeued, which no client enqueued", taken)
    elif early:
        found.add("too-early", f"{value} was dequeued before it was enqueued", early)
    elif len(taken) > len(put):
        often = f"more often than it was enqueued ({len(taken)} of {len(put)})"
        found.add("duplicate", f"{value} was dequeued, {often}", [*put, *taken])
    else:
        return True
    return False


class Blocked:
    """Disjoint open intervals of time, in order."""

    def __init__(self) -> None:
        self._begins: list[int] = []
        self._ends: list[int] = []

    def after(self, time: int) -> int:
        """Return the first time from ``time`` on that is in no interval."""
        place = bisect_left(self._begins, time) - 1  # the last one that begins before it
        return self._ends[place] if place >= 0 and time < self._ends[place] else time

    def add(self, begin: int, end: int) -> None:
        """Add an interval. Intervals that only touch are not merged, because the time between them is free."""
        first = bisect_left(self._begins, begin)
        if first and begin < self._ends[first - 1]:
            first -= 1
        last = bisect_left(self._begins, end)
        if first < last:
            begin, end = min(begin, self._begins[first]), max(end, self._ends[last - 1])
        self._begins[first:last] = [begin]
        self._ends[first:last] = [end]


def _empty(empties: list[Operation], pairs: Iterable[Pair], found: Findings) -> None:
    """Check that each empty response had a moment without a value certainly inside. Values must be unique."""
    inside = [(put.end_ns, NEVER if take is None else take.call_ns, put) for put, take in pairs]
    blocked = Blocked()
    for begin, end, _ in inside:
        if begin < end:
            blocked.add(begin, end)
    for one in empties:
        if blocked.after(one.call_ns) > one.end_ns:
            full = next(put for begin, end, put in inside if begin < one.call_ns < end)
            sentence = f"a dequeue found it empty though {full.value!r} or what followed was certainly inside"
            found.add("empty", sentence, [full, one])
