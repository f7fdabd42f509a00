"""Measure which releases have which known bugs (--releases), and what systems do under faults (--systems), and
write one page with a command and a run for each cell.

What was measured before is taken as it is, so the same command goes on where it was interrupted.

raftmon atlas --releases nats@2.12.5,nats@2.12.6,nats@2.14.0
raftmon atlas --releases pysyncobj@0.3.11,pysyncobj@0.3.17 --scenarios pysyncobj-vote,pysyncobj-term
raftmon atlas --systems etcd,nats,zookeeper --faults kill-leader,halves -- --duration 10s
raftmon atlas --join monday.json tuesday.json --markdown atlas.md
"""

from __future__ import annotations

import argparse
import contextlib
import datetime
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Any

import orjson

from raftmon.adapters.declarations import Documented
from raftmon.adapters.options import system_option
from raftmon.adapters.registry import SYSTEMS
from raftmon.adapters.registry import system as system_of
from raftmon.driver.checkers.availability.checker import Label
from raftmon.driver.checkers.base import Valid
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import machine, print_json, say
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.cli.sweep import check_matrix
from raftmon.driver.histories.readers.encodings import utf8_of
from raftmon.driver.quantities import duration_s
from raftmon.driver.releases.atlas_page import html, markdown
from raftmon.driver.releases.bisect import ScenarioAnswers
from raftmon.driver.releases.tables import BAD, GOOD, OPEN, AtlasCell, AtlasRow, AtlasTable, in_order, joined
from raftmon.driver.scenarios.loader import AttemptOutcome, Loaded, by_any_name, load_scenario, scenarios
from raftmon.driver.scenarios.runner import Side, to_reproduce
from raftmon.driver.storage.atomic_write import refuse_foreign, written_whole
from raftmon.driver.storage.run_folder import RESULTS, RunFolder, check_store
from raftmon.driver.trials.matrix import Matrix, asked_system, split_list
from raftmon.driver.trials.pools import Workers, workers
from raftmon.driver.trials.sweep import open_sweep
from raftmon.setup.binaries.releases import ordered
from raftmon.setup.binaries.servers import cache_folder, resolve
from raftmon.setup.errors import InputError

_BEGINNING = b"<!doctype html>"


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add("--releases LIST", "releases that known bugs are tried on: nats@2.12.5,nats@2.12.6")
    made.add("--scenarios LIST", "of these bugs, by name or file (default: all of those systems)")
    made.add(
        "--systems LIST",
        "systems that faults are tried on, with a version and settings or without: etcd,nats@2.12.6,redis(wait=1)",
    )
    made.add(
        "--recommended",
        "each of --systems also with the settings that its documentation recommends for data that must stay",
    )
    made.add("--faults LIST", "those faults; + joins several (default: none,kill-leader,halves,power-cut)")
    made.add(
        "--join FILE",
        "also tables that an earlier --json gave, here or elsewhere; alone, it measures nothing",
        Path,
        nargs="+",
        default=[],
    )
    made.add("--runs N", "runs for each cell", int, default=3)
    made.add("-o --output FILE", "the page", Path, default=Path("atlas.html"))
    made.add("--markdown FILE", "also write the tables as Markdown", Path)
    made.share("jobs", "dask", "json", "options", workload="register", timeout="10m")
    made.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Measure what is missing, and write the page."""
    if arguments.releases is None and arguments.systems is None and not arguments.join:
        raise InputError("say what is to be measured: --releases for known bugs, --systems for faults")
    if arguments.recommended and arguments.systems is None:
        raise InputError("--recommended is about --systems: name them")
    if arguments.runs < 1 or (arguments.jobs is not None and arguments.jobs < 1):
        raise InputError("--runs and --jobs are numbers from 1 on")
    refuse_foreign(arguments.output, _BEGINNING, "page of raftmon")
    check_store(arguments.store)
    tables = [table for path in arguments.join for table in _read(path)]
    measured = f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d}, {machine()}"

    def opened(loaded: Loaded) -> ScenarioAnswers:
        say(f"{loaded.scenario.name}: {loaded.scenario.title}")
        return ScenarioAnswers(loaded, arguments.store, arguments.jobs or 1, say)

    with until_full(arguments.store):
        if arguments.releases is not None:
            given = split_list(arguments.releases, "--releases")
            chosen = _scenarios(arguments.scenarios, given)
            tables += bugs(chosen, given, arguments.runs, opened, arguments.store, measured)
        if arguments.systems is not None:
            matrix, timeout_s = _matrix(arguments), duration_s(arguments.timeout, "--timeout")
            with workers(arguments.dask, arguments.jobs, say) as pool:
                tables.append(measured_faults(matrix, arguments.store, pool, timeout_s, say, measured))
    tables = joined(tables)
    with written_whole(arguments.output) as partial:
        partial.write_text(html(tables), encoding="utf-8")
    if arguments.markdown is not None:
        arguments.markdown.write_text(markdown(tables), encoding="utf-8")
    if arguments.json:
        print_json({"page": str(arguments.output), "tables": [table.to_json() for table in tables]})
    else:
        print(f"{arguments.output}: {sum(len(row.cells) for table in tables for row in table.rows)} cells")
    return 0


def _read(path: Path) -> list[AtlasTable]:
    try:
        tables = [AtlasTable.from_json(one) for one in orjson.loads(utf8_of(path.read_bytes()))["tables"]]
    except OSError as error:
        raise InputError(f"--join {path}: it cannot be read ({error.strerror})") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise InputError(f"--join {path}: this is not what raftmon atlas --json prints") from error
    known = by_any_name()
    return [renewed(table, known) for table in tables]


def _matrix(arguments: argparse.Namespace) -> Matrix:
    """Raise InputError for settings that a system lacks, and for a fault that none of them takes."""
    systems = split_list(arguments.systems, "--systems")
    if arguments.recommended:
        systems = tuple(dict.fromkeys(with_recommended(systems, lambda server: resolve(server).version)))
    faults = split_list(arguments.faults or "none,kill-leader,halves,power-cut", "--faults")
    for asked in map(asked_system, systems):
        if asked.settings:
            system_of(asked.name, dict(map(system_option, asked.settings)))
    matrix = Matrix(systems, (arguments.workload,), faults, repeat=arguments.runs, options=tuple(arguments.options))
    for fault in faults:
        refused = []
        for one in systems:
            try:
                check_matrix(replace(matrix, systems=(one,), faults=(fault,)))
            except InputError as error:
                refused.append(error)
        if len(refused) == len(systems):
            raise refused[0]
    return matrix


def _scenarios(names: str | None, releases: tuple[str, ...]) -> list[Loaded]:
    """Those named, else the library's of the releases' systems. Raises InputError where a release has none."""
    systems = {one.partition("@")[0] for one in releases if "@" in one}
    if wrong := [one for one in releases if "@" not in one]:
        raise InputError(f"--releases {wrong[0]}: write a system and its version, such as nats@2.12.6")
    chosen = [load_scenario(name) for name in split_list(names, "--scenarios")] if names else list(scenarios().values())
    found = [one for one in chosen if one.affected.partition("@")[0] in systems]
    if missing := systems - {one.affected.partition("@")[0] for one in found}:
        among = "--scenarios has" if names else "raftmon knows"
        raise InputError(f"{among} no bugs of {', '.join(sorted(missing))}: leave it out, or name a scenario of it")
    return found


PROMISED: Mapping[str, Documented] = {name: kind.promised for name, kind in SYSTEMS.items() if kind.promised}
RECOMMENDED: Mapping[str, Documented] = {name: kind.recommended for name, kind in SYSTEMS.items() if kind.recommended}


def documented(system: str) -> Documented | None:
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
        found = RECOMMENDED.get(asked.name)
        if found is None or asked.settings:
            continue
        settings = ",".join(found.settings)
        if found.since and ordered([found.since, version := version_of(asked.server or asked.name)])[0] != found.since:
            raise InputError(
                f"--recommended: {system} is {version} here, and {settings} needs {found.since} or newer: name such a "
                f"release, as in {asked.name}@{found.since}"
            )
        yield f"{system}({settings})"


def _seen(path: str | None, store: Path) -> str | None:
    """``store/reproduce-nats-cas/…`` of a run's path: no reader needs to know where the store lies."""
    run, home = Path(path or "/").resolve(), store.resolve()
    return str(Path(store.name) / run.relative_to(home)) if run.is_relative_to(home) and run.is_dir() else None


def _plain(why: str, store: Path) -> str:
    """The sentence with paths seen from the store's parent, or from the cache: a published page names no machine's."""
    for folder in (cache_folder(), store.resolve().parent):
        why = why.replace(f"{folder}/", "")
    return why


def bugs(
    scenarios: Sequence[Loaded],
    releases: Sequence[str],
    runs: int,
    opened: Callable[[Loaded], ScenarioAnswers],
    store: Path,
    measured: str = "",
) -> list[AtlasTable]:
    """A table a system, scenarios by releases: each is played ``runs`` times on each release, where that is missing."""
    tables = []
    for system in dict.fromkeys(map(_server, scenarios)):
        columns = in_order(one for one in releases if one.partition("@")[0] == system)
        if not columns:
            continue
        rows = []
        for loaded in (one for one in scenarios if _server(one) == system):
            answers = opened(loaded)
            try:
                answers.ask([one for one in columns for _ in range(runs - answers[one].of)])
                cells = {one: _of_bug(loaded, one, answers[one], answers.unusable(one), runs, store) for one in columns}
            finally:
                answers.close()
            rows.append(_in_words(AtlasRow(loaded.scenario.name, "", cells), loaded))
        tables.append(AtlasTable(f"Known bugs of {system}, by release", columns, tuple(rows), system, (measured,)))
    return tables


def _in_words(row: AtlasRow, loaded: Loaded) -> AtlasRow:
    """The row with what its scenario says today, its name included."""
    scenario, control = loaded.scenario, to_reproduce(loaded).control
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


def renewed(table: AtlasTable, known: Mapping[str, Loaded]) -> AtlasTable:
    """Return a table that was measured earlier, with the present texts of systems and ``known`` scenarios."""
    if not table.system:
        return replace(table, rows=tuple(map(_promised, table.rows)))
    rows = (_in_words(row, known[row.name]) if row.name in known else row for row in table.rows)
    return replace(table, rows=tuple(rows))


def _promised(row: AtlasRow) -> AtlasRow:
    found = documented(row.name)
    return replace(row, promise=found.promise, promise_source=found.source) if found is not None else row


def _server(loaded: Loaded) -> str:
    return loaded.affected.partition("@")[0]


def _of_bug(loaded: Loaded, release: str, asked: Side, why_not: str | None, runs: int, store: Path) -> AtlasCell:
    name = loaded.scenario.name if loaded.folder is None else f"./{Path(loaded.where).name}"
    command = f"raftmon reproduce {shlex.quote(name)} --affected {shlex.quote(release)} --control none"
    command += f" --repeat {runs}" if runs > 1 else ""
    shown, of, rests_on = asked.shown, asked.of - asked.not_set_up, (_seen(asked.run, store), asked.of, asked.seconds)
    if of == 0:
        why = _plain(why_not or asked.said[AttemptOutcome.NOT_SET_UP], store)
        return AtlasCell("not set up", OPEN, command, why, *rests_on)
    means, why = BAD if shown == of else OPEN if shown else GOOD, _plain(asked.said[AttemptOutcome.SHOWN], store)
    return AtlasCell(f"{shown} of {of}", means, command, why, *rests_on, shown)


def measured_faults(
    matrix: Matrix, store: Path, pool: Workers, timeout_s: float, say: Callable[[str], None], measured: str = ""
) -> AtlasTable:
    """Return systems by faults for a matrix with one workload. Cells that an earlier call measured are kept."""
    there = (store / f"sweep-{matrix.digest}").is_dir()
    with contextlib.closing(open_sweep(store, None, matrix, resume=there)) as sweep:
        sweep.run(
            pool, store, timeout_s, "thin", lambda cell, row, where: say(f"{row['verdict']} {cell.key} ({where})")
        )
        found = sweep.rows()
    (workload,) = matrix.workloads
    rows = []
    for system in matrix.systems:
        cells = {fault: _of_fault(matrix, system, fault, found, store) for fault in matrix.faults}
        rows.append(_promised(AtlasRow(system, "", cells)))
    return AtlasTable(f"Systems under faults, workload {workload}", matrix.faults, tuple(rows), measured=(measured,))


def _of_fault(matrix: Matrix, system: str, fault: str, found: Sequence[Mapping[str, Any]], store: Path) -> AtlasCell:
    """The worst verdict, what one run that had it came to, and the median of the longest outages of all."""
    cell = next(one for one in matrix.cells() if (one.system, one.fault) == (system, fault))
    command = shlex.join(["raftmon", "run", *cell.options])
    runs = [one for one in found if (one["system"], one["fault"]) == (system, fault)]
    if not runs:
        return AtlasCell("not measured", OPEN, command)
    verdicts = [one["verdict"] for one in runs]
    worst = next((word for word in ("invalid", "unknown", "error") if word in verdicts), "valid")
    telling = next(one for one in runs if one["verdict"] == worst)
    text = worst if verdicts.count(worst) == len(verdicts) else f"{worst} {verdicts.count(worst)} of {len(verdicts)}"
    outages = [one["outage_ms"] for one in runs if one["outage_ms"] is not None]
    silent = [f"silent {median(outages) / 1000:.1f} s"] if outages and median(outages) else []
    means, seconds = {"valid": GOOD, "invalid": BAD}.get(worst, OPEN), sum(one["seconds"] or 0.0 for one in runs)
    results = (RunFolder(Path(telling["path"])).load(RESULTS) if telling["path"] else None) or {}
    checkers: Mapping[str, Any] = results.get("checkers") or {}
    served = (checkers.get("availability") or {}).get("details") or {}
    why = " ".join(
        one if one.endswith(".") else f"{one}." for one in (telling["sentence"], served.get("sentence")) if one
    )
    facts = (*_seen_in(checkers, served), *silent)
    where = _seen(telling["path"], store)
    return AtlasCell(text, means, command, _plain(why, store), where, len(runs), seconds, facts=facts)


_CAP = {
    Label.CP: "consistent, unavailable in part",
    Label.AP: "available, inconsistent",
    Label.NEITHER: "neither consistent nor available",
    Label.INCONSISTENT: "inconsistent",
    Label.UNHURT: "consistent and available",
}
"""What a table says for the labels of a run with a fault."""


def _seen_in(checkers: Mapping[str, Any], served: Mapping[str, Any]) -> Iterator[str]:
    """Yield the results of a run in a few words each: its CAP label, anomalies by kind, unanswered requests."""
    windows = served.get("windows") or ()
    cut = any(window["links"] for window in windows)  # without one, CAP does not apply
    if windows and served["label"] in _CAP and (cut or served["label"] != Label.UNHURT):
        yield _CAP[served["label"]]
    for one in checkers.values():
        anomalies = (one.get("details") or {}).get("anomalies") if one["valid"] == Valid.NO else None
        if isinstance(anomalies, dict):
            yield ", ".join(f"{count:,} {kind}" for kind, count in anomalies.items())
    if unanswered := sum(one["operations"] - one["answered"] for one in served.get("served") or ()):
        yield f"{unanswered:,} request{'s' if unanswered > 1 else ''} without an answer"
