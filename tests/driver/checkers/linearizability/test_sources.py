"""A register's counterexample is a proof by brute force, and no smaller part of it is one."""

import itertools
import random
from dataclasses import replace

import pytest

from raftmon.driver.checkers.linearizability.explain import shrink
from raftmon.driver.checkers.linearizability.models import CasRegister
from raftmon.driver.checkers.linearizability.sources import RegisterSources
from tests.driver.checkers import every_order
from tests.driver.checkers.linearizability.test_search import cas_deed, nearly
from tests.driver.checkers.making import FAIL, INFO, op, steps
from tests.driver.checkers.thoroughness import TIMES

SWAPS = "; ".join(["0 cas [0, 3]; 0 cas [3, 0]"] * 30)


def is_valid(operations):
    return every_order.explainable(operations, every_order.register, None)


def draw_histories(seed, count, *, valid):
    """Yield histories with few values, indefinite operations, and some swaps that failed for their value."""
    rng = random.Random(seed)
    while count:
        operations = nearly(rng, cas_deed, None, most=10)
        for operation in operations:
            if operation.failed and not operation.has_seen and rng.random() < 0.5:
                operation.extra = {"mismatch": True}
        if is_valid(operations) == valid:
            count -= 1
            yield rng, operations


def as_write(operation):
    return replace(operation, f="write", value=operation.value[1]) if operation.f == "cas" else operation


@pytest.mark.slow
def test_a_closed_part_of_a_valid_history_is_valid():
    needed_closing = 0
    for rng, operations in draw_histories("closed", 600 * TIMES, valid=True):
        part = [operation for operation in operations if rng.random() < 0.7]
        assert is_valid(RegisterSources(operations, CasRegister()).keep_closed(part)), operations
        needed_closing += not is_valid(part)
    assert needed_closing > 30 * TIMES


@pytest.mark.slow
def test_no_other_change_explains_a_counterexample_and_no_part_of_it_suffices():
    for _, operations in draw_histories("minimal", 150 * TIMES, valid=False):
        kept, is_minimal, _ = shrink(operations, CasRegister(), timeout_s=60)

        assert is_minimal
        assert not is_valid(kept), operations
        left_out = [each for each in operations if each not in kept and each.f != "read" and not each.failed]
        for change in left_out:
            is_change = change.f != "cas" or change.value[0] != change.value[1]
            assert not is_change or not is_valid([*kept, as_write(change)]), operations

        sources = RegisterSources(operations, CasRegister())
        for size in range(len(kept)):
            for part in map(list, itertools.combinations(kept, size)):
                assert is_valid(sources.keep_closed(part)), operations


@pytest.mark.parametrize(
    "history",
    [
        f"0 write 0; {SWAPS}; 0 write 0; 0 write 9; 0 read 0",
        f"0 write 0; {SWAPS}; 0 write 9; 0 read 0",
        f"0 write 0; {SWAPS}; 0 write 0; 0 write 9; 0 cas [0, 1]",
        "0 write 0; 0 read 0; 0 write 3; 0 read 3; " * 30 + "0 read 0",
    ],
    ids=["a write after the swaps", "none", "a stale swap", "no swaps"],
)
def test_old_changes_are_no_part_of_a_stale_read(history):
    kept, is_minimal, _ = shrink(steps(history), CasRegister(), timeout_s=60)
    assert (len(kept), is_minimal) == (3, True)


def test_an_indefinite_swap_stays_without_the_old_writes_that_it_may_have_replaced():
    swap = op(1, "cas", [3, 0], 0, None, outcome=INFO)
    operations = steps("0 write 3; 0 write 0; " * 30 + "0 write 9; 0 read 0")

    kept, _, _ = shrink([swap, *operations], CasRegister(), timeout_s=60)

    assert kept == [swap, *operations[-3:]]


@pytest.mark.parametrize(("end", "count"), [(1, 2), (2, 1)])
def test_a_change_that_ends_at_the_call_of_the_next_may_follow_it(end, count):
    rest = [op(1, "write", 2, 2, 3), op(1, "cas", [2, 3], 4, 5, outcome=FAIL, mismatch=True)]

    assert RegisterSources([op(0, "write", 1, 0, end), *rest], CasRegister()).keep_closed(rest) == rest[:count]
