"""Repeats are counted until chance is no explanation, with few of them if the answer is clear."""

from random import Random

import pytest

from raftmon.driver.tools.trials.repeats import Policy, Repeats


def repeated(chance: float, random: Random) -> Repeats:
    found = Repeats()
    while Policy.SEQUENTIAL.decide_early(found) is None:
        shown = random.random() < chance
        found += Repeats(shown, not shown)
    return found


@pytest.mark.parametrize(
    ("chance", "expected", "least"), [(0.95, True, 0.95), (0.8, True, 0.8), (0.05, False, 0.95), (0.3, False, 0.8)]
)
def test_it_is_right_as_often_as_it_promises(chance: float, expected: bool, least: float) -> None:
    random = Random(1)
    found = [repeated(chance, random) for _ in range(2000)]
    assert sum(Policy.SEQUENTIAL.decide_early(one) is expected for one in found) / 2000 >= least
    assert max(one.of for one in found) <= 9


def test_three_failures_or_two_passes_in_a_row_are_enough() -> None:
    assert [Policy.SEQUENTIAL.decide_early(Repeats(shown)) for shown in range(1, 4)] == [None, None, True]
    assert [Policy.SEQUENTIAL.decide_early(Repeats(0, quiet)) for quiet in range(1, 3)] == [None, False]
