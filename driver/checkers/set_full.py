"""Checks sets that only grow: no acknowledged element is lost, and stale reads are measured.

This is Jepsen's ``set-full``, except that stale reads are invalid. The separate checker ``g-set`` allows them.
Operations: ``f="add"``, ``value`` the element (each added once); ``f="read"``, ``value`` the list of all elements seen.
``key`` is the set, if there are several.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.findings import Findings, milliseconds
from raftmon.driver.histories.history import NEVER, History, freeze
from raftmon.driver.histories.operation import Operation

_QUANTILES = (0.0, 0.5, 0.95, 0.99, 1.0)


class SetFull:
    """Checks that acknowledged elements stay in a set.

    An element is *known* after its add was acknowledged, or after a read that shows it returned. Anomalies:

    - *lost*: reads called after that lack it, and the last of them was called after the last read that shows it;
    - *stale*: a read called after it was known lacks it, and a later one shows it;
    - *never-read* (harmless): it was acknowledged, but no read was called after that;
    - *duplicated*, *unexpected*, *resurrected* (its add certainly failed), *premature* (before its add was called).

    Stale reads are harmless unless ``linearizable``. The verdict is unknown if nothing was added or nothing was read.
    ``details``: ``adds``, ``reads``, ``stable``, ``stale_ms`` and ``lost_ms`` (quantiles of the time from when an
    element was known to the last read that lacks it).
    """

    def __init__(self, *, linearizable: bool = True, name: str = "set-full") -> None:
        self._linearizable = linearizable
        self.name = name

    def check(self, history: History) -> Result:
        """Check every set of the history."""
        found = Findings()
        totals = {"adds": 0, "reads": 0, "stable": 0}
        late_ns: dict[str, list[int]] = {"stale": [], "lost": []}
        for operations in history.by_key().values():
            _check_set(operations, found, totals, late_ns)
        harmless = ["never-read"] if self._linearizable else ["never-read", "stale"]
        note = "".join(f", {found.counts[name]} {name}" for name in harmless if name in found.counts)
        unknown = {
            "adds": "nothing was added",
            "reads": "nothing was read, so the content of the set is unknown",
            "stable": "no element was read after it was known to be in",
        }
        result = found.result(
            self.name,
            good=f"all {totals['stable']} elements that were read once known stayed in the set{note}",
            details={**totals, **{f"{name}_ms": _quantiles(spans_ns) for name, spans_ns in late_ns.items()}},
            harmless=harmless,
            unknown=next((unknown[name] for name, count in totals.items() if not count), None),
        )
        if result.valid is Valid.NO and found.counts.keys() <= {"stale", "never-read"}:
            result.sentence += " (where reads may be stale, as by default in Jepsen's set-full: --checker g-set)"
        return result


def _quantiles(spans_ns: list[int]) -> dict[str, float]:
    values = np.quantile(np.array(spans_ns) / 1e6, _QUANTILES).tolist() if spans_ns else ()
    return {str(q): round(value, 3) for q, value in zip(_QUANTILES, values, strict=False)}


def _check_set(
    operations: Sequence[Operation], found: Findings, totals: dict[str, int], late_ns: dict[str, list[int]]
) -> None:
    adds: dict[Any, Operation] = {}
    for operation in operations:
        if operation.f == "add":
            element = freeze(operation.value)
            if element not in adds or adds[element].failed:
                adds[element] = operation
    numbers = {element: number for number, element in enumerate(adds)}
    reads = [one for one in operations if one.f == "read" and one.ok and isinstance(one.value, list | tuple | set)]
    totals["adds"] += sum(add.ok for add in adds.values())
    totals["reads"] += len(reads)
    # for each element: since when it is known, and the last reads (by number) with it and without it
    known = np.array([add.end_ns if add.ok else NEVER for add in adds.values()], dtype=np.int64)
    present, absent = np.full(len(adds), -1), np.full(len(adds), -1)
    shown = []
    for read in reads:
        elements = _elements(read, adds, found)
        row = np.array([numbers[element] for element in elements if element in numbers], dtype=np.int64)
        shown.append(row)
        known[row] = np.minimum(known[row], read.end_ns)
    for place, (read, row) in enumerate(zip(reads, shown, strict=True)):
        lacking = known < read.call_ns
        lacking[row] = False
        absent[lacking] = place
        present[row] = place
    for add, known_ns, there, gone in zip(
        adds.values(), known.tolist(), present.tolist(), absent.tolist(), strict=True
    ):
        totals["stable"] += there >= 0 and gone <= there
        if known_ns == NEVER or (gone < 0 <= there):
            continue
        if gone < 0:
            found.add("never-read", f"{add.value!r} was added, and no read was called after that", [add], key=add.key)
            continue
        name, end = ("lost", "as do all since") if gone > there else ("stale", "and a later one shows it")
        span_ns = reads[gone].call_ns - known_ns
        late_ns[name].append(span_ns)
        sentence = (
            f"{add.value!r} was known to be in the set, and a read called {milliseconds(span_ns)} later lacks it, {end}"
        )
        involved = [add, reads[gone], *([reads[there]] if there >= 0 else [])]
        found.add(name, sentence, involved, key=add.key, late_ms=span_ns / 1e6)


def _elements(read: Operation, adds: dict[Any, Operation], found: Findings) -> set[Any]:
    """Return the elements that a read shows. Report those that cannot be there, or are there repeatedly."""
    elements: set[Any] = set()
    end_ns = read.end_ns
    for value in read.value:
        element = freeze(value)
        add = adds.get(element)
        if element in elements:
            found.add("duplicated", f"a read shows {value!r} more than once", [read], key=read.key)
        elif add is None:
            found.add("unexpected", f"a read shows {value!r}, which no client added", [read], key=read.key)
        elif add.failed:
            found.add("resurrected", f"a read shows {value!r}, whose add certainly failed", [add, read], key=read.key)
        elif end_ns < add.call_ns:
            found.add("premature", f"a read shows {value!r} before its add was called", [add, read], key=read.key)
        elements.add(element)
    return elements
