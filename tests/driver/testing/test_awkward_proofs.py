"""A test of an awkward state is not set up if the messages do not show its state. Each test here omits one step."""

from __future__ import annotations

import pytest

from raftmon.driver.testing.scripts.raft import test_awkward_states as states
from raftmon.driver.testing.scripts.raft.awkward import elections
from raftmon.driver.testing.scripts.raft.awkward.changes import Change, HalfChange, Member
from raftmon.driver.testing.scripts.raft.awkward.elections import Disagreement, Log, Who
from raftmon.testing import NotSetUp, TestRaft

pytestmark = pytest.mark.cluster(nodes=3, attempts=5)


def _expect_not_set_up(test, raft: TestRaft, state: object, reason: str) -> None:
    with pytest.raises(NotSetUp) as raised:
        test(raft, state)
    if reason not in str(raised.value):
        raise raised.value  # another step missed its moment, so the test is attempted again


def test_equal_terms_do_not_pass_for_a_later_one(raft: TestRaft, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(elections, "_raise_term", lambda *_: None)
    state = Disagreement("later_term", Log.COMMITTED, ahead=Who.B)

    _expect_not_set_up(states.test_recovers_from_disagreement, raft, state, "the terms are too close")


def test_equal_logs_do_not_pass_for_a_conflict(raft: TestRaft, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(elections, "_make_logs", lambda *_: raft.nodes)
    state = Disagreement("conflict", Log.CONFLICT)

    _expect_not_set_up(states.test_recovers_from_disagreement, raft, state, "the requests do not show")


@pytest.mark.cluster(spares=1)
def test_a_log_that_was_not_compacted_does_not_pass_for_one_that_was(raft: TestRaft) -> None:
    state = HalfChange("late_snapshots", Change.LEARNER_ADDITION, missed_by=Member.SUBJECT, compacted=True)

    _expect_not_set_up(states.test_recovers_from_half_change, raft, state, "caught up without a snapshot")
