"""What is left out: nothing that is needed, and everything that is not."""

import threading
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.tools.trials.shrinker import Shrinker


@pytest.mark.slow
@given(st.integers(0, 12), st.data())
def test_exactly_what_is_needed_is_left(count: int, data: st.DataObject) -> None:
    items = list(range(count))
    needed = set(data.draw(st.lists(st.sampled_from(items), unique=True)) if items else [])
    calls = 0

    def shows(part: list[int]) -> list[int] | None:
        nonlocal calls
        calls += 1
        return part if needed <= set(part) else None

    assert Shrinker().remove(items, shows) == sorted(needed)
    assert calls <= 4 * count * (len(needed) + 1) + 2


def test_any_one_of_two_causes_is_enough() -> None:
    assert len(Shrinker().remove("abcdef", lambda part: part if "b" in part or "e" in part else None)) == 1


def test_items_that_did_not_take_place_are_left_out_too() -> None:
    assert Shrinker().remove("xaxyydx", lambda part: [one for one in part if one != "y"] if "a" in part else None) == [
        "a"
    ]


def test_steps_that_took_place_instead_of_the_planned_ones_are_kept() -> None:
    def attempt(part: list[str]) -> list[str] | None:
        executed = [step.upper() for step in part]
        return executed if {"B", "E"} <= set(executed) else None

    assert Shrinker().remove("abcdefg", attempt) == ["B", "E"]


def test_a_race_needs_several_tries() -> None:
    def is_minimal(seed: int, tries: int) -> bool:
        random = Random(seed)

        def attempt(part: list[int]) -> list[int] | None:
            return part if {3, 17} <= set(part) and random.random() < 0.4 else None

        return Shrinker(tries=tries).remove(range(20), attempt) == [3, 17]

    assert sum(is_minimal(seed, tries=8) for seed in range(20)) >= 19
    assert sum(is_minimal(seed, tries=1) for seed in range(20)) < 15


def test_jobs_run_their_attempts_at_the_same_time() -> None:
    all_began = threading.Event()
    barrier = threading.Barrier(3, action=all_began.set)

    def attempt(part: list[int]) -> list[int] | None:
        if not all_began.is_set():
            barrier.wait(60)
        return part if {3, 17} <= set(part) else None

    assert Shrinker(jobs=3).remove(range(40), attempt) == [3, 17]


def test_the_smallest_case_so_far_is_the_result_after_a_stop() -> None:
    shrinker = Shrinker(stop=lambda: shrinker.runs >= 3)
    assert shrinker.simplify(64, lambda size: [size // 2], lambda size: size) == 8


def test_a_change_that_was_given_up_is_not_tried_on_later_cases() -> None:
    tried = []

    def attempt(size: int) -> int | None:
        tried.append(size)
        return size if size >= 8 else None

    result = Shrinker().simplify(10, lambda size: [size - 5, size - 1], attempt, key=lambda old, new: old - new)
    assert (result, tried) == (8, [5, 9, 8, 7])
