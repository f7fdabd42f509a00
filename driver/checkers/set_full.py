"""Checks sets that only grow: no acknowledged element is lost, and stale reads are measured.

This is Jepsen's ``set-full``, except that stale reads are invalid. The separate checker ``g-set`` allows them.
Operations: ``f="add"``, ``value`` the element (each added once); ``f="read"``, ``value`` the list of all elements seen.
``key`` is the set, if there are several.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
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
        findings = Findings()
        totals = {"adds": 0, "reads": 0, "stable": 0}
        late_ns: dict[str, list[int]] = {"stale": [], "lost": []}
        for operations in history.by_key().values():
            _check_set(operations, findings, totals, late_ns)

        harmless = ["never-read"] if self._linearizable else ["never-read", "stale"]
        note = "".join(f", {findings.counts[name]} {name}" for name in harmless if name in findings.counts)
        reason_if_zero = {
            "adds": "nothing was added",
            "reads": "nothing was read, so the content of the set is unknown",
            "stable": "no element was read after it was known to be in",
        }
        result = findings.result(
            self.name,
            good=f"all {totals['stable']:,} elements that were read once known stayed in the set{note}",
            details={**totals, **{f"{name}_ms": _quantiles(spans_ns) for name, spans_ns in late_ns.items()}},
            harmless=harmless,
            unknown=next((reason_if_zero[name] for name, count in totals.items() if not count), None),
        )
        if result.valid is Valid.NO and findings.counts.keys() <= {"stale", "never-read"}:
            result.text += " (where reads may be stale, as by default in Jepsen's set-full: --checker g-set)"
        return result


def _quantiles(spans_ns: list[int]) -> dict[str, float]:
    values = np.quantile(np.array(spans_ns) / 1e6, _QUANTILES).tolist() if spans_ns else ()
    return {str(q): round(value, 3) for q, value in zip(_QUANTILES, values, strict=False)}


def _check_set(
    operations: Sequence[Operation], findings: Findings, totals: dict[str, int], late_ns: dict[str, list[int]]
) -> None:
    """Check the operations on one set, and add to ``totals`` and to the delays in ``late_ns``."""
    adds: dict[Any, Operation] = {}
    for operation in operations:
        if operation.f == "add":
            element = freeze(operation.value)
            if element not in adds or adds[element].failed:
                adds[element] = operation
    reads = [
        operation
        for operation in operations
        if operation.f == "read" and operation.ok and isinstance(operation.value, list | tuple | set)
    ]
    totals["adds"] += sum(add.ok for add in adds.values())
    totals["reads"] += len(reads)

    for add, known_ns, last_hit, last_miss in _track_elements(adds, reads, findings):
        was_read = last_hit >= 0
        was_missed = last_miss >= 0
        if was_read and last_miss <= last_hit:
            totals["stable"] += 1
        if known_ns == NEVER or (was_read and not was_missed):
            continue
        if not was_missed:
            findings.add(
                "never-read", f"{add.value!r} was added, and no read was called after that", [add], key=add.key
            )
            continue

        name, end = ("lost", "as do all since") if last_miss > last_hit else ("stale", "and a later one shows it")
        span_ns = reads[last_miss].call_ns - known_ns
        late_ns[name].append(span_ns)
        sentence = (
            f"{add.value!r} was known to be in the set, and a read called {milliseconds(span_ns)} later lacks it, {end}"
        )
        involved = [add, reads[last_miss]]
        if was_read:
            involved.append(reads[last_hit])
        findings.add(name, sentence, involved, key=add.key, late_ms=span_ns / 1e6)


def _track_elements(
    adds: dict[Any, Operation], reads: list[Operation], findings: Findings
) -> Iterator[tuple[Operation, int, int, int]]:
    """Yield for each element its add, since when it is known to be in the set, and the last reads with and without it.

    It is known once its add, or a read that shows it, has returned. Only reads called after that can miss it. Reads are
    given by index, or as -1 if there is none.
    """
    numbers = {element: number for number, element in enumerate(adds)}
    known_since_ns = np.array([add.end_ns if add.ok else NEVER for add in adds.values()], dtype=np.int64)
    contents = []
    for read in reads:
        elements = _elements(read, adds, findings)
        shown = np.array([numbers[element] for element in elements if element in numbers], dtype=np.int64)
        contents.append(shown)
        known_since_ns[shown] = np.minimum(known_since_ns[shown], read.end_ns)

    last_hit = np.full(len(adds), -1)
    last_miss = np.full(len(adds), -1)
    for index, (read, shown) in enumerate(zip(reads, contents, strict=True)):
        is_missed = known_since_ns < read.call_ns
        is_missed[shown] = False
        last_miss[is_missed] = index
        last_hit[shown] = index
    yield from zip(adds.values(), known_since_ns.tolist(), last_hit.tolist(), last_miss.tolist(), strict=True)


def _elements(read: Operation, adds: dict[Any, Operation], findings: Findings) -> set[Any]:
    """Return the elements that a read shows. Report those that cannot be there, or are there repeatedly."""
    elements: set[Any] = set()
    end_ns = read.end_ns
    for value in read.value:
        element = freeze(value)
        add = adds.get(element)
        if element in elements:
            findings.add("duplicated", f"a read shows {value!r} more than once", [read], key=read.key)
        elif add is None:
            findings.add("unexpected", f"a read shows {value!r}, which no client added", [read], key=read.key)
        elif add.failed:
            findings.add(
                "resurrected", f"a read shows {value!r}, whose add certainly failed", [add, read], key=read.key
            )
        elif end_ns < add.call_ns:
            findings.add("premature", f"a read shows {value!r} before its add was called", [add, read], key=read.key)
        elements.add(element)
    return elements
