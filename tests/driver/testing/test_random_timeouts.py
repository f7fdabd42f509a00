"""A fixed election timeout that a starved machine has made vary does not pass as a random one."""

import contextlib
from unittest.mock import MagicMock

import pytest

from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.scripts.raft import test_timers

DELAYED = [0.37, 0.55, 0.46, 0.53, 0.5]  # a fixed timeout varied so much at a load of 25 on two processors
RANDOM = [0.5, 0.9, 0.7, 0.55, 0.95]


@pytest.mark.parametrize(
    ("timeouts_s", "is_starved", "is_kept"), [(DELAYED, True, False), (DELAYED, False, True), (RANDOM, True, True)]
)
def test_timeouts_must_differ_more_on_a_starved_machine(monkeypatch, timeouts_s, is_starved, is_kept):
    raft = MagicMock(nodes=["n1", "n2", "n3"])
    raft.traits.election_timeout_s = (0.5, 1.0)
    monkeypatch.setattr(test_timers, "_collect_timeouts", lambda _: dict.fromkeys(raft.nodes, timeouts_s))
    monkeypatch.setattr(test_timers, "was_starved", lambda _: is_starved)

    with contextlib.nullcontext() if is_kept else pytest.raises(NotSetUp, match="a busy machine"):
        test_timers.test_timeouts_are_random(raft)

    assert raft.kept.called is is_kept
    assert not raft.broken.called
