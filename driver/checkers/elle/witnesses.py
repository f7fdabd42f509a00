"""Proves isolation levels of transactions on registers in linear time, without a search."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from raftmon.driver.checkers.elle.transactions import WRITE, Transaction, parse_transactions
from raftmon.driver.histories.operation import Operation


def is_inference_complete(level: str, operations: Iterable[Operation]) -> bool:
    """Whether finding no anomaly already proves an isolation level, so that no search for an order is needed.

    That is so for the two weakest levels, provided that every transaction reads its own writes. These levels ignore
    which writes a read missed, so writes whose order is unknown can be put in any order that fits the known
    dependencies.
    """
    if level not in ("read-uncommitted", "read-committed"):
        return False
    transactions = parse_transactions(operations, WRITE).live
    return all(_reads_own_writes(transaction) for transaction in transactions)


def _reads_own_writes(transaction: Transaction) -> bool:
    """Whether each read of a key that the transaction has already written returns the value written last."""
    written = {}
    for function, key, value in transaction.micro:
        if function == WRITE:
            written[key] = value
        elif transaction.acknowledged and written.get(key, value) != value:
            return False
    return True


def is_serial(operations: Iterable[Operation], initial_value: Callable[[Any], Any]) -> bool:
    """Whether the order of calls, or that of returns, explains every read. Such an order proves every level.

    An indefinite transaction takes part if one of its values was read.
    """
    transactions = parse_transactions(operations, WRITE)
    if transactions.skipped:
        return False

    committed = _find_committed(transactions.live)
    by_call = sorted(committed, key=lambda transaction: transaction.operation.call_ns)
    by_return = sorted(by_call, key=lambda transaction: transaction.operation.last_ns)
    return _explains_reads(by_call, initial_value) or _explains_reads(by_return, initial_value)


def _find_committed(transactions: list[Transaction]) -> list[Transaction]:
    """Return the acknowledged transactions, and those of unknown outcome whose writes were read."""
    read: set[tuple[Any, Any]] = set()
    for transaction in transactions:
        if transaction.acknowledged:
            read.update((key, value) for function, key, value in transaction.micro if function != WRITE)

    def was_read(transaction: Transaction) -> bool:
        return any(function == WRITE and (key, value) in read for function, key, value in transaction.micro)

    return [transaction for transaction in transactions if transaction.acknowledged or was_read(transaction)]


def _explains_reads(order: Iterable[Transaction], initial_value: Callable[[Any], Any]) -> bool:
    """Whether running the transactions one after the other, in this order, gives every read its recorded result."""
    registers = {}
    for transaction in order:
        for function, key, value in transaction.micro:
            if function == WRITE:
                registers[key] = value
            elif transaction.acknowledged and registers.get(key, initial_value(key)) != value:
                return False
    return True
