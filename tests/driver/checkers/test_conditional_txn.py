"""Transactions with comparisons: a history that agrees with its revisions, and each mistake planted once."""

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.conditional_txn import Branches
from raftmon.driver.histories.history import History
from tests.driver.checkers.judging import assert_found
from tests.driver.checkers.making import FAIL, INFO, op
from tests.driver.checkers.planting import having, lacking, saying


def item(key, value, mod, create, version):
    return {"key": key, "value": value, "mod": mod, "create": create, "version": version}


def transaction(index, conditions, then, otherwise, succeeded, results, revision):
    value = {"if": conditions, "then": then, "else": otherwise, "succeeded": succeeded, "results": results}
    return op(index, "transact", value, index * 10, index * 10 + 5, index=index, revision=revision)


def good():
    get = [["get", "a"]]
    return [
        transaction(0, [], [["put", "a", 1]], [], True, [None], 2),
        transaction(
            1, [["value", "a", "=", 1]], [["put", "a", 2], ["get", "a"]], [], True, [None, item("a", 2, 3, 2, 2)], 3
        ),
        transaction(2, [["version", "a", ">", 2]], [["put", "a", 3]], get, False, [item("a", 2, 3, 2, 2)], 3),
        transaction(3, [["mod", "a", "=", 3]], [["delete", "a"], ["put", "b", 4]], [], True, [1, None], 4),
        transaction(4, [["value", "a", "!", 9]], get, [["delete", "a"]], False, [0], 4),
        transaction(5, [["create", "a", "=", 0]], [["put", "a", 5]], [], True, [None], 5),
        transaction(6, [], [["get", "a"], ["get", "b"]], [], True, [item("a", 5, 5, 5, 1), item("b", 4, 4, 4, 1)], 5),
    ]


def judged(rows):
    return Branches().check(History(rows))


def test_a_history_that_agrees_with_its_revisions_is_valid():
    result = judged(good())
    assert result.valid is Valid.YES, result.sentence
    assert (result.details["transactions"], result.details["changes"]) == (7, 4)


def _deleted_nothing(rows):
    having(4, revision=5)(rows)
    having(5, 6, revision=6)(rows)
    rows[4].value["results"] = [1]
    rows[5].value["results"] = [None]


MISTAKES = [
    ("comparison", "took the other branch", saying(5, "if", [["create", "a", "=", 2]])),
    ("comparison", "compared what is not there", lambda rows: rows[4].value.update(succeeded=True, results=[None])),
    ("read", "an old read", saying(6, "results", 1, None)),
    ("read", "another version", saying(6, "results", 0, "version", 2)),
    ("read", "deleted nothing", _deleted_nothing),
    ("revision-twice", "two of one revision", having(3, revision=3)),
    ("revision-back", "an older revision", having(6, revision=4)),
    ("failed-took-effect", "refused and there", having(5, outcome=FAIL)),
    ("phantom", "nobody wrote it", saying(6, "results", 1, "value", 77)),
]


@pytest.mark.parametrize(("name", "_what", "mistake"), MISTAKES)
def test_a_planted_mistake_is_found_by_its_name(name, _what, mistake):
    assert_found(Branches(), good(), name, mistake)


def test_a_transaction_of_unknown_outcome_may_have_taken_a_revision():
    rows = good()
    rows[3].outcome, rows[3].return_ns, rows[3].extra = INFO, None, None
    assert judged(rows).valid is Valid.YES, judged(rows).sentence


@pytest.mark.parametrize(("found", "valid"), [(item("a", 1, 2, 2, 1), Valid.YES), (item("a", 1, 3, 2, 2), Valid.NO)])
def test_a_change_of_another_key_takes_a_revision_and_leaves_the_own_keys_alone(found, valid):
    rows = [
        transaction(0, [], [["put", "a", 1]], [], True, [None], 2),
        transaction(1, [], [["get", "a"]], [], True, [found], 3),
    ]
    assert judged(rows).valid is valid


def test_without_any_answer_nobody_knows():
    assert judged([]).valid is Valid.UNKNOWN


def wide():
    """Ranges, a read of the past, a delete of a range, and a transaction inside another."""
    a, b, c = item("a", 1, 2, 2, 1), item("b", 2, 2, 2, 1), item("c", 3, 3, 3, 1)
    inside = ["txn", [["value", "b", "=", 2]], [["delete-range", "a", "c"], ["range", "a", "z"]], [["get", "c"]]]
    return [
        transaction(0, [], [["put", "a", 1], ["put", "b", 2], ["range", "a", "z"]], [], True, [None, None, [a, b]], 2),
        transaction(1, [], [["put", "c", 3], ["get-at", "c", 2]], [], True, [None, None], 3),
        transaction(
            2,
            [],
            [["put", "d", 4], inside],
            [],
            True,
            [None, {"succeeded": True, "results": [2, [c, item("d", 4, 4, 4, 1)]]}],
            4,
        ),
        transaction(3, [], [["get-at", "b", 3], ["range", "a", "c"]], [], True, [b, []], 4),
    ]


def test_ranges_the_past_and_transactions_inside_agree_too():
    assert judged(wide()).valid is Valid.YES, judged(wide()).sentence


@pytest.mark.parametrize(
    ("name", "_what", "mistake"),
    [
        ("read", "a range lacks a key", lacking(0, "results", 2, 1)),
        ("read", "a range invents a key", saying(3, "results", 1, [item("a", 1, 2, 2, 1)])),
        ("read", "the past is the present", saying(1, "results", 1, item("c", 3, 3, 3, 1))),
        ("read", "the past forgets", saying(3, "results", 0, None)),
        ("read", "a range deletes less", saying(2, "results", 1, "results", 0, 1)),
        (
            "comparison",
            "the other branch inside",
            saying(2, "results", 1, {"succeeded": False, "results": [item("c", 3, 3, 3, 1)]}),
        ),
        ("phantom", "a read inside of what nobody wrote", saying(2, "results", 1, "results", 1, 0, "value", 99)),
    ],
)
def test_a_mistake_in_a_range_the_past_or_inside_is_found(name, _what, mistake):
    assert_found(Branches(), wide(), name, mistake)


def test_what_a_transaction_of_unknown_outcome_can_have_deleted_is_unknown():
    rows = wide()
    rows[2].outcome, rows[2].return_ns, rows[2].extra = INFO, None, None
    assert judged(rows).valid is Valid.YES, judged(rows).sentence
