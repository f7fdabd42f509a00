"""A history of acquires and releases that is wrong as a mutex's may be that of something else."""

from __future__ import annotations

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.selection import checkers_for, chosen_checkers
from raftmon.driver.histories.history import History
from tests.driver.checkers.making import story

BOTH_HOLD = story((1, "acquire", None), (2, "acquire", None), (1, "release", None), (2, "release", None))
AGAIN = story((1, "acquire", None), (1, "acquire", None), (1, "release", None), (1, "release", None))
TOKENS = story((1, "acquire", 7), (2, "acquire", 8), (1, "release", None), (2, "release", None))


def judged(given, *names):
    made = History(given)
    result = (chosen_checkers(names, made) if names else checkers_for("", made))[-1].check(made)
    return result.valid, result.sentence


@pytest.mark.parametrize(("given", "kind"), [(BOTH_HOLD, "a semaphore"), (AGAIN, "a reentrant lock")])
def test_what_something_else_may_do_is_unknown_until_it_is_named(given, kind):
    valid, said = judged(given)
    assert (valid, f"this may be {kind}" in said) == (Valid.UNKNOWN, True)
    assert judged(given, "lock")[0] is Valid.NO
    assert judged(given, "semaphore:permits=2")[0] is Valid.YES
    assert judged(given, "semaphore:permits=1")[0] is Valid.NO


def test_two_holders_with_fencing_tokens_are_wrong_whatever_it_is():
    assert judged(TOKENS)[0] is Valid.NO
