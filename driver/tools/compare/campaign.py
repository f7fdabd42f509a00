"""Runs rounds of published experiments, and writes them to a CSV file that a later call continues."""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import product
from pathlib import Path

import msgspec

from raftmon.driver.histories.outages import qualify
from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.records import AttemptRequest, AttemptResult, ExperimentSettings
from raftmon.driver.storage.output_kinds import has_content
from raftmon.driver.tools.compare.program import ExperimentExecution, ExperimentProgram
from raftmon.driver.tools.compare.published import (
    Contender,
    Experiment,
    ExperimentResult,
    Measurements,
    why_not,
)
from raftmon.driver.tools.compare.tables import format_seconds, read_csv, write_csv
from raftmon.driver.tools.trials.ledger import Entry, Ledger
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.scenario_attempt import Attempt, plan_attempt, read_attempt
from raftmon.driver.tools.trials.series import FOLDER, SeriesPaths, open_series
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.process.limits import START_S
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.user_text import read_user_text

_LONGEST_REASON = 300
_NOT_SET_UP = "not set up"


@dataclasses.dataclass(frozen=True, slots=True)
class CampaignConfig:
    """``repeat`` rounds of each experiment on each system. ``csv`` gets the results, and may have some."""

    experiments: Sequence[Experiment]
    systems: Sequence[Contender]
    store: Path
    csv: Path | None = None
    resume: bool = False
    repeat: int = 1
    seed: int = 1
    jobs: int = 1
    dask: str | None = None
    cut_s: float = 8.0
    after_s: float = 6.0
    stop_after_s: float | None = None
    start_timeout_s: float = START_S


def run_campaign(config: CampaignConfig, say: Callable[[str], None]) -> list[ExperimentResult]:
    """Run the experiments that are missing, and return all results, ordered by system."""
    for system in config.systems:
        objections = [why_not(scenario, system.system) for scenario in config.experiments]
        if reasons := set(filter(None, objections)):
            say(f"{system.label}: no scenario of five nodes: {', '.join(reasons)}")

    attempts = list(_plan_attempts(config))
    with (
        TrialPool(config.store, jobs=config.jobs, dask=config.dask) as pool,
        _open_results(config, [attempt.cell for attempt in attempts], say) as ledger,
    ):
        if earlier := ledger.read_entries():
            say(f"{counted(len(earlier), 'run')} there already: --cut, --after and --seed apply only to new runs")
        missing = ledger.select_missing(attempts, retry=_NOT_SET_UP)

        for number, (attempt, row) in enumerate(pool.map(_stop_in_time(missing, config.stop_after_s)), 1):
            result = _make_result(attempt.cell, row)
            ledger.add(*_make_entry(result))
            if config.csv is not None:
                write_whole(config.csv, write_csv(_read_results(ledger)))  # so that an interruption loses nothing
            say(f"{number} of {len(missing)}: {result.scenario} on {result.system}: {_describe_result(result)}")
        results = _read_results(ledger)
        if config.csv is not None and results and not has_content(config.csv):  # --resume found all of them
            write_whole(config.csv, write_csv(results))

    system_order = [cell.system for cell, _ in earlier] + [system.label for system in config.systems]
    return sorted(results, key=lambda result: system_order.index(result.system))


@contextlib.contextmanager
def _open_results(config: CampaignConfig, cells: Sequence[Cell], say: Callable[[str], None]) -> Iterator[Ledger]:
    """Yield the ledger with the results that count.

    The user may have edited or moved a CSV file, so that file wins: its rows begin a new series.
    """
    paths = SeriesPaths(config.store, f"compare-scenarios-{_digest_settings(config)}")
    if config.csv is not None and has_content(config.csv):
        with open_series(paths, cells, Ledger, lambda _text: None, resume=False) as ledger:
            _import_results(ledger, _read_table(config.csv))
            yield ledger
        return

    with open_series(paths, cells, Ledger, say, resume=config.resume) as ledger:
        if config.resume and config.csv is None and not ledger.read_entries():
            _import_results(ledger, _find_older_results(config))
        yield ledger


def _digest_settings(config: CampaignConfig) -> str:
    """Return a short name for what the series of a campaign share: their CSV file, or else all but ``repeat``."""
    if config.csv is not None:
        identity = bytes(config.csv.resolve())
    else:
        identity = msgspec.json.encode([sorted(_list_pairs(config)), config.cut_s, config.after_s, config.seed])
    return hashlib.sha256(identity).hexdigest()[:8]


def _list_pairs(config: CampaignConfig) -> set[tuple[str, str]]:
    return {(experiment.name, system.label) for experiment, system in product(config.experiments, config.systems)}


def _find_older_results(config: CampaignConfig) -> list[ExperimentResult]:
    """Return the results in the one file that earlier releases had for all campaigns, if some are of this campaign."""
    ledger_path = config.store / FOLDER / "compare-scenarios.sqlite"  # release 2.0
    csv = config.store / "compared.csv"  # releases up to 1.4
    results = []
    if ledger_path.exists():
        with Ledger(ledger_path, read_only=True) as ledger:
            results = _read_results(ledger)
    if not results and has_content(csv):
        results = _read_table(csv)
    return results if _list_pairs(config) & {(result.scenario, result.system) for result in results} else []


def _read_table(csv: Path) -> list[ExperimentResult]:
    return read_csv(read_user_text(csv), str(csv))


def _import_results(ledger: Ledger, results: Sequence[ExperimentResult]) -> None:
    """Add the rows of a CSV file. Earlier releases wrote a round twice if another round could not be set up."""
    measured_keys: set[str] = set()
    for result in results:
        entry = _make_entry(result)
        while result.measured is not None and entry.cell.key in measured_keys:
            entry = _make_entry(dataclasses.replace(result, round=int(entry.cell.seed) + 1))
        if entry.cell.key not in measured_keys:
            ledger.add(*entry)
        if result.measured is not None:
            measured_keys.add(entry.cell.key)


def _make_entry(result: ExperimentResult) -> Entry:
    row = RunRow(verdict=result.verdict, path=result.run or None, details=msgspec.to_builtins(result))
    return Entry(_make_cell(result.scenario, result.system, result.round), row)


def _make_cell(scenario: str, system: str, round_number: int) -> Cell:
    """Return the cell of a round. It lacks the seed, because ``--seed`` may differ from one call to the next."""
    return Cell(system=system, workload=scenario, seed=str(round_number))


def _read_results(ledger: Ledger) -> list[ExperimentResult]:
    results = []
    for _, row in ledger.read_entries():
        results.append(msgspec.convert({**row.details, "run": row.path or ""}, ExperimentResult))
    return results


def _describe_result(result: ExperimentResult) -> str:
    """Return the outages, terms and elections of a run in one line."""
    measured = result.measured
    if measured is None:
        return f"could not be set up: {result.why}"

    length = qualify(f"{format_seconds(measured.whole_outage_ms)} s", at_least=measured.is_lower_bound)
    elections = f"{measured.won} of {measured.elections} elections won"
    return f"longest outage {length}, {measured.terms} + {measured.terms_after} terms, {elections}, {result.verdict}"


def _plan_attempts(config: CampaignConfig) -> Iterator[Attempt]:
    """Yield an attempt for each round, experiment and system. Systems take turns, so that load affects all."""
    for round_number, experiment, system in product(range(config.repeat), config.experiments, config.systems):
        if why_not(experiment, system.system) is None:
            settings = ExperimentSettings(system.system, system.server, config.cut_s, config.after_s)
            scenario = ExperimentProgram(experiment, settings).to_scenario(config.start_timeout_s)
            attempt = plan_attempt(scenario, system.label, config.seed + round_number, experiment=settings)
            cell = _make_cell(experiment.name, system.label, round_number)
            yield dataclasses.replace(attempt, cell=cell, play=partial(_play_experiment, settings))


def _play_experiment(settings: ExperimentSettings, request: AttemptRequest) -> AttemptResult:
    return ExperimentExecution(settings, request).run()


def _stop_in_time(attempts: Iterable[Attempt], stop_after_s: float | None) -> Iterator[Attempt]:
    """Yield attempts until the time is over. The pool takes one only when it can start."""
    began_s = time.monotonic()
    for attempt in attempts:
        if stop_after_s is not None and time.monotonic() - began_s > stop_after_s:
            return
        yield attempt


def _make_result(cell: Cell, row: RunRow) -> ExperimentResult:
    """Return the measurements of an attempt, or why there are none. One unavailable system does not end the others."""
    findings = read_attempt(row).experiment
    if findings is None:
        reason = (row.sentence or "")[:_LONGEST_REASON]
        return ExperimentResult(cell.workload, cell.system, int(cell.seed), _NOT_SET_UP, measured=None, why=reason)

    return ExperimentResult(
        scenario=cell.workload,
        system=cell.system,
        round=int(cell.seed),
        verdict=findings["verdict"],
        measured=Measurements.from_json(findings["measured"]),
        why=findings["broken"] or "",
        run=row.path or "",
        busy_percent=findings["busy_percent"],
    )
