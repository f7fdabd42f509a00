"""The quick version of ``make mutants``: directed tests name the seeded bugs of the toy Raft, and pass without them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.machine import has_fuse
from tests.mutants.bugs import BUGS
from tests.mutants.toy import build_toy, list_switches
from tests.mutants.trials import DIRECTED, Detection, run_trial

pytestmark = pytest.mark.servers

_PATIENT = ("--attempts", "6")  # on a busy machine, a step may miss its moment


@pytest.mark.parametrize("name", list_switches())
def test_the_directed_test_names_the_bug(name: str, tmp_path: Path) -> None:
    if name == "never_syncs" and not has_fuse():
        pytest.skip("needs FUSE")

    trial = run_trial(DIRECTED, BUGS[name], [*build_toy(tmp_path), *_PATIENT])

    assert trial.detection is Detection.NAMED, trial.output


def test_the_same_tests_reach_the_bugs_and_pass_if_they_are_off(tmp_path: Path) -> None:
    tests = " or ".join(f"test_{BUGS[name].test}" for name in list_switches())

    control = run_trial(DIRECTED, None, [*build_toy(tmp_path), *_PATIENT, "-k", tests, "--jobs", "2"])

    assert control.detection is Detection.PASSED, control.output
    assert control.reached == list_switches()
