"""Measures real bugs against ``raftmon test all``: one control, and then each bug on the tests that reach it."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from raftmon.driver.testing.outcomes import HARMLESS, Ending
from raftmon.setup.errors import EXIT_USAGE, InputError, RaftmonError
from raftmon.setup.util.temporary_folder import temporary_folder
from tests.mutants.real.outcomes import FOLDER_VARIABLE, Outcome, OutcomeFolder
from tests.mutants.trials import Detection

CHECKOUT = Path(__file__).resolve().parents[3]
_CONTROL = "control"

RunTests = Callable[[str, OutcomeFolder], None]
"""Runs the open tests of a folder with a bug on, or with none if its name is empty."""


@dataclass(frozen=True)
class Finding:
    """What the tests made of a bug. ``test`` is the one that decided this, and ``message`` what that test said."""

    bug: str
    detection: Detection
    reaching_tests: int = 0
    test: str = ""
    message: str = ""


def run_tests(options: Sequence[str], deadline_s: float, bug: str, folder: OutcomeFolder) -> None:
    """Run the open tests of a folder; with a bug, only until one fails.

    Raises subprocess.TimeoutExpired, InputError if raftmon refuses the options, and RaftmonError if no test ended.
    """
    environment = os.environ | {
        "SEEDED_BUGS": bug,
        FOLDER_VARIABLE: str(folder.path),
        "PYTEST_PLUGINS": "tests.mutants.real.plugin",
        "PYTHONPATH": str(CHECKOUT),
    }
    ended = len(folder.read_outcomes())
    log = folder.path / "output.txt"
    with temporary_folder("raftmon-mutant-") as store, log.open("a") as output:
        argv = [sys.executable, "-m", "raftmon", "test", "all", *options, "--store", str(store / "store")]
        process = subprocess.run(
            [*argv, "--exitfirst"] if bug else argv,
            env=environment,
            stdout=output,
            stderr=subprocess.STDOUT,
            timeout=deadline_s - time.monotonic(),
            check=False,
            start_new_session=True,
        )
    if len(folder.read_outcomes()) == ended:
        error = InputError if process.returncode == EXIT_USAGE else RaftmonError
        raise error(f"raftmon test all ended with status {process.returncode} and ran no test: read {log}")


def judge(bug: str, control: Sequence[Outcome], outcomes: Sequence[Outcome]) -> Finding:
    """Return what the tests made of a bug. A failure needs a passed control and a reached bug to count."""
    reaching = [outcome for outcome in control if bug in outcome.reached]
    trusted = {outcome.test for outcome in reaching if outcome.ending is Ending.OK}
    counted = [outcome for outcome in outcomes if outcome.test in trusted]

    def find(detection: Detection, decisive: Outcome) -> Finding:
        return Finding(bug, detection, len(reaching), decisive.test, decisive.message)

    for outcome in counted:
        if outcome.ending is Ending.FAILED and bug in outcome.reached:
            return find(Detection.CAUGHT, outcome)
    for outcome in counted:
        if outcome.ending not in HARMLESS:
            return find(Detection.UNDECIDED, outcome)
    if any(bug in outcome.reached for outcome in counted):
        return Finding(bug, Detection.PASSED, len(reaching))
    for outcome in reaching:
        if outcome.ending not in HARMLESS:
            return find(Detection.UNDECIDED, outcome)
    return Finding(bug, Detection.NOT_REACHED, len(reaching))


class RealMeasurement:
    """Runs the tests that have no outcome in ``folder`` yet. Its methods raise what ``run`` raises."""

    def __init__(self, folder: Path, run: RunTests) -> None:
        self._folder = folder
        self._run = run

    def run_control(self) -> list[Outcome]:
        """Return the outcomes of all tests with all bugs off."""
        folder = OutcomeFolder(self._folder / _CONTROL)
        while folder.list_open_tests() != []:
            self._run("", folder)
        return folder.read_outcomes()

    def run_bug(self, bug: str, control: Sequence[Outcome], first_test: str = "") -> Finding:
        """Run a bug on the tests that passed in the control and reached it there, until one catches it.

        Those whose name contains ``first_test`` run first.
        """
        folder = OutcomeFolder(self._folder / bug)
        # Until a bug is reached, its server behaves as the control does.
        reaching = [outcome.test for outcome in control if outcome.ending is Ending.OK and bug in outcome.reached]
        finding = judge(bug, control, folder.read_outcomes())
        for tests in ([test for test in reaching if first_test in test], reaching):
            folder.plan(tests)
            while finding.detection is not Detection.CAUGHT and folder.list_open_tests():
                self._run(bug, folder)
                finding = judge(bug, control, folder.read_outcomes())
        return finding
