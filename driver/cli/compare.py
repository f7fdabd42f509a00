"""Run the same experiment on several systems and compare the client outages and Raft terms side by side.

Without options it runs the experiment of HAOC 2021: a partial partition, with and without pre-vote.

With --scenarios it runs published experiments on each system (etcd, or etcd@3.5.30) and prints how long clients
had no response, and what the messages show of terms and elections.

raftmon compare --repeat 5
raftmon compare --list
raftmon compare --scenarios haoc21,quorum-loss --systems etcd@3.4.23,etcd@3.5.30,ovsdb --repeat 3
raftmon compare --scenarios all --csv compared.csv --svg compared.svg
raftmon compare --systems etcd,etcd-pre-vote -- --fault full-partition --duration 20
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import datetime
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from rich.table import Table

from raftmon.adapters.registry import system_kind
from raftmon.driver.analysis.results.statistics import Observation, observe
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import NeutralConsole, machine, print_json, say, show
from raftmon.driver.cli.run_options import check_matrix
from raftmon.driver.quantities import read_typed_text
from raftmon.driver.scenarios.experiments.comparison import run_experiments
from raftmon.driver.scenarios.experiments.published import (
    EXPERIMENTS,
    Contender,
    Experiment,
    ExperimentResult,
    contender,
    experiment,
    why_not,
)
from raftmon.driver.scenarios.experiments.tables import by_cell, cell, in_page, markdown, picture, read_csv, write_csv
from raftmon.driver.storage.run_folder import RunFolder, check_store
from raftmon.driver.trials.matrix import Cell, Matrix
from raftmon.driver.trials.pools import LocalWorkers, Row, judged
from raftmon.driver.trials.sweep import open_sweep
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_UNKNOWN, InputError

DEFAULT_SYSTEMS = "etcd@3.4.23,etcd@3.5.30,nats@2.9.10,pysyncobj@0.3.17,zookeeper,ovsdb,dqlite,hashicorp-raft"


def compare_scenarios(arguments: argparse.Namespace) -> int:
    """Play them, print the table and write the files; 0, or 2 where some run could not be set up.

    With ``--resume``, or the ``--csv`` of an earlier call, its rows count, and only what is missing of ``--repeat``
    rounds is played.
    """
    names = _words(arguments.scenarios)
    scenarios = list(EXPERIMENTS) if names == ["all"] else list(map(experiment, names))
    systems = list(map(contender, _words(arguments.systems)))
    if not scenarios:
        raise InputError("--scenarios is empty (raftmon compare --list has them)")
    if not systems or arguments.repeat < 0 or arguments.jobs < 1:
        raise InputError("raftmon compare needs at least one system in --systems, --jobs 1 or more, --repeat 0 or more")
    record = arguments.csv or arguments.store / "compared.csv"
    goes_on = (arguments.csv or arguments.resume) and record.exists()
    kept = read_csv(read_typed_text(record), str(record)) if goes_on else []
    if arguments.markdown is not None:
        _write_page(arguments, "")  # refused before hours of runs, not after them
    missing = _missing(scenarios, systems, arguments.repeat, kept)
    for system in systems:
        if reasons := {why for scenario in scenarios if (why := why_not(scenario, system.system)) is not None}:
            say(f"{system.label}: no scenario of five nodes: {', '.join(reasons)}")
    played = list(kept)
    results = run_experiments(
        missing,
        arguments.seed,
        arguments.store,
        arguments.cut,
        arguments.after,
        arguments.jobs,
        arguments.stop_after,
        arguments.start_timeout,
    )
    for number, row in enumerate(results, 1):
        played.append(row)
        record.write_text(write_csv(played))  # after each run: what was played is not lost
        text = f"could not be set up: {row.why}"
        if (found := row.measured) is not None:
            times = f"{found.outage_ms / 1000:.1f} s while cut and {found.outage_after_ms / 1000:.1f} s after"
            won = f"{found.won} of {found.elections} elections won"
            text = f"no answer for {times}, {found.terms} + {found.terms_after} terms, {won}, {row.verdict}"
        say(f"{number} of {len(missing)}: {row.scenario} on {row.system}: {text}")
    labels = list(dict.fromkeys([*(row.system for row in kept), *(system.label for system in systems)]))
    played.sort(key=lambda row: labels.index(row.system))  # they may have ended in another order
    if arguments.svg is not None:
        arguments.svg.write_text(picture(played, arguments.cut))
    if arguments.markdown is not None:
        where = (
            f"Measured on {datetime.datetime.now(datetime.UTC):%Y-%m-%d} with `raftmon compare --scenarios`: "
            f"{machine()}, cuts of {arguments.cut:g} s, default timeouts."
        )
        shown = os.path.relpath(arguments.svg, arguments.markdown.parent) if arguments.svg is not None else None
        _write_page(arguments, markdown(played, where, shown))
    if arguments.json:
        print_json([dataclasses.asdict(row) for row in played])
    else:
        show(_results_table(played), 160)
    return EXIT_UNKNOWN if any(row.measured is None for row in played) else 0


def _words(text: str) -> list[str]:
    return list(dict.fromkeys(word.strip() for word in text.split(",") if word.strip()))


def _write_page(arguments: argparse.Namespace, tables: str) -> None:
    """Replace the marked part of the page. Without ``tables``, only check that this is possible."""
    path = arguments.markdown
    try:
        text = in_page(path.read_text(), tables)
        if tables:
            path.write_text(text)
    except OSError as error:
        raise InputError(f"--markdown {path}: {error.strerror}") from error


def _missing(
    scenarios: Sequence[Experiment], systems: Sequence[Contender], repeat: int, kept: Sequence[ExperimentResult]
) -> list[tuple[Experiment, Contender, int]]:
    """What is still to be played; systems take turns, so that a machine that grows busier is so for all of them."""
    there = [(row.scenario, row.system) for row in kept if row.measured is not None]
    return [
        (scenario, system, number)
        for number in range(repeat)
        for scenario in scenarios
        for system in systems
        if there.count((scenario.name, system.label)) <= number and why_not(scenario, system.system) is None
    ]


def _results_table(played: Sequence[ExperimentResult]) -> Table:
    table = Table(
        title="longest time without an answer while cut / after the heal (s), terms gained while cut + after",
        title_justify="left",
        box=None,
        pad_edge=False,
        header_style="dim",
    )
    cells = by_cell(played)
    systems = list(dict.fromkeys(row.system for row in played))
    table.add_column("", no_wrap=True)
    for system in systems:
        table.add_column(system, overflow="fold")
    for scenario in dict.fromkeys(row.scenario for row in played):
        shown = []
        for system in systems:
            runs = cells.get((scenario, system), [])
            during, after, terms, more = (
                cell(runs, name) for name in ("outage_ms", "outage_after_ms", "terms", "terms_after")
            )
            shown.append(f"{during} / {after}, {terms} + {more}" if runs else "–")
        table.add_row(scenario, *shown)
    return table


HAOC21 = (
    "--fault",
    "partial-partition@20%..60%",
    "--duration",
    "25s",
    "--clients",
    "6",
    "--rate",
    "200",
    "--op-timeout",
    "1s",
)
"""The experiment of HAOC 2021: a partial partition for 10 of 25 s (elections after 1000 ms, the adapter's default)."""

_LONGEST_RUN_S = 25 * 3600.0  # clients may work for a day


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add(
        "--systems LIST",
        "systems, with commas (default: etcd-no-pre-vote,etcd-pre-vote; with --scenarios eight systems)",
    )
    made.add("--scenarios LIST", "published experiments, with commas, or all")
    made.add("--list", "list the published experiments")
    made.add("--cut S", "scenarios: seconds of the cut", float, default=8.0)
    made.add("--after S", "scenarios: seconds after it", float, default=6.0)
    made.add(
        "--stop-after S",
        "scenarios: begin no run after so many seconds; the next call with the same --csv goes on",
        float,
    )
    made.add("--csv FILE", "scenarios: one line per run; an existing file is continued", Path)
    made.add("--svg FILE", "scenarios: a picture of the outages", Path)
    made.add("--markdown FILE", "scenarios: a page, whose marked part the tables replace", Path)
    made.add("--resume", "go on with the same call where it was interrupted")
    made.share("json", repeat=1, seed=1, jobs=1)
    made.add_start_timeout()
    made.add_store()
    made.add("options", "after --: options of raftmon run", nargs="*", metavar="OPTION")


def _observed(matrix: Matrix, store: Path, *, resume: bool) -> dict[str, list[Observation]]:
    """Run every system with every seed, as a sweep, and look at each run. With ``resume`` only missing ones are run."""

    def ended(cell: Cell, row: Row, where: str) -> None:
        say(f"{cell.system}, seed {cell.seed}: {row['verdict']} ({where})")

    def named(options: Sequence[str], store: Path, *, timeout_s: float) -> Row:
        system = Path(options[options.index("--system") + 1]).stem
        return judged(("--name", f"compare-{system}", *options), store, timeout_s=timeout_s)

    name = f"compare-{matrix.digest}"
    if not resume:
        shutil.rmtree(store / name, ignore_errors=True)  # the list of its runs: they themselves stay
    with contextlib.closing(open_sweep(store, name, matrix, resume=(store / name).exists())) as sweep:
        say(f"{matrix.count} runs, {len(sweep.missing())} to do")
        sweep.run(LocalWorkers(1, say, named), store, _LONGEST_RUN_S, "all", ended)
        found: dict[str, list[Observation]] = {system: [] for system in matrix.systems}
        for row in sweep.rows():
            found[row["system"]].append(observe(RunFolder(Path(row["path"]))))
        return found


def main(arguments: argparse.Namespace) -> int:
    """Run all, print, and return 1 if some run was not valid."""
    if arguments.list:
        table = Table(box=None, pad_edge=False, header_style="dim")
        for name in ("scenario", "nodes", "what is cut", "published in"):
            table.add_column(name, overflow="fold", no_wrap=name == "scenario")
        for one in EXPERIMENTS:
            table.add_row(one.name, str(one.nodes), one.title, one.source)
        NeutralConsole(highlight=False).print(table)
        return 0
    if arguments.scenarios is not None:
        if arguments.options:
            raise InputError("--scenarios brings its own faults: leave out the options after --")
        arguments.systems = arguments.systems or DEFAULT_SYSTEMS
        return compare_scenarios(arguments)
    systems = _words(arguments.systems or "etcd-no-pre-vote,etcd-pre-vote")
    if not systems or arguments.repeat < 1:
        raise InputError("raftmon compare needs at least one system in --systems, and --repeat 1 or more")
    options = arguments.options or HAOC21
    if not options[0].startswith("-"):
        raise InputError(
            f"{options[0]!r} is no option of raftmon run: raftmon compare makes its runs itself. raftmon check FILE "
            "judges a recorded history, raftmon serve shows two recorded runs side by side"
        )
    for name in systems:
        system_kind(name)
    options = ("--start-timeout", f"{arguments.start_timeout:g}", *options)
    matrix = Matrix(tuple(systems), repeat=arguments.repeat, seed=arguments.seed, options=options)
    check_store(arguments.store)
    check_matrix(matrix)
    found = _observed(matrix, arguments.store, resume=arguments.resume)
    if arguments.json:
        print_json({name: [dataclasses.asdict(one) for one in rows] for name, rows in found.items()})
    else:
        show(_table(found), 120)
    verdicts = {one.verdict for rows in found.values() for one in rows}
    if verdicts == {"valid"}:
        return 0
    return EXIT_INVALID if "invalid" in verdicts else EXIT_INTERNAL if not verdicts else 2


def _table(found: dict[str, list[Observation]]) -> Table:
    table = Table(title="after the heal", title_justify="left", box=None, pad_edge=False, header_style="dim")
    table.add_column("")
    columns = (
        "round",
        "verdict",
        "clients: longest outage",
        "(before any fault)",
        "wire: terms gained",
        "of them while cut",
        "new leaders",
    )
    for name in columns:
        table.add_column(name, justify="right")
    for system, rows in found.items():
        for number, one in enumerate(rows, 1):
            times = (f"{ms:,.0f} ms" for ms in (one.outage_at_heal_ms, one.longest_gap_before_ms))
            terms = map(str, (one.term_jump, one.cut_off_terms, one.leader_changes))
            table.add_row(system if number == 1 else "", str(number), one.verdict, *times, *terms)
    return table
