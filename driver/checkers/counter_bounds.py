"""Checks counters by bounds: every value that was read is between the certain and the possible sum.

Operations: ``add`` of a number (``inc`` and ``dec`` of 1 by default) and ``read``, as in Jepsen's ``counter``. Bounds
are necessary, but not sufficient. This checker finds less than ``linearizable-counter``, and takes O(n log n).

``reads="final"`` checks only the reads marked ``:final?``, against all adds, as Maelstrom's ``pn-counter`` does. A
final read may be the sum of all acknowledged adds and any of the indefinite ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from typing import Any

import numpy as np

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.formatting import value_text
from raftmon.driver.histories.history import History, is_number
from raftmon.driver.histories.operation import Operation
from raftmon.setup.errors import InputError

_MAX_SUMS = 100_000  # the number of distinct sums of indefinite adds; with more, only the bounds are checked


class CounterBounds:
    """Checks counters by bounds: *out-of-bounds*, *not-a-number*. Raises InputError if ``reads`` is unknown."""

    name = "counter-bounds"

    def __init__(self, reads: str = "all") -> None:
        if reads not in ("all", "final"):
            raise InputError(f"counter-bounds looks at reads=all or reads=final, not {reads!r}")
        self._final = reads == "final"

    def check(self, history: History) -> Result:
        """Check every counter of the history."""
        unsupported = history.functions() - {"add", "inc", "dec", "read"}
        if unsupported:
            return Result(Valid.UNKNOWN, self.name, f"unknown: bounds say nothing of {', '.join(sorted(unsupported))}")

        findings = Findings()
        adds = reads = 0
        initial = history.meta.initial if is_number(history.meta.initial) else 0
        for operations in history.by_key().values():
            added = [(operation, amount) for operation in operations if (amount := _amount(operation)) is not None]
            responses = [operation for operation in operations if operation.f == "read" and operation.ok]
            if self._final:
                responses = [operation for operation in responses if (operation.extra or {}).get("final?")]
            adds = adds + len(added)
            reads = reads + len(responses)

            for operation in responses:
                if not is_number(operation.value):
                    findings.add(
                        "not-a-number",
                        f"a counter was read as {value_text(operation.value)}",
                        [operation],
                        key=operation.key,
                    )
            responses = [operation for operation in responses if is_number(operation.value)]
            check_reads = _check_final_reads if self._final else _check_bounds
            check_reads(added, responses, initial, findings)

        kind_of_reads = "final reads" if self._final else "reads"
        return findings.result(
            self.name,
            good=f"valid: {reads:,} {kind_of_reads} lie within the bounds that {adds:,} adds leave"
            + (" (earlier reads may be stale: --checker linearizable-counter asks more)" if self._final else ""),
            details={"adds": adds, "reads": reads},
            unknown=None if reads else f"unknown: there are no {kind_of_reads} of a counter",
        )


def _amount(operation: Operation) -> float | None:
    number: float = 1 if operation.value is None else operation.value
    if operation.f not in ("add", "inc", "dec") or operation.failed or not is_number(number):
        return None
    return -number if operation.f == "dec" else number


def _check_bounds(
    added: Sequence[tuple[Operation, float]], reads: Sequence[Operation], initial: float, findings: Findings
) -> None:
    """Check that each read is between the lowest and the highest value that the counter can have had.

    A change that returned before the read began counts for sure. One that was called before the read ended may count.
    """
    calls = [operation.call_ns for operation, _ in added]
    ends = [operation.end_ns for operation, _ in added]
    increments = [max(amount, 0) for _, amount in added]
    decrements = [min(amount, 0) for _, amount in added]
    sure_up = _running_total(ends, increments)
    sure_down = _running_total(ends, decrements)
    perhaps_up = _running_total(calls, increments)
    perhaps_down = _running_total(calls, decrements)

    for read in reads:
        low = initial + sure_up(read.call_ns, inclusive=False) + perhaps_down(read.end_ns, inclusive=True)
        high = initial + sure_down(read.call_ns, inclusive=False) + perhaps_up(read.end_ns, inclusive=True)
        if not low <= read.value <= high:
            sentence = f"a counter was read as {read.value}, outside of {low} to {high}"
            findings.add("out-of-bounds", sentence, [read], key=read.key)


def _running_total(times: Sequence[int], amounts: Sequence[float]) -> Any:
    """Return a function that gives the sum of the amounts whose times are before a given one."""
    order = np.argsort(np.array(times, dtype=np.int64), kind="stable")
    ordered = np.array(times, dtype=np.int64)[order]
    totals = [0, *accumulate(amounts[position] for position in order.tolist())]

    def total_before(time_ns: int, *, inclusive: bool) -> float:
        count = np.searchsorted(ordered, time_ns, "right" if inclusive else "left")
        return totals[int(count)]

    return total_before


def _check_final_reads(
    added: Sequence[tuple[Operation, float]], reads: Sequence[Operation], initial: float, findings: Findings
) -> None:
    """Check that each read is the sum of all acknowledged adds and of any subset of the indefinite ones."""
    certain = initial + sum(amount for operation, amount in added if operation.ok)
    indefinite = [amount for operation, amount in added if not operation.ok]
    low = certain + sum(amount for amount in indefinite if amount < 0)
    high = certain + sum(amount for amount in indefinite if amount > 0)

    # Enumerate the possible sums. If there are too many, only the bounds are checked.
    sums = {certain}
    for amount in indefinite:
        sums |= {total + amount for total in sums}
        if len(sums) > _MAX_SUMS:
            break

    for read in reads:
        is_possible = low <= read.value <= high if len(sums) > _MAX_SUMS else read.value in sums
        if not is_possible:
            bounds = f"{low}" if low == high else f"a sum between {low} and {high}"
            sentence = f"a final read was {read.value}; acknowledged and indefinite adds make it {bounds}"
            findings.add("out-of-bounds", sentence, [read], key=read.key)
