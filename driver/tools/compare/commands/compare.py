"""Compare settings or systems by their failovers and outages, and say which is faster.

By default it runs and draws three experiments of reckon (HAOC 2021) on etcd with and without pre-vote.
With --scenarios it runs published experiments.

raftmon compare --systems 'etcd(election_ms=1000),etcd(election_ms=500)' --repeat 7 -- --fault kill-leader
raftmon compare --repeat 5 --svg reckon.svg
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
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.quantities import parts_of
from raftmon.driver.storage.output_kinds import COMPARISON_TABLE, FIGURE
from raftmon.driver.storage.run_folder import PLOTS, check_store
from raftmon.driver.tools.compare.ranking import FAILOVER, METHOD, OUTAGE, Measure, Sample, rank_systems
from raftmon.driver.wrapping import print_wrapped
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.grouping import group_pairs
from raftmon.setup.util.user_text import read_user_text

if TYPE_CHECKING:
    from rich.table import Table

    from raftmon.driver.tools.compare import published
    from raftmon.driver.tools.compare.side_by_side import ComparedRun, Comparison

DEFAULT_SYSTEMS = "etcd@3.4.23,etcd@3.5.30,nats@2.9.10,pysyncobj@0.3.17,zookeeper,ovsdb,dqlite,hashicorp-raft"
_LEGEND = (
    "Figures are medians, with their ranges in parentheses. A run counts with its longest failover (from a leader's "
    "last majority to the next leader's first commit), its longest outage (no client gets a response, which includes "
    "their timeouts), and the increase of Raft's term."
)
_WHICH_FIGURE = "A gap is the longest time without a response. Gaps and outages include the clients' timeouts."


def compare_scenarios(arguments: argparse.Namespace) -> int:
    """Run published experiments, print the table and write the files. Return the status of the worst verdict.

    With ``--resume``, or the ``--csv`` of an earlier call, its rows count, and only what is missing of ``--repeat``
    rounds is played.
    """
    from raftmon.driver.cli.console import machine, print_json, say, show
    from raftmon.driver.tools.compare import published
    from raftmon.driver.tools.compare.campaign import CampaignConfig, run_campaign
    from raftmon.driver.tools.compare.outage_figure import draw_outages
    from raftmon.driver.tools.compare.tables import markdown
    from raftmon.driver.tools.trials.tables import exit_status

    names = _split_names(arguments.scenarios)
    scenarios = list(published.EXPERIMENTS) if names == ["all"] else list(map(published.experiment, names))
    systems = list(map(published.contender, _split_names(arguments.systems)))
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
        csv=arguments.csv,
        resume=arguments.resume,
        repeat=arguments.repeat,
        seed=arguments.seed,
        jobs=arguments.jobs,
        dask=arguments.dask,
        cut_s=arguments.cut,
        after_s=arguments.after,
        stop_after_s=arguments.stop_after,
        start_timeout_s=arguments.start_timeout,
    )
    check_store(arguments.store)
    runs = run_campaign(config, say)

    if arguments.svg is not None:
        write_whole(arguments.svg, draw_outages(runs))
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
        show(_make_experiment_table(runs), 120)
    return exit_status([row.verdict for row in runs], len(runs)) if runs else 0


def _split_names(text: str) -> list[str]:
    return list(dict.fromkeys(word.strip() for word in parts_of(text) if word.strip()))


def _write_page(arguments: argparse.Namespace, tables: str) -> None:
    """Replace the marked part of the page. Without ``tables``, only check that this is possible."""
    from raftmon.driver.tools.compare.tables import in_page

    path = arguments.markdown
    try:
        text = in_page(read_user_text(path), tables)
    except OSError as error:
        raise InputError(f"--markdown {path}: {error.strerror}") from error
    if tables:
        write_whole(path, text)


def _make_experiment_table(results: Sequence[published.ExperimentResult]) -> Table:
    """Return a table of outages and terms, with a row per experiment and system."""
    from raftmon.driver.tools.compare.tables import by_cell, cell, list_axes

    columns = {
        "whole_outage_ms": "longest\noutage (s)",
        "outage_ms": "gap while\ncut (s)",
        "outage_after_ms": "gap after\nthe heal (s)",
        "terms": "terms\nwhile cut",
        "terms_after": "terms\nafter",
    }
    table = _make_table(list(columns.values()))
    table.caption = _WHICH_FIGURE
    cells = by_cell(results)
    scenarios, systems = list_axes(results)
    for scenario in scenarios:
        table.add_row(scenario, style="bold")
        for system in systems:
            verdicts = [result.verdict for result in results if (result.scenario, result.system) == (scenario, system)]
            label = _label_system(system, verdicts)
            table.add_row(f" {label}", *(cell(cells.get((scenario, system), []), name) for name in columns))
    return table


def _label_system(system: str, verdicts: Sequence[str]) -> str:
    """Return a system's name, followed by the verdicts of its runs other than *valid*."""
    counts = Counter(verdict for verdict in verdicts if verdict != "valid")
    return ", ".join([system, *(f"{count} {verdict}" for verdict, count in counts.items())])


def _make_table(columns: Sequence[str]) -> Table:
    from rich.table import Table

    table = Table(title_justify="left", caption_justify="left", box=None, pad_edge=False, header_style="dim")
    table.add_column("", overflow="fold")
    for name in columns:
        table.add_column(name, justify="right", overflow="fold")
    return table


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.lists_given_options = True
    options.add(
        "--systems LIST",
        "such as etcd@3.4.23,etcd(election_ms=500) (default: etcd-no-pre-vote,etcd-pre-vote; with --scenarios eight)",
    )
    options.add("--scenarios LIST", "published experiments, with commas, or all")
    options.add("--list", "list the published experiments")
    options.add("--cut S", "scenarios: seconds of the cut", duration_in("s"), default=8.0)
    options.add("--after S", "scenarios: seconds after the cut", duration_in("s"), default=6.0)
    options.add(
        "--stop-after S",
        "scenarios: start no run after this many seconds; the next call with the same --csv continues",
        duration_in("s"),
    )
    options.add("--csv FILE", "one line per run; with --scenarios, an existing file is continued", Path)
    options.add("--svg FILE", "plots of latency and throughput; with --scenarios, of the outages", FIGURE)
    options.add("--markdown FILE", "scenarios: write the tables into the marked part of this page", Path)
    options.add("--resume", "continue the same command after an interruption")
    options.share("json", "dask", repeat=1, seed=1, jobs=1)
    options.add_start_timeout()
    options.add_store()
    options.add(
        "options",
        "after --: options of raftmon run; --fault replaces reckon's experiments, and with --systems also its settings",
        nargs="*",
        metavar="OPTION",
    )


def main(arguments: argparse.Namespace) -> int:
    """List the published experiments, run some of them, or compare systems under the user's options."""
    from raftmon.driver.cli.ignored_options import warn_of_ignored

    warn_of_ignored("compare", arguments, _find_inapplicable(arguments))
    if arguments.list:
        _print_experiments()
        return 0

    _check_output("--svg", arguments.svg, arguments.store)
    _check_output("--csv", arguments.csv, arguments.store)
    if arguments.scenarios is not None:
        if arguments.options:
            raise InputError("--scenarios brings its own faults: leave out the options after --")
        arguments.systems = arguments.systems or DEFAULT_SYSTEMS
        return compare_scenarios(arguments)
    return _compare_systems(arguments)


def _find_inapplicable(arguments: argparse.Namespace) -> Iterator[tuple[Sequence[str], str]]:
    if arguments.list:
        yield [option for option in arguments.given_options if option != "--list"], "with --list"
    elif arguments.scenarios is None:
        yield ["--cut", "--after", "--stop-after", "--markdown"], "without --scenarios"


def _check_output(option: str, path: Path | None, store: Path) -> None:
    """Raise InputError before the runs if a file has no place. The runs create the store."""
    if path is None:
        return
    folder = path.absolute().parent
    if path.is_dir() or not (folder.is_dir() or store.absolute().is_relative_to(folder)):
        raise InputError(f"{option} {path} cannot be written: name a file in a folder that exists")
    if not os.access(path if path.exists() else folder, os.W_OK) and folder.is_dir():
        raise InputError(f"{option} {path} is write-protected: name a file in a folder of yours")


def _print_experiments() -> None:
    from rich.table import Table

    from raftmon.driver.cli.console import show
    from raftmon.driver.tools.compare import published

    table = Table(box=None, pad_edge=False, header_style="dim")
    for name in ("scenario", "nodes", "what is cut", "published in"):
        table.add_column(name, overflow="fold", no_wrap=name == "scenario")
    for each in published.EXPERIMENTS:
        table.add_row(each.name, str(each.nodes), each.title, each.source)
    show(table)


def _plan_comparison(arguments: argparse.Namespace) -> Comparison:
    """Return reckon's experiments and settings, as far as the user has not replaced them. Raises InputError."""
    from raftmon.adapters.registry import system_kind
    from raftmon.driver.cli.run_options import make_run_parser
    from raftmon.driver.run.faults.schedule import join_faults
    from raftmon.driver.tools.compare import reckon
    from raftmon.driver.tools.compare.side_by_side import Comparison
    from raftmon.driver.tools.trials.matrix import Matrix, asked_system

    systems = _split_names(arguments.systems or "etcd-no-pre-vote,etcd-pre-vote")
    if arguments.options and not arguments.options[0].startswith("-"):
        raise InputError(
            f"{arguments.options[0]!r} is not an option of raftmon run: raftmon compare makes its runs itself, from a "
            "list such as --systems 'etcd,etcd(election_ms=500)'. raftmon serve shows two recorded runs side by side"
        )
    for name in systems:
        system_kind(asked_system(name).name)  # raises InputError for an unknown system

    options = ("--start-timeout", f"{arguments.start_timeout:g}", *arguments.options)
    matrix = Matrix(tuple(systems), repeat=arguments.repeat, seed=arguments.seed, options=options)
    run_arguments = make_run_parser().parse_args(arguments.options)
    if run_arguments.replay is not None:
        raise InputError("--replay would repeat one run for all systems: give that run's options instead")
    fault = join_faults(run_arguments.fault) if run_arguments.fault else ""
    if fault == "none":
        raise InputError("--fault none leaves no failover to compare: name a fault, or use raftmon sweep")
    if fault and arguments.systems:
        return Comparison(matrix, fault)

    left_out = set(run_arguments.given_options)
    if fault and "intermittent" not in fault and "random" not in fault:
        left_out.add("--mtbf")  # it would have no effect, and cause a warning
    matrix = matrix.change(workloads=("uniform",), options=(*reckon.list_compared_options(left_out), *options))
    if not fault:
        matrix = matrix.change(faults=tuple(reckon.FAILURES[name] for name in reckon.COMPARED))
    has_reckons_clients = left_out.isdisjoint(("--workload", "--client", "--pin", "--fail-over"))
    return Comparison(matrix, fault, has_reckons_timers=True, has_reckons_clients=has_reckons_clients)


def _compare_systems(arguments: argparse.Namespace) -> int:
    """Make the same runs on each system, show the measurements, and return the exit status of the worst verdict."""
    from raftmon.driver.cli.console import print_json, say
    from raftmon.driver.cli.run_options import make_run_parser
    from raftmon.driver.tools.compare.settings import describe_shared_settings, find_why_no_failovers
    from raftmon.driver.tools.compare.side_by_side import draw_comparison, observe_systems
    from raftmon.driver.tools.trials.matrix_check import check_cells, describe_ignored_in_matrix
    from raftmon.driver.tools.trials.tables import csv_text, exit_status
    from raftmon.driver.tools.trials.trial_pool import TrialPool

    comparison = _plan_comparison(arguments)
    matrix = comparison.matrix
    if arguments.csv is not None:
        COMPARISON_TABLE.refuse_foreign(arguments.csv)
    check_store(arguments.store)
    plans = check_cells(comparison.plan_trial(cell).cell for cell in matrix.change(repeat=1).cells())
    for warning in describe_ignored_in_matrix(matrix, make_run_parser().parse_args(list(matrix.options)), plans):
        say(f"raftmon compare: warning: {warning}")

    why_no_failovers = next(filter(None, map(find_why_no_failovers, plans)), "")
    if why_no_failovers:
        say(f"raftmon compare: {why_no_failovers}, so the clients' outages are ranked in place of the failovers")
    with TrialPool(arguments.store, say, jobs=arguments.jobs, dask=arguments.dask) as pool:
        runs, folder, fail_over = observe_systems(comparison, pool, say, resume=arguments.resume)

    if arguments.json:
        print_json({system: [run.to_json() for run in runs if run.system == system] for system in matrix.systems})
    else:
        print_wrapped(describe_shared_settings(plans, fail_over=fail_over) + "\n")
        _print_comparison(runs, OUTAGE if why_no_failovers else FAILOVER)
    for run in runs:
        for warning in run.warnings:
            say(f"{run.experiment} on {run.system}, seed {run.seed}: {warning}")

    if arguments.csv is not None:
        rows = [run.to_json() for run in runs]
        write_whole(arguments.csv, csv_text(rows, list(rows[0]), "\n"))
    if any(run.course for run in runs):
        figure = arguments.svg or folder / PLOTS
        write_whole(figure, draw_comparison(runs))
        say(f"figure: {figure}")
    else:
        say("there is no figure, because no run could be measured")
    return exit_status([run.row.verdict for run in runs], len(runs))


def _print_comparison(runs: Sequence[ComparedRun], measure: Measure) -> None:
    """Print for each experiment a table with a row per system, and what the runs show."""
    from raftmon.driver.cli.console import show
    from raftmon.driver.tools.compare import reckon

    experiments = group_pairs((run.experiment, run) for run in runs)
    columns = ["kept its\nleader", "failover (ms)", "outage (ms)", "new\nterms"]
    if measure is OUTAGE:
        columns.remove("failover (ms)")

    for name, runs_of_experiment in experiments.items():
        by_system = group_pairs((run.system, run) for run in runs_of_experiment)
        table = _make_table(columns)
        for system, runs_of_system in by_system.items():
            table.add_row(*_format_runs(system, runs_of_system, measure))
        print_wrapped(reckon.COMPARED.get(name, name))
        show(table, 120)

        samples = {system: _make_sample(runs_of_system, measure) for system, runs_of_system in by_system.items()}
        if result := rank_systems(samples, measure, len(experiments)):
            print_wrapped(result)
        print()
    print_wrapped(f"{_LEGEND}\n{METHOD}")


def _make_sample(runs: Sequence[ComparedRun], measure: Measure) -> Sample:
    kept_leader = sum(run.kept_leader is True for run in runs)
    if measure is OUTAGE:
        outages_ms = [run.outage_ms for run in runs if run.outage_ms is not None]
        return Sample(len(runs), outages_ms, kept_leader, sum(bool(run.row.outage_at_least) for run in runs))
    failovers_ms = [run.failover_ms for run in runs if run.failover_ms is not None]
    return Sample(len(runs), failovers_ms, kept_leader, sum(run.is_unfinished for run in runs))


def _format_runs(system: str, runs: Sequence[ComparedRun], measure: Measure) -> Iterator[str]:
    """Yield the cells of a system's row."""
    from raftmon.driver.histories.outages import qualify
    from raftmon.driver.tools.compare.tables import spread

    yield _label_system(system, [run.row.verdict for run in runs])

    kept = [run.kept_leader for run in runs if run.kept_leader is not None]
    yield f"{sum(kept)} of {len(kept)}" if kept else "–"
    if measure is FAILOVER:
        yield spread(_make_sample(runs, FAILOVER).lengths_ms, style=".0f")
    outages = _make_sample(runs, OUTAGE)
    yield qualify(spread(outages.lengths_ms, style=".0f"), at_least=outages.unfinished > 0)
    yield spread([run.row.terms for run in runs if run.row.terms is not None])
