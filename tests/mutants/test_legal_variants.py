"""The controls of the mutants: correct variants of Raft pass the directed tests, and their faulty twins do not."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.driver.testing.scripts.raft.ballots import Rivals
from raftmon.setup.disks import disk
from raftmon.testing import TestRaft, pre_votes
from tests.mutants.trials import DIRECTED, Detection, Trial, run_trial
from tests.mutants.variants import FAULTY, FORWARDS_ERRORS, LEGAL, READS_NEED_ALL, ServerVariant, build_variant
from tests.support.machine import has_fuse
from tests.support.retries import attempts, record_retries_in

pytestmark = [pytest.mark.servers, pytest.mark.extended]

_NOT_APPLICABLE = (
    "forwarded_write_appended_once",
    "read_waits_for_apply",
    "one_vote",
    "old_vote_not_counted",
    "old_heartbeat_confirms_no_read",
)
"""The example's followers serve no client, its calls time out soon, and no two candidates share a ranked term."""


def _run_tests(variant: ServerVariant, folder: Path) -> tuple[Trial, dict[str, str]]:
    """Run the variant's directed tests. Return the trial, and the line of each test without its name."""
    if not has_fuse() and any("durable" in test for test in variant.tests):
        pytest.skip("needs FUSE")

    selection = " or ".join(f"test_{test}" for test in variant.tests)
    options = ["--system", str(build_variant(variant, folder)), "-k", selection, "--attempts", "6", "--jobs", "3"]
    trial = run_trial(DIRECTED, None, options)
    record_retries_in(trial.output)
    rows = [line.split(maxsplit=1) for line in trial.output.splitlines()]
    return trial, {row[0]: row[1] for row in rows if len(row) == 2 and row[0] in variant.tests}


@pytest.mark.parametrize("name", LEGAL)
def test_a_legal_variant_keeps_the_rules(name: str, tmp_path: Path) -> None:
    trial, lines = _run_tests(LEGAL[name], tmp_path)

    applies = not set(LEGAL[name].tests) <= set(_NOT_APPLICABLE)
    assert trial.detection is (Detection.PASSED if applies else Detection.UNDECIDED), trial.output
    for test in LEGAL[name].tests:
        assert lines[test].startswith("not applicable" if test in _NOT_APPLICABLE else "kept"), trial.output


@pytest.mark.parametrize("name", FAULTY)
def test_a_faulty_twin_breaks_its_rule(name: str, tmp_path: Path) -> None:
    (test,) = FAULTY[name].tests
    for _ in attempts(3 if test == "timeouts_are_random" else 1, "a busy machine made constant timeouts vary"):
        trial, lines = _run_tests(FAULTY[name], tmp_path)
        if not lines[test].startswith("kept"):
            break

    assert lines[test].startswith("broken"), trial.output
    assert FAULTY[name].quote in " ".join(trial.output.split())


def test_a_majority_that_answers_no_read_fails(tmp_path: Path) -> None:
    options = ["--system", str(build_variant(READS_NEED_ALL, tmp_path)), "--only", "kill-follower"]
    trial = run_trial("restart", None, options)

    assert trial.detection is Detection.CAUGHT, trial.output
    assert "acknowledged writes, and answered no read" in trial.output


def test_forwarded_errors_are_no_answers_and_the_summary_quotes_one(tmp_path: Path) -> None:
    options = ["--system", str(build_variant(FORWARDS_ERRORS, tmp_path)), "--duration", "3", "--rate", "30"]
    trial = run_trial("run", None, [*options, "--fault", "kill-leader@1s..2s"])

    assert trial.detection is Detection.PASSED, trial.output
    assert "NO_LEADER" in trial.output.partition("not taken as answers")[2]


@pytest.mark.skipif(not has_fuse(), reason="needs FUSE")
@pytest.mark.cluster(system="hashicorp-raft", nodes=3, disks=True, attempts=5)
def test_hashicorp_raft_may_vote_after_it_lost_its_own_vote(raft: TestRaft) -> None:
    """The test's verdict includes the rule vote_own, which this recording must not break."""
    third, rival, candidate = sorted(raft.nodes)  # the last member asks all others before it stores its vote
    rivals = Rivals(raft, candidate, rival, restarts=True)
    own_requests = f"source {candidate} MsgVote term = {rivals.term}"
    raft.cluster.inner.disk(candidate).behave(disk.DiskBehaviour(write_ms=60))
    pause = raft.intercept(own_requests, f"pause {candidate}")
    raft.only(f"{pre_votes(candidate, third)} term <= {rivals.term}")
    raft.expect(own_requests)

    raft.only()
    raft.monitor.remove(pause)
    raft.cluster.inner.disk(candidate).behave(disk.DiskBehaviour())
    rivals.forget_connections(rival)
    raft.crash(candidate)
    raft.wait_started(candidate)
    ballot = rivals.ask(rival, pre_votes(rival, third))
    raft.need(ballot.granted, f"{candidate} had stored its own vote, or had left the term")

    raft.settle()
    assert ballot.response.term == rivals.term
