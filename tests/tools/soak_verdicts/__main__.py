"""Draw legal runs on correct servers from seeds, and check everything that raftmon says about them.

Each result is noted in the store as its run ends. A later call with the same code skips those seeds, so it resumes
after an interruption. Runs with a wrong statement are kept, and with --operations all that are not valid.
Exit status: 1 if there was a wrong statement, or if at least 2% of 100 or more runs were unknown.

make soak-verdicts RUNS=500 SEED=1000 JOBS=4
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import json
import shlex
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from tests.support.busy_loops import keep_busy
from tests.tools.soak_verdicts.execution import OBSERVED
from tests.tools.soak_verdicts.operations import execution as operations
from tests.tools.soak_verdicts.operations.plans import draw_operation_plan
from tests.tools.soak_verdicts.pairs import draw_first_plan, try_comparison
from tests.tools.soak_verdicts.plans import draw_election_plan, draw_incident_plan, draw_plan
from tests.tools.soak_verdicts.trial import CHECKS, Failure, Trial, try_plan

ROOT = Path(__file__).parents[3]
_MAX_UNKNOWN = 0.02
_MIN_RUNS_FOR_A_SHARE = 100


def parse_arguments(words: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=1, help="the first seed (default: 1)")
    parser.add_argument("--runs", type=int, default=1, help="the number of seeds (default: 1)")
    parser.add_argument("--jobs", type=int, default=4, help="runs at a time (default: 4)")
    parser.add_argument("--minutes", type=float, default=float("inf"), help="begin no run after this time")
    parser.add_argument("--busy", type=int, default=0, help="busy loops beside the runs (default: none)")
    parser.add_argument("--raftmon", type=Path, help="the executable of another checkout (default: this one)")
    parser.add_argument("--store", type=Path, default=ROOT / ".cache" / "soak-verdicts", help="for notes and runs")
    parser.add_argument("--again", action="store_true", help="run seeds again that have a result")
    parser.add_argument("--recheck", action="store_true", help="run nothing, and check the kept outputs again")
    parser.add_argument("--keep", action="store_true", help="keep the runs without a wrong statement, too")
    parser.add_argument("--list", action="store_true", help="print each seed's plan, and run nothing")
    parser.add_argument("--elections", action="store_true", help="draw only short runs of etcd in which roles change")
    parser.add_argument("--incidents", action="store_true", help="draw runs with outages, every second one not of etcd")
    parser.add_argument("--pairs", action="store_true", help="draw runs that differ in one thing, and compare causes")
    parser.add_argument("--operations", action="store_true", help="draw what operators do, on each system with a codec")
    arguments = parser.parse_args(words)
    if arguments.operations and (arguments.raftmon or arguments.recheck):
        parser.error("--operations runs tests with this checkout: leave out --raftmon and --recheck")
    arguments.draw = draw_election_plan if arguments.elections else draw_plan
    if arguments.elections:
        arguments.store /= "elections"
    elif arguments.incidents:
        arguments.draw = draw_incident_plan
        arguments.store /= "incidents"
    elif arguments.pairs:
        arguments.draw = draw_first_plan
        arguments.store /= "pairs"
    elif arguments.operations:
        arguments.draw = draw_operation_plan
        arguments.store /= "operations"
    return arguments


def identify_code(checkout: Path) -> str:
    """Return the commit of the checkout that contains a folder, with a hash of the changes that are not committed."""

    def git(*words: str) -> bytes:
        return subprocess.run(["git", "-C", str(checkout), *words], capture_output=True, check=False).stdout

    changes = git("diff", "HEAD")
    commit = git("rev-parse", "--short=8", "HEAD").decode().strip() or str(checkout)
    return f"{commit}+{hashlib.sha256(changes).hexdigest()[:8]}" if changes else commit


def read_notes(notes: Path, code: str) -> dict[int, Trial]:
    """Return the latest result of each seed with this code. A line that an interruption cut short is left out."""
    trials = {}
    for line in notes.read_text().splitlines() if notes.exists() else ():
        with contextlib.suppress(json.JSONDecodeError):
            row = json.loads(line)
            if row.pop("code") == code:
                failures = [Failure(*failure) for failure in row["failures"]]
                trials[row["seed"]] = Trial(**row | {"failures": failures})
    return trials


def run_trials(arguments: argparse.Namespace, seeds: Sequence[int]) -> Iterator[Trial]:
    """Yield the result of each seed as it ends."""
    raftmon = [str(arguments.raftmon)] if arguments.raftmon else None
    deadline_s = time.monotonic() + 60 * arguments.minutes

    def try_seed(seed: int) -> Trial | None:
        if time.monotonic() > deadline_s:
            return None
        store = arguments.store / f"seed-{seed}"
        if arguments.pairs:
            return try_comparison(raftmon, seed, store, keep=arguments.keep)
        if arguments.operations:
            return operations.try_operations(arguments.draw(seed), store, keep=arguments.keep)
        return try_plan(raftmon, arguments.draw(seed), store, keep=arguments.keep, reuse=arguments.recheck)

    pool = ThreadPoolExecutor(arguments.jobs)
    try:
        for future in as_completed([pool.submit(try_seed, seed) for seed in seeds]):
            if trial := future.result():
                yield trial
    finally:
        pool.shutdown(cancel_futures=True)


def describe_causes(trials: Sequence[Trial], arguments: argparse.Namespace) -> Iterator[str]:
    """Yield a paragraph for each kind of wrong statement, with its smallest run and the command that repeats it."""
    details: dict[tuple[str, str], dict[int, str]] = defaultdict(dict)
    for trial in trials:
        for failure in trial.failures:
            details[failure.check, failure.kind].setdefault(trial.seed, failure.detail)

    other = ["--raftmon", str(arguments.raftmon)] if arguments.raftmon else []
    other += ["--elections"] if arguments.elections else []
    other += ["--incidents"] if arguments.incidents else []
    other += ["--pairs"] if arguments.pairs else []
    other += ["--operations"] if arguments.operations else []
    for (check, kind), by_seed in sorted(details.items()):
        seed = min(by_seed, key=lambda seed: arguments.draw(seed).size)
        yield f"{check}: {kind} (seeds {', '.join(map(str, by_seed))})"
        yield f"  seed {seed}: {by_seed[seed]}"
        yield f"  ran:    {arguments.draw(seed).describe()}"
        yield f"  kept:   {arguments.store / f'seed-{seed}' / ('' if arguments.pairs else 'latest')}"
        yield f"  repeat: {shlex.join(['python', '-m', str(__package__), '--again', '--seed', str(seed), *other])}\n"


def describe_totals(trials: Sequence[Trial], checks: Iterable[str]) -> Iterator[str]:
    verdicts = Counter(trial.verdict for trial in trials)
    yield "verdicts: " + ", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common())
    for number, check in enumerate(checks, 1):
        failed = sum(any(failure.check == check for failure in trial.failures) for trial in trials)
        yield f"check {number}, {check}: failed in {failed} runs"
    yield f"{sum(bool(trial.failures) for trial in trials)} of {len(trials)} runs had a wrong statement"


def main(words: Sequence[str] | None = None) -> int:
    arguments = parse_arguments(words)
    seeds = range(arguments.seed, arguments.seed + arguments.runs)
    if arguments.list:
        for seed in seeds:
            print(arguments.draw(seed).describe())
        return 0

    arguments.store.mkdir(parents=True, exist_ok=True)
    notes = arguments.store / "trials.jsonl"
    code = identify_code(arguments.raftmon.parent if arguments.raftmon else ROOT)
    done = {} if arguments.again else read_notes(notes, code)
    if arguments.recheck:
        pending = [seed for seed in seeds if (arguments.store / f"seed-{seed}" / OBSERVED).exists()]
    else:
        pending = [seed for seed in seeds if seed not in done]

    with keep_busy(arguments.busy), notes.open("a") as file:
        for trial in run_trials(arguments, pending):
            done[trial.seed] = trial
            # The line break comes first, because an interruption may have cut the last line short.
            print("\n" + json.dumps({"code": code, **trial._asdict()}), end="", file=file, flush=True)
            kinds = "; ".join(dict.fromkeys(failure.kind for failure in trial.failures)) or "nothing wrong"
            print(f"seed {trial.seed} ({trial.verdict}, {trial.seconds:.0f} s): {kinds}", file=sys.stderr)
            if trial.remark:
                print(f"  {arguments.draw(trial.seed).describe()}\n  {trial.remark}", file=sys.stderr)

    trials = [done[seed] for seed in seeds if seed in done]
    checks = ["pairs"] if arguments.pairs else operations.CHECKS if arguments.operations else CHECKS
    print("\n".join([*describe_causes(trials, arguments), *describe_totals(trials, checks)]))
    for name, is_etcd in (("etcd", True), ("other systems", False)):
        own = [each for each in trials if arguments.draw(each.seed).server.startswith("etcd") == is_etcd]
        if total_s := sum(each.incidents_s for each in own):
            share = sum(each.unexplained_s for each in own) / total_s
            print(f"{name}: {share:.1%} of {total_s:.0f} s in incidents are unexplained")
    if len(trials) < len(seeds):
        print(f"{len(seeds) - len(trials)} seeds have not run yet")
    unknown = sum(trial.verdict == "unknown" for trial in trials)
    is_often_unknown = len(trials) >= _MIN_RUNS_FOR_A_SHARE and unknown >= _MAX_UNKNOWN * len(trials)
    return int(is_often_unknown or any(trial.failures for trial in trials))


if __name__ == "__main__":
    sys.exit(main())
