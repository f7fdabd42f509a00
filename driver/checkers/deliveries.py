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
from typing import Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.queues import by_value, expand_drains, left_values
from raftmon.driver.checkers.sweep_line import with_highest_before
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation

_Row = tuple[Operation, Operation]  # the enqueue of a value, and its first delivery


def _told(operation: Operation, name: str) -> bool:
    return bool((operation.extra or {}).get(name))


class Deliveries:
    """Checks that a broker loses, invents and duplicates no value."""

    name = "deliveries"

    def check(self, history: History) -> Result:
        """Check the history, with one queue per key."""
        found = Findings()
        totals = {"enqueued": 0, "delivered": 0, "lost": 0, "maybe_taken": 0}
        unknown = None
        for key, operations in history.by_key().items():
            puts, takes = by_value(expand_drains(operations))
            for value, given in takes.items():
                _delivered(key, puts.get(value, []), given, found)
                totals["delivered"] += len(given)
            acknowledged = {value: some[0] for value, some in puts.items() if any(one.ok for one in some)}
            totals["enqueued"] += len(acknowledged)
            missing = [one for value, one in acknowledged.items() if value not in takes]
            if missing:
                unknown = _missing(key, operations, missing, found, totals) or unknown
        return found.result(
            self.name,
            good=f"{totals['enqueued']} acknowledged values, none lost, none invented; {totals['delivered']} "
            f"deliveries, {found.counts.get('redelivered', 0)} of them redelivered, as promised",
            details=totals,
            harmless=("recovered", "redelivered"),
            unknown=unknown,
        )


def _delivered(key: Any, put: list[Operation], given: list[Operation], found: Findings) -> None:
    first = min(given, key=lambda one: one.end_ns)
    possible = [one for one in put if not one.failed]
    involved, often = [*put, *given], f"{first.value!r} was delivered {len(given)} times"
    if not possible:
        what = "whose enqueue certainly failed" if put else "which no client enqueued"
        found.add("unexpected", f"{first.value!r} was delivered, {what}", involved, key=key)
        return
    if first.end_ns < min(one.call_ns for one in possible):
        found.add("too-early", f"{first.value!r} was delivered before it was enqueued", involved, key=key)
    if all(not one.ok for one in possible):
        found.add("recovered", f"{first.value!r} was enqueued with an unknown outcome, and delivered", involved)
    if len(given) <= len(possible):
        return
    if any(_told(one, "at_most_once") for one in given):
        found.add("duplicate", f"{often}, where at most once was promised", involved, key=key)
    elif sum(not (_told(one, "redelivered") or _told(one, "unmarked")) for one in given) > len(possible):
        found.add("duplicate", f"{often}, and the broker did not say so", involved, key=key)
    else:
        found.add("redelivered", f"{often}, as promised", involved)


def _missing(
    key: Any, operations: list[Operation], missing: list[Operation], found: Findings, totals: dict[str, int]
) -> str | None:
    """Check acknowledged values that were never delivered. Return the reason if their loss is uncertain."""
    last_ns = max(one.end_ns for one in missing)
    takes = [one for one in operations if one.f in ("dequeue", "drain")]
    drains = [one for one in takes if one.f == "drain" and one.ok and one.call_ns >= last_ns]
    drained = [one for one in drains if not left_values(one)]
    if not drained:
        return f"{len(missing)} acknowledged values of {key} were not delivered, and no whole drain came after them"
    if any(_told(one, "at_most_once") for one in takes):
        endless = any(one.indefinite for one in takes if one.f == "drain")
        taken = len(missing) if endless else min(len(missing), sum(one.indefinite for one in takes))
        totals["maybe_taken"] += taken
        missing = missing[: len(missing) - taken]
    totals["lost"] += len(missing)
    for one in missing:
        sentence = f"{one.value!r} was acknowledged and never delivered; a drain at the end found the queue empty"
        found.add("lost", sentence, [one, drained[0]], key=key)
    return None


class DeliveryOrder:
    """Checks that first deliveries follow the order of enqueues. Redelivered values may come at any time."""

    name = "delivery-order"

    def check(self, history: History) -> Result:
        """Check the history, with one queue per key."""
        found = Findings()
        compared = 0
        for key, operations in history.by_key().items():
            puts, takes = by_value(expand_drains(operations))
            rows = [
                (put, min(takes[value], key=lambda one: one.end_ns))
                for value, some in puts.items()
                if value in takes and not any(_told(one, "redelivered") for one in takes[value])
                for put in some
                if put.ok
            ]
            compared += len(rows)
            for (put, taken), last in _unexplained(rows, operations):
                sentence = (
                    f"{put.value!r} was delivered before {last[0].value!r}, though {last[0].value!r} had been "
                    f"acknowledged before {put.value!r} was sent"
                )
                found.add("order", sentence, [put, last[0], taken, last[1]], key=key)
        good = f"{compared} values were delivered in the order in which they were enqueued"
        return found.result(self.name, good=good, details={"compared": compared})


def _unexplained(rows: list[_Row], operations: list[Operation]) -> list[tuple[_Row, _Row]]:
    """Return the pairs of ``_overtaking``, without the unmarked values that a lost response can explain."""
    lost_ns = sorted(one.call_ns for one in operations if _lost_response(one))
    suspects = rows
    while True:
        pairs = _overtaking(rows, suspects)
        overtaken_ns: dict[int, int] = {}
        for (_, taken), late in pairs:
            if _told(late[1], "unmarked"):
                overtaken_ns[id(late)] = min(taken.end_ns, overtaken_ns.get(id(late), taken.end_ns))
        explained = set()
        for identity, at_ns in overtaken_ns.items():
            if earlier := bisect_right(lost_ns, at_ns):
                del lost_ns[earlier - 1]  # the latest one, as the others can explain more
                explained.add(identity)
        if not explained:
            return pairs
        suspects = [row for row in suspects if id(row) not in explained]


def _lost_response(one: Operation) -> bool:
    """Whether the broker may have sent a value that the client did not get. An error may have ended a drain."""
    return one.f in ("dequeue", "drain") and (one.indefinite or left_values(one))


def _overtaking(rows: list[_Row], suspects: list[_Row]) -> list[tuple[_Row, _Row]]:
    """Return each value that overtook suspects, with the suspect that was delivered last."""
    swept = with_highest_before(
        *(rows, suspects, lambda row: row[0].call_ns, lambda row: row[0].end_ns),
        lambda row: (row[1].call_ns, _place(row[1])),
    )
    return [(row, last) for row, last in swept if last is not None and _before(row[1], last[1])]


def _before(one: Operation, other: Operation) -> bool:
    """Whether ``one`` was certainly delivered before ``other``. A drain delivers its values in order, at any time."""
    if (one.process, one.call_ns) == (other.process, other.call_ns):
        return _place(one) < _place(other)
    return one.end_ns < other.call_ns


def _place(taken: Operation) -> int:
    return int((taken.extra or {}).get("place", 0))
