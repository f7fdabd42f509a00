"""``make mutants ARGS="--real SET"``: measures sets of real bugs, and keeps the first result of the blind one."""

from __future__ import annotations

import argparse
import hashlib
import shutil
import subprocess
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from raftmon.driver.testing.outcomes import HARMLESS, Ending
from raftmon.setup.errors import EXIT_INVALID, EXIT_VALID, InputError
from tests.mutants.etcd_build import build_etcd
from tests.mutants.real.catalog import OPEN_SETS, BugSet, RealBug, read_bugs
from tests.mutants.real.measurement import CHECKOUT, Finding, RealMeasurement, run_tests
from tests.mutants.real.outcomes import Outcome
from tests.mutants.real.report import SetReport
from tests.mutants.table import format_marker, replace_tables
from tests.mutants.trials import Detection

FIRST_MEASUREMENT = Path(__file__).with_name("blind_first.json")
UNSEEN_PAGE = Path(__file__).with_name("README.md")
UNSEEN = "unseen"
"""The name of that page's section for the first measurement of the blind set."""
_MEASURED_FOLDERS = ("adapters", "driver", "monitor", "setup")


def _git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=CHECKOUT, capture_output=True, text=True, check=True).stdout.strip()


def identify_source() -> tuple[str, str]:
    """Return the last commit that changed raftmon itself, and the changes that are not committed."""
    changes = _git("status", "--porcelain", "--", *_MEASURED_FOLDERS) + _git("diff", "HEAD", "--", *_MEASURED_FOLDERS)
    return _git("log", "-1", "--format=%h", "--abbrev=8", "--", *_MEASURED_FOLDERS), changes


def _choose_bugs(sets: Sequence[BugSet], names: Sequence[str]) -> dict[BugSet, list[RealBug]]:
    """Return the bugs to run of each set: those that are named, or else all. Raises InputError."""
    chosen = {bug_set: [bug for bug in read_bugs(bug_set) if not names or bug.name in names] for bug_set in sets}
    for name in names:
        if not any(bug.name == name for bugs in chosen.values() for bug in bugs):
            raise InputError(f"{name} is no bug of {' or '.join(sets)}: give a name of its file in tests/mutants/real")
    return chosen


def _check_first_measurement(is_partial: bool, changes: str) -> None:
    """Raise InputError unless the run can be published as the share of unseen bugs."""
    if is_partial:
        raise InputError("the blind bugs have not been measured yet: run all of them, without names and -k")
    if changes:
        raise InputError("the first measurement of the blind bugs is kept with its commit: commit your changes")


def _print_control(control: Sequence[Outcome]) -> list[str]:
    """Print the tests that did not pass with all bugs off, and return their names."""
    not_passed = [outcome for outcome in control if outcome.ending not in HARMLESS]
    print(f"control: {len(not_passed)} of {len(control)} tests did not pass", flush=True)
    for outcome in not_passed:
        print(f"  left out: {outcome.test} ({outcome.ending})", flush=True)
    return [outcome.test for outcome in not_passed]


def _run_bug(measurement: RealMeasurement, bug: RealBug, control: Sequence[Outcome]) -> Finding:
    began_s = time.monotonic()
    finding = measurement.run_bug(bug.name, control, bug.first_test)
    seconds = time.monotonic() - began_s
    print(
        f"{bug.name:<37} {finding.detection:<12}{seconds:4.0f} s, tests that reach it: {finding.reaching_tests}",
        flush=True,
    )
    if finding.test:
        first_line = finding.message.partition("\n")[0]
        print(f"  {finding.test}: {first_line}", flush=True)
    return finding


def _write_section(report: SetReport, page: Path, section: str) -> None:
    page.write_text(replace_tables(page.read_text(), report.format_tables(only_misses=True), section))


def _publish(report: SetReport, page: Path | None) -> None:
    """Print a report, and write it to the page if that has its section. The first blind one is kept for good."""
    print(f"\n{report.bug_set}\n{report.format_tables()}\n", flush=True)
    if report.bug_set is BugSet.BLIND:
        if not FIRST_MEASUREMENT.exists():
            report.save(FIRST_MEASUREMENT)
            print(f"This first measurement is kept for good: commit {FIRST_MEASUREMENT} and {UNSEEN_PAGE}")
        _write_section(SetReport.load(FIRST_MEASUREMENT), UNSEEN_PAGE, UNSEEN)
    if page is not None and format_marker(report.bug_set) in page.read_text():
        _write_section(report, page, report.bug_set)


def measure_real_bugs(arguments: argparse.Namespace, deadline_s: float) -> int:
    """Measure the sets ``arguments.real``, and return the exit status.

    Raises InputError, RaftmonError, and subprocess.TimeoutExpired at ``deadline_s``.
    """
    chosen = _choose_bugs([BugSet(name) for name in arguments.real], arguments.bugs)
    is_partial = bool(arguments.bugs or arguments.k)
    commit, changes = identify_source()
    if BugSet.BLIND in chosen and not FIRST_MEASUREMENT.exists():
        _check_first_measurement(is_partial, changes)

    server = build_etcd([bug_set for bug_set in BugSet if bug_set in OPEN_SETS or bug_set in chosen])
    # Outcomes of another raftmon, or of another choice of tests, are not reused.
    folder = server.with_name(f"real-{commit}-{hashlib.sha256(repr((changes, arguments.k)).encode()).hexdigest()[:8]}")
    if arguments.again:
        shutil.rmtree(folder, ignore_errors=True)
    print(f"The outcomes and the output of the tests are in {folder}", flush=True)

    options = ["--server", str(server)]
    options += ["-k", arguments.k] if arguments.k else []
    options += ["--jobs", str(arguments.jobs)] if arguments.jobs else []
    measurement = RealMeasurement(folder, partial(run_tests, options, deadline_s))
    control = measurement.run_control()
    not_passed = _print_control(control)
    # Every node reaches some textbook bugs as it starts, so a test without marks means that they are not recorded.
    if 2 * sum(outcome.ending is Ending.OK and bool(outcome.reached) for outcome in control) <= len(control):
        print("With all bugs off, most tests do not pass or record no reached bug. Find the cause, and add --again.")
        return EXIT_INVALID

    detections = set()
    for bug_set, bugs in chosen.items():
        findings = [_run_bug(measurement, bug, control) for bug in bugs]
        detections |= {finding.detection for finding in findings}
        if not is_partial:
            source = f"{commit} with changes" if changes else commit
            _publish(SetReport(bug_set, source, len(control), not_passed, findings), arguments.write)
    return EXIT_VALID if detections == {Detection.CAUGHT} else EXIT_INVALID
