"""Check whether a cluster can go from one version to another: mixed versions, a rolling upgrade, the rollback, and
clusters with a past (members that joined as learners, authentication, leases, a compacted and defragmented store), each
with working clients. Then programs over the whole API, with nodes of both versions.

Exit status: 0 no bug found, 1 not safe, 2 not known.

raftmon upgrade-check --from etcd@3.5.36 --to etcd@3.6.17
raftmon upgrade-check --from nats@2.12.6 --to ./nats-server -- --workload set
"""

from __future__ import annotations

import argparse
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from rich.table import Table

from raftmon.adapters.registry import hide_in_command
from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.console import print_json, say, show
from raftmon.driver.cli.disk_full import StoreRoom
from raftmon.driver.tools.releases.commands.two_servers import add_servers, fetch_servers
from raftmon.driver.tools.releases.upgrade import (
    StageResult,
    UpgradeCheck,
    UpgradeConfig,
    UpgradeVerdict,
    combine_verdicts,
    summarize_stages,
)
from raftmon.driver.tools.search.api.config import ApiSearchConfig
from raftmon.driver.tools.search.api.runner import SearchListener, search_api
from raftmon.driver.tools.search.api.spec_loader import plays_programs
from raftmon.driver.tools.trials.matrix_check import check_cells
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError

_PROGRAMS = "API programs"
_MAX_MINUTES = 24 * 60


def played_programs(system: str, arguments: argparse.Namespace) -> dict[str, Any]:
    """Search for a program that shows a fault, but only if a node has the new version."""
    config = ApiSearchConfig(
        system=system,
        server=arguments.old,
        upgrade_to=arguments.new,
        minutes=arguments.programs,
        shrink_minutes=1,
        seed=arguments.seed,
        dask=arguments.dask,
        store=arguments.store,
        output=arguments.store / "upgrade-check.py",
    )
    result = search_api(config, SearchListener(say))

    for finding in result.findings:
        # A finding that needs no upgrade is a bug of the old version alone.
        if any(fault.kind in ("upgrade", "upgrade-all") for fault in finding.program.faults):
            return {"answer": UpgradeVerdict.UNSAFE, "why": f"{finding.kind}: {finding.text}", "run": finding.file}

    if result.interrupted or result.open_failures:
        why = "interrupted" if result.interrupted else f"not confirmed: {result.open_failures[0].description}"
        return {"answer": UpgradeVerdict.OPEN, "why": why, "run": None}

    why = f"no bug of the new version in {result.programs} programs"
    return {"answer": UpgradeVerdict.SAFE, "why": why, "run": None}


_STATUS = {UpgradeVerdict.SAFE: EXIT_VALID, UpgradeVerdict.UNSAFE: EXIT_INVALID, UpgradeVerdict.OPEN: EXIT_UNKNOWN}


@command(__doc__)
def parser(options: CommandParser) -> None:
    add_servers(options, "the version to upgrade from", "the version to upgrade to")
    options.add("--programs M", "minutes of API programs (0: none)", duration_in("m"), default=2.0)
    options.add("--resume", "continue the same command after an interruption")
    options.share("dask", "json", "options", seed=1, jobs=1)
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Do the runs, and say what they came to together."""
    if not 0 <= arguments.programs <= _MAX_MINUTES:
        raise InputError(f"--programs is {arguments.programs:g}: give 0 to {_MAX_MINUTES} minutes")
    system_name, adapter_options = fetch_servers(arguments)
    config = UpgradeConfig(
        system=system_name,
        old=arguments.old,
        new=arguments.new,
        store=arguments.store,
        adapter_options=adapter_options,
        seed=arguments.seed,
        jobs=arguments.jobs,
        dask=arguments.dask,
        resume=arguments.resume,
        options=tuple(hide_in_command(arguments.options, system_name)),  # for the ledger's name and Dask's log
    )
    check = UpgradeCheck(config)
    check_cells(check.cells)

    search_minutes = arguments.programs if plays_programs(system_name) else 0.0
    minutes = sum(stage.duration_s for stage in check.stages) / 60 + 1 + search_minutes
    say(f"{len(check.stages)} runs, about {minutes:.0f} minutes")

    titles = [stage.what for stage in check.stages]
    if search_minutes:
        titles.append(_PROGRAMS)
    # A stage keeps this result if a full disk ends the block before its run.
    results = dict.fromkeys(titles, StageResult(UpgradeVerdict.OPEN, "the disk was full"))

    def report(title: str, result: StageResult) -> None:
        results[title] = result
        say(f"{title}: {result.answer.words}")

    with StoreRoom(arguments.store) as room:
        check.run(say, report, on_failed_run=room.check)
        if search_minutes:
            results[_PROGRAMS] = StageResult(**played_programs(system_name, arguments))

    answer = combine_verdicts([result.answer for result in results.values()])
    _print_results(arguments, results, answer, check.why_no_rollback)
    return room.status("upgrade-check", _STATUS[answer])


def _print_results(
    arguments: argparse.Namespace, results: Mapping[str, StageResult], answer: UpgradeVerdict, why_no_rollback: str
) -> None:
    """Print each stage and the overall answer, as JSON or as a table."""
    sentence = summarize_stages({title: result.answer for title, result in results.items()})
    if why_no_rollback:
        sentence += f". The rollback was not tried: {why_no_rollback}"
    if arguments.json:
        rows = [{"what": title, **asdict(result)} for title, result in results.items()]
        print_json({"from": arguments.old, "to": arguments.new, "answer": answer, "sentence": sentence, "stages": rows})
        return

    table = Table(box=None, pad_edge=False, show_header=False)
    for title, result in results.items():
        table.add_row(title, result.answer.words, f"{result.why}\n{result.run or 'no run'}")
    show(table, 200)
    print(f"{arguments.old} to {arguments.new}: {sentence}")
