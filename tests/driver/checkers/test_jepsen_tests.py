"""Histories of Jepsen's own tests are recognised by their functions and values, and judged as those tests mean them."""

import pytest

from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.checkers.selection import checkers_for_history
from tests.driver.checkers.making import FAIL, history, op, story


def judged(made):
    results = [one.check(made) for one in checkers_for_history(made)]
    return results[1].checker, combine(results), results[1].sentence


RIGHT = {
    "adya-g2": [(0, "insert", [7, [None, 1]]), (1, "insert", [7, [2, None]], FAIL), (1, "insert", [8, [3, None]])],
    "causal-reverse": [(0, "write", 1), (1, "write", 2), (2, "read", [2, 1]), (2, "read", [1])],
    "sequential": [(0, "write", 4), (1, "read", [4, [None, "4_1", "4_0"]]), (1, "read", [4, [None, None, None]])],
    "monotonic": [(0, "inc", 3), (1, "read", {"3": 1, "4": -1}), (1, "read", {"3": 1, "4": 5})],
    "dirty-reads": [(0, "write", 1), (0, "write", 2, FAIL), (1, "read", [1, 1, 1]), (1, "read", [1, 3, 3])],
    "one-leader-a-term": [(0, "inspect", ["n1", 1]), (1, "inspect", [None, 2]), (1, "inspect", ["n2", 2])],
    "causal": [(0, "read-init", 0), (0, "write", 1), (0, "read", None), (0, "write", 2), (0, "read", 2)],
    "linearizable-counter": [(0, "add-and-get", [3, 3]), (1, "decr", 1), (1, "decr-and-get", [1, 1]), (0, "read", 1)],
    "bank": [(0, "insert", {"from": 0, "to": 6, "amount": 3}), (1, "read", {"0": 7, "6": 3}), (1, "read", {"0": 10})],
}
WRONG = {
    "adya-g2": [(0, "insert", [7, [None, 1]]), (1, "insert", [7, [2, None]])],
    "causal-reverse": [(0, "write", 1), (1, "write", 2), (2, "read", [2])],
    "sequential": [(0, "write", 4), (1, "read", [4, ["4_2", None, "4_0"]])],
    "monotonic": [(0, "inc", 3), (1, "read", {"3": 1, "4": 6}), (2, "read", {"3": 2, "4": 5})],
    "dirty-reads": [(0, "write", 1), (0, "write", 2, FAIL), (1, "read", [1, 1, 1]), (1, "read", [1, 2, 2])],
    "one-leader-a-term": [(0, "inspect", ["n1", 1]), (1, "inspect", ["n2", 1])],
    "causal": [(0, "read-init", 0), (0, "write", 1), (0, "write", 2), (0, "read", 1)],
    "linearizable-counter": [(0, "add-and-get", [3, 3]), (1, "decr-and-get", [1, 3])],
    "bank": [(0, "insert", {"from": 0, "to": 6, "amount": 3}), (1, "read", {"0": 7, "6": 3}), (1, "read", {"0": 7})],
}

A, B, C = [{"val": 1, "sts": 5}, {"val": 2, "sts": 4}, {"val": 2, "sts": 6}]
VARIANTS = [
    ("monotonic", [(0, "inc", ["T1", 0]), (1, "read", ["T2", 1]), (2, "read-at", ["T0", 0])], Valid.YES),
    ("monotonic", [(0, "inc", ["T1", 0]), (1, "read", ["T2", 1]), (1, "read", ["T3", 0])], Valid.NO),
    ("monotonic", [(0, "inc", ["T1", 0]), (1, "read-at", ["T3", 1]), (2, "read-at", ["T2", 2])], Valid.NO),
    ("monotonic", [(0, "add", A), (1, "read", [A, C])], Valid.YES),
    ("monotonic", [(0, "add", A), (1, "read", [B, A])], Valid.NO),
    ("monotonic", [(0, "add", A), (1, "read", [C])], Valid.NO),
    ("dirty-reads", [(0, "write", 1), (1, "read", 1), (0, "refresh", None), (0, "strong-read", [1])], Valid.YES),
    ("dirty-reads", [(0, "write", 1), (1, "read", 2), (0, "strong-read", [1]), (1, "strong-read", [1])], Valid.NO),
    ("dirty-reads", [(0, "write", 1), (1, "read", 1), (0, "strong-read", []), (1, "strong-read", [1])], Valid.NO),
    ("causal-reverse", [(0, "write", 1), (1, "write", 2, FAIL), (2, "read", [1, 2])], Valid.NO),
    ("one-leader-a-term", [(n, "leader", {"leader": "ab"[n], "term": 3}) for n in (0, 1)], Valid.NO),
    ("one-leader-a-term", [(n, "leader", {"leader": "ab"[n], "term": n}) for n in (0, 1)], Valid.YES),
    ("bank", [(0, "transfer", {"from": 0, "to": 1, "amount": 3}), (1, "read", [7, 3]), (1, "read", [5, 5])], Valid.YES),
]


@pytest.mark.parametrize(
    ("name", "rows", "verdict"),
    [
        *VARIANTS,
        *((name, rows, Valid.YES) for name, rows in RIGHT.items()),
        *((name, rows, Valid.NO) for name, rows in WRONG.items()),
    ],
)
def test_a_history_is_judged_as_its_test_means_it(name, rows, verdict):
    checker, valid, sentence = judged(history(*story(*rows)))
    assert (checker, valid) == (name, verdict), sentence


def test_a_ledger_pays_out_no_more_than_it_holds():
    def paid(*amounts):
        return history(*(op(n, "transfer", amount, 10 * n, 10 * n + 5, key=3) for n, amount in enumerate(amounts)))

    assert judged(paid(10, -5, -5))[1] is Valid.YES
    assert judged(paid(10, -6, -5))[1] is Valid.NO


@pytest.mark.parametrize("keyed", ["in-values", "in-fields", "one"])
def test_a_cas_may_name_its_key_beside_the_values(keyed):
    def made(last):
        rows = [("write", "x", 1), ("cas", "x", ["x", 1, 2]), ("read", "x", last)]
        if keyed != "one":
            rows += [("write", "y", 5), ("cas", "y", ["y", 5, 6]), ("read", "y", 6)]
        return history(
            *(
                op(
                    0,
                    f,
                    value if f == "cas" or keyed != "in-values" else [key, value],
                    10 * n,
                    10 * n + 5,
                    key=key if keyed == "in-fields" else None,
                )
                for n, (f, key, value) in enumerate(rows)
            )
        )

    assert judged(made(2))[:2] == ("register", Valid.YES)
    assert judged(made(1))[:2] == ("register", Valid.NO)


def test_what_no_checker_understands_is_named():
    _, valid, sentence = judged(history(*story((0, "write", 1), (1, "upsert", [3, 5]), (1, "read", 1))))
    assert valid is Valid.UNKNOWN
    assert "1 upsert, which no checker here understands" in sentence
