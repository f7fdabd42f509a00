"""Decides which of several systems or settings recovers faster, and says what to do if the runs cannot tell. Pure.

A run is one observation, because the failovers of one run share its cluster and its load. Each ordered pair of
systems gets Mann and Whitney's exact one-sided rank test, which assumes no distribution. All these tests of a
comparison share the chance of a false winner (Bonferroni), so each pair is in effect tested on both sides.

The obvious advice for runs that cannot tell is to double them. But a user who doubles until there is a winner gets
another chance of a false one each time, and for equal settings the advice never ends. So the advice leads to at most
two comparisons that can name a winner, a small one and one with ``ENOUGH_RUNS``, and these two share the 5%.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import NamedTuple

from raftmon.driver.quantities import enumerated

ENOUGH_RUNS = 20
"""With so many runs of each system, no further ones are advised."""
_SIGNIFICANCE_OF_FEW = 0.03
_SIGNIFICANCE_OF_ENOUGH = 0.02
METHOD = (
    f"Method: exact two-sided Mann-Whitney tests (Bonferroni), at {_SIGNIFICANCE_OF_FEW:.0%} in all, "
    f"or at {_SIGNIFICANCE_OF_ENOUGH:.0%} from {ENOUGH_RUNS} runs on."
)


class Measure(NamedTuple):
    """The words for what is ranked."""

    noun: str
    is_better: str


FAILOVER = Measure("failover", "fails over faster")
OUTAGE = Measure("outage", "has shorter outages")


class Sample(NamedTuple):
    """The ``runs`` of one system: the lengths that were measured, and how many runs have none for a known reason."""

    runs: int
    lengths_ms: Sequence[float]
    kept_leader: int = 0
    unfinished: int = 0


def rank_systems(samples: Mapping[str, Sample], measure: Measure = FAILOVER, experiments: int = 1) -> str:
    """Return a sentence on what the runs show about each system, and on which recovers faster.

    The whole comparison has ``experiments`` such sentences.
    """
    clauses = []
    for system, sample in samples.items():
        if sample.kept_leader:
            clauses.append(f"{system} kept its leader in {sample.kept_leader} of {sample.runs} runs")
        if sample.unfinished:
            clauses.append(f"the {measure.noun} of {system} did not end in {sample.unfinished} of {sample.runs} runs")
        if not (sample.lengths_ms or sample.kept_leader or sample.unfinished):
            clauses.append(f"no {measure.noun} could be measured on {system}")

    measured = {system: sample for system, sample in samples.items() if sample.lengths_ms}
    if any(sample.unfinished for sample in samples.values()):
        # The runs that ended are the faster ones, so they would flatter their system, however many there are.
        clauses.append("let the clients work longer after the fault begins: raise --duration")
    elif len(measured) > 1:
        clauses += _compare_pairs(measured, measure, tests=math.perm(len(samples), 2) * experiments)
    return f"Result: {'; '.join(clauses)}." if clauses else ""


def _compare_pairs(samples: Mapping[str, Sample], measure: Measure, tests: int) -> list[str]:
    """Return a clause for each system that beats others, and clauses for the pairs that the runs cannot tell apart."""
    runs = max(sample.runs for sample in samples.values())
    significance = (_SIGNIFICANCE_OF_FEW if runs < ENOUGH_RUNS else _SIGNIFICANCE_OF_ENOUGH) / tests
    clauses = []
    open_pairs = set(map(frozenset, combinations(samples, 2)))
    for system, sample in samples.items():
        if slower := [other for other in samples if _compute_p_value(sample, samples[other]) <= significance]:
            clauses.append(f"{system} {measure.is_better} than {enumerated(slower)}")
            open_pairs -= {frozenset((system, other)) for other in slower}
    if not open_pairs:
        return clauses

    fewest = 1
    while 1 / math.comb(2 * fewest, fewest) > significance:  # the p-value of runs that do not overlap at all
        fewest += 1
    if runs < ENOUGH_RUNS:
        question = "the other pairs apart" if clauses else f"which {measure.is_better}"
        advised_runs = fewest if runs < fewest else ENOUGH_RUNS
        return [*clauses, f"these runs cannot tell {question}: use --repeat {advised_runs}"]

    # The test gets only the runs with a length. With too few of them, it would miss even the largest difference.
    counts = {name: len(each.lengths_ms) for name, each in samples.items() if any(name in pair for pair in open_pairs)}
    if scarce := [system for system, count in counts.items() if count < fewest]:
        clauses.append(f"{enumerated(scarce)} had too few {measure.noun}s to compare")
    if tested := [counts[system] for pair in open_pairs if pair.isdisjoint(scarce) for system in pair]:
        evidence = f"{runs} runs of each" if min(tested) == runs else f"{min(tested)} or more measured runs of each"
        pairs = " between the other pairs" if clauses else ""
        clauses.append(f"{evidence} show no difference of the {measure.noun}s{pairs}")
    return clauses


def _compute_p_value(faster: Sample, slower: Sample) -> float:
    """Return the p-value of the lengths in ``faster`` being shorter.

    The exact distribution knows no ties. They are decided against the claim, which can only raise the p-value.
    """
    from scipy.stats import mannwhitneyu  # its import takes longer than the rest of the command

    at_most_ms = [math.nextafter(ms, math.inf) for ms in faster.lengths_ms]
    return float(mannwhitneyu(at_most_ms, slower.lengths_ms, alternative="less", method="exact").pvalue)
