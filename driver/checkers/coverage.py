"""Counts how much of a history a checker understood. The message of every verdict ends with these counts."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from raftmon.driver.checkers.base import UNDERSTOOD, Result
from raftmon.driver.histories.history import OUTCOME_FAIL, OUTCOME_OK, History


class Extent(NamedTuple):
    """How many operations a checker examined (``judged``, some ``indefinite``) and skipped (``passed_over``)."""

    judged: int
    indefinite: int
    passed_over: int

    def clause(self, what: str = "operations", passed: str = "") -> str:
        """Return ``12 operations checked, 1 indefinite, 0 skipped`` (``passed``: the kind of those skipped)."""
        over = f"{self.passed_over:,} {passed} skipped" if passed else f"{self.passed_over:,} skipped"
        return f"{self.judged:,} {what} checked, {self.indefinite:,} indefinite, {over}"

    def less(self, rows: int) -> Extent:
        """Return the extent with ``rows`` of the examined operations counted as skipped."""
        rows = min(rows, self.judged)
        return Extent(self.judged - rows, min(self.indefinite, self.judged - rows), self.passed_over + rows)


def extent_of(history: History, functions: Iterable[str]) -> Extent:
    """Count the operations that a checker of these ``functions`` examines, the indefinite ones, and the skipped."""
    columns = history.columns
    judged = columns.are_of(frozenset(functions))
    doubtful = ~np.isin(columns.outcome, (OUTCOME_OK, OUTCOME_FAIL))
    count = int(np.count_nonzero(judged))
    return Extent(count, int(np.count_nonzero(judged & doubtful)), len(columns) - count)


def with_extent(result: Result, extent: Extent, what: str = "operations", passed: str = "") -> Result:
    """Add the counts of examined and skipped operations to a result. Raises TypeError if it is not a ``Result``."""
    if not isinstance(result, Result):  # from a user's checker
        raise TypeError(f"check returned {type(result).__name__} and no Result(valid, name, sentence)")
    result.extent = extent.clause(what, passed)
    result.details[UNDERSTOOD] = extent._asdict()
    return result
