"""Runs scenarios on their affected versions and controls, and reports the progress."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.loader import AFFECTED, AttemptOutcome, LoadedScenario
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.trials.ledger import Entry, Ledger
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.scenario_attempt import Attempt, read_attempt
from raftmon.driver.tools.trials.scenario_runner import (
    ScenarioResult,
    VersionResult,
    name_call,
    plan_attempts,
    read_recorded_attempts,
    to_reproduce,
)
from raftmon.driver.tools.trials.series import SeriesPaths, open_series
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.util.grouping import group_pairs

_SHORTEST_ESTIMATE_S = 45  # a shorter remaining time is not reported


@dataclass(frozen=True, slots=True)
class ReproductionConfig:
    """The scenarios to reproduce. ``affected`` and ``control`` replace their versions, and ``only`` selects a side."""

    scenarios: list[LoadedScenario]
    store: Path
    affected: str | None = None
    control: str | None = None
    only: str | None = None
    repeat: int = 1
    seed: int = 1
    jobs: int = 1
    dask: str | None = None
    resume: bool = False


def reproduce_scenarios(
    config: ReproductionConfig, say: Callable[[str], None]
) -> list[tuple[LoadedScenario, ScenarioResult]]:
    """Run the missing attempts, and return each scenario with its result. ``say`` gets the progress."""
    results = [(loaded, to_reproduce(loaded, config.affected, config.control)) for loaded in config.scenarios]
    call = name_call(results)
    planned = plan_attempts(results, config.repeat, config.seed, config.only)
    paths = SeriesPaths(config.store, f"reproduce-{call}")
    with (
        TrialPool(config.store, say, jobs=config.jobs, dask=config.dask) as pool,
        open_series(paths, [attempt.cell for attempt in planned], Ledger, say, resume=config.resume) as ledger,
    ):
        if config.resume and not ledger.read_entries():
            import_older_call(ledger, call, config.store)
        earlier = ledger.read_entries()
        wanted = _keep_kills(planned, earlier)
        missing = ledger.select_missing(wanted, retry=AttemptOutcome.NOT_SET_UP)

        progress = _Progress(results, len(wanted), pool.jobs, say)
        finished = {attempt.cell.key for attempt in wanted} - {attempt.cell.key for attempt in missing}
        for cell, row in earlier:
            if cell.key in finished:
                progress.count(cell, row)
        progress.begin(missing)

        for attempt, row in pool.map(missing):
            if row.exit_status and len(results) == 1:  # other scenarios would be played all the same
                raise row.to_error()
            ledger.add(attempt.cell, row)
            progress.ended(attempt, row)

    for _, result in results:
        _make_reproduction_latest(result)
    return results


def import_older_call(ledger: Ledger, call: str, store: Path) -> None:
    """Add the attempts of the newest call by a release up to 1.4. It had no ledger, and was named TIME-CALL."""
    entries_by_call = group_pairs(read_recorded_attempts(store))
    newest = max((name for name in entries_by_call if name.endswith(f"-{call}")), default=None)
    if newest is not None:
        for cell, row in entries_by_call[newest]:
            ledger.add(cell, row)


def _keep_kills(attempts: Sequence[Attempt], earlier: Sequence[Entry]) -> list[Attempt]:
    """Return the attempts with the kind of kill that the earlier ones of their scenario had."""
    peers_by_scenario = {cell.workload: read_attempt(row).peers for cell, row in earlier if row.path}
    kept = []
    for attempt in attempts:
        peers = peers_by_scenario.get(attempt.cell.workload, attempt.request.peers)
        kept.append(replace(attempt, request=replace(attempt.request, peers=peers)))
    return kept


def estimate_left_s(
    left: Iterable[Attempt], spent_s: Mapping[tuple[str, ...], Sequence[float]], jobs: int
) -> float | None:
    """Estimate the seconds that the attempts in ``left`` will take, ``jobs`` at a time. None before any has ended.

    ``spent_s`` has the durations of finished attempts by their cell's combination. Others take the average time.
    """
    mean_s = {combination: statistics.fmean(durations) for combination, durations in spent_s.items()}
    if not mean_s:
        return None

    default_s = statistics.fmean(mean_s.values())
    left_s = 0.0
    for attempt in left:
        left_s += mean_s.get(attempt.cell.combination, default_s) / (1 if attempt.alone else jobs)
    return left_s


def _make_reproduction_latest(result: ScenarioResult) -> None:
    """Make a run that showed the bug the store's latest one, even if a control ran after it."""
    run = result.affected.folders.get(AttemptOutcome.SHOWN)
    if not run:
        return
    folder = RunFolder(Path(run))
    if folder.is_run:
        folder.make_latest()


class _Progress:
    """Adds each attempt to the result of its scenario, and reports it."""

    def __init__(
        self, results: list[tuple[LoadedScenario, ScenarioResult]], total: int, jobs: int, say: Callable[[str], None]
    ) -> None:
        self._results = {loaded.scenario.name: (loaded.scenario, result) for loaded, result in results}
        self._say = say
        self._total = total
        self._jobs = jobs
        self._done_count = 0
        self._pending: list[Attempt] = []
        self._spent_s: dict[tuple[str, ...], list[float]] = {}

    def begin(self, missing: list[Attempt]) -> None:
        """Announce the scenarios and the number of attempts."""
        self._pending = list(missing)
        for scenario, result in self._results.values():
            needs = [f"needs: {scenario.needs}"] if scenario.needs else []
            self._say("\n  ".join([f"{scenario.name}: {scenario.title}", *scenario.sources, *needs]))
            if result.control is None:
                reason = "left out" if scenario.control or scenario.control_options else "none is known"
                self._say(f"  no control: {scenario.why_no_control or reason}")

        resumed = f", {self._done_count} of them there already" if self._done_count else ""
        parallel_count = min(self._jobs, max(len(missing), 1))
        self._say(f"{counted(self._total, 'attempt')}{resumed}, {parallel_count} at a time")

    def count(self, cell: Cell, row: RunRow) -> VersionResult:
        """Add an attempt to the affected version or the control, and return that side."""
        _, result = self._results[cell.workload]
        side = result.affected if cell.fault == AFFECTED else result.control
        assert side is not None, "an attempt on the control has one"

        side.add(row)
        self._done_count += 1
        self._spent_s.setdefault(cell.combination, []).append(read_attempt(row).spent_s)
        return side

    def ended(self, attempt: Attempt, row: RunRow) -> None:
        """Count and report an attempt. The details of a bug are reported only when it first shows."""
        scenario, _ = self._results[attempt.cell.workload]
        side = self.count(attempt.cell, row)
        self._pending.remove(attempt)

        remaining_s = estimate_left_s(self._pending, self._spent_s, self._jobs) if self._pending else None
        estimate = ""
        if remaining_s is not None and remaining_s > _SHORTEST_ESTIMATE_S:
            estimate = f"; about {max(1, round(remaining_s / 60))} min left"
        title = f"{self._done_count} of {self._total}: {scenario.name} on {side.label}"
        self._say(f"{title}: {row.verdict} ({row.seconds:.1f} s){estimate}")

        shown = row.verdict == AttemptOutcome.SHOWN
        was_reported_before = shown and side.shown != 1
        if row.sentence and not was_reported_before:
            details = read_attempt(row)
            lines = [row.sentence, *(f"forged: {message}" for message in details.forged)]
            if shown and scenario.promise:
                lines.append(f"promised: {scenario.promise} {scenario.promise_source}".strip())
            lines += [f"root cause: {blame}" for blame in dict.fromkeys(details.blame)]
            if row.path:
                lines.append(f"run: {row.path}")
            self._say("\n".join(f"    {line}" for line in lines))
