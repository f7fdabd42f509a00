"""Measures which commands catch the bugs of the seeded etcd (tests/mutants/results.md).

Exit status: 0 if `raftmon test raft` named every bug, 1 if it did not or a control failed, 2 if the time ran out.
With --real: 0 if `raftmon test all` caught every bug.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftmon.setup.errors import (
    EXIT_INTERNAL,
    EXIT_INVALID,
    EXIT_UNKNOWN,
    EXIT_USAGE,
    EXIT_VALID,
    InputError,
    RaftmonError,
)
from raftmon.setup.process.sandbox_init import EXIT_INTERRUPTED
from tests.mutants.bugs import BUGS, SeededBug
from tests.mutants.coverage.command import measure_coverage
from tests.mutants.etcd_build import build_etcd
from tests.mutants.journal import Journal
from tests.mutants.real.catalog import BugSet
from tests.mutants.real.command import measure_real_bugs
from tests.mutants.table import format_tables, replace_tables
from tests.mutants.trials import COMMANDS, DIRECTED, Detection, Trial, run_trial

_JOBS_PER_CPU = 2


class Measurement:
    """Runs the trials that a journal lacks. Its methods raise subprocess.TimeoutExpired at ``deadline_s``."""

    def __init__(self, server: Path, journal: Journal, jobs: int, deadline_s: float) -> None:
        self._options = ["--server", str(server)]
        self._journal = journal
        self._jobs = jobs
        self._deadline_s = deadline_s

    def run_control(self, command: str) -> Trial:
        """Return the command's trial with all bugs off. One that did not pass is run again by the next measurement."""
        control = self._journal.get(command, "")
        if control is None or control.detection is not Detection.PASSED:
            control = self._run(command, None)
        return control

    def complete(self, control: Trial) -> list[Trial]:
        """Return the trials of all bugs for the control's command."""
        command = control.command
        trials = []
        missing = []
        for bug in BUGS.values():
            if trial := self._journal.get(command, bug.name):
                trials.append(trial)
            elif command == DIRECTED or bug.name in control.reached:
                missing.append(bug)
            else:  # until a bug is reached, its server behaves as the control does
                trials.append(Trial(command, bug.name, Detection.NOT_REACHED))
        return trials + self.run_bugs(command, missing)

    def run_bugs(self, command: str, bugs: Sequence[SeededBug]) -> list[Trial]:
        """Run and record the trials of these bugs."""
        # A whole script runs several clusters at a time by itself.
        jobs = self._jobs if command in (DIRECTED, "run") else 1
        with ThreadPoolExecutor(jobs) as pool:
            return list(pool.map(lambda bug: self._run(command, bug), bugs))

    def _run(self, command: str, bug: SeededBug | None) -> Trial:
        trial = run_trial(command, bug, self._options, self._deadline_s - time.monotonic())
        self._journal.add(trial)
        print(f"{command:<13}{trial.bug or '(control)':<31}{trial.detection:<12}{trial.seconds:4.0f} s", flush=True)
        return trial


def _parse_arguments(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help="run only these bugs, and write no tables")
    sets = [bug_set.value for bug_set in BugSet]
    parser.add_argument("--real", action="append", choices=sets, help="measure this set of real bugs; repeatable")
    parser.add_argument("--coverage", action="store_true", help="measure only which of etcd's code the tests run")
    parser.add_argument("-k", metavar="EXPRESSION", help="with --real or --coverage: run only these tests")
    parser.add_argument("--also", action="append", default=[], choices=COMMANDS, help="measure this script, too")
    parser.add_argument("--again", action="store_true", help="discard the results so far")
    parser.add_argument("--minutes", type=float, default=45, help="stop after this time (default: %(default)s)")
    parser.add_argument("--jobs", type=int, help="clusters at a time (default: by the number of CPUs)")
    parser.add_argument("--write", type=Path, metavar="FILE.md", help="put the tables between the page's markers")
    arguments = parser.parse_args(words)

    if arguments.real and arguments.also:
        parser.exit(EXIT_USAGE, "--real measures all scripts: leave --also out\n")
    if arguments.coverage and (arguments.real or arguments.bugs or arguments.also):
        parser.exit(EXIT_USAGE, "--coverage measures an etcd without bugs: leave bugs, --real and --also out\n")
    if arguments.k and not (arguments.real or arguments.coverage):
        parser.exit(EXIT_USAGE, "-k selects tests for real bugs: add --real SET\n")
    if not arguments.real and (unknown := [name for name in arguments.bugs if name not in BUGS]):
        parser.exit(EXIT_USAGE, f"{unknown[0]} is not in tests/mutants/bugs.toml: for a real bug, add --real SET\n")
    if arguments.jobs is not None and arguments.jobs < 1:
        parser.exit(EXIT_USAGE, f"--jobs is {arguments.jobs}: give 1 or more\n")
    return arguments


def _report_survivors(trials: Sequence[Trial]) -> int:
    survivors = [trial.bug for trial in trials if trial.command == DIRECTED and trial.detection is not Detection.NAMED]
    if not survivors:
        return EXIT_VALID
    print(f'raftmon test raft did not name every bug. To see its output: make mutants ARGS="{" ".join(survivors)}"')
    return EXIT_INVALID


def _measure_coverage(arguments: argparse.Namespace, deadline_s: float) -> int:
    options = ["--jobs", str(arguments.jobs)] if arguments.jobs else []
    if arguments.k:
        return measure_coverage([*options, "-k", arguments.k], None, deadline_s)
    return measure_coverage(options, arguments.write, deadline_s)


def _measure(arguments: argparse.Namespace) -> int:
    deadline_s = time.monotonic() + 60 * arguments.minutes
    if arguments.real:
        return measure_real_bugs(arguments, deadline_s)
    if arguments.coverage:
        return _measure_coverage(arguments, deadline_s)

    server = build_etcd()
    folder = server.with_name("trials")
    if arguments.again:
        shutil.rmtree(folder, ignore_errors=True)
    jobs = arguments.jobs or _JOBS_PER_CPU * len(os.sched_getaffinity(0))
    measurement = Measurement(server, Journal(folder), jobs, deadline_s)

    if arguments.bugs:
        trials = measurement.run_bugs(DIRECTED, [BUGS[name] for name in arguments.bugs])
        for trial in trials:
            print(f"\n{trial.bug}: {BUGS[trial.bug].description}\n{trial.output}")
        return _report_survivors(trials)

    if any(folder.iterdir()):
        print("Resuming. To discard the results so far: make mutants ARGS=--again", flush=True)
    trials = []
    for command in dict.fromkeys([DIRECTED, "run", *arguments.also]):
        control = measurement.run_control(command)
        if control.detection is not Detection.PASSED:
            print(
                f"{control.output}\nThe command does not pass with all bugs off, so its failures would prove nothing."
            )
            return EXIT_INVALID
        trials += measurement.complete(control)

    tables = format_tables(trials)
    print(f"\n{tables}")
    if arguments.write is not None:
        arguments.write.write_text(replace_tables(arguments.write.read_text(), format_tables(trials, only_totals=True)))
    coverage_status = _measure_coverage(arguments, deadline_s)
    return _report_survivors(trials) or coverage_status


def main(words: Sequence[str]) -> int:
    """Measure, and return the exit status."""
    try:
        return _measure(_parse_arguments(words))
    except subprocess.TimeoutExpired:
        print("The time is up. The same command resumes.")
        return EXIT_UNKNOWN
    except KeyboardInterrupt:
        print("Interrupted. The same command resumes.")
        return EXIT_INTERRUPTED
    except InputError as error:
        print(error, file=sys.stderr)
        return EXIT_USAGE
    except RaftmonError as error:
        print(error, file=sys.stderr)
        return EXIT_INTERNAL


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
