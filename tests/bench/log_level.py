"""What etcd's log level info costs at full load: ``python -m tests.bench.log_level``, on a quiet machine."""

from __future__ import annotations

import argparse
import os
import pwd
import sys
import tempfile
from pathlib import Path

from raftmon.driver.cli.console import machine
from raftmon.driver.storage.run_folder import json_lines
from tests.bench.runs import Account, Outcome, format_share, run_as


def measure(level, seconds, seed):
    """Run etcd with 32 clients and no limit on their rate."""
    options = ["--duration", seconds, "--seed", seed, "--clients", 32, "--system-option", f"log_level={level}"]
    with tempfile.TemporaryDirectory() as folder:
        run, _ = run_as(Account(pwd.getpwuid(os.geteuid())), Path(sys.executable).with_name("raftmon"), options, folder)
        operations = sum(event.get("type") == "ok" for event in json_lines(run.history))
        log_bytes = sum(log.stat().st_size for log in run.path.glob("nodes/*/*.log"))
    print(f"{level}: {operations:,} ok, {log_bytes / 1000:.0f} kB of logs", flush=True)
    return Outcome(operations, is_limited=False)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--seconds", type=int, default=5, help="of each run")
    options = parser.parse_args()

    print(machine(), flush=True)
    outcomes = {"warn": [], "info": []}
    for seed in range(options.rounds):
        for level in sorted(outcomes, reverse=seed % 2 == 1):  # neither level is always the first
            outcomes[level].append(measure(level, options.seconds, seed))
    print(f"operations with info, as a share of those with warn: {format_share(outcomes['info'], outcomes['warn'])}")


if __name__ == "__main__":
    main()
