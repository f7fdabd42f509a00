"""Executes the same runs on several systems, and measures their throughput, outages and elections."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from raftmon.adapters.registry import system_kind
from raftmon.driver.analysis.account.reading import read_account
from raftmon.driver.analysis.plots.course import Course, measure_course
from raftmon.driver.analysis.plots.figure import PlotPanel, PlottedRun, draw_figure
from raftmon.driver.analysis.results.statistics import list_failovers_ms
from raftmon.driver.histories.history import Integers
from raftmon.driver.histories.outages import answer_times, longest_silence_ms
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.driver.tools.compare.reckon import COMPARED, FAILURES, TIMERS_OF_2021
from raftmon.driver.tools.trials.ledger import Entry
from raftmon.driver.tools.trials.matrix import Cell, Matrix, asked_system
from raftmon.driver.tools.trials.older_ledgers import spell_as_formerly, spell_as_today
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.run_trial import RunTrial, read_details
from raftmon.driver.tools.trials.series import SeriesPaths, open_series
from raftmon.driver.tools.trials.sweep import Sweep, locate_sweep, open_sweep
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.binaries.servers import spec_of

_LONGEST_RUN_S = 25 * 3600.0  # clients may work for a day
_EXPERIMENT_OF_FAULT = {FAILURES[name]: name for name in COMPARED}


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """What a comparison measures in a run, and keeps in its ledger. None: the run does not show it."""

    server: str = ""
    kept_leader: bool | None = None
    new_leaders: int | None = None
    failover_ms: float | None = None
    """The longest failover. It is None if one ``is_unfinished``."""
    is_unfinished: bool = False
    outage_ms: float | None = None
    """The longest outage, or else the longest time without a response."""
    course: Course | None = None
    warnings: Sequence[str] = ()


class ComparedRun(Observation, frozen=True, kw_only=True):
    """One run of a comparison. ``row`` has the figures that a sweep has too."""

    experiment: str
    system: str
    seed: str
    row: RunRow

    def to_json(self) -> dict[str, Any]:
        """Return the run's figures."""
        return {
            "experiment": self.experiment,
            "system": self.system,
            "seed": self.seed,
            "verdict": self.row.verdict,
            "longest_outage_ms": self.outage_ms,
            "longest_outage_at_least": self.row.outage_at_least,
            "leaders": self.new_leaders,
            "call_p50_ms": self.row.call_p50_ms,
            "call_p99_ms": self.row.call_p99_ms,
            "unsent": self.row.unsent,
            "warnings": "; ".join(self.warnings),
            "path": self.row.path,
            "longest_failover_ms": self.failover_ms,
            "failover_unfinished": self.is_unfinished,
            "kept_leader": self.kept_leader,
            "terms": self.row.terms,
        }


@dataclass(frozen=True, slots=True)
class Comparison:
    """The runs of a comparison. ``fault`` is the user's own schedule, or empty for reckon's experiments."""

    matrix: Matrix
    fault: str = ""
    has_reckons_timers: bool = False
    has_reckons_clients: bool = False

    def plan_trial(self, cell: Cell) -> RunTrial:
        """Return the trial for a cell of the matrix. The system's own settings come later, and therefore win."""
        system = asked_system(cell.system).name
        timers = TIMERS_OF_2021 if self.has_reckons_timers and system_kind(system).takes_election_ms else ()
        options = ("--name", f"compare-{Path(system).stem}", *timers, *cell.options)
        return RunTrial(cell=replace(cell, options=options), time_limit_s=_LONGEST_RUN_S, measure=observe_run)

    def name_experiment(self, cell: Cell) -> str:
        """Return the name of reckon's experiment that a cell belongs to, or else its fault."""
        fault = self.fault or spell_as_today(cell.fault)
        return _EXPERIMENT_OF_FAULT.get(fault, fault)


class ObservedSeries(NamedTuple):
    """The runs of a comparison, the folder with their ledger, and whether that gave them clients that fail over."""

    runs: Sequence[ComparedRun]
    folder: Path
    fail_over: bool


def locate_comparison(matrix: Matrix, store: Path) -> SeriesPaths:
    """Return where the series of a comparison are. An earlier release may have begun the first one."""
    folders = (locate_sweep(store, "compare", each) for each in (spell_as_formerly(matrix), matrix))
    former_name = next((folder.name for folder in folders if folder.exists()), None)
    return SeriesPaths(store, f"compare-{matrix.digest}", has_folder=True, former_name=former_name)


def observe_systems(
    comparison: Comparison, pool: TrialPool, say: Callable[[str], None], *, resume: bool
) -> ObservedSeries:
    """Run every system with every fault and seed, and return the measurements. ``resume`` counts earlier runs."""
    matrix = comparison.matrix

    def open_ledger(path: Path) -> Sweep:
        if path.parent.exists():
            return open_sweep(pool.store, path.parent.name, None, resume=True)
        return open_sweep(pool.store, path.parent.name, matrix, resume=False, fail_over=comparison.has_reckons_clients)

    cells = [*matrix.cells(), *spell_as_formerly(matrix).cells()]
    with open_series(locate_comparison(matrix, pool.store), cells, open_ledger, say, resume=resume) as sweep:
        missing = sweep.select_missing(map(comparison.plan_trial, sweep.list_cells()), retry="error")
        say(f"{matrix.count} runs, {len(missing)} to do")
        for cell, row, progress in sweep.run(pool, missing):
            if row.path is None:  # the run was refused, and so would the others be
                raise row.to_error()
            experiment = "" if comparison.fault else f"{comparison.name_experiment(cell)} on "
            say(f"{experiment}{cell.system}, seed {cell.seed}: {row.verdict} ({progress})")
        runs = [_make_compared_run(comparison, entry) for entry in sweep.read_entries()]
    return ObservedSeries(runs, sweep.folder, sweep.fail_over)


def _make_compared_run(comparison: Comparison, entry: Entry) -> ComparedRun:
    cell, row = entry
    observation = read_details(row, Observation, observe_run)
    if observation is None:
        observation = Observation(failover_ms=row.longest_failover_ms, outage_ms=row.outage_ms or None)
    experiment = comparison.name_experiment(cell)
    return ComparedRun(**asdict(observation), experiment=experiment, system=cell.system, seed=cell.seed, row=row)


def observe_run(recording: Recording) -> Observation:
    """Measure a run. One that failed, or whose clients met no fault, says nothing about leaders and outages."""
    results = recording.results
    began_ns = results.began_ns
    if results.error or began_ns is None or results.ended_ns is None:
        return Observation()
    stopped_ns = min(results.ended_ns, began_ns + round(recording.settings.duration_s * 1e9))
    if not any(fault.did and (fault.in_force_ns or began_ns) < stopped_ns for fault in results.faults):
        why = "no fault acted while the clients worked, so this run is not compared"
        return Observation(warnings=[*results.warnings, why])

    account = read_account(recording)
    failovers_ms = list_failovers_ms(account, began_ns, results.ended_ns)
    is_unfinished = math.inf in (failovers_ms or ())
    new_leaders = [leader for leader in account.raft.leaders if began_ns <= leader.latest_ns <= results.ended_ns]

    # A short outage is not in the results. It matters here, because the better setting often has only such outages.
    gap_ms = measure_longest_gap_ms(answer_times(recording.history), began_ns, stopped_ns, results.ended_ns)

    return Observation(
        server=spec_of(recording.settings.server or ""),
        kept_leader=_ask_nodes_if_leader_stayed(results) if failovers_ms is None else not failovers_ms,
        new_leaders=None if failovers_ms is None else len(new_leaders),
        failover_ms=max(failovers_ms) if failovers_ms and not is_unfinished else None,
        is_unfinished=is_unfinished,
        outage_ms=max((outage.ms for outage in results.outages), default=gap_ms),
        course=measure_course(recording),
        warnings=[*results.warnings, *(f"disturbed: {why}" for why in results.disturbed)],
    )


def measure_longest_gap_ms(answers_ns: Integers, began_ns: int, stopped_ns: int, ended_ns: int) -> float:
    """Return the longest time without a response. Clients ``stopped`` to call, and then their last calls ``ended``.

    A gap that is open when they stop lasts until the next response. Later gaps only show that few calls are left.
    """
    late_ns = answers_ns[(answers_ns >= stopped_ns) & (answers_ns <= ended_ns)]
    return round(longest_silence_ms(answers_ns, began_ns, int(late_ns.min()) if len(late_ns) else stopped_ns), 1)


def _ask_nodes_if_leader_stayed(results: Results) -> bool | None:
    """Whether the nodes named the same leader and term before and after the work. None if the system has no terms."""
    before, after = results.leader_before, results.leader_after
    return before == after if before and after and before.term and after.term else None


def draw_comparison(runs: Sequence[ComparedRun]) -> str:
    """Return an SVG file with a row for each experiment, and a column for each system."""
    systems = list(dict.fromkeys(run.system for run in runs))
    rows = []
    for experiment in dict.fromkeys(run.experiment for run in runs):
        row = []
        for system in systems:
            own = [run for run in runs if (run.experiment, run.system) == (experiment, system)]
            subtitle = f"{system} ({own[0].server})" if own and own[0].server else system
            plotted = [PlottedRun(run.course, has_warning=bool(run.warnings)) for run in own if run.course]
            row.append(PlotPanel(COMPARED.get(experiment, experiment), subtitle, plotted))
        rows.append(row)
    return draw_figure(rows)
