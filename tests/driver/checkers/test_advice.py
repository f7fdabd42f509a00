"""Each unknown verdict says what to do about it."""

from __future__ import annotations

import pytest

from raftmon.checkers import History, Operation, Outcome, Result, Valid, check_safely, checkers_for_history
from raftmon.driver.checkers.advice import SAID, Advice, what_to_do
from tests.support.results import make_results


def read_advice(row):
    return Result.from_row(make_results({"checkers": {"mine": row}}).checkers["mine"]).advice


@pytest.mark.parametrize(
    ("sentence", "words"),
    [
        ("unknown: the checker register was not done after 60 s", "raftmon check run --timeout"),
        ("unknown: the checker queue ran out of memory", "--memory"),
        ("unknown: passed over: 3 frob, which no checker here understands", "--checker NAME"),
        ("unknown: the checker mine failed: KeyError: 3", "see why: raftmon check run"),
        (f"unknown: nobody answered. {SAID}look", ""),
        ("unknown: say so with --initial 0. (3 operations judged, 0 passed over)", "raftmon check run --initial VALUE"),
        ("unknown: nothing was added (0 operations judged, 0 indefinite, 0 passed over)", ""),
    ],
)
def test_a_reason_leads_to_a_command_unless_it_says_so_itself(sentence, words):
    found = what_to_do(read_advice({"sentence": sentence}), "run")
    assert words in found
    assert bool(found) == bool(words)


@pytest.mark.parametrize(
    ("calls", "advice"),
    [
        ([("read", 0), ("write", 1)], Advice.GIVE_INITIAL),
        ([("wirte", 1), ("read", 1)], Advice.FIX_FUNCTION_NAME),
        ([("frob", 1)], Advice.CHOOSE_CHECKER),
        ([("rate-limit", 1)], Advice.CHOOSE_CHECKER),
        ([("add", 1), ("read", []), ("read", [1])], Advice.STATE_PROMISE),
    ],
)
def test_checkers_name_their_advice(calls, advice):
    history = History(
        Operation(0, f, "k", value, 2 * number, 2 * number + 1, Outcome.OK) for number, (f, value) in enumerate(calls)
    )
    result = check_safely(checkers_for_history(history)[-1], history)
    assert result.valid is Valid.UNKNOWN
    assert read_advice(result.as_json())[0] is advice


def test_the_words_of_a_new_result_choose_no_advice():
    result = Result(Valid.UNKNOWN, "mine", "unknown: the server ran out of disk space")
    assert read_advice(result.as_json()) == []
    assert read_advice(result.with_advice("free some").as_json()) == [Advice.IN_SENTENCE]
