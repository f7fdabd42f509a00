"""Waiting for a condition in a test."""

import pytest

from raftmon.setup.util.waiting import attempt
from raftmon.testing import Definite, Indefinite, eventually


def test_an_error_of_a_client_is_not_yet():
    answers = iter([Definite("no leader"), Indefinite("timeout"), None, 5])

    def ask():
        answer = next(answers)
        if isinstance(answer, Exception):
            raise answer
        return answer

    assert eventually(ask, "a value", poll_s=0.001) == 5


def test_the_last_error_is_named_and_a_mistake_is_raised():
    def refuse():
        raise Definite("no leader")

    with pytest.raises(AssertionError, match=r"timed out after 0\.01 s waiting for: a value \(Definite: no leader\)"):
        eventually(refuse, "a value", 0.01, 0.001)
    with pytest.raises(ZeroDivisionError):
        eventually(lambda: 1 / 0, "a value")


def test_one_function_tells_a_mistake_from_what_is_not_there_yet():
    refused = ConnectionRefusedError("no")

    def ask(error):
        raise error

    assert attempt(lambda: 5) == (5, None)
    assert attempt(lambda: ask(refused)) == (None, refused)
    with pytest.raises(NameError):
        attempt(lambda: ask(NameError("leadr")))
    with pytest.raises(ConnectionRefusedError):
        attempt(lambda: ask(refused), not_yet=(Definite,))
