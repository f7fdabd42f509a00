"""Measures the tables of the atlas: known bugs by release, and systems by fault."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.declarations import Documented
from raftmon.adapters.registry import SYSTEMS
from raftmon.driver.checkers.availability.checker import Label
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.outages import qualify
from raftmon.driver.scenarios.loader import AttemptOutcome, LoadedScenario, by_any_name
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import CheckerRow
from raftmon.driver.tools.releases.bisect import ScenarioAnswers
from raftmon.driver.tools.releases.tables import BAD, GOOD, OPEN, AtlasCell, AtlasRow, AtlasTable, in_order
from raftmon.driver.tools.trials.ledger import Entry
from raftmon.driver.tools.trials.matrix import Matrix, asked_system
from raftmon.driver.tools.trials.rows import find_median_outage
from raftmon.driver.tools.trials.run_trial import RunTrial, read_details
from raftmon.driver.tools.trials.scenario_runner import to_reproduce
from raftmon.driver.tools.trials.sweep import locate_sweep, open_sweep
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.binaries.releases import ordered
from raftmon.setup.binaries.servers import cache_folder
from raftmon.setup.errors import InputError
from raftmon.setup.util.shell_commands import format_command
from raftmon.setup.util.user_text import read_user_text

_CAP_TEXTS = {
    Label.CP: "consistent, unavailable in part",
    Label.AP: "available, inconsistent",
    Label.NEITHER: "neither consistent nor available",
    Label.INCONSISTENT: "inconsistent",
    Label.UNHURT: "consistent and available",
    Label.OUTAGE: "consistent",
}
"""What a table says for the labels of a run with a fault."""

PROMISED: Mapping[str, Documented] = {name: kind.promised for name, kind in SYSTEMS.items() if kind.promised}
RECOMMENDED: Mapping[str, Documented] = {name: kind.recommended for name, kind in SYSTEMS.items() if kind.recommended}


@dataclass(frozen=True, slots=True)
class AtlasConfig:
    """What to measure: each of ``scenarios`` ``runs`` times on ``releases``, and the systems and faults of ``matrix``.

    ``provenance`` is the date and the machine, which each table states. ``timeout_s`` limits one run of the matrix.
    """

    store: Path
    scenarios: Sequence[LoadedScenario] = ()
    releases: Sequence[str] = ()
    runs: int = 3
    matrix: Matrix | None = None
    timeout_s: float = 600.0
    jobs: int | None = None
    dask: str | None = None
    provenance: str = ""


def measure_atlas(config: AtlasConfig, say: Callable[[str], None]) -> list[AtlasTable]:
    """Do the runs that the store lacks, and return a table of bugs per system and the table of faults."""
    with TrialPool(config.store, say, jobs=config.jobs, dask=config.dask) as pool:
        tables = list(_measure_bugs(config, pool, say))
        if config.matrix is not None:
            tables.append(measure_faults(config.matrix, pool, config.timeout_s, say, config.provenance))
    return tables


def _measure_bugs(config: AtlasConfig, pool: TrialPool, say: Callable[[str], None]) -> Iterator[AtlasTable]:
    """Yield a table per system, with a row per scenario and a column per release."""
    for system in dict.fromkeys(map(_system_name, config.scenarios)):
        releases = in_order(release for release in config.releases if release.partition("@")[0] == system)
        if not releases:
            continue
        bugs = [loaded for loaded in config.scenarios if _system_name(loaded) == system]
        rows = tuple(_measure_bug(config, pool, loaded, releases, say) for loaded in bugs)
        yield AtlasTable(f"Known bugs of {system}, by release", releases, rows, system, (config.provenance,))


def _measure_bug(
    config: AtlasConfig, pool: TrialPool, loaded: LoadedScenario, releases: Sequence[str], say: Callable[[str], None]
) -> AtlasRow:
    """Run a scenario until each release has ``config.runs`` attempts, and return its row."""
    say(f"{loaded.scenario.name}: {loaded.scenario.title}")
    with contextlib.closing(ScenarioAnswers(loaded, pool, say)) as answers:
        missing_attempts = []
        for release in releases:
            stored_count = answers[release].of
            missing_attempts += [release] * (config.runs - stored_count)
        answers.ask(missing_attempts)

        cells = {release: _make_bug_cell(config, answers, release) for release in releases}
    return _add_scenario_texts(AtlasRow(loaded.scenario.name, "", cells), loaded)


def _make_bug_cell(config: AtlasConfig, answers: ScenarioAnswers, release: str) -> AtlasCell:
    """Return the cell that says how often a release showed the bug, with the command that repeats it."""
    loaded = answers.loaded
    name = loaded.scenario.name if loaded.folder is None else f"./{Path(loaded.where).name}"
    command = format_command("raftmon", "reproduce", name, "--affected", release, "--control", "none")
    if config.runs > 1:
        command += f" --repeat {config.runs}"

    attempts = answers[release]
    run = _relative_run_path(attempts.run, config.store)
    total = attempts.of
    completed = total - attempts.not_set_up
    if completed == 0:
        why = _strip_local_paths(
            answers.unusable(release) or attempts.descriptions[AttemptOutcome.NOT_SET_UP], config.store
        )
        return AtlasCell("not set up", OPEN, command, why, run, runs=total, seconds=attempts.seconds)

    if attempts.shown == completed:
        meaning = BAD
    elif attempts.shown:
        meaning = OPEN
    else:
        meaning = GOOD
    text = f"{attempts.shown} of {completed}"
    why = _strip_local_paths(attempts.descriptions[AttemptOutcome.SHOWN], config.store)
    return AtlasCell(text, meaning, command, why, run, runs=total, seconds=attempts.seconds, shown=attempts.shown)


def measure_faults(
    matrix: Matrix, pool: TrialPool, timeout_s: float, say: Callable[[str], None], measured: str = ""
) -> AtlasTable:
    """Run each system under each fault of a matrix with one workload, and return the table of results.

    Runs that an earlier call has stored are reused. ``measured`` says when and on which machine.
    """
    exists = locate_sweep(pool.store, "sweep", matrix).is_dir()
    with open_sweep(pool.store, None, matrix, resume=exists) as sweep:
        trials = [RunTrial(cell=cell, time_limit_s=timeout_s, measure=describe_run) for cell in sweep.list_cells()]
        for cell, row, progress in sweep.run(pool, sweep.select_missing(trials), "thin"):
            say(f"{row.verdict} {cell.key} ({progress})")
        entries = sweep.read_entries()

    (workload,) = matrix.workloads
    rows = []
    for system in matrix.systems:
        cells = {fault: _make_fault_cell(matrix, system, fault, entries, pool.store) for fault in matrix.faults}
        rows.append(_add_promise(AtlasRow(system, "", cells)))
    return AtlasTable(f"Systems under faults, workload {workload}", matrix.faults, tuple(rows), measured=(measured,))


def _make_fault_cell(matrix: Matrix, system: str, fault: str, entries: Sequence[Entry], store: Path) -> AtlasCell:
    """Return a cell with the worst verdict, the details of a run that had it, and the median of the longest outages."""
    cell = next(cell for cell in matrix.cells() if (cell.system, cell.fault) == (system, fault))
    command = format_command("raftmon", "run", *cell.options)
    runs = [row for each, row in entries if (each.system, each.fault) == (system, fault)]
    if not runs:
        return AtlasCell("not measured", OPEN, command)

    verdicts = [run.verdict for run in runs]
    worst = next((verdict for verdict in ("invalid", "unknown", "error") if verdict in verdicts), "valid")
    worst_run = runs[verdicts.index(worst)]

    description = read_details(worst_run, RunDescription, describe_run) or RunDescription()
    sentences = filter(None, (worst_run.sentence, description.availability))
    why = " ".join(sentence.removesuffix(".") + "." for sentence in sentences)

    facts = list(description.facts)
    outage_ms, at_least = find_median_outage(runs)
    if outage_ms:
        facts.append("silent " + qualify(f"{outage_ms / 1000:.1f} s", at_least=at_least))

    return AtlasCell(
        said=worst if verdicts.count(worst) == len(runs) else f"{worst} {verdicts.count(worst)} of {len(runs)}",
        means={"valid": GOOD, "invalid": BAD}.get(worst, OPEN),
        command=command,
        why=_strip_local_paths(why, store),
        run=_relative_run_path(worst_run.path, store),
        runs=len(runs),
        seconds=sum(run.seconds or 0.0 for run in runs),
        facts=tuple(facts),
    )


@dataclass(frozen=True, slots=True)
class RunDescription:
    """What a cell says about a run: the sentence on its availability, and its results in a few words each."""

    availability: str = ""
    facts: tuple[str, ...] = ()


def describe_run(recording: Recording) -> RunDescription:
    """Return what the ledger keeps of a run for the atlas."""
    availability = recording.results.details("availability")
    facts = _summarize_run(recording.results.checkers, availability)
    return RunDescription(availability.get("sentence") or "", tuple(facts))


def _summarize_run(checkers: Mapping[str, CheckerRow], availability: Mapping[str, Any]) -> Iterator[str]:
    """Yield the results of a run in a few words each: its CAP label, anomalies by kind, unanswered requests."""
    fault_windows = availability.get("windows") or ()
    if fault_windows and availability["label"] in _CAP_TEXTS:
        # "Consistent and available" says something only if links were cut.
        was_partitioned = any(window["links"] for window in fault_windows)
        if was_partitioned or availability["label"] not in (Label.UNHURT, Label.OUTAGE):
            yield _CAP_TEXTS[availability["label"]]

    for result in checkers.values():
        anomalies = result.details.get("anomalies") if result.valid is Valid.NO else None
        if isinstance(anomalies, dict):
            yield ", ".join(f"{count:,} {kind}" for kind, count in anomalies.items())

    unanswered = sum(counts["operations"] - counts["answered"] for counts in availability.get("served") or ())
    if unanswered:
        yield f"{unanswered:,} request{'s' if unanswered > 1 else ''} without an answer"


def read_tables(path: Path) -> list[AtlasTable]:
    """Parse the output of ``raftmon atlas --json``, and update its descriptions. Raises InputError."""
    try:
        tables = [AtlasTable.from_json(table) for table in orjson.loads(read_user_text(path))["tables"]]
    except OSError as error:
        raise InputError(f"--join {path}: it cannot be read ({error.strerror})") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise InputError(f"--join {path}: this is not what raftmon atlas --json prints") from error
    known = by_any_name()
    return [refresh_texts(table, known) for table in tables]


def refresh_texts(table: AtlasTable, known: Mapping[str, LoadedScenario]) -> AtlasTable:
    """Return a table that was measured earlier, with the present texts of systems and ``known`` scenarios."""
    if not table.system:  # its rows are systems, not bugs
        return replace(table, rows=tuple(map(_add_promise, table.rows)))
    rows = (_add_scenario_texts(row, known[row.name]) if row.name in known else row for row in table.rows)
    return replace(table, rows=tuple(rows))


def _add_scenario_texts(row: AtlasRow, loaded: LoadedScenario) -> AtlasRow:
    """Return the row with the current name and descriptions of its scenario."""
    scenario = loaded.scenario
    control = to_reproduce(loaded).control
    cells = {
        release: replace(cell, command=cell.command.replace(f" {row.name} ", f" {scenario.name} "))
        for release, cell in row.cells.items()
    }
    return replace(
        row,
        name=scenario.name,
        cells=cells,
        about=scenario.title,
        sources=scenario.sources,
        fixed=scenario.fixed,
        promise=scenario.promise,
        promise_source=scenario.promise_source,
        needs=scenario.needs,
        control=control.label if control else scenario.why_no_control,
        fixed_in=scenario.fixed_in,
        fixed_source=scenario.fixed_source,
        status=scenario.status.value,
        status_source=scenario.status_source,
    )


def _add_promise(row: AtlasRow) -> AtlasRow:
    """Return a system's row with the guarantee that its documentation gives, if one is known."""
    documentation = find_promise(row.name)
    if documentation is None:
        return row
    return replace(row, promise=documentation.promise, promise_source=documentation.source)


def _system_name(loaded: LoadedScenario) -> str:
    return loaded.affected.partition("@")[0]


def _relative_run_path(path: str | None, store: Path) -> str | None:
    """Return a run's path relative to the store's parent, or None if the run is not in the store."""
    run = Path(path or "/").resolve()
    home = store.resolve()
    return str(Path(store.name) / run.relative_to(home)) if run.is_relative_to(home) and run.is_dir() else None


def _strip_local_paths(sentence: str, store: Path) -> str:
    """Return a sentence without the locations of the cache and the store, because the page is published."""
    for folder in (cache_folder(), store.resolve().parent):
        sentence = sentence.replace(f"{folder}/", "")
    return sentence


def find_promise(system: str) -> Documented | None:
    """Return what the documentation promises for an entry of ``--systems``, or None."""
    asked = asked_system(system)
    recommended = RECOMMENDED.get(asked.name)
    if recommended is not None and set(asked.settings) == set(recommended.settings):
        return recommended
    return PROMISED.get(asked.name)


def with_recommended(systems: Sequence[str], version_of: Callable[[str], str]) -> Iterator[str]:
    """Yield each server, and then the same one with the recommended settings. Raises InputError if it is too old."""
    for system in systems:
        yield system
        asked = asked_system(system)
        recommended = RECOMMENDED.get(asked.name)
        if recommended is None or asked.settings:
            continue

        settings = ",".join(recommended.settings)
        if recommended.since:
            version = version_of(asked.server or asked.name)
            is_too_old = ordered([recommended.since, version])[0] != recommended.since
            if is_too_old:
                raise InputError(
                    f"--recommended: {system} is {version} here, and {settings} needs {recommended.since} or newer: "
                    f"name such a release, as in {asked.name}@{recommended.since}"
                )
        yield f"{system}({settings})"
