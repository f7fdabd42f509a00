"""Banks: faults planted in a long valid history, and 10,000 random ones against the sum itself."""

import random

import pytest

from raftmon.driver.checkers.bank import Bank
from raftmon.driver.checkers.base import Valid
from tests.driver.checkers.judging import assert_agrees, cases
from tests.driver.checkers.making import FAIL, INFO, OK, found, history, op


def run(rng, transfers):
    """Reads of a right bank of five accounts with 10 each, after each transfer."""
    balances = dict.fromkeys("abcde", 10)
    operations = []
    for number in range(transfers):
        source, target = rng.sample("abcde", 2)
        amount = rng.randint(0, balances[source])
        balances[source] -= amount
        balances[target] += amount
        value = {"from": source, "to": target, "amount": amount}
        operations.append(op(0, "transfer", value, 10 * number, 10 * number + 3))
        operations.append(op(1, "read", dict(balances), 10 * number + 5, 10 * number + 8))
    return operations


FAULTS = {
    "wrong-total": lambda value: value.update(a=value["a"] + 1),
    "negative-balance": lambda value: value.update(a=-1, b=value["b"] + value["a"] + 1),
    "nil-balance": lambda value: value.update(a=None),
    "missing-account": lambda value: value.pop("a"),
    "unexpected-account": lambda value: value.update(z=0),
    "unreadable": lambda value: value.update(a="ten"),
}


@pytest.mark.parametrize("bank", [Bank(50, "abcde"), Bank()], ids=["told", "untold"])
@pytest.mark.parametrize("name", FAULTS)
def test_a_planted_fault_is_found_and_named(name, bank):
    operations = run(random.Random(1), 100)
    assert bank.check(history(*operations)).valid is Valid.YES
    FAULTS[name](operations[101].value)
    result = bank.check(history(*operations))
    assert result.valid is Valid.NO
    assert found(result) == {name}
    assert [example["operations"] for example in result.details["examples"]] == [[operations[101].index]]


def spoilt(rng):
    operations = run(rng, 3)
    for operation in operations[1::2]:
        if rng.random() < 0.2:
            operation.value[rng.choice("abcde")] += rng.choice([-12, 0, 1])
    return operations


@pytest.mark.slow
def test_random_histories_are_judged_by_their_sums():
    def right(operations):
        reads = [operation.value for operation in operations[1::2]]
        return all(sum(value.values()) == 50 and min(value.values()) >= 0 for value in reads)

    assert_agrees(Bank(50, "abcde"), cases(2, 10_000, spoilt, right), least=1000)


def test_overdrawing_may_be_allowed():
    read = op(0, "read", {"a": -5, "b": 15}, 0, 1)
    assert Bank(10).check(history(read)).valid is Valid.NO
    assert Bank(10, negative_allowed=True).check(history(read)).valid is Valid.YES


def test_without_a_read_nothing_is_known():
    assert Bank(10).check(history()).valid is Valid.UNKNOWN


@pytest.mark.parametrize(
    ("outcome", "call", "possible"),
    [(OK, 2, {5}), (FAIL, 2, {7}), (INFO, 2, {5, 7}), (OK, 11, {5, 7}), (OK, 30, {7})],
    ids=["acknowledged", "refused", "unknown", "concurrent", "later"],
)
def test_a_final_balance_results_from_the_transfers_that_may_have_happened(outcome, call, possible):
    def is_valid(balance):
        operations = [
            op(0, "transfer", {"from": "a", "to": "b", "amount": 3}, 0, 1),
            op(0, "transfer", {"from": "a", "to": "b", "amount": 2}, call, call + 1, outcome=outcome),
            op(1, "read", {"a": balance, "b": 20 - balance}, 10, 20, opening_balance=10),
        ]
        return Bank().check(history(*operations)).valid is Valid.YES

    assert set(filter(is_valid, range(21))) == possible


def test_accounts_that_were_opened_with_another_balance_are_not_added_up():
    assert Bank().check(history(op(0, "read", {"a": 7, "b": 7}, 0, 1, opening_balance=10))).valid is Valid.YES
