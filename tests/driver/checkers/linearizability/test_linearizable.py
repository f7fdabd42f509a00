"""Many keys under one limit: none waits for a hard one."""

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.linearizable import Linearizable, search_partitions
from raftmon.driver.checkers.linearizability.models import Counter
from tests.driver.checkers.linearizability.test_search import hard
from tests.driver.checkers.making import history, op

WRONG = [
    op(99, "add", 1, 0, 1),
    *(op(99, "read", 1, 2 * n, 2 * n + 1) for n in range(1, 50)),
    op(99, "read", 5, 200, 201),
]


def _ticking():
    """Every look at the clock takes a hundredth of a second."""
    now = iter(range(10**9))
    return lambda: next(now) / 100


def test_a_wrong_key_is_found_beside_hard_ones_and_ends_the_search():
    groups = {"hard": hard(30), "harder": hard(31), "wrong": WRONG}
    limits = Limits(timeout_s=10**6, clock=_ticking())
    found = search_partitions(groups, Counter(), limits)
    assert found["wrong"].valid is Valid.NO
    assert {found[name].valid for name in ("hard", "harder")} == {Valid.UNKNOWN}
    assert "another key" in found["hard"].reason
    assert found["hard"].order
    assert limits.clock() < 100


@pytest.mark.slow
@pytest.mark.extended  # long without the compiled search
def test_hard_keys_share_the_time_there_is():
    clock = _ticking()
    found = search_partitions({"a": hard(30), "b": hard(30)}, Counter(), Limits(timeout_s=50, clock=clock))
    assert {result.reason for result in found.values()} == {"the search did not finish within 50 s"}
    assert all(len(result.order) == 30 for result in found.values())


def test_the_result_says_how_many_keys_are_wrong_and_how_many_undecided():
    rows = [op(one.process, one.f, one.value, one.call_ns, one.return_ns, key="k") for one in hard(30)]
    rows += [op(one.process, one.f, one.value, one.call_ns, one.return_ns, key="w") for one in WRONG]
    result = Linearizable(Counter(), timeout_s=30).check(history(*rows))
    assert result.valid is Valid.NO
    assert (result.details["failed_keys"], result.details["undecided_keys"]) == (1, 1)
