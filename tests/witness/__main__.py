"""Plays seeded runs, and compares raftmon's account of each with that of the nodes (``make witness``).

The exit status is 0 if all runs took place and had no mismatch. The folders of the others are kept.
"""

from __future__ import annotations

import argparse
import itertools
import shutil
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import replace
from multiprocessing.pool import ThreadPool
from pathlib import Path

from tests.mutants.etcd_build import build_etcd
from tests.witness.log_checks import check_log
from tests.witness.mismatches import Mismatch
from tests.witness.node_logs import NodeLogs
from tests.witness.pairing import Pairing
from tests.witness.plans import Plan, draw_plan
from tests.witness.play import play
from tests.witness.recording import Recording
from tests.witness.rule_checks import check_rules
from tests.witness.steering import PlayError


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.witness", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="the first seed (default: 1)")
    parser.add_argument("--runs", type=int, default=10, help="the number of seeds (default: 10)")
    parser.add_argument("--jobs", type=int, default=1, help="how many runs take place at a time (default: 1)")
    parser.add_argument("--folder", type=Path, default=Path(".cache/witness"), help="where the runs are recorded")
    parser.add_argument("--keep", action="store_true", help="also keep the runs without a mismatch")
    parser.add_argument("--again", action="store_true", help="play nothing, and compare the kept runs again")
    return parser.parse_args()


def _print_mismatches(plan: Plan, mismatches: list[Mismatch]) -> None:
    print(f"  {replace(plan, rules=())}")
    for rule in plan.rules:
        print(f"  {rule.given.name.lower()} {rule.window_s}: {rule.write_line()}")
    by_flaw = defaultdict(list)
    for mismatch in mismatches:
        by_flaw[mismatch.flaw].append(mismatch)
    for alike in by_flaw.values():
        print(f"  {len(alike):,} x {alike[0]}", flush=True)


def _play_seeds(seeds: list[int], root: Path, jobs: int) -> Iterator[int]:
    """Play each seed in a folder of its name, and yield those that took place."""
    etcd = build_etcd()

    def try_seed(seed: int) -> bool:
        folder = root / str(seed)
        shutil.rmtree(folder, ignore_errors=True)
        try:
            play(draw_plan(seed), etcd, folder)
        except (PlayError, subprocess.SubprocessError) as error:
            print(f"seed {seed} did not take place: {error}; see {folder / 'output.txt'}", flush=True)
            return False
        return True

    with ThreadPool(jobs) as pool:
        yield from itertools.compress(seeds, pool.imap(try_seed, seeds))


def main() -> int:
    arguments = _parse_arguments()
    root = arguments.folder.resolve()
    seeds = list(range(arguments.seed, arguments.seed + arguments.runs))
    if arguments.again:
        seeds = [seed for seed in seeds if (root / str(seed) / "messages.json").exists()]
        played = iter(seeds)
    else:
        played = _play_seeds(seeds, root, arguments.jobs)

    clean_runs = 0
    actions: Counter[str] = Counter()
    for seed in played:
        plan = draw_plan(seed)
        folder = root / str(seed)
        run = Pairing(plan, NodeLogs(folder / "nodes"), Recording(folder))
        mismatches = [*check_log(run), *check_rules(run)]
        actions.update(row.action or "none" for row in run.recording.rows)
        print(f"seed {seed}: {len(run.recording.rows):,} messages, {len(mismatches):,} mismatches", flush=True)
        if mismatches:
            _print_mismatches(plan, mismatches)
            continue
        clean_runs += 1
        if not arguments.keep and not arguments.again:
            shutil.rmtree(folder)

    print("actions:", ", ".join(f"{action} {count:,}" for action, count in actions.most_common()))
    print(f"{clean_runs} of {len(seeds)} runs without a mismatch, {actions.total():,} messages")
    return 0 if seeds and clean_runs == len(seeds) else 1


if __name__ == "__main__":
    sys.exit(main())
