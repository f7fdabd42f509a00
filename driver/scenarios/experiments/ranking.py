"""Decides which of several systems or settings fails over faster. Pure.

A run is one observation, because the failovers of one run share its cluster and its load. Each ordered pair of
systems gets Mann and Whitney's exact one-sided rank test, which assumes no distribution. All these tests of a
comparison share the chance of a false alarm (Bonferroni), so each pair is in effect tested on both sides.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from raftmon.driver.quantities import enumerated

_SIGNIFICANCE = 0.05
METHOD = f"Method: exact two-sided Mann-Whitney tests of the failovers, at {_SIGNIFICANCE:.0%} in all (Bonferroni)."


def rank_failovers(by_system: Mapping[str, Sequence[float | None]], experiments: int = 1) -> str:
    """Return a sentence on which of two or more systems fails over faster, or on how many runs it takes to tell.

    ``by_system`` has each run's failover, or None. The whole comparison has ``experiments`` such sentences.
    """
    significance = _SIGNIFICANCE / (math.perm(len(by_system), 2) * experiments)
    measured = {system: runs for system, runs in by_system.items() if any(ms is not None for ms in runs)}
    clauses = []
    open_pairs = math.comb(len(measured), 2)
    for system, runs in measured.items():
        if slower := [other for other in measured if _compute_p_value(runs, measured[other]) <= significance]:
            clauses.append(f"{system} fails over faster than {enumerated(slower)}")
            open_pairs -= len(slower)

    if open_pairs:
        repeat = 2 * max(map(len, measured.values()))
        while 1 / math.comb(2 * repeat, repeat) > significance:  # the p-value of runs that do not overlap at all
            repeat += 1
        question = "the other pairs apart" if clauses else "which fails over faster"
        clauses.append(f"these runs cannot tell {question}, and more are needed: use --repeat {repeat} at least")
    if unmeasured := [system for system in by_system if system not in measured]:
        clauses.append(f"no failover was measured on {enumerated(unmeasured)}")
    return f"Result: {'; '.join(clauses)}."


def _compute_p_value(faster: Sequence[float | None], slower: Sequence[float | None]) -> float:
    """Return the p-value of the failovers in ``faster`` being shorter.

    The exact distribution knows no ties, and a missing failover may be one that never ended. Both are therefore
    decided against the claim, which can only raise the p-value.
    """
    from scipy.stats import mannwhitneyu  # its import takes longer than the rest of the command

    at_most_ms = [math.inf if ms is None else math.nextafter(ms, math.inf) for ms in faster]
    at_least_ms = [0.0 if ms is None else ms for ms in slower]
    return float(mannwhitneyu(at_most_ms, at_least_ms, alternative="less", method="exact").pvalue)
