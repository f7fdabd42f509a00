"""Executes the same runs on several systems, and measures their throughput, outages and elections."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, cast

import numpy as np

from raftmon.adapters.registry import system_kind
from raftmon.driver.analysis.account.reading import require_raft
from raftmon.driver.histories.outages import answer_times
from raftmon.driver.scenarios.experiments.reckon import COMPARED, FAILURES, TIMERS_OF_2021
from raftmon.driver.storage.older_runs.config import FORMER_COMPARED_FAULTS
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.campaign import LocalWorkers
from raftmon.driver.trials.matrix import Cell, Matrix
from raftmon.driver.trials.single_run import RunRow, row_of, run_or_raise
from raftmon.driver.trials.sweep import locate_sweep, open_sweep
from raftmon.setup.binaries.servers import spec_of
from raftmon.setup.errors import InputError

_LONGEST_RUN_S = 25 * 3600.0  # clients may work for a day
_SHORTEST_BIN_S = 0.5
_MOST_BINS = 240
_EXPERIMENT_OF_FAULT = {FAILURES[name]: name for name in COMPARED}
_EXPERIMENT_OF_FAULT |= {former: _EXPERIMENT_OF_FAULT[fault] for fault, former in FORMER_COMPARED_FAULTS.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Course:
    """A run over time, in seconds from the clients' first operation.

    ``answers_per_s`` has the throughput in equal bins, counted at the response. ``faults_s`` has the start and end of
    each fault, or of each of its cuts. ``candidacies_s`` are those that did not win, as the wire first showed them.
    """

    duration_s: float
    answers_per_s: Sequence[float]
    faults_s: Sequence[tuple[float, float]] = ()
    leaders_s: Sequence[float] = ()
    candidacies_s: Sequence[float] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparedRun:
    """One run of a comparison. ``row`` has the figures that a sweep has too, and ``warnings`` what limits them."""

    experiment: str
    system: str
    seed: str
    server: str = ""
    row: RunRow
    course: Course
    warnings: Sequence[str] = ()

    def to_json(self) -> dict[str, Any]:
        """Return the run's figures."""
        return {
            "experiment": self.experiment,
            "system": self.system,
            "seed": self.seed,
            "verdict": self.row.verdict,
            "longest_outage_ms": self.row.outage_ms,
            "longest_outage_at_least": self.row.outage_at_least,
            "leaders": len(self.course.leaders_s),
            "call_p50_ms": self.row.call_p50_ms,
            "call_p99_ms": self.row.call_p99_ms,
            "unsent": self.row.unsent,
            "warnings": "; ".join(self.warnings),
            "path": self.row.path,
            "longest_failover_ms": self.row.longest_failover_ms,
        }


def locate_comparison(matrix: Matrix, store: Path) -> Path:
    """Return the folder with the list of a comparison's runs, which an earlier release may have begun."""
    former = replace(matrix, faults=tuple(FORMER_COMPARED_FAULTS.get(fault, fault) for fault in matrix.faults))
    folder = locate_sweep(store, "compare", former)
    return folder if folder.exists() else locate_sweep(store, "compare", matrix)


def observe_systems(
    matrix: Matrix, store: Path, say: Callable[[str], None], *, resume: bool, jobs: int = 1
) -> list[ComparedRun]:
    """Run every system with every fault and seed, and return the measurements. ``resume`` keeps earlier runs."""
    is_reckons = all(fault in _EXPERIMENT_OF_FAULT for fault in matrix.faults)

    def report_run(cell: Cell, row: RunRow, where: str) -> None:
        experiment = f"{_EXPERIMENT_OF_FAULT[cell.fault]} on " if is_reckons else ""
        say(f"{experiment}{cell.system}, seed {cell.seed}: {row.verdict} ({where})")

    def run_with_name(options: Sequence[str], store: Path, *, timeout_s: float) -> RunRow:
        system = options[options.index("--system") + 1]
        timers = TIMERS_OF_2021 if is_reckons and system_kind(system).takes_election_ms else ()
        return run_or_raise(("--name", f"compare-{Path(system).stem}", *timers, *options), store, timeout_s=timeout_s)

    workers = LocalWorkers(jobs, say, run_with_name)
    folder = locate_comparison(matrix, store)
    if not resume:
        shutil.rmtree(folder, ignore_errors=True)  # removes the sweep's list of runs, but not the runs
        folder = locate_comparison(matrix, store)

    is_begun = folder.exists()
    with contextlib.closing(open_sweep(store, folder.name, None if is_begun else matrix, resume=is_begun)) as sweep:
        say(f"{matrix.count} runs, {len(sweep.missing())} to do")
        sweep.run(workers, store, _LONGEST_RUN_S, "all", report_run)
        return [read_run(RunFolder(Path(row["path"])), row["system"]) for row in sweep.rows()]


def read_run(folder: RunFolder, system: str) -> ComparedRun:
    """Measure a run. Raises InputError if no fault was healed, or no message decoded."""
    results = Recording(folder).results
    if not any(fault["did"] and fault["stop_ns"] for fault in results.faults):
        raise InputError(f"no fault was injected and healed in {folder.path}: nothing can be compared")

    config = folder.config
    return ComparedRun(
        experiment=_EXPERIMENT_OF_FAULT.get(config["faults"]) or config["faults"],
        system=system,
        seed=config["seed"],
        server=spec_of(config.get("server") or ""),
        row=row_of(results, str(folder.path)),
        course=_read_course(folder),
        warnings=[*results.warnings, *(f"disturbed: {why}" for why in results.disturbed)],
    )


def _read_course(folder: RunFolder) -> Course:
    recording = Recording(folder)
    began_ns = recording.zero_ns
    duration_s = folder.config["duration_s"]

    def to_seconds(time_ns: int | None) -> float:
        return float(duration_s if time_ns is None else (time_ns - began_ns) / 1e9)

    def select_during_work(times_ns: Sequence[int]) -> list[float]:
        return [time_s for time_s in map(to_seconds, times_ns) if 0 <= time_s <= duration_s]

    faults_s = []
    for fault in Recording(folder).results.faults:
        if cuts := fault.get("cuts"):
            faults_s += [(to_seconds(cut["start_ns"]), to_seconds(cut["stop_ns"])) for cut in cuts]
        elif periods := dict(fault).get("in_force"):
            faults_s += [(to_seconds(start_ns), to_seconds(stop_ns)) for start_ns, stop_ns in cast(Any, periods)]
        elif fault["did"]:
            faults_s.append((to_seconds(fault["in_force_ns"]), to_seconds(fault["stop_ns"])))

    bins = min(_MOST_BINS, round(duration_s / _SHORTEST_BIN_S))
    answers, _ = np.histogram((answer_times(recording.history) - began_ns) / 1e9, bins, (0, duration_s))
    raft = require_raft(recording)
    lost = [each.candidacy for each in raft.elections if each.victory is None and each.candidacy.group == raft.group]
    return Course(
        duration_s=duration_s,
        answers_per_s=(answers * bins / duration_s).tolist(),
        faults_s=faults_s,
        leaders_s=select_during_work([leader.latest_ns for leader in raft.leaders]),
        candidacies_s=select_during_work([candidacy.latest_ns for candidacy in lost]),
    )
