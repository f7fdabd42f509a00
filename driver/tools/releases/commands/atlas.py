"""Measure which releases have which known bugs (--releases), and what systems do under faults (--systems), and
write one page with a command and a run for each cell.

Earlier measurements are reused, so the same command continues where it was interrupted.

raftmon atlas --releases nats@2.12.5,nats@2.12.6,nats@2.14.0
raftmon atlas --releases pysyncobj@0.3.11,pysyncobj@0.3.17 --scenarios pysyncobj-vote,pysyncobj-term
raftmon atlas --systems etcd,nats,zookeeper --faults kill-leader,halves -- --duration 10s
raftmon atlas --join monday.json tuesday.json --markdown atlas.md
"""

from __future__ import annotations

import argparse
import datetime
from dataclasses import replace
from pathlib import Path

from raftmon.adapters.options import system_option
from raftmon.adapters.registry import system as system_of
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import machine, print_json, say
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.quantities import duration_s
from raftmon.driver.scenarios.loader import LoadedScenario, load_scenario, scenarios
from raftmon.driver.storage.output_kinds import ATLAS_TABLES, PAGE
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.tools.releases.atlas import (
    AtlasConfig,
    measure_atlas,
    read_tables,
    with_recommended,
)
from raftmon.driver.tools.releases.atlas_page import html, markdown
from raftmon.driver.tools.releases.tables import merge_tables
from raftmon.driver.tools.trials.matrix import Matrix, asked_system, split_list
from raftmon.driver.tools.trials.matrix_check import check_matrix
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("--releases LIST", "releases to test for known bugs: nats@2.12.5,nats@2.12.6")
    options.add("--scenarios LIST", "only these bugs, by name or file (default: all bugs of those systems)")
    options.add(
        "--systems LIST",
        "systems to test under faults, optionally with a version and settings: etcd,nats@2.12.6,redis(wait=1)",
    )
    options.add(
        "--recommended",
        "also test each of --systems with the settings that its documentation recommends for durability",
    )
    options.add("--faults LIST", "faults to inject; + joins several (default: none,kill-leader,halves,power-cut)")
    options.add(
        "--join FILE",
        "merge the tables of an earlier --json, from any machine; this option alone measures nothing",
        Path,
        nargs="+",
        default=[],
    )
    options.add("--runs N", "runs for each cell", int, default=3)
    options.add("-o --output FILE", "the page", PAGE, default=Path("atlas.html"))
    options.add("--markdown FILE", "also write the tables as Markdown", ATLAS_TABLES)
    options.share("jobs", "dask", "json", "options", workload="register", timeout="10m")
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Measure what is missing, and write the page."""
    if arguments.releases is None and arguments.systems is None and not arguments.join:
        raise InputError("say what is to be measured: --releases for known bugs, --systems for faults")
    if arguments.recommended and arguments.systems is None:
        raise InputError("--recommended is about --systems: name them")
    if arguments.runs < 1 or (arguments.jobs is not None and arguments.jobs < 1):
        raise InputError("--runs and --jobs must be at least 1")
    check_store(arguments.store)

    earlier_tables = [table for path in arguments.join for table in read_tables(path)]
    with until_full(arguments.store):
        new_tables = measure_atlas(_read_config(arguments), say)
    tables = merge_tables([*earlier_tables, *new_tables])

    write_whole(arguments.output, html(tables))
    if arguments.markdown is not None:
        write_whole(arguments.markdown, markdown(tables))
    if arguments.json:
        print_json({"page": str(arguments.output), "tables": [table.to_json() for table in tables]})
    else:
        print(f"{arguments.output}: {sum(len(row.cells) for table in tables for row in table.rows)} cells")
    return 0


def _read_config(arguments: argparse.Namespace) -> AtlasConfig:
    """Return what the options ask to measure. Raises InputError."""
    config = AtlasConfig(
        store=arguments.store,
        runs=arguments.runs,
        jobs=arguments.jobs,
        dask=arguments.dask,
        provenance=f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d}, {machine()}",
    )
    if arguments.releases is not None:
        releases = split_list(arguments.releases, "--releases")
        config = replace(config, releases=releases, scenarios=_select_scenarios(arguments.scenarios, releases))
    if arguments.systems is not None:
        config = replace(config, matrix=_read_matrix(arguments), timeout_s=duration_s(arguments.timeout, "--timeout"))
    return config


def _read_matrix(arguments: argparse.Namespace) -> Matrix:
    """Return the systems by faults. Raises InputError for an unknown setting, and a fault that no system takes."""
    systems = split_list(arguments.systems, "--systems")
    if arguments.recommended:
        systems = tuple(dict.fromkeys(with_recommended(systems, lambda server: resolve(server).version)))
    faults = split_list(arguments.faults or "none,kill-leader,halves,power-cut", "--faults")
    for asked in map(asked_system, systems):
        if asked.settings:
            system_of(asked.name, dict(map(system_option, asked.settings)))  # only to check the settings

    matrix = Matrix(systems, (arguments.workload,), faults, repeat=arguments.runs, options=tuple(arguments.options))
    for fault in faults:
        errors = []
        for system in systems:
            try:
                check_matrix(matrix.change(systems=(system,), faults=(fault,)))
            except InputError as error:
                errors.append(error)
        if len(errors) == len(systems):
            raise errors[0]
    return matrix


def _select_scenarios(names: str | None, releases: tuple[str, ...]) -> list[LoadedScenario]:
    """Return the named scenarios, or else all, of the releases' systems. Raises InputError if a system has none."""
    systems = {release.partition("@")[0] for release in releases if "@" in release}
    if without_version := [release for release in releases if "@" not in release]:
        raise InputError(f"--releases {without_version[0]}: write a system and its version, such as nats@2.12.6")

    candidates = (
        [load_scenario(name) for name in split_list(names, "--scenarios")] if names else list(scenarios().values())
    )
    selected = [loaded for loaded in candidates if loaded.affected.partition("@")[0] in systems]
    if missing := systems - {loaded.affected.partition("@")[0] for loaded in selected}:
        among = "--scenarios has" if names else "raftmon knows"
        raise InputError(f"{among} no bugs of {', '.join(sorted(missing))}: leave it out, or name a scenario of it")
    return selected
