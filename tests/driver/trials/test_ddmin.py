"""What is left out: nothing that is needed, and everything that is not."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.trials.ddmin import minimise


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

    assert minimise(items, shows) == sorted(needed)
    assert calls <= 4 * count * (len(needed) + 1) + 2


def test_any_one_of_two_causes_is_enough() -> None:
    assert len(minimise("abcdef", lambda part: part if "b" in part or "e" in part else None)) == 1


def test_items_that_did_not_take_place_are_left_out_too() -> None:
    assert minimise("xaxyydx", lambda part: [one for one in part if one != "y"] if "a" in part else None) == ["a"]
