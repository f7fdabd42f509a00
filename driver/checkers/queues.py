"""Checks queues: ``enqueue``, ``dequeue`` and ``drain``, in FIFO order or in any.

``Queue(order="fifo")`` is exact in O(n log n) if values are unique and every dequeue ended (``find_overtaken``). Else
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
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import ONLY_IF, Result, Valid
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.linearizability.linearizable import Linearizable, SearchWrapper
from raftmon.driver.checkers.linearizability.models import FifoQueue
from raftmon.driver.checkers.sweep_line import with_highest_before
from raftmon.driver.histories.history import NEVER, History, freeze
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.setup.errors import InputError


def expand_drains(operations: Iterable[Operation]) -> list[Operation]:
    """Replace each drain by dequeues, and each dequeue that failed with an empty queue by one that returned null.

    The dequeues of a drain have their ``place`` in it, and whether their value was marked as ``redelivered``.
    """
    expanded = []
    for operation in operations:
        if operation.f == "drain":
            extra = operation.extra or {}
            marked = extra.get("redelivered")
            redelivered = set(map(freeze, marked)) if isinstance(marked, list) else set()
            taken = operation.value if isinstance(operation.value, list | tuple) and not operation.failed else ()
            for position, value in enumerate(taken):
                fields = {**extra, "place": position, "redelivered": bool(redelivered) and freeze(value) in redelivered}
                expanded.append(replace(operation, f="dequeue", value=value, extra=fields))
        elif operation.f == "dequeue" and operation.failed and _says_empty(operation.error):
            expanded.append(replace(operation, outcome=Outcome.OK, value=None))
        else:
            expanded.append(operation)
    return expanded


def is_partial_drain(drain: Operation) -> bool:
    """Whether a drain says that it ended before the queue was empty. Jepsen's drains are always complete."""
    return not (drain.extra or {}).get("whole", True)


def convert_fetches(history: History) -> History:
    """Return publishes and fetches as enqueues and drains (Jepsen's test of nats). Only an empty fetch is complete."""
    if "fetch" not in history.functions():
        return history
    operations = []
    for operation in history.operations:
        has_list = isinstance(operation.value, list | tuple)
        if operation.f == "fetch" and (has_list or not operation.ok):
            found_empty = not operation.value
            operation = replace(operation, f="drain", extra={**(operation.extra or {}), "whole": found_empty})
        elif operation.f in ("fetch", "publish"):
            operation = replace(operation, f="dequeue" if operation.f == "fetch" else "enqueue")
        operations.append(operation)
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
        findings = Findings()
        enqueued = dequeued = 0
        missing: list[Any] = []
        doubt = None
        for operations in history.by_key().values():
            puts, takes = by_value(expand_drains(operations))
            enqueued += sum(operation.ok for attempts in puts.values() for operation in attempts)
            dequeued += sum(map(len, takes.values()))
            for value, taken in takes.items():
                is_matched = _match_dequeues(taken, puts.get(value, []), findings)
                if is_matched and not any(operation.ok for operation in puts[value]):
                    sentence = f"{taken[0].value!r} came out, and its enqueue was not acknowledged"
                    findings.add("recovered", sentence, [*puts[value], *taken])

            lost = _remaining_values(puts, takes)
            missing += [operation.value for operation in lost]
            why = why_not_drained(operations) if lost else None
            if why:
                doubt = why  # the values may still be inside
                continue
            for operation in lost:
                sentence = f"{operation.value!r} was acknowledged and never came out, although the queue was drained"
                findings.add("lost", sentence, [operation])

        duplicates = findings.counts.get("duplicate", 0)
        return findings.result(
            self.name,
            good=f"{enqueued:,} acknowledged values, and all came out"
            + (f", {duplicates} more than once (--checker drained-queue forbids that)" if duplicates else ""),
            details={"enqueued": enqueued, "dequeued": dequeued, "unaccounted": missing[:100]},
            harmless=("duplicate", "recovered"),
            unknown=doubt and _inside_or_lost(doubt, missing),
        )


_Groups = dict[Any, list[Operation]]


def by_value(operations: Iterable[Operation]) -> tuple[_Groups, _Groups]:
    """Return the enqueues, and the dequeues that returned a value, by value."""
    puts = defaultdict[Any, list[Operation]](list)
    takes = defaultdict[Any, list[Operation]](list)
    for operation in operations:
        if operation.f == "enqueue":
            puts[freeze(operation.value)].append(operation)
        elif operation.f == "dequeue" and operation.ok and operation.value is not None:
            takes[freeze(operation.value)].append(operation)
    return puts, takes


def _remaining_values(puts: _Groups, takes: _Groups) -> list[Operation]:
    """Return the acknowledged enqueues of values that were not dequeued as often."""
    remaining = []
    for value, attempts in puts.items():
        acknowledged = [put for put in attempts if put.ok]
        dequeue_count = len(takes.get(value, ()))
        remaining += acknowledged[dequeue_count:]
    return remaining


def empty_dequeues(operations: Iterable[Operation]) -> list[Operation]:
    """Return the dequeues that found the queue empty."""
    return [
        operation for operation in operations if operation.f == "dequeue" and operation.ok and operation.value is None
    ]


def _inside_or_lost(doubt: str, values: list[Any]) -> str:
    return f"{doubt}, so {len(values):,} values may be inside or lost: {_format_sample(values)}"


def _format_sample(values: list[Any]) -> str:
    return ", ".join(map(repr, values[:5])) + (", …" if len(values) > 5 else "")


def why_not_drained(operations: Iterable[Operation]) -> str | None:
    """Return why missing values may still be inside the queue. None if the queue was completely drained."""
    history = list(operations)
    last_put = max((operation.end_ns for operation in history if operation.f == "enqueue" and operation.ok), default=0)
    takes = [operation for operation in history if operation.f != "enqueue"]
    indefinite = sum(operation.indefinite for operation in takes)
    if indefinite:
        return f"unknown: {indefinite:,} dequeues never ended"

    for operation in takes:
        if operation.f == "drain":
            emptied = operation.ok and not is_partial_drain(operation)
        else:
            emptied = operation.value is None if operation.ok else _says_empty(operation.error)
        if emptied and operation.call_ns > last_put:
            return None
    return "unknown: the queue was not drained after the last enqueue"


ORDERS = ("fifo", "any")


class Pair(NamedTuple):
    """An enqueue and the dequeue of its value, or None while the value is inside."""

    put: Operation
    take: Operation | None

    @property
    def operations(self) -> list[Operation]:
        """The enqueue, and the dequeue if there is one."""
        return [self.put] if self.take is None else [self.put, self.take]


class Queue(SearchWrapper):
    """Checks queues in the given ``order``: ``fifo`` or ``any``. Raises InputError for other values."""

    def __init__(self, order: str = "fifo") -> None:
        if order not in ORDERS:
            raise InputError(f"a queue has no order {order!r} (available: {', '.join(ORDERS)})")
        super().__init__(Linearizable(FifoQueue()))
        self.order = order
        self.name = "fifo-queue" if order == "fifo" else "unordered-queue"

    def check(self, history: History) -> Result:
        """Check the history, with one queue per key."""
        expanded = history.with_operations(expand_drains(history.operations))
        result = self._check_order(expanded)
        if result.valid is not Valid.NO:
            return result
        if self.order == "fifo":
            result.text += " (as a FIFO queue: --checker queue:order=any judges it without regard to the order)"
        self._note_weaker_queues(result, history, expanded)

        open_drains = sum(operation.f == "drain" and operation.indefinite for operation in history.operations)
        if open_drains:
            result.retract(
                f"{open_drains:,} drains never ended, and what they took is unknown. Without them it would be: "
                f"{result.sentence}"
            )
        return result

    def _note_weaker_queues(self, result: Result, history: History, expanded: History) -> None:
        """Note in an invalid result if a queue with weaker promises would be correct.

        ``expanded`` is the history with dequeues in place of drains.
        """
        without_failures = [
            operation for operation in history.operations if operation.f != "dequeue" or not operation.failed
        ]
        anomalies = check_as_bag(self.name, expanded).details["anomalies"].keys()
        lenient_history = history.with_operations(expand_drains(without_failures))
        if len(without_failures) < len(history) and self._check_order(lenient_history).valid is Valid.YES:
            result.details[ONLY_IF] = (
                "dequeues failed as if the queue were empty while values were inside, and a queue whose dequeues may "
                "fail so (Jepsen's total-queue) is otherwise in order: name the checker if that is not allowed "
                "(--checker queue)"
            )
        elif (
            anomalies and anomalies <= {"duplicate", "unexpected"} and TotalQueue().check(history).valid is not Valid.NO
        ):
            result.details[ONLY_IF] = (
                "values came out more than once, or though their enqueue had failed, and a queue that may do so "
                "(--checker total-queue, as Jepsen's) is in order: name the checker if that is not allowed (--checker "
                "queue)"
            )

    def _check_order(self, history: History) -> Result:
        """Check the queue's order. FIFO takes polynomial time if values are unique and every dequeue returned."""
        if self.order == "fifo" and any(map(needs_search, history.by_key().values())):
            return replace(self.search, name=self.name).check(history)

        # First ignore the order. A FIFO queue is valid if that passes, and no value overtook another.
        result = check_as_bag(self.name, history)
        if self.order != "fifo":
            return result
        result.details["model"] = "fifo-queue"
        if result.valid is Valid.NO:
            return result

        findings = Findings()
        for operations in history.by_key().values():
            conflict = find_overtaken(pairs_of(operations))
            if conflict is not None:
                older, newer = conflict
                fate = "is still inside" if older.take is None else "was dequeued after it"
                sentence = f"{newer.put.value!r} was enqueued after {older.put.value!r}, and dequeued while that {fate}"
                findings.add("overtaken", sentence, [*older.operations, *newer.operations], key=newer.put.key)
        good = f"valid: {len(history):,} operations are linearizable as fifo-queue"
        details = result.details
        if findings.counts:  # the empty findings of the bag must not replace these
            details = {name: value for name, value in details.items() if name not in ("anomalies", "examples")}
        return findings.result(self.name, good=good, details=details)


class DrainedQueue(Queue):
    """As ``Queue("any")``, but missing values are *lost* if the queue was drained. Failed dequeues are ignored."""

    def __init__(self) -> None:
        super().__init__("any")
        self.name = "drained-queue"

    def check(self, history: History) -> Result:
        """Check the history, and count the values that the drains did not return."""
        kept = [operation for operation in history.operations if operation.f != "dequeue" or not operation.failed]
        result = super().check(history.with_operations(kept))
        missing = result.details["unaccounted"]
        if result.valid is not Valid.YES or not missing:
            return result
        doubt = why_not_drained(history.operations)
        result.valid = Valid.NO if doubt is None else Valid.UNKNOWN
        lost = f"lost {len(missing):,} acknowledged values that no dequeue or drain brought: {_format_sample(missing)}"
        result.sentence = lost if doubt is None else _inside_or_lost(doubt, missing)
        return result


def find_overtaken(pairs: Sequence[Pair]) -> tuple[Pair, Pair] | None:
    """Return the first pair (in order of enqueue) that overtook another, as (overtaken, overtaking), or None.

    A complete history of unique values is valid for a FIFO queue exactly if it is valid for a bag and no value was
    overtaken. A value is overtaken if its enqueue returned before another's was called, and if it was dequeued after
    the other's dequeue had returned, or never. (Henzinger, Sezgin and Vafeiadis, CONCUR 2013; Bouajjani, Emmi, Enea and
    Hamza, ICALP 2015.)
    """
    acknowledged = [pair for pair in pairs if pair.put.end_ns < NEVER]

    def dequeue_call_ns(pair: Pair) -> int:
        return NEVER if pair.take is None else pair.take.call_ns

    # Of the values that were enqueued before a pair, ``latest`` is the one that is dequeued last.
    for pair, latest in with_highest_before(
        pairs, acknowledged, begin=lambda pair: pair.put.call_ns, end=lambda pair: pair.put.end_ns, rank=dequeue_call_ns
    ):
        if latest is not None and pair.take is not None and pair.take.end_ns < dequeue_call_ns(latest):
            return latest, pair
    return None


def needs_search(operations: Iterable[Operation]) -> bool:
    """Whether a queue's values are not unique, or the outcome of some dequeue is unknown."""
    history = list(operations)
    return has_repeated_values(history) or any(
        operation.f == "dequeue" and operation.indefinite for operation in history
    )


def has_repeated_values(operations: Iterable[Operation], put: str = "enqueue") -> bool:
    """Whether a value may have been enqueued more than once. ``put`` is the name of the enqueue function."""
    values = [freeze(operation.value) for operation in operations if operation.f == put and not operation.failed]
    return len(set(values)) < len(values)


def pairs_of(operations: Iterable[Operation]) -> list[Pair]:
    """Return each enqueue that may have succeeded, with the dequeue of its value."""
    puts, takes = by_value(operations)
    pairs = []
    for value, attempts in puts.items():
        take = takes[value][-1] if value in takes else None
        pairs += [Pair(put, take) for put in attempts if not put.failed]
    return pairs


class Verbs(NamedTuple):
    """How findings speak of a kind of container: the past participles of putting and taking, and the name of a take."""

    was_put: str = "enqueued"
    was_taken: str = "dequeued"
    take: str = "a dequeue"


QUEUE_VERBS = Verbs()


def check_as_bag(name: str, history: History, verbs: Verbs = QUEUE_VERBS) -> Result:
    """Return the verdict regardless of order: each value comes once, after its enqueue, and not from an empty queue."""
    findings = Findings()
    enqueued = dequeued = 0
    unaccounted: list[Any] = []
    doubtful = None
    for operations in history.by_key().values():
        puts, takes = by_value(
            operation for operation in operations if operation.f != "enqueue" or not operation.failed
        )
        enqueued += sum(operation.ok for attempts in puts.values() for operation in attempts)
        dequeued += sum(map(len, takes.values()))
        for value, taken in takes.items():
            _match_dequeues(taken, puts.get(value, []), findings, verbs)

        empties = empty_dequeues(operations)
        if empties and needs_search(operations):
            doubtful = "a dequeue found the queue empty, and values were enqueued twice or dequeues never ended"
        elif empties:
            _check_empty_responses(empties, pairs_of(operations), findings, verbs)
        unaccounted += [operation.value for operation in _remaining_values(puts, takes)]

    return findings.result(
        name,
        good=f"{dequeued:,} of {enqueued:,} acknowledged values were dequeued, each once and none before it was "
        f"enqueued; {len(unaccounted):,} were not seen again",
        details={"enqueued": enqueued, "dequeued": dequeued, "unaccounted": unaccounted[:100]},
        unknown=doubtful,
    )


def _match_dequeues(
    dequeues: list[Operation], enqueues: list[Operation], findings: Findings, verbs: Verbs = QUEUE_VERBS
) -> bool:
    """Whether each dequeue of a value has its own enqueue, called before the dequeue returned. Else add a finding."""
    value = repr(dequeues[0].value)
    ends = sorted(dequeues, key=lambda operation: operation.end_ns)
    begins = sorted(enqueues, key=lambda operation: operation.call_ns)
    early = next(((take, put) for take, put in zip(ends, begins, strict=False) if take.end_ns < put.call_ns), None)
    if not enqueues:
        findings.add("unexpected", f"{value} was {verbs.was_taken}, which no client {verbs.was_put}", dequeues)
    elif early:
        findings.add("too-early", f"{value} was {verbs.was_taken} before it was {verbs.was_put}", early)
    elif len(dequeues) > len(enqueues):
        often = f"more often than it was {verbs.was_put} ({len(dequeues):,} of {len(enqueues):,})"
        findings.add("duplicate", f"{value} was {verbs.was_taken}, {often}", [*enqueues, *dequeues])
    else:
        return True
    return False


class IntervalSet:
    """Disjoint open intervals of time, in order."""

    def __init__(self) -> None:
        self._begins: list[int] = []
        self._ends: list[int] = []

    def after(self, time: int) -> int:
        """Return the first time from ``time`` on that is in no interval."""
        position = bisect_left(self._begins, time) - 1  # the last one that begins before it
        return self._ends[position] if position >= 0 and time < self._ends[position] else time

    def add(self, begin: int, end: int) -> None:
        """Add an interval. Intervals that only touch are not merged, because the time between them is free."""
        # The intervals in first:last overlap the new one, and are replaced by their union with it.
        first = bisect_left(self._begins, begin)
        if first and begin < self._ends[first - 1]:
            first -= 1
        last = bisect_left(self._begins, end)
        if first < last:
            begin = min(begin, self._begins[first])
            end = max(end, self._ends[last - 1])
        self._begins[first:last] = [begin]
        self._ends[first:last] = [end]


def _check_empty_responses(empties: list[Operation], pairs: Iterable[Pair], findings: Findings, verbs: Verbs) -> None:
    """Check that each empty response had a moment without a value certainly inside. Values must be unique."""
    # A value is certainly inside from the return of its enqueue to the call of its dequeue.
    inside = [(put.end_ns, NEVER if take is None else take.call_ns, put) for put, take in pairs]
    blocked = IntervalSet()
    for begin, end, _ in inside:
        if begin < end:
            blocked.add(begin, end)

    for dequeue in empties:
        first_free_ns = blocked.after(dequeue.call_ns)
        if first_free_ns > dequeue.end_ns:
            witness = next(put for begin, end, put in inside if begin < dequeue.call_ns < end)
            sentence = f"{verbs.take} found it empty though {witness.value!r} or what followed was certainly inside"
            findings.add("empty", sentence, [witness, dequeue])
