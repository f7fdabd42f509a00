"""Compares the counterexamples of checkers, so that an anomaly which several of them found is reported once."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.driver.storage.results import CheckerRow


def find_offender(counterexample: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the operation of a stored counterexample that contradicts the others. By default, it returned last."""
    operations = [each for each in counterexample.get("operations") or () if isinstance(each, Mapping)]
    named = [each for each in operations if each.get("index") == counterexample.get("offender", -1)]
    return max(named or operations, key=lambda each: each.get("return_ns") or each.get("call_ns") or 0, default=None)


def find_repeats(rows: Mapping[str, CheckerRow]) -> dict[str, str]:
    """Return the checkers that found nothing but the anomaly of an earlier one, each with the name of that one."""
    repeats = {}
    originals: list[str] = []
    for name, row in rows.items():
        if row.valid != "invalid":
            continue
        original = next((other for other in originals if _repeats(row, rows[other])), None)
        if original is None:
            originals.append(name)
        else:
            repeats[name] = original
    return repeats


def count_cases(details: Mapping[str, Any]) -> int:
    """Return how many anomalies the details of an invalid result count. Its counterexample is the earliest of them."""
    counts = details.get("anomalies")
    return sum(counts.values()) if isinstance(counts, Mapping) else 1


def _repeats(row: CheckerRow, earlier: CheckerRow) -> bool:
    """Whether a result has one kind of anomaly, and that is the earlier one's kind or has the same offender."""
    counterexample = earlier.counterexample or {}
    offender = find_offender(counterexample)
    kinds = row.details.get("anomalies")
    kinds = list(kinds) if isinstance(kinds, Mapping) else []
    if offender is None or offender.get("index") is None or len(kinds) > 1:
        return False
    if kinds == [counterexample.get("anomaly")]:
        return True

    own_offender = find_offender(row.counterexample or {})
    return own_offender is not None and own_offender.get("index") == offender["index"]
