"""Decides with statistical tests whether a changed server is worse than its base."""

from __future__ import annotations

import enum
import functools
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from raftmon.driver.tools.trials.ledger import Ledger, digest_trials
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow, find_median_outage
from raftmon.driver.tools.trials.run_trial import RunTrial
from raftmon.driver.tools.trials.series import SeriesPaths, open_series
from raftmon.driver.tools.trials.trial_pool import TrialPool

FEWEST_RUNS = 5
"""With fewer runs of each server, no difference of their outages is significant."""
MAX_RUNS = 20
"""The limit on the runs of each server if the servers differ."""
_SIGNIFICANCE = 0.01
_INTERIM_SHARE = 0.1  # of the significance level, for all comparisons before the last one
_MENTION_P_VALUE = 0.05  # a difference up to this p-value is mentioned
_MIN_OUTAGE_DIFFERENCE_MS = 100.0


class ChangeVerdict(enum.StrEnum):
    """The result for one fault, or for all of them."""

    FINE = "no worse"
    WORSE = "worse"
    OPEN = "not known"


@dataclass(frozen=True, slots=True)
class FaultComparison:
    """One fault: ``outage_ms`` are the medians of the longest outages, base and change; ``run`` shows the reason.

    ``runs`` is the number of runs of each server. ``more`` of each are wanted before the answer is final.
    ``outage_at_least`` says of each median whether it is a lower bound, because outages outlasted the clients.
    """

    fault: str
    answer: ChangeVerdict
    why: str
    outage_ms: tuple[float | None, float | None]
    run: str | None
    runs: int = 0
    more: int = 0
    outage_at_least: tuple[bool, bool] = (False, False)


@dataclass(frozen=True, slots=True)
class ChangeConfig:
    """Two servers to compare. ``runs`` counts per fault and server. ``options`` are those of ``raftmon run``."""

    system: str
    base: str
    change: str
    faults: Sequence[str]
    store: Path
    workload: str = "register"
    runs: int = FEWEST_RUNS
    max_runs: int = MAX_RUNS
    seed: int = 1
    timeout_s: float = 600.0
    options: Sequence[str] = ()
    dask: str | None = None
    resume: bool = False

    def plan_runs(self, faults: Sequence[str], count: int, done: int = 0) -> list[RunTrial]:
        """Return the next ``count`` runs of each server under each fault, after ``done`` runs of each."""
        servers = (self.base, self.change)
        cells = make_cells(self.system, servers, self.workload, faults, count, self.seed + done, self.options)
        # Parallel runs would disturb the outages that are compared.
        return [RunTrial(cell=cell, time_limit_s=self.timeout_s, alone=True) for cell in cells]


class ChangeCheck:
    """Runs both servers in turn until each fault has a verdict. The results remain if a full disk ends ``run``."""

    def __init__(self, config: ChangeConfig) -> None:
        self.config = config
        self._rows: dict[tuple[str, str], list[RunRow]] = defaultdict(list)  # by fault and server
        self._final: dict[str, FaultComparison] = {}

    def run(self, say: Callable[[str], None], on_failed_run: Callable[[], None]) -> None:
        """Do the runs in rounds. A fault under which the servers differ, but not significantly, gets another round."""
        config = self.config
        batch = config.plan_runs(config.faults, config.runs)
        name = f"change-check-{digest_trials(batch, (config.base, config.change))}"
        cells = [trial.cell for trial in batch]
        with (
            TrialPool(config.store, say, dask=config.dask) as pool,
            open_series(SeriesPaths(config.store, name), cells, Ledger, say, resume=config.resume) as ledger,
        ):
            while batch:
                for number, (cell, row) in enumerate(ledger.complete(batch, pool), 1):
                    if row.verdict == "error":
                        on_failed_run()
                    self._rows[cell.fault, cell.system].append(row)
                    say(f"{row.verdict:<8} {cell.fault} with {cell.system}  ({number} of {len(batch)})")
                batch = self._plan_next_round(dict.fromkeys(trial.cell.fault for trial in batch), say)

    def _plan_next_round(self, faults: Iterable[str], say: Callable[[str], None]) -> list[RunTrial]:
        """Decide the faults that can be decided, and return further runs for the others."""
        batch = []
        for fault in faults:
            comparison = self._compare(fault)
            if comparison.more:
                say(f"{fault}: {comparison.why}; {comparison.more} more runs of each")
                batch += self.config.plan_runs([fault], comparison.more, done=comparison.runs)
            else:
                self._final[fault] = comparison
        return batch

    def comparisons(self) -> list[FaultComparison]:
        """Return the result for each fault."""
        return [self._final.get(fault) or self._compare_unfinished(fault) for fault in self.config.faults]

    def rows(self, fault: str) -> tuple[list[RunRow], list[RunRow]]:
        """Return the runs under a fault: those of the base, and those of the change."""
        return self._rows[fault, self.config.base], self._rows[fault, self.config.change]

    def _compare(self, fault: str) -> FaultComparison:
        base, change = self.rows(fault)
        return compare_runs(fault, base, change, len(self.config.faults), self.config.max_runs)

    def _compare_unfinished(self, fault: str) -> FaultComparison:
        """Return the result for a fault whose runs a full disk ended: WORSE if that is proven, else OPEN."""
        base, change = self.rows(fault)
        if base and change:
            comparison = self._compare(fault)
            if comparison.answer is ChangeVerdict.WORSE:
                return comparison

        why = f"the disk was full; runs of the base: {len(base)}, of the change: {len(change)}"
        runs = min(len(base), len(change))
        return FaultComparison(fault, ChangeVerdict.OPEN, why, outage_ms=(None, None), run=None, runs=runs)


def make_cells(
    system: str,
    servers: Sequence[str],
    workload: str,
    faults: Sequence[str],
    runs: int,
    seed: int,
    options: Sequence[str],
) -> Iterator[Cell]:
    """Yield the runs. The first side alternates with the seeds, so that a slow period affects both equally."""
    number = 0
    for run_seed in range(seed, seed + runs):
        ordered_servers = servers if run_seed % 2 else servers[::-1]
        for fault, server in itertools.product(faults, ordered_servers):
            run_options = (
                *("--system", system),
                *("--server", server),
                *("--workload", workload),
                *("--fault", fault),
                *("--seed", str(run_seed)),
                *("--name", "change-check"),
                *options,
            )
            yield Cell(number, server, workload, fault, "simple", nodes=0, seed=str(run_seed), options=run_options)
            number += 1


def combine_verdicts(comparisons: Sequence[FaultComparison]) -> ChangeVerdict:
    """Return WORSE if the change is worse under one of the faults, else OPEN if one is undecided, else FINE."""
    worst_first = (ChangeVerdict.WORSE, ChangeVerdict.OPEN, ChangeVerdict.FINE)
    return min((comparison.answer for comparison in comparisons), key=worst_first.index)


def compare_runs(
    fault: str, base: Sequence[RunRow], change: Sequence[RunRow], faults: int = 1, most: int = 0
) -> FaultComparison:
    """Decide whether the changed server is worse than its base under one fault, from the runs of both.

    It is worse if a checker says *invalid* more often (Fisher's exact test), or if outages are longer (Mann and
    Whitney's rank test). Both tests are one-sided. A difference that is not significant leaves the verdict open, and
    doubles the runs, up to ``most`` of each server. ``faults`` is the number of faults that are compared in all.
    """
    runs = min(len(base), len(change))
    is_last = runs >= most
    # All faults share the 1% chance of a false alarm (Bonferroni). Comparisons before the last one are stricter, so
    # that repeating them hardly adds to that chance (Haybittle 1971, Peto 1976).
    significance = _SIGNIFICANCE / faults
    if not is_last:
        significance *= _INTERIM_SHARE
    base_ms, is_base_cut_off = find_median_outage(base)
    change_ms, is_change_cut_off = find_median_outage(change)
    conclude = functools.partial(
        FaultComparison,
        fault,
        outage_ms=(base_ms, change_ms),
        runs=runs,
        outage_at_least=(is_base_cut_off, is_change_cut_off),
    )

    differences = list(_find_differences(base, change, is_last=is_last))
    if differences:
        clearest = min(differences, key=lambda difference: difference.p_value)
        if clearest.p_value <= significance:
            why = clearest.summary + clearest.evidence
            return conclude(ChangeVerdict.WORSE, why, run=clearest.run)
        why = f"{clearest.summary}, which chance may explain{clearest.evidence}"
        more_runs = 0 if is_last else min(runs, most - runs)
        return conclude(ChangeVerdict.OPEN, why, run=clearest.run, more=more_runs)

    for side, rows in (("the base", base), ("the change", change)):
        for row in rows:
            if row.verdict not in ("valid", "invalid"):
                why = f"a run of {side} has no verdict: {row.sentence}"
                return conclude(ChangeVerdict.OPEN, why, run=row.path)

    if _p_value_of_outages(_outages_ms(base), _outages_ms(change, longest=True)) <= _MENTION_P_VALUE:
        why = "outages had not ended when the clients stopped, and may be longer than with the base: raise --duration"
        return conclude(ChangeVerdict.OPEN, why, run=next(row.path for row in (*change, *base) if row.outage_at_least))

    remarks = []
    if checkers := _count_violations(change):
        remarks.append(f"invalid as with the base: {', '.join(checkers)}")
    if runs < FEWEST_RUNS:
        remarks.append(f"outages were not compared, which takes --runs {FEWEST_RUNS}")
    return conclude(ChangeVerdict.FINE, "; ".join(remarks), run=None)


@dataclass(frozen=True, slots=True)
class _Difference:
    """A respect in which the change looks worse than its base, and a run that shows it."""

    p_value: float
    summary: str
    run: str | None
    evidence: str = ""


def _find_differences(base: Sequence[RunRow], change: Sequence[RunRow], *, is_last: bool) -> Iterator[_Difference]:
    """Yield each checker that fails more often with the change, and longer outages. They need not be significant."""
    base_counts = _count_violations(base)
    change_counts = _count_violations(change)
    for checker, count in change_counts.items():
        base_count = base_counts[checker]
        if count / len(change) <= base_count / len(base):
            continue
        p_value = _p_value_of_violations(count, len(change), base_count, len(base))
        if is_last and base_count and p_value > _MENTION_P_VALUE:
            continue  # both servers break this rule about equally often

        example = next(row for row in change if checker in row.violations)
        yield _Difference(
            p_value=p_value * len(change_counts),  # Bonferroni's correction for several checkers
            summary=f"{checker}, in {count} of {len(change)} runs and in {base_count} of {len(base)} with the base",
            run=example.path,
            evidence=f": {example.violations[checker]}",
        )

    p_value = _p_value_of_outages(_outages_ms(base, longest=True), _outages_ms(change))
    if p_value <= _MENTION_P_VALUE:
        longest = max(change, key=lambda row: row.outage_ms or 0.0)
        yield _Difference(p_value, "outages were longer than with the base", longest.path)


def _outages_ms(rows: Sequence[RunRow], *, longest: bool = False) -> list[float]:
    """Return each run's longest outage. One that was cut off has its least length, or with ``longest`` no end."""
    return [math.inf if longest and row.outage_at_least else row.outage_ms for row in rows if row.outage_ms is not None]


def _count_violations(rows: Sequence[RunRow]) -> Counter[str]:
    """Return for each checker the number of runs that it found invalid."""
    return Counter(checker for row in rows for checker in row.violations)


@functools.cache
def _p_value_of_violations(invalid: int, runs: int, base_invalid: int, base_runs: int) -> float:
    """Return the p-value of the change being *invalid* more often than its base (Fisher's exact test)."""
    from scipy.stats import fisher_exact  # its import takes longer than the rest of the command

    table = [[invalid, runs - invalid], [base_invalid, base_runs - base_invalid]]
    return float(fisher_exact(table, alternative="greater").pvalue)


def _p_value_of_outages(before: Sequence[float], after: Sequence[float]) -> float:
    """Return the p-value of the outages ``after`` being longer. It is 1 for too few runs or a small difference."""
    if min(len(before), len(after)) < FEWEST_RUNS or median(after) - median(before) < _MIN_OUTAGE_DIFFERENCE_MS:
        return 1.0
    from scipy.stats import mannwhitneyu

    return float(mannwhitneyu(after, before, alternative="greater").pvalue)
