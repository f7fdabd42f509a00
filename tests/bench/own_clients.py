"""raftmon's own clients beside etcd's Go client: ``python -m tests.bench.own_clients``.

Both write to three nodes in raftmon, without rules, as fast as the nodes answer. Use a quiet machine.
"""

from __future__ import annotations

import argparse
import os
import pwd
import statistics
import sys
import tempfile
from pathlib import Path

from raftmon.adapters.registry import with_server
from raftmon.driver.cli.console import machine
from raftmon.driver.histories.readers.formats import read_history
from tests.bench.beside_toxiproxy import Load, build_programs, measure_in_raftmon
from tests.bench.runs import Account, Outcome, format_share, run_as

_LOADS = ("8:100:0", "64:100:0", "64:10000:0")


def measure_own_clients(options: argparse.Namespace, load: Load, account: Account) -> Outcome:
    """Return the successful writes per second of raftmon's clients, and print a line about them."""
    arguments = ["--server", options.server, "--duration", options.seconds, "--clients", load.writers]
    arguments += ["--workload", "uniform", "--workload-option", f"payload_size={load.value_bytes}"]
    arguments += ["--workload-option", "max_key=1000"]

    with tempfile.TemporaryDirectory(prefix="raftmon-bench-") as folder:
        run, facts = run_as(account, options.raftmon, arguments, folder)
        writes = [write for write in read_history(run.path) if write.f == "write" and write.ok]

    seconds = (max(write.return_ns for write in writes) - min(write.call_ns for write in writes)) / 1e9
    print(f"{load}, raftmon's clients: {len(writes) / seconds:,.0f} writes a second. {facts}", flush=True)
    return Outcome(len(writes) / seconds, is_limited=False)


def main() -> None:
    """Measure, and print a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=6, help="of each run")
    parser.add_argument("--raftmon", type=Path, default=Path(sys.executable).with_name("raftmon"), help="the command")
    options = parser.parse_args()
    options.server = with_server("etcd", None, {})["server"]
    options.programs = build_programs()
    account = Account(pwd.getpwuid(os.geteuid()))

    print(machine(), flush=True)
    rows = []
    for load in map(Load.parse, _LOADS):
        go_client, own_clients = [], []
        for _ in range(options.rounds):
            go_client.append(measure_in_raftmon(options, load, "the Go client", account))
            own_clients.append(measure_own_clients(options, load, account))
        rates = [statistics.mean(outcome.operations for outcome in outcomes) for outcomes in (go_client, own_clients)]
        rows.append(f"| {load} | {rates[0]:,.0f} | {rates[1]:,.0f} | {format_share(own_clients, go_client)} |")

    print("\n| load | the Go client | raftmon's clients | share |\n|---|---|---|---|", *rows, sep="\n")


if __name__ == "__main__":
    main()
