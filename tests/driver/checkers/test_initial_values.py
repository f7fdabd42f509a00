"""What registers held before anything was written decides a verdict only where its user says it."""

import random

import pytest

from raftmon.driver.checkers.base import Valid, combine
from raftmon.driver.checkers.elle.checker import RwRegister
from raftmon.driver.checkers.initial_values import starting_at
from raftmon.driver.checkers.selection import checkers_for_history, chosen_checkers
from raftmon.driver.checkers.supported_operations import explaining
from tests.driver.checkers.every_order import explainable, register
from tests.driver.checkers.judging import assert_agrees, cases
from tests.driver.checkers.making import FAIL, INFO, history, op
from tests.driver.checkers.thoroughness import TIMES

pytestmark = pytest.mark.extended


def judged(*operations, initial=None, known=False, checkers=None, level=None, explain_s=2.0):
    """(verdict, all sentences) of what the functions ask for, or of the checkers named."""
    made = history(*operations)
    made = starting_at(made, initial) if known or initial is not None else made
    chosen = chosen_checkers(checkers, made, level=level) if checkers else checkers_for_history(made, level=level)
    results = [explaining(one, explain_s).check(made) for one in chosen]
    return combine(results), " ".join(result.sentence for result in results)


def again(value, other, key=None):
    """A register that begins with ``value`` and gets it written again."""
    return [
        op(0, "read", value, 0, 1, key=key),
        op(1, "cas", [value, other], 2, 3, key=key),
        op(0, "write", value, 4, 5, key=key),
        op(1, "read", value, 6, 7, key=key),
    ]


def transactions(value):
    return [
        op(0, "txn", [["r", "a", value], ["w", "b", 3]], 0, 1),
        op(1, "txn", [["w", "a", 5]], 2, 3),
        op(0, "txn", [["r", "a", 5], ["r", "b", 3]], 4, 5),
    ]


@pytest.mark.parametrize(
    ("operations", "initial", "option"),
    [
        (again(0, 4), 0, "--initial 0"),
        (again(7, 4), 7, "--initial 7"),
        (again("0", "4"), "0", "--initial '\"0\"'"),
        (again("red", "blue"), "red", "--initial red"),
        (again(False, True), False, "--initial false"),
        (again([1, 2], [3]), [1, 2], "--initial '[1, 2]'"),
        ([*again(0, 4, "x"), *again(0, 3, "y")], 0, "--initial 0"),
        ([*again(10, 4, "x"), *again(20, 4, "y")], {"x": 10, "y": 20}, '--initial \'{"x": 10, "y": 20}\''),
        ([*again(10, 4, "x"), op(0, "read", None, 0, 1, key="y")], {"x": 10}, "--initial '{\"x\": 10}'"),
        (transactions(0), 0, "--initial 0"),
        (
            [*transactions(0), op(1, "txn", [["w", "a", 0]], 6, 7), op(1, "txn", [["r", "a", 0]], 8, 9)],
            0,
            "--initial 0",
        ),
        ([op(0, "txn", [["r", "a", 1], ["r", "b", 2]], 0, 1)], {"a": 1, "b": 2}, '--initial \'{"a": 1, "b": 2}\''),
        ([op(0, "read", 10, 0, 1), op(0, "inc", 1, 2, 3), op(0, "read", 11, 4, 5)], 10, "--initial 10"),
        ([op(0, "get", "a", 0, 1), op(0, "append", "b", 2, 3), op(0, "get", "ab", 4, 5)], "a", "--initial a"),
    ],
)
def test_a_beginning_that_nobody_told_is_asked_for_and_decides(operations, initial, option):
    verdict, sentences = judged(*operations)
    assert verdict is Valid.UNKNOWN
    assert option in sentences
    assert judged(*operations, initial=initial)[0] is Valid.YES
    assert judged(*operations, known=True)[0] is Valid.NO


@pytest.mark.parametrize("level", ["linearizable", "sequential", "causal"])
def test_it_is_asked_for_at_every_level(level):
    verdict, sentences = judged(*again(0, 4), level=level)
    assert verdict is Valid.UNKNOWN
    assert "--initial 0" in sentences


def test_a_named_checker_judges_registers_that_hold_nothing_and_says_so():
    verdict, sentences = judged(*again(0, 4), checkers=["linearizable-cas-register"])
    assert verdict is Valid.NO
    assert "--initial 0" in sentences


@pytest.mark.parametrize(
    "operations",
    [
        [op(0, "write", 52, 0, 1, outcome=FAIL, error="no quorum"), op(1, "read", 52, 2, 3)],
        [op(0, "write", "new", 0, 1, outcome=FAIL), op(1, "read", "new", 2, 3)],
        [op(0, "cas", [3, 52], 0, 1, outcome=FAIL), op(1, "read", 52, 2, 3)],
        [op(0, "write", 52, 0, 9, outcome=FAIL), op(1, "read", 52, 2, 3)],
        [
            op(0, "write", 52, 0, 1, key="x", outcome=FAIL),
            op(1, "read", 52, 2, 3, key="x"),
            op(1, "read", 0, 4, 5, key="y"),
        ],
        [op(0, "txn", [["w", "x", 52]], 0, 1, outcome=FAIL), op(1, "txn", [["r", "x", 52]], 2, 3)],
    ],
)
def test_an_aborted_read_is_no_beginning(operations):
    assert judged(*operations)[0] is Valid.NO


@pytest.mark.parametrize(
    "operations",
    [
        [op(0, "write", 0, 0, 1, outcome=FAIL), op(1, "read", 0, 2, 3)],  # registers usually begin with 0
        [op(1, "read", 5, 0, 1), op(0, "write", 5, 2, 3, outcome=FAIL), op(1, "read", 5, 4, 5)],
        [
            op(0, "cas", [4, 3], 0, 1, outcome=FAIL),
            op(1, "read", 3, 2, 3),
            op(0, "write", 1, 4, 5),
            op(0, "write", 1, 6, 7),
        ],
    ],
)
def test_a_beginning_that_somebody_failed_to_write_too_is_one(operations):
    assert judged(*operations)[0] is Valid.UNKNOWN


@pytest.mark.parametrize("f", ["append", "transfer", "acquire"])
def test_an_initial_value_that_says_nothing_to_a_checker_is_never_ignored(f):
    value = [["append", "x", 1]] if f == "append" else None
    verdict, sentences = judged(op(0, "txn" if f == "append" else f, value, 0, 1), initial=3)
    assert verdict is Valid.UNKNOWN
    assert "leave --initial out" in sentences


@pytest.mark.slow
def test_every_verdict_agrees_with_every_order_from_every_beginning():
    """Valid if it is right from nothing; else, if from one value, the option is named; else invalid."""
    rng = random.Random("beginnings")
    verdicts = set()
    for _ in range(60 * TIMES):
        operations = []
        for n in range(rng.randrange(2, 6)):
            call = rng.randrange(12)
            f = rng.choice(["read", "read", "write", "cas"])
            value = [rng.randrange(3), rng.randrange(3)] if f == "cas" else rng.choice([None, 0, 1, 2])
            value = rng.randrange(3) if f == "write" else value
            one = op(n, f, value, call, call + rng.randrange(1, 6))
            if f != "read" and rng.random() < 0.15:
                one.outcome, one.return_ns = INFO, None
            operations.append(one)
        if all(one.outcome is INFO for one in operations):
            continue  # nobody was answered: unknown, whatever the order
        right = [value for value in (None, 0, 1, 2) if explainable(operations, register, value)]
        verdict, sentences = judged(*operations, explain_s=0.0)
        expected = Valid.YES if None in right else Valid.UNKNOWN if right else Valid.NO
        assert verdict is expected, (operations, right, sentences)
        assert None in right or not right or any(f"--initial {value}," in sentences for value in right), sentences
        verdicts.add(verdict)
    assert verdicts == {Valid.YES, Valid.NO, Valid.UNKNOWN}


def _registers_from(first):
    def step(state, f, value, process):
        held, answer = dict(state), []
        for kind, key, written in value:
            held[key] = written if kind == "w" else held.get(key, first)
            answer.append([kind, key, held[key]])
        return answer, tuple(sorted(held.items()))

    return step


@pytest.mark.parametrize("first", [0, 2])
def test_transactions_on_registers_that_held_something_agree_with_every_order(first):
    class FromFirst:
        def check(self, made):
            return RwRegister().check(starting_at(made, first))

    def made(rng):
        operations = []
        for n in range(rng.randrange(2, 5)):
            call, micro = rng.randrange(12), []
            for key in rng.choices("ab", k=rng.randrange(1, 3)):
                kind = rng.choice("rw")
                micro.append(
                    [kind, key, rng.choice([first, first, 5 + n]) if kind == "r" else rng.choice([5 + n, first])]
                )
            operations.append(op(n, "txn", micro, call, call + rng.randrange(1, 7)))
        return operations

    right = _registers_from(first)
    assert_agrees(FromFirst(), cases(first, 40 * TIMES, made, lambda operations: explainable(operations, right, ())))


def test_what_was_written_while_a_read_waited_counts_from_another_beginning():
    operations = [
        op(4, "cas", [0, 0], 1, 4),
        op(0, "cas", [2, 0], 3, 5),
        op(2, "write", 2, 5, 6),
        op(1, "cas", [1, 0], 9, None, outcome=INFO),
        op(3, "read", 0, 10, 13),
    ]
    verdict, sentences = judged(*operations)
    assert verdict is Valid.UNKNOWN
    assert "--initial 0" in sentences


@pytest.mark.parametrize(
    ("seen", "known", "expected"),
    [("", False, Valid.UNKNOWN), ("", True, Valid.YES), ("zombie", False, Valid.NO), ("a", False, Valid.NO)],
)
def test_a_deleted_key_may_read_as_the_empty_text(seen, known, expected):
    operations = op(0, "put", "a", 0, 1), op(0, "delete", None, 2, 3), op(1, "get", seen, 4, 5)
    verdict, sentences = judged(*operations, initial="" if known else None, known=known)
    assert verdict is expected, sentences
    assert ("--initial '\"\"'" in sentences) is (expected is Valid.UNKNOWN)
