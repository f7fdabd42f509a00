"""Record the cases of the diagnosis benchmark: ``python -m tests.bench.diagnosis.record FOLDER [--seed 1]``.

Experiments that the folder already has are skipped. This needs tcpdump, iptables and FUSE.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.process import sandbox
from tests.bench.diagnosis.cases import Experiment, plan_experiments
from tests.bench.diagnosis.lab import NoEffect
from tests.bench.diagnosis.recording import record

ATTEMPTS = 2


def _record_in_sandbox(experiment: Experiment) -> bool:
    """Run this command again for one experiment, in its own sandbox. Return whether it was recorded."""
    command = sandbox.sandboxed([sys.executable, *sys.orig_argv[1:], "--only", experiment.name])
    return any(subprocess.run(command, check=False).returncode == 0 for _ in range(ATTEMPTS))


def _record_here(experiment: Experiment, folder: Path) -> int:
    try:
        print(f"{experiment.name}: {record(experiment, folder)['effect']}")
    except NoEffect as error:
        print(f"{experiment.name}: DISCARDED: {error}")
        return 1
    return 0


def main() -> int:
    """Record the missing experiments. Return 1 if one could not be recorded."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seed", type=int, default=1, help="chooses the members and times")
    parser.add_argument("--only", nargs="+", metavar="NAME", help="experiments, such as mtu-mild")
    parser.add_argument("--duration", type=float, metavar="SECONDS", help="of each trouble (default: 10 to 13)")
    parser.add_argument("--jobs", type=int, default=2, help="clusters at a time")
    arguments = parser.parse_args()

    planned = {experiment.name: experiment for experiment in plan_experiments(arguments.seed)}
    names = arguments.only or list(planned)
    if unknown := set(names) - set(planned):
        parser.error(f"there is no experiment {min(unknown)} (available: {', '.join(planned)})")

    if sandbox.inside():
        experiment = planned[names[0]]
        duration_s = arguments.duration or experiment.duration_s
        return _record_here(replace(experiment, duration_s=duration_s), arguments.folder)

    resolve("etcd")  # a sandbox cannot download it
    arguments.folder.mkdir(parents=True, exist_ok=True)
    missing = [name for name in names if not (arguments.folder / f"{name}.json").exists()]
    with ThreadPoolExecutor(arguments.jobs) as pool:
        outcomes = pool.map(_record_in_sandbox, [planned[name] for name in missing])
        failed = [name for name, is_recorded in zip(missing, outcomes, strict=True) if not is_recorded]

    if failed:
        print(f"not recorded: {', '.join(failed)}. Run the command again to retry them.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
