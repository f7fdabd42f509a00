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

_MOST_SUMS = 100_000  # the number of distinct sums of indefinite adds; with more, only the bounds are checked


class CounterBounds:
    """Checks counters by bounds: *out-of-bounds*, *not-a-number*. Raises InputError if ``reads`` is unknown."""

    name = "counter-bounds"

    def __init__(self, reads: str = "all") -> None:
        if reads not in ("all", "final"):
            raise InputError(f"counter-bounds looks at reads=all or reads=final, not {reads!r}")
        self._final = reads == "final"

    def check(self, history: History) -> Result:
        """Check every counter of the history."""
        strange = history.functions() - {"add", "inc", "dec", "read"}
        if strange:
            return Result(Valid.UNKNOWN, self.name, f"unknown: bounds say nothing of {', '.join(sorted(strange))}")
        found = Findings()
        adds = reads = 0
        first = history.meta.initial if is_number(history.meta.initial) else 0
        for operations in history.by_key().values():
            added = [(one, amount) for one in operations if (amount := _amount(one)) is not None]
            looked = [one for one in operations if one.f == "read" and one.ok]
            if self._final:
                looked = [one for one in looked if (one.extra or {}).get("final?")]
            adds, reads = adds + len(added), reads + len(looked)
            for one in looked:
                if not is_number(one.value):
                    found.add("not-a-number", f"a counter was read as {value_text(one.value)}", [one], key=one.key)
            looked = [one for one in looked if is_number(one.value)]
            (_final_reads if self._final else _bounded_reads)(added, looked, first, found)
        which = "final reads" if self._final else "reads"
        return found.result(
            self.name,
            good=f"valid: {reads} {which} lie within the bounds that {adds} adds leave"
            + (" (earlier reads may be stale: --checker linearizable-counter asks more)" if self._final else ""),
            details={"adds": adds, "reads": reads},
            unknown=None if reads else f"unknown: there are no {which} of a counter",
        )


def _amount(operation: Operation) -> float | None:
    number: float = 1 if operation.value is None else operation.value
    if operation.f not in ("add", "inc", "dec") or operation.failed or not is_number(number):
        return None
    return -number if operation.f == "dec" else number


def _bounded_reads(
    added: Sequence[tuple[Operation, float]], looked: Sequence[Operation], first: float, found: Findings
) -> None:
    """Check reads: adds that returned before count certainly, those that were called before it ended may count."""
    calls, ends = ([getattr(one, name) for one, _ in added] for name in ("call_ns", "end_ns"))
    up, down = ([change(amount, 0) for _, amount in added] for change in (max, min))
    sure_up, sure_down, perhaps_up, perhaps_down = (
        _sums(times, amounts) for times, amounts in ((ends, up), (ends, down), (calls, up), (calls, down))
    )
    for read in looked:
        low = first + sure_up(read.call_ns, "left") + perhaps_down(read.end_ns, "right")
        high = first + sure_down(read.call_ns, "left") + perhaps_up(read.end_ns, "right")
        if not low <= read.value <= high:
            sentence = f"a counter was read as {read.value}, outside of {low} to {high}"
            found.add("out-of-bounds", sentence, [read], key=read.key)


def _sums(times: Sequence[int], amounts: Sequence[float]) -> Any:
    """Return a function ``(at, side)``: the sum of the amounts before ``at``, or up to it with the side ``right``."""
    order = np.argsort(np.array(times, dtype=np.int64), kind="stable")
    ordered = np.array(times, dtype=np.int64)[order]
    totals = [0, *accumulate(amounts[place] for place in order.tolist())]
    return lambda at, side: totals[int(np.searchsorted(ordered, at, side))]


def _final_reads(
    added: Sequence[tuple[Operation, float]], looked: Sequence[Operation], first: float, found: Findings
) -> None:
    sure = first + sum(amount for one, amount in added if one.ok)
    doubtful = [amount for one, amount in added if not one.ok]
    sums: set[float] | None = {sure}
    for amount in doubtful:
        sums = {total + more for total in sums for more in (0, amount)} if sums is not None else None
        if sums is not None and len(sums) > _MOST_SUMS:
            sums = None
    low = sure + sum(amount for amount in doubtful if amount < 0)
    high = sure + sum(amount for amount in doubtful if amount > 0)
    for read in looked:
        if read.value not in sums if sums is not None else not low <= read.value <= high:
            bounds = f"{low}" if low == high else f"a sum between {low} and {high}"
            sentence = f"a final read was {read.value}; acknowledged and indefinite adds make it {bounds}"
            found.add("out-of-bounds", sentence, [read], key=read.key)
