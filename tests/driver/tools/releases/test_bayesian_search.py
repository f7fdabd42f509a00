"""Noisy attempts: the right neighbours are found, and a scenario that fails now and then convicts no version."""

import random
from collections import Counter

import pytest

from raftmon.driver.tools.releases.bayesian_search import RAREST, Rates, RowVerdict, next_step, rarest_of, rarest_seen
from raftmon.driver.tools.trials.repeats import Repeats

pytestmark = pytest.mark.extended


def _bisected(rate_of, length, seed, at_once=1):
    """What a row comes to whose version ``n`` shows the bug in ``rate_of(n)`` of its attempts."""
    chance, row = random.Random(seed), [Repeats()] * length
    while (step := next_step(row, at_once)).verdict is RowVerdict.ASK:
        assert len(step.ask) == at_once
        for place in step.ask:
            shown = chance.random() < rate_of(place)
            row[place] += Repeats(shown, not shown)
    return step, row


@pytest.mark.slow
@pytest.mark.parametrize("length", [2, 3, 9, 20])
def test_a_bug_that_always_shows_is_found_wherever_it_began_or_ended(length):
    for last in range(length - 1):
        for has_after in (True, False):
            step, row = _bisected(lambda place: (place > last) == has_after, length, 1)  # noqa: B023
            assert (step.verdict, step.last, step.has_after) == (RowVerdict.CHANGE, last, has_after)
            assert min(row[last].of, row[last + 1].of) >= 3, "the neighbours are asked again at the close"
            assert sum(tally.of for tally in row) <= 25


@pytest.mark.slow
def test_a_scenario_that_fails_1_in_12_convicts_no_innocent_release_in_50_bisections():
    found = [_bisected(lambda place: 1 / 12, 12, seed)[0] for seed in range(50)]
    assert [step for step in found if step.verdict is RowVerdict.CHANGE] == []


def test_with_a_false_alarm_in_12_and_a_bug_that_hides_in_10_the_right_neighbours_are_found():
    found = [_bisected(lambda place: 0.9 if place > 6 else 1 / 12, 12, seed, at_once=2)[0] for seed in range(50)]
    assert {(step.last, step.has_after) for step in found if step.verdict is RowVerdict.CHANGE} == {(6, True)}
    assert sum(step.verdict is RowVerdict.CHANGE for step in found) >= 45


def test_versions_that_are_alike_have_it_or_not_or_show_it_now_and_then():
    assert _bisected(lambda place: 1, 9, 1)[0].has_after is True
    assert _bisected(lambda place: 0, 9, 1)[0].has_after is False
    assert next_step([Repeats(20, 40), Repeats(), Repeats(20, 40)]).has_after is None


def test_one_version_alone_has_it_or_not():
    assert _bisected(lambda place: 1, 1, 1)[0].has_after is True
    assert _bisected(lambda place: 0, 1, 1)[0].has_after is False


def test_after_as_many_attempts_as_are_allowed_there_is_no_answer():
    row = [Repeats(3, 3), Repeats(2, 4)]
    assert next_step(row, most=13).verdict is RowVerdict.ASK
    assert next_step(row, most=12).verdict is RowVerdict.OPEN


def test_what_other_rows_have_taught_makes_a_row_short():
    seen = Repeats(16, 0)
    taught = Rates().taught(has=seen, free=Repeats(0, 8))
    quiet = [Repeats(0, 4), Repeats(), Repeats(0, 4)]
    assert next_step(quiet).verdict is RowVerdict.ASK
    assert next_step(quiet, rates=taught, rarest=rarest_of(seen)).has_after is False


def _mended(rate, seeds):
    """Rows of 8 versions, of which the older ones show a bug in that share of attempts, by what is said of them."""
    said = Counter()
    for seed in range(seeds):
        step, _ = _bisected(lambda place, last=seed % 7: rate if place <= last else 0, 8, f"{rate} {seed}")
        right = (step.last, step.has_after) == (seed % 7, False)
        said["right" if step.verdict is RowVerdict.CHANGE and right else step.verdict] += 1
    return said


@pytest.mark.slow
@pytest.mark.parametrize("rate", [0.2, 0.3, 0.5, 0.75, 1])
def test_of_a_mended_bug_at_most_1_answer_in_100_is_wrong(rate):
    """It is no answer that more attempts are needed."""
    said = _mended(rate, 200)
    assert said[RowVerdict.CHANGE] + said[RowVerdict.SAME] <= 2, said
    assert said["right"] >= 200 * {0.2: 0.4, 0.3: 0.9}.get(rate, 0.99)


def test_versions_without_the_bug_are_called_free_of_it():
    found = [_bisected(lambda place: 0, 8, seed) for seed in range(20)]
    assert {(step.verdict, step.has_after) for step, _ in found} == {(RowVerdict.SAME, False)}
    assert all(rarest_seen(min(row[0].of, row[-1].of)) <= RAREST + 0.001 for _, row in found)
