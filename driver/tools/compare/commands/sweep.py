"""Run every combination of the lists given and report one table. Use --resume to continue an interrupted sweep.

Exit status: 0 every run valid, 1 one invalid, 2 one unknown, failed or missing.

raftmon sweep --systems etcd,nats --faults kill-leader,halves --workloads register,set --repeat 2
raftmon sweep --systems nats@2.9.10,nats@2.10.27 --faults 'none,kill-leader@2s..4s+halves@5s..7s' -- --duration 10s
raftmon sweep --matrix nightly.toml --dask tls://10.0.0.1:8786 --resume --junit sweep.xml
"""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say, show
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.quantities import duration_s
from raftmon.driver.storage.output_kinds import PARQUET, SWEEP_TABLE
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.tools.trials.matrix import LISTS, Matrix, split_list
from raftmon.driver.tools.trials.matrix_check import check_matrix
from raftmon.driver.tools.trials.run_trial import RunTrial
from raftmon.driver.tools.trials.sweep import KEEP, Sweep, open_sweep
from raftmon.driver.tools.trials.tables import csv_text, exit_status, flatten_entry, junit, summary_table, write_parquet
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add(
        "--systems LIST",
        "systems, optionally with a version and settings: etcd,nats@2.9.10,redis(wait=1)",
    )
    options.add("--workloads LIST", "workloads (default: register)")
    options.add("--faults LIST", "faults; + joins several into one schedule (default: none)")
    options.add("--topologies LIST", "topologies (default: simple)")
    options.add("--nodes LIST", "numbers of nodes (default: 3)")
    options.add("--matrix FILE.toml", "the lists from a file; options on the command line win", Path)
    options.add("--name NAME", "the sweep's folder in the store (default: from its lists)")
    options.add("--resume", "continue an interrupted sweep")
    options.add(
        "--keep",
        "what to keep of valid runs: all, failed (nothing), thin (no packets, node data)",
        choices=KEEP,
        default="all",
    )
    options.add("--csv FILE", "also write the table of all runs as CSV", SWEEP_TABLE)
    options.add("--parquet FILE", "also write it as Parquet (needs pyarrow)", PARQUET)
    options.share("repeat", "seed", "jobs", "dask", "junit", "json", "options", timeout="10m")
    options.add_store()


def _read_matrix(arguments: argparse.Namespace) -> Matrix | None:
    """Return the matrix that the options describe. None if ``--resume`` is to take the stored one."""
    fields: dict[str, Any] = {}
    for name in LISTS:
        if (text := getattr(arguments, name)) is not None:
            fields[name] = split_list(text, f"--{name}")
    for name in ("repeat", "seed"):
        if (number := getattr(arguments, name)) is not None:
            fields[name] = number
    if arguments.options:
        fields["options"] = tuple(arguments.options)

    if "nodes" in fields:
        if not all(word.isdigit() for word in fields["nodes"]):
            raise InputError(f"--nodes {arguments.nodes}: give whole numbers with commas")
        fields["nodes"] = tuple(map(int, fields["nodes"]))

    if arguments.matrix is not None:
        return Matrix.from_toml(arguments.matrix).change(**fields)
    if arguments.resume and not fields:
        return None
    return Matrix(**fields)


def main(arguments: argparse.Namespace) -> int:
    """Do what is missing, print the table."""
    matrix = _read_matrix(arguments)
    check_store(arguments.store)
    timeout_s = duration_s(arguments.timeout, "--timeout")
    if matrix is not None:
        for warning in check_matrix(matrix):
            say(f"raftmon sweep: warning: {warning}")

    with open_sweep(arguments.store, arguments.name, matrix, resume=arguments.resume) as sweep:
        try:
            _run_missing(arguments, sweep, timeout_s)
        except KeyboardInterrupt:
            say("interrupted: --resume continues it")

        entries = sweep.read_entries()
        rows = list(map(flatten_entry, entries))
        for path in (sweep.folder / "runs.csv", arguments.csv):
            if path is not None:
                write_whole(path, csv_text(rows))
        for path in (sweep.folder / "junit.xml", arguments.junit):
            if path is not None:
                write_whole(path, junit(rows, sweep.folder.name))
        if arguments.parquet is not None:
            write_parquet(rows, arguments.parquet)

        if arguments.json:
            print_json({"path": str(sweep.folder), "count": sweep.matrix.count, "done": len(rows), "runs": rows})
        else:
            show(summary_table(entries), 140)
            print(f"{len(rows)} of {sweep.matrix.count} runs; every run is a row of {sweep.folder / 'runs.csv'}")
        return exit_status([row.verdict for _, row in entries], sweep.matrix.count)


def _run_missing(arguments: argparse.Namespace, sweep: Sweep, timeout_s: float) -> None:
    missing = sweep.select_missing(RunTrial(cell=cell, time_limit_s=timeout_s) for cell in sweep.list_cells())
    say(f"{sweep.folder}: {sweep.matrix.count} runs, {len(missing)} to do")
    with TrialPool(arguments.store, say, jobs=arguments.jobs, dask=arguments.dask) as pool, until_full(arguments.store):
        for cell, row, progress in sweep.run(pool, missing, arguments.keep):
            say(f"{row.verdict:<8} {cell.key}  ({progress})")
            if row.verdict != "valid":
                say(f"         {row.sentence}\n         {row.path or ''}")
