"""The quick version of ``make mutants``: directed tests name the seeded bugs of the toy Raft, and pass without them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mutants.bugs import BUGS
from tests.mutants.edits import Edit, apply_edits
from tests.mutants.toy import build_toy, list_switches
from tests.mutants.trials import DIRECTED, Detection, run_trial
from tests.support.machine import has_fuse
from tests.support.retries import record_retries_in

pytestmark = pytest.mark.servers

_PATIENT = ("--attempts", "6")  # on a busy machine, a step may miss its moment
_ONE_APPEND_BEHIND = (
    Edit("async def peer(self, reader, writer):", '@\n        unread = {"type": "hello"}'),
    Edit(
        'if message["type"] != "hello":',
        'if message["type"] == "append": message, unread = unread, message\n                @',
    ),
)
"""A follower handles an append when the next one arrives, like a server that leaves a line in its input buffer."""


@pytest.mark.parametrize("name", list_switches())
def test_the_directed_test_names_the_bug(name: str, tmp_path: Path) -> None:
    if name == "never_syncs" and not has_fuse():
        pytest.skip("needs FUSE")

    trial = run_trial(DIRECTED, BUGS[name], [*build_toy(tmp_path), *_PATIENT])

    record_retries_in(trial.output)
    assert trial.detection is Detection.NAMED, trial.output


def test_the_same_tests_reach_the_bugs_and_pass_if_they_are_off(tmp_path: Path) -> None:
    tests = " or ".join(f"test_{BUGS[name].test}" for name in list_switches())

    control = run_trial(DIRECTED, None, [*build_toy(tmp_path), *_PATIENT, "-k", tests, "--jobs", "2"])

    record_retries_in(control.output)
    assert control.detection is Detection.PASSED, control.output
    assert control.reached == list_switches()


def test_a_response_to_an_earlier_append_does_not_show_that_a_late_one_was_harmless(tmp_path: Path) -> None:
    options = build_toy(tmp_path)
    server = tmp_path / "toy_raft.py"
    server.write_text(apply_edits(server.read_text(), _ONE_APPEND_BEHIND, server.name))

    trial = run_trial(DIRECTED, BUGS["cuts_log_at_late_append"], options)

    assert trial.detection is Detection.UNDECIDED, trial.output
    assert "did not respond to a late append" in trial.output


@pytest.mark.extended
def test_an_awkward_state_names_a_voter_that_refuses_every_better_log(tmp_path: Path) -> None:
    options = build_toy(tmp_path)
    server = tmp_path / "toy_raft.py"
    picky = Edit('granted = m["term"] == term', '@ and m["last"] <= len(self.journal.log)')
    server.write_text(apply_edits(server.read_text(), [picky], server.name))

    trial = run_trial(DIRECTED, None, [*options, *_PATIENT, "-k", "shorter_log_in_later_term"])

    record_retries_in(trial.output)
    assert "broken" in trial.output, trial.output
    assert "got no working leader" in trial.output
    assert "had a longer log than" in trial.output
