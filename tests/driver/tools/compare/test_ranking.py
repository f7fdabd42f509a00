"""The sentence on which setting fails over faster: its words, its false alarms, and its power."""

import itertools
import math
import random

import pytest

from raftmon.driver.tools.compare.ranking import ENOUGH_RUNS, OUTAGE, Sample, rank_systems

pytestmark = pytest.mark.slow
FAST = [450, 500, 550, 600, 650, 700]
SLOW = [1100, 1150, 1200, 1250, 1300, 1350]
OPEN = "these runs cannot tell which fails over faster: use --repeat"


def draw_failover(rng, timeout_ms=1000):
    """Return the time until the first of two followers campaigns. One election of ten fails, and another follows."""
    failover_ms = min(rng.uniform(timeout_ms, 2 * timeout_ms) for _ in range(2))
    return failover_ms + (draw_failover(rng, timeout_ms) if rng.random() < 0.1 else 0)


def draw_ticks(rng):
    return draw_failover(rng, 500) // 100 * 100


def draw_or_miss(rng):
    return draw_failover(rng) if rng.random() < 0.9 else None


def rank_failovers(by_system, experiments=1):
    """None is a run whose failover is unknown."""
    samples = {name: Sample(len(runs), [ms for ms in runs if ms is not None]) for name, runs in by_system.items()}
    return rank_systems(samples, experiments=experiments)


def names_a_winner(by_system, experiments=1):
    return "faster than" in rank_failovers(by_system, experiments)


@pytest.mark.parametrize(
    ("by_system", "sentence"),
    [
        ({"a": SLOW[:4], "b": FAST[:4]}, "b fails over faster than a"),
        ({"a": SLOW[:1], "b": FAST[:1]}, f"{OPEN} 4"),
        ({"a": SLOW[:3], "b": FAST[:3]}, f"{OPEN} 4"),
        ({"a": [500] * 6, "b": [500] * 6}, f"{OPEN} 20"),
        ({"a": [500] * 20, "b": [500] * 20}, "20 runs of each show no difference of the failovers"),
        (
            {"a": FAST, "b": SLOW, "c": [2 * ms for ms in SLOW]},
            "a fails over faster than b and c; b fails over faster than c",
        ),
        (
            {"a": FAST, "b": SLOW, "c": SLOW},
            "a fails over faster than b and c; these runs cannot tell the other pairs apart: use --repeat 20",
        ),
        ({"a": FAST, "b": [None] * 6}, "no failover could be measured on b"),
        (
            {"a": FAST, "b": SLOW, "c": [None] * 6},
            "no failover could be measured on c; a fails over faster than b",
        ),
    ],
)
def test_the_sentence_says_what_the_runs_show(by_system, sentence):
    assert rank_failovers(by_system) == f"Result: {sentence}."


@pytest.mark.parametrize(("systems", "experiments", "fewest"), [("ab", 1, 4), ("ab", 3, 5), ("abcd", 1, 6)])
def test_the_advised_runs_are_the_fewest_that_can_tell(systems, experiments, fewest):
    def separate(runs):
        return {name: [1000 * rank + run for run in range(runs)] for rank, name in enumerate(systems, 1)}

    assert f"--repeat {fewest}." in rank_failovers(separate(1), experiments)
    assert names_a_winner(separate(fewest), experiments)
    assert not names_a_winner(separate(fewest - 1), experiments)


@pytest.mark.parametrize(
    ("faster", "slower"),
    [([450, 500, 550, 1100], SLOW[:4]), ([450, 500, 550, None], SLOW[:4]), (FAST[:4], [1100, 1150, 1200, None])],
)
def test_a_tie_or_an_unknown_failover_can_leave_four_runs_open(faster, slower):
    assert not names_a_winner({"a": faster, "b": slower})


@pytest.mark.parametrize("runs", [3, 4, 5, 6])
def test_at_most_one_in_twenty_of_all_orders_of_the_runs_names_a_winner(runs):
    """With equal settings, each order is equally likely, whatever the distribution."""
    failovers = set(range(1, 2 * runs + 1))
    orders = ({"a": own, "b": list(failovers - set(own))} for own in itertools.combinations(failovers, runs))
    assert sum(map(names_a_winner, orders)) <= math.comb(2 * runs, runs) / 20


@pytest.mark.parametrize("draw", [draw_failover, draw_ticks, draw_or_miss])
@pytest.mark.parametrize(("systems", "experiments"), [("ab", 1), ("abc", 1), ("abcd", 1), ("ab", 3)])
def test_equal_settings_are_called_different_in_at_most_one_comparison_of_twenty(draw, systems, experiments):
    rng = random.Random(1)

    def raises_false_alarm(runs):
        drawn = [{name: [draw(rng) for _ in range(runs)] for name in systems} for _ in range(experiments)]
        return any(names_a_winner(by_system, experiments) for by_system in drawn)

    sizes = [4, 5, 7, 10] * 100
    assert sum(map(raises_false_alarm, sizes)) <= len(sizes) / 20


def test_the_guides_seven_runs_usually_tell_500_ms_from_1000_ms():
    rng = random.Random(1)
    comparisons = ({str(ms): [draw_failover(rng, ms) for _ in range(7)] for ms in (1000, 500)} for _ in range(300))
    sentences = list(map(rank_failovers, comparisons))
    assert sentences.count("Result: 500 fails over faster than 1000.") >= 0.9 * len(sentences)
    assert "Result: 1000 fails over faster than 500." not in sentences


def test_a_kept_leader_is_a_result_beside_the_failovers_of_the_other_runs():
    kept = Sample(7, [], kept_leader=7)
    assert rank_systems({"a": Sample(7, FAST), "b": kept}) == "Result: b kept its leader in 7 of 7 runs."
    samples = {"a": Sample(7, FAST, kept_leader=1), "b": Sample(7, [*SLOW, 1400])}
    assert rank_systems(samples) == "Result: a kept its leader in 1 of 7 runs; a fails over faster than b."


def test_outages_are_ranked_in_their_own_words():
    assert rank_systems({"a": Sample(6, SLOW), "b": Sample(6, FAST)}, OUTAGE) == "Result: b has shorter outages than a."


@pytest.mark.parametrize("runs", [14, 100])
def test_failovers_that_did_not_end_ask_for_a_longer_run(runs):
    sentence = rank_systems({"a": Sample(runs, [500] * runs), "b": Sample(runs, [5500] * 7, unfinished=runs - 7)})
    assert f"the failover of b did not end in {runs - 7} of {runs} runs" in sentence
    assert "raise --duration" in sentence
    assert "--repeat" not in sentence


def test_a_user_who_follows_the_advice_gets_an_answer_and_rarely_a_false_winner():
    rng = random.Random(1)

    def follow_advice():
        runs = 1
        while True:
            sentence = rank_failovers({name: [draw_failover(rng) for _ in range(runs)] for name in "ab"})
            if "--repeat" not in sentence:
                return sentence
            advised = int(sentence.removesuffix(".").split()[-1])
            assert runs < advised <= ENOUGH_RUNS
            runs = advised

    answers = [follow_advice() for _ in range(500)]
    assert sum("faster than" in answer for answer in answers) <= 35  # 5%, and twice the deviation of so few samples


@pytest.mark.parametrize("fast", range(1, 21))
def test_failovers_without_any_overlap_are_never_called_equal(fast):
    for slow in range(1, 21):
        sentence = rank_systems({"a": Sample(20, range(100, 100 + fast)), "b": Sample(20, range(900, 900 + slow))})
        assert ("faster than" in sentence) != ("too few failovers to compare" in sentence)
        assert "no difference" not in sentence


def test_no_difference_is_said_only_of_the_systems_with_enough_failovers():
    samples = {"a": Sample(20, [500] * 20), "b": Sample(20, [500] * 12), "c": Sample(20, [500])}
    assert rank_systems(samples) == (
        "Result: c had too few failovers to compare; "
        "12 or more measured runs of each show no difference of the failovers between the other pairs."
    )
