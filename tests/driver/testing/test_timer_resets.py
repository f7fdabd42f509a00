"""The times of a simulated node's elections show whether requests reset its timer."""

import random
from types import SimpleNamespace

import pytest

from raftmon.driver.testing.scripts.raft.timer_resets import Stimulus, Timeouts

TIMEOUTS = Timeouts.estimate([1.2, 1.5, 1.9], 1.0)


def at(seconds, kind="", term=0):
    return SimpleNamespace(time_ns=int(seconds * 1e9), kind=kind, term=term)


def simulate(seed, *, resets):
    """Return 200 requests to a node whose timeouts are between 1 and 2 s, and its elections."""
    rng = random.Random(seed)
    stimuli = []
    elections = []
    now_s = due_s = 0.0
    for _ in range(200):
        now_s += rng.uniform(0.1, 1.4)
        while due_s < now_s:
            elections.append(at(due_s))
            due_s += rng.uniform(1, 2)
        if resets:
            due_s = now_s + rng.uniform(1, 2)
        stimuli.append(Stimulus(at(now_s), at(now_s + 0.01)))
    return stimuli, elections


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("resets", [True, False])
def test_a_reset_gives_a_lull_and_otherwise_elections_are_as_early_as_predicted(seed, resets):
    stimuli, elections = simulate(seed, resets=resets)

    assert bool(TIMEOUTS.find_lull(stimuli, elections)) == resets
    assert bool(TIMEOUTS.count_late(stimuli, elections)) == resets
    expected = 0 if resets else pytest.approx(TIMEOUTS.predict_early(stimuli), rel=0.25)
    assert len(TIMEOUTS.find_early(stimuli, elections)) == expected


@pytest.mark.parametrize(("election_s", "late"), [(3.0, 0), (3.8, 1)])
def test_only_the_request_that_ends_a_candidacy_may_postpone_an_election(election_s, late):
    stimuli = [Stimulus(at(1), at(1)), Stimulus(at(2), at(2))]
    elections = [at(0), at(election_s)]

    assert not TIMEOUTS.find_lull(stimuli, elections)
    assert TIMEOUTS.count_late(stimuli, elections) == late


def test_a_stalled_node_shows_nothing():
    stimuli = [Stimulus(at(0), at(0)), *(Stimulus(at(second), at(10)) for second in range(1, 10))]

    assert not TIMEOUTS.find_lull(stimuli, [at(10.2)])
    assert not TIMEOUTS.find_early(stimuli, [at(10.2)])
    assert TIMEOUTS.predict_early(stimuli) < 1


def test_an_election_that_races_with_a_response_is_not_early():
    assert not TIMEOUTS.find_early([Stimulus(at(5), at(5.01))], [at(5.02)])


@pytest.mark.parametrize(("response_term", "count"), [(3, 1), (4, 0)])
def test_an_election_whose_term_the_response_has_is_not_early(response_term, count):
    stimulus = Stimulus(at(1.0), at(1.01, term=response_term))

    assert len(TIMEOUTS.find_early([stimulus], [at(1.3, "MsgVote", 4)])) == count
