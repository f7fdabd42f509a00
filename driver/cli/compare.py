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
import dataclasses
import datetime
import os
from collections.abc import Sequence
from pathlib import Path

from rich.table import Table

from raftmon.adapters.registry import system_kind
from raftmon.driver.analysis.results.statistics import Observation
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import machine, print_json, say, show
from raftmon.driver.cli.run_options import check_matrix
from raftmon.driver.histories.outages import qualify
from raftmon.driver.scenarios.experiments.campaign import (
    CampaignConfig,
    run_campaign,
)
from raftmon.driver.scenarios.experiments.published import (
    EXPERIMENTS,
    ExperimentResult,
    contender,
    experiment,
)
from raftmon.driver.scenarios.experiments.side_by_side import HAOC21, observe_systems
from raftmon.driver.scenarios.experiments.tables import by_cell, cell, in_page, markdown, picture
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.trials.matrix import Matrix
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_UNKNOWN, InputError

DEFAULT_SYSTEMS = "etcd@3.4.23,etcd@3.5.30,nats@2.9.10,pysyncobj@0.3.17,zookeeper,ovsdb,dqlite,hashicorp-raft"
_WHICH_FIGURE = "Times are the clients' waiting, with their timeouts. A failover may be shorter: see raftmon timeline."


def compare_scenarios(arguments: argparse.Namespace) -> int:
    """Run published experiments, print the table and write the files. Return 2 if a run could not be set up, else 0.

    With ``--resume``, or the ``--csv`` of an earlier call, its rows count, and only what is missing of ``--repeat``
    rounds is played.
    """
    names = _split_names(arguments.scenarios)
    scenarios = list(EXPERIMENTS) if names == ["all"] else list(map(experiment, names))
    systems = list(map(contender, _split_names(arguments.systems)))
    if not scenarios:
        raise InputError("--scenarios is empty (raftmon compare --list has them)")
    if not systems or arguments.repeat < 0 or arguments.jobs < 1:
        raise InputError("raftmon compare needs at least one system in --systems, --jobs 1 or more, --repeat 0 or more")
    if arguments.markdown is not None:
        _write_page(arguments, "")  # refused before hours of runs, not after them

    config = CampaignConfig(
        experiments=scenarios,
        systems=systems,
        store=arguments.store,
        record=arguments.csv or arguments.store / "compared.csv",
        resume=bool(arguments.csv or arguments.resume),
        repeat=arguments.repeat,
        seed=arguments.seed,
        jobs=arguments.jobs,
        cut_s=arguments.cut,
        after_s=arguments.after,
        stop_after_s=arguments.stop_after,
        start_timeout_s=arguments.start_timeout,
    )
    runs = run_campaign(config, say)

    if arguments.svg is not None:
        arguments.svg.write_text(picture(runs, arguments.cut))
    if arguments.markdown is not None:
        provenance = (
            f"Measured on {datetime.datetime.now(datetime.UTC):%Y-%m-%d} with `raftmon compare --scenarios`: "
            f"{machine()}, cuts of {arguments.cut:g} s, default timeouts."
        )
        picture_path = os.path.relpath(arguments.svg, arguments.markdown.parent) if arguments.svg is not None else None
        _write_page(arguments, markdown(runs, provenance, picture_path))

    if arguments.json:
        print_json([dataclasses.asdict(row) for row in runs])
    else:
        show(_make_experiment_table(runs), 160)
    return EXIT_UNKNOWN if any(row.measured is None for row in runs) else 0


def _split_names(text: str) -> list[str]:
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


def _make_experiment_table(results: Sequence[ExperimentResult]) -> Table:
    """Return a table of outages and terms, with a row per experiment and a column per system."""
    table = Table(
        title="longest time without an answer while cut / after the heal (s), terms gained while cut + after",
        title_justify="left",
        caption=_WHICH_FIGURE,
        caption_justify="left",
        box=None,
        pad_edge=False,
        header_style="dim",
    )

    cells = by_cell(results)
    systems = list(dict.fromkeys(row.system for row in results))
    table.add_column("", no_wrap=True)
    for system in systems:
        table.add_column(system, overflow="fold")

    for scenario in dict.fromkeys(row.scenario for row in results):
        texts = []
        for system in systems:
            runs = cells.get((scenario, system), [])
            during, after, terms, terms_after = (
                cell(runs, name) for name in ("outage_ms", "outage_after_ms", "terms", "terms_after")
            )
            texts.append(f"{during} / {after}, {terms} + {terms_after}" if runs else "–")
        table.add_row(scenario, *texts)
    return table


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add(
        "--systems LIST",
        "systems, with commas (default: etcd-no-pre-vote,etcd-pre-vote; with --scenarios eight systems)",
    )
    options.add("--scenarios LIST", "published experiments, with commas, or all")
    options.add("--list", "list the published experiments")
    options.add("--cut S", "scenarios: seconds of the cut", float, default=8.0)
    options.add("--after S", "scenarios: seconds after the cut", float, default=6.0)
    options.add(
        "--stop-after S",
        "scenarios: start no run after this many seconds; the next call with the same --csv continues",
        float,
    )
    options.add("--csv FILE", "scenarios: one line per run; an existing file is continued", Path)
    options.add("--svg FILE", "scenarios: a picture of the outages", Path)
    options.add("--markdown FILE", "scenarios: write the tables into the marked part of this page", Path)
    options.add("--resume", "continue the same command after an interruption")
    options.share("json", repeat=1, seed=1, jobs=1)
    options.add_start_timeout()
    options.add_store()
    options.add("options", "after --: options of raftmon run", nargs="*", metavar="OPTION")


def main(arguments: argparse.Namespace) -> int:
    """List the published experiments, run some of them, or compare systems under the user's options."""
    if arguments.list:
        _print_experiments()
        return 0

    if arguments.scenarios is not None:
        if arguments.options:
            raise InputError("--scenarios brings its own faults: leave out the options after --")
        arguments.systems = arguments.systems or DEFAULT_SYSTEMS
        return compare_scenarios(arguments)
    return _compare_systems(arguments)


def _print_experiments() -> None:
    table = Table(box=None, pad_edge=False, header_style="dim")
    for name in ("scenario", "nodes", "what is cut", "published in"):
        table.add_column(name, overflow="fold", no_wrap=name == "scenario")
    for published in EXPERIMENTS:
        table.add_row(published.name, str(published.nodes), published.title, published.source)
    show(table)


def _compare_systems(arguments: argparse.Namespace) -> int:
    """Make the same run on each system, print the measurements, and return the exit status of the worst verdict."""
    systems = _split_names(arguments.systems or "etcd-no-pre-vote,etcd-pre-vote")
    if not systems or arguments.repeat < 1:
        raise InputError("raftmon compare needs at least one system in --systems, and --repeat 1 or more")
    options = arguments.options or HAOC21
    if not options[0].startswith("-"):
        raise InputError(
            f"{options[0]!r} is not an option of raftmon run: raftmon compare makes its runs itself. raftmon check "
            "FILE checks a recorded history, raftmon serve shows two recorded runs side by side"
        )
    for name in systems:
        system_kind(name)  # raises InputError for an unknown system

    options = ("--start-timeout", f"{arguments.start_timeout:g}", *options)
    matrix = Matrix(tuple(systems), repeat=arguments.repeat, seed=arguments.seed, options=options)
    check_store(arguments.store)
    check_matrix(matrix)
    observations = observe_systems(matrix, arguments.store, say, resume=arguments.resume)

    if arguments.json:
        print_json({name: [dataclasses.asdict(run) for run in rows] for name, rows in observations.items()})
    else:
        show(_make_observation_table(observations), 120)

    verdicts = {run.verdict for rows in observations.values() for run in rows}
    if verdicts == {"valid"}:
        return 0
    if "invalid" in verdicts:
        return EXIT_INVALID
    return EXIT_UNKNOWN if verdicts else EXIT_INTERNAL


def _make_observation_table(observations: dict[str, list[Observation]]) -> Table:
    """Return a table with a row per run, grouped by system."""
    table = Table(caption=_WHICH_FIGURE, caption_justify="left", box=None, pad_edge=False, header_style="dim")
    table.add_column("system")
    columns = (
        "run",
        "verdict",
        "outage\nafter\nthe heal",
        "outage\nbefore\nthe fault",
        "new\nterms\nin all",
        "new\nterms\nwhile cut",
        "new\nleaders",
    )
    for name in columns:
        table.add_column(name, justify="right")

    for system, rows in observations.items():
        for number, run in enumerate(rows, 1):
            outage = qualify(f"{run.outage_at_heal_ms:,.0f} ms", at_least=run.outage_at_least)
            times = (outage, f"{run.longest_gap_before_ms:,.0f} ms")
            terms = map(str, (run.term_jump, run.cut_off_terms, run.leader_changes))
            table.add_row(system if number == 1 else "", str(number), run.verdict, *times, *terms)
    return table
