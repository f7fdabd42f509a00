"""Fencing tokens of locks and semaphores: who got in later has the higher one, also who had to wait."""

import pytest

from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.checkers.lock import Lock, Semaphore, token_of
from raftmon.driver.checkers.selection import checkers_for_history, chosen_checkers
from tests.driver.checkers.every_order import explainable
from tests.driver.checkers.judging import assert_agrees, cases
from tests.driver.checkers.making import found, history, op, unanswered
from tests.driver.checkers.thoroughness import TIMES


def waiting(first, second, key=None):
    """Process 1 asks while process 0 gets the lock, and has to wait until that gives it back."""
    return [
        op(0, "acquire", first, 0, 2, key=key),
        op(1, "acquire", second, 1, 5, key=key),
        op(0, "release", None, 3, 4, key=key),
        op(1, "release", None, 6, 7, key=key),
    ]


@pytest.mark.parametrize("checkers", [None, ["lock"], ["lock-under-lease"], ["semaphore:permits=1"]])
@pytest.mark.parametrize(
    "shape",
    [lambda token: token, str, lambda token: {"fence": token, "client": "n1_a"}, lambda token: {"token": token}],
)
def test_a_token_that_goes_back_after_waiting_is_found_and_one_that_goes_up_is_right(checkers, shape):
    for tokens, expected in (((9, 7), Valid.NO), ((9, 11), Valid.YES)):
        made = history(*waiting(*map(shape, tokens), key="L"), *waiting(shape(1), shape(2), key="M"))
        chosen = chosen_checkers(checkers, made) if checkers else checkers_for_history(made)
        results = [one.check(made) for one in chosen]
        assert combine(results) is expected, results[-1].sentence


def test_values_that_are_the_processes_own_numbers_are_no_tokens():
    made = history(*waiting(0, 1), op(0, "acquire", 0, 8, 9), op(0, "release", None, 10, 11))
    assert combine(one.check(made) for one in checkers_for_history(made)) is not Valid.NO


def test_a_lease_that_may_have_run_out_before_the_answer_came_tells_no_order():
    made = [op(0, "acquire", 9, 0, 2), op(1, "acquire", 7, 1, 5)]
    assert Lock(expires=True).check(history(*made)).valid is Valid.YES
    made.append(op(1, "guarded", None, 6, 7))
    assert Lock(expires=True).check(history(*made)).valid is Valid.YES
    made.append(op(0, "guarded", None, 3, 4))
    assert found(Lock(expires=True).check(history(*made))) == {"token-order"}


def fenced(permits):
    """Each acquire gets a token higher than all before it."""

    def step(state, f, value, process):
        held, last = state
        if f == "release":
            return value, (held - 1, last)
        return (value, (held + 1, token_of(value))) if held < permits and token_of(value) > last else ("refused", state)

    return step


@pytest.mark.parametrize(("checker", "permits"), [(Lock(), 1), (Semaphore(1), 1), (Semaphore(2), 2), (Semaphore(3), 3)])
def test_tokens_agree_with_trying_every_order(checker, permits):
    def made(rng):
        operations, tokens = [], rng.sample(range(10, 20), 6)
        if rng.random() < 0.6:
            tokens.sort()
        for process in range(rng.randrange(2, 5)):
            at = rng.randrange(8)
            for f in ("acquire", "release")[: rng.choice([1, 2, 2, 2])]:
                call = at + rng.randrange(5)
                at = call + rng.randrange(1, 8)
                operations.append(op(process, f, None, call, at))
                at += 1
        acquires = sorted((one for one in operations if one.f == "acquire"), key=lambda one: one.return_ns)
        for one, token in zip(acquires, tokens, strict=False):
            one.value = token
        return unanswered(rng, operations, 0.1, "release")

    assert_agrees(checker, cases(permits, 60 * TIMES, made, lambda o: explainable(o, fenced(permits), (0, 0))))
