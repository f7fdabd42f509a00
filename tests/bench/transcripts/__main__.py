"""Repeat the frozen examples, count the runs that pass with the golden transcript, and time their steps.

Each round runs every test once, on a new cluster. "steps" is the time in the test's own function, and "total" adds the
cluster's start, the heal and all checks. Both are medians, with the longest time in brackets.
Exit status: 1 unless all runs of the examples passed.

python -m tests.bench.transcripts --runs 10 --busy 4 --server etcd@3.6.18
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench.transcripts.sessions import EXAMPLES, Outcome, run_session
from tests.support.busy_loops import keep_busy

_FOLDER = Path(__file__).parents[3] / ".cache" / "transcripts"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=20, help="runs of each test (default: 20)")
    parser.add_argument("--jobs", type=int, default=1, help="rounds at a time; they slow each other (default: 1)")
    parser.add_argument("--busy", type=int, default=0, help="busy loops beside the runs (default: none)")
    parser.add_argument("--server", default="etcd", help="a release such as etcd@3.6.18, or a path")
    parser.add_argument("-k", default="", metavar="WORDS", help="select examples, as in pytest")
    parser.add_argument("--beside", type=Path, metavar="FILE", help="also time the tests of this file in each round")
    parser.add_argument("--beside-python", default=sys.executable, metavar="PATH", help="another checkout's, for them")
    parser.add_argument("--folder", type=Path, default=_FOLDER, help="where the runs of failed tests are kept")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    return arguments


def format_times(seconds: Sequence[float]) -> str:
    return f"{statistics.median(seconds):.2f} ({max(seconds):.2f})" if seconds else "-"


def print_table(outcomes: Mapping[str, Sequence[Outcome]]) -> None:
    row = "{:36} {:>8} {:>6} {:>6} {:>14} {:>14}".format
    print(row("test", "passed", "differ", "other", "steps, s", "total, s"))
    for name, runs in outcomes.items():
        passed = [run for run in runs if not run.problem]
        differing = sum(run.has_other_transcript for run in runs)
        steps = format_times([run.steps_s for run in passed if run.steps_s is not None])
        total = format_times([run.total_s for run in passed])
        print(row(name, f"{len(passed)} of {len(runs)}", differing, len(runs) - len(passed) - differing, steps, total))


def run_round(arguments: argparse.Namespace, number: int) -> tuple[list[Outcome], list[Outcome]]:
    """Return the outcomes of the examples, and of the tests beside them."""
    folder = arguments.folder.resolve() / f"round-{number}"
    folder.mkdir(parents=True, exist_ok=True)
    server = f"--raftmon-server={Path(arguments.server).resolve() if '/' in arguments.server else arguments.server}"
    examples = run_session([EXAMPLES, server, "-k", arguments.k], folder)
    if not arguments.beside:
        return examples, []
    others = run_session([arguments.beside.resolve(), server], folder, arguments.beside_python)
    return examples, [outcome._replace(name=f"beside: {outcome.name}") for outcome in others]


def main() -> int:
    arguments = parse_arguments()
    outcomes: dict[str, list[Outcome]] = defaultdict(list)
    has_failed = False

    with keep_busy(arguments.busy), ThreadPoolExecutor(arguments.jobs) as pool:
        rounds = pool.map(partial(run_round, arguments), range(1, arguments.runs + 1))
        for number, (examples, others) in enumerate(rounds, 1):
            has_failed |= any(outcome.problem for outcome in examples)
            for outcome in (*examples, *others):
                outcomes[outcome.name].append(outcome)
                if outcome.problem:
                    print(f"round {number}, {outcome.name}: {outcome.problem}", flush=True)
            print(f"round {number} of {arguments.runs} is done", file=sys.stderr)

    print(f"{arguments.server}, {arguments.jobs} at a time, beside {arguments.busy} busy processes")
    print_table(outcomes)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
