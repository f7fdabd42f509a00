"""The anomalies of a run for the report's time axis. Times are seconds since the clients began."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftmon.driver.analysis.report.story_values import text_of
from raftmon.driver.checkers.anomalies import find_offender, find_repeats
from raftmon.driver.storage.results import Results


def list_anomalies(results: Results) -> Iterator[dict[str, Any]]:
    """Yield each distinct anomaly: its ``title`` and ``text``, and the indexes of its operations and its offender."""
    checkers = results.checkers
    repeats = find_repeats(checkers)
    for name, row in checkers.items():
        counterexample = row.counterexample or {}
        operations = counterexample.get("operations") or ()
        indexes = [each["index"] if isinstance(each, dict) else each for each in operations]
        if name in repeats or not indexes:
            continue
        offender = find_offender(counterexample)
        yield {
            "title": name_anomaly(counterexample),
            "text": text_of(counterexample.get("sentence") or ""),
            "operations": [index for index in indexes if index is not None],
            "offender": indexes[-1] if offender is None else offender["index"],
        }


def name_anomaly(counterexample: Mapping[str, Any]) -> str:
    """Return the kind of a stored counterexample in words, such as ``stale read``."""
    return text_of(counterexample.get("anomaly") or "anomaly").replace("-", " ")
