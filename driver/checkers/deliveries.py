"""Checks of message brokers: ``Deliveries`` (no value is lost or invented) and ``DeliveryOrder`` (FIFO).

Both check ``enqueue``, ``dequeue`` and ``drain`` with unique values, in O(n log n). Each key is a queue. The order
is checked once more for each late value that a lost response explains, at most.

- *lost*: an acknowledged value was never delivered, although a complete drain after every enqueue found the queue
  empty. A dequeue of unknown outcome may have taken such a value, so each of them accounts for one missing value.
- *unexpected*, *too-early* (before its enqueue began), *recovered* (harmless: the enqueue's outcome was unknown).
- *duplicate*: a value was delivered twice although at most once was promised (``at_most_once``), or without being
  marked as *redelivered* (harmless) by the broker, unless it does not promise such marks (``unmarked``).
- *order*: b was first delivered before a, although a's enqueue had returned before b's began. An ``unmarked`` a may
  be a redelivery, so each earlier dequeue of unknown outcome accounts for one such value.

Sources: Jepsen's ``total-queue``; AMQP 0-9-1 on ``redelivered`` and on order (4.7, "Message Ordering Guarantees").
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.queues import by_value, expand_drains, is_partial_drain
from raftmon.driver.checkers.sweep_line import with_highest_before
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation


class _Delivery(NamedTuple):
    """The enqueue of a value, and its first delivery."""

    put: Operation
    take: Operation


def _has_flag(operation: Operation, name: str) -> bool:
    return bool((operation.extra or {}).get(name))


class Deliveries:
    """Checks that a broker loses, invents and duplicates no value."""

    name = "deliveries"

    def check(self, history: History) -> Result:
        """Check the history, with one queue per key."""
        findings = Findings()
        totals = {"enqueued": 0, "delivered": 0, "lost": 0, "maybe_taken": 0}
        unknown = None
        for key, operations in history.by_key().items():
            puts, takes = by_value(expand_drains(operations))
            for value, deliveries in takes.items():
                _check_deliveries(key, puts.get(value, []), deliveries, findings)
                totals["delivered"] += len(deliveries)

            acknowledged = {value: attempts[0] for value, attempts in puts.items() if any(put.ok for put in attempts)}
            totals["enqueued"] += len(acknowledged)
            missing = [put for value, put in acknowledged.items() if value not in takes]
            if missing:
                unknown = _check_missing(key, operations, missing, findings, totals) or unknown

        return findings.result(
            self.name,
            good=f"{totals['enqueued']:,} acknowledged values, none lost, none invented; {totals['delivered']:,} "
            f"deliveries, {findings.counts.get('redelivered', 0)} of them redelivered, as promised",
            details=totals,
            harmless=("recovered", "redelivered"),
            unknown=unknown,
        )


def _check_deliveries(key: Any, enqueues: list[Operation], deliveries: list[Operation], findings: Findings) -> None:
    """Compare the deliveries of one value with its enqueues."""
    first = min(deliveries, key=lambda operation: operation.end_ns)
    possible = [operation for operation in enqueues if not operation.failed]
    involved = [*enqueues, *deliveries]
    repeated = f"{first.value!r} was delivered {len(deliveries):,} times"
    if not possible:
        reason = "whose enqueue certainly failed" if enqueues else "which no client enqueued"
        findings.add("unexpected", f"{first.value!r} was delivered, {reason}", involved, key=key)
        return

    if first.end_ns < min(operation.call_ns for operation in possible):
        findings.add("too-early", f"{first.value!r} was delivered before it was enqueued", involved, key=key)
    if all(not operation.ok for operation in possible):
        findings.add("recovered", f"{first.value!r} was enqueued with an unknown outcome, and delivered", involved)

    if len(deliveries) <= len(possible):
        return
    # A repetition is allowed if the broker marks it, or if it never promised such marks ("unmarked").
    claim_to_be_first = [
        take for take in deliveries if not (_has_flag(take, "redelivered") or _has_flag(take, "unmarked"))
    ]
    if any(_has_flag(operation, "at_most_once") for operation in deliveries):
        findings.add("duplicate", f"{repeated}, where at most once was promised", involved, key=key)
    elif len(claim_to_be_first) > len(possible):
        findings.add("duplicate", f"{repeated}, and the broker did not say so", involved, key=key)
    else:
        findings.add("redelivered", f"{repeated}, as promised", involved)


def _check_missing(
    key: Any, operations: list[Operation], missing: list[Operation], findings: Findings, totals: dict[str, int]
) -> str | None:
    """Check acknowledged values that were never delivered. Return the reason if their loss is uncertain."""
    last_ns = max(operation.end_ns for operation in missing)
    takes = [operation for operation in operations if operation.f in ("dequeue", "drain")]
    drains = [
        operation for operation in takes if operation.f == "drain" and operation.ok and operation.call_ns >= last_ns
    ]
    complete_drains = [operation for operation in drains if not is_partial_drain(operation)]
    if not complete_drains:
        return f"{len(missing):,} acknowledged values of {key} were not delivered, and no whole drain came after them"

    if any(_has_flag(operation, "at_most_once") for operation in takes):
        # Nothing is redelivered, so a dequeue whose response was lost may have taken one value, and a drain all.
        has_open_drain = any(operation.indefinite for operation in takes if operation.f == "drain")
        taken = len(missing) if has_open_drain else min(len(missing), sum(operation.indefinite for operation in takes))
        totals["maybe_taken"] += taken
        missing = missing[: len(missing) - taken]

    totals["lost"] += len(missing)
    for operation in missing:
        sentence = f"{operation.value!r} was acknowledged and never delivered; a drain at the end found the queue empty"
        findings.add("lost", sentence, [operation, complete_drains[0]], key=key)
    return None


class DeliveryOrder:
    """Checks that first deliveries follow the order of enqueues. Redelivered values may come at any time."""

    name = "delivery-order"

    def check(self, history: History) -> Result:
        """Check the history, with one queue per key."""
        findings = Findings()
        compared = 0
        for key, operations in history.by_key().items():
            rows = _first_deliveries(operations)
            compared += len(rows)
            for (put, take), (earlier_put, later_take) in _find_unexplained_overtakes(rows, operations):
                sentence = (
                    f"{put.value!r} was delivered before {earlier_put.value!r}, though {earlier_put.value!r} had been "
                    f"acknowledged before {put.value!r} was sent"
                )
                findings.add("order", sentence, [put, earlier_put, take, later_take], key=key)

        good = f"{compared:,} values were delivered in the order in which they were enqueued"
        return findings.result(self.name, good=good, details={"compared": compared})


def _first_deliveries(operations: list[Operation]) -> list[_Delivery]:
    """Return each acknowledged enqueue with the first delivery of its value. Redelivered values are left out."""
    puts, takes = by_value(expand_drains(operations))
    deliveries = []
    for value, attempts in puts.items():
        if value not in takes or any(_has_flag(take, "redelivered") for take in takes[value]):
            continue
        first_take = min(takes[value], key=lambda take: take.end_ns)
        deliveries += [_Delivery(put, first_take) for put in attempts if put.ok]
    return deliveries


def _find_unexplained_overtakes(
    rows: list[_Delivery], operations: list[Operation]
) -> list[tuple[_Delivery, _Delivery]]:
    """Return pairs (early, late) of values that were delivered in the opposite order of their enqueues.

    If the broker does not mark redeliveries, a late value may have been sent in time, in a response that was lost.
    Each lost response excuses one such value. The search is then repeated without the excused values.
    """
    lost_ns = sorted(operation.call_ns for operation in operations if _lost_response(operation))
    suspects = rows
    while True:
        pairs = _find_overtakes(rows, suspects)
        overtaken_ns: dict[int, int] = {}  # when each late value was first overtaken
        for early, late in pairs:
            if _has_flag(late.take, "unmarked"):
                overtaken_ns[id(late)] = min(early.take.end_ns, overtaken_ns.get(id(late), early.take.end_ns))

        explained = set()
        for identity, at_ns in overtaken_ns.items():
            lost_by_then = bisect_right(lost_ns, at_ns)
            if lost_by_then:
                del lost_ns[lost_by_then - 1]  # the latest one, as the others can explain more
                explained.add(identity)
        if not explained:
            return pairs
        suspects = [row for row in suspects if id(row) not in explained]


def _lost_response(operation: Operation) -> bool:
    """Whether the broker may have sent a value that the client did not get. An error may have ended a drain."""
    return operation.f in ("dequeue", "drain") and (operation.indefinite or is_partial_drain(operation))


def _find_overtakes(rows: list[_Delivery], suspects: list[_Delivery]) -> list[tuple[_Delivery, _Delivery]]:
    """Return pairs (row, suspect) in which the row was enqueued after the suspect, but delivered before it."""
    # Of the suspects that were enqueued before a row, only the one that was delivered last needs to be compared.
    swept = with_highest_before(
        rows,
        suspects,
        begin=lambda row: row.put.call_ns,
        end=lambda row: row.put.end_ns,
        rank=lambda row: (row.take.call_ns, _position_in_drain(row.take)),
    )
    return [(row, last) for row, last in swept if last is not None and _delivered_before(row.take, last.take)]


def _delivered_before(take: Operation, other: Operation) -> bool:
    """Whether ``take`` certainly came before ``other``. A drain delivers its values in order, at any time."""
    if (take.process, take.call_ns) == (other.process, other.call_ns):
        return _position_in_drain(take) < _position_in_drain(other)
    return take.end_ns < other.call_ns


def _position_in_drain(taken: Operation) -> int:
    return int((taken.extra or {}).get("place", 0))
