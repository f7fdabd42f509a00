"""Finds periods without a successful response."""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.history import NEVER, OUTCOME_OK, History, Integers


def successes(history: History) -> Integers:
    """Return when each successful operation returned (CLOCK_MONOTONIC), unordered."""
    columns = history.columns
    returns_ns: Integers = columns.return_ns[(columns.outcome == OUTCOME_OK) & (columns.return_ns != NEVER)]
    return returns_ns


def silences(answers_ns: Iterable[int] | Integers, start_ns: int, stop_ns: int) -> tuple[Integers, NDArray[np.float64]]:
    """Return the beginning of each period without a response, and its length in ms. ``answers_ns`` need no order."""
    times = np.asarray(answers_ns if isinstance(answers_ns, np.ndarray) else list(answers_ns), np.int64)
    inside = np.sort(times[(times >= start_ns) & (times <= stop_ns)])
    edges = np.concatenate(([start_ns], inside, [stop_ns])).astype(np.int64)
    return edges[:-1], np.diff(edges) / 1e6


def longest_silence_ms(answers_ns: Iterable[int] | Integers, start_ns: int, stop_ns: int) -> float:
    """Return the length of the longest period without a response, in ms."""
    return float(silences(answers_ns, start_ns, stop_ns)[1].max())
