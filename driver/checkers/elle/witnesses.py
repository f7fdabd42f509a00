"""Proves isolation levels of transactions on registers in linear time, without a search."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from raftmon.driver.checkers.elle.transactions import WRITE, Transaction, parse_transactions
from raftmon.driver.histories.operation import Operation


def is_inference_complete(level: str, operations: Iterable[Operation]) -> bool:
    """Whether a level holds if no anomaly was inferred.

    Read-uncommitted and read-committed forbid no cycle through an anti-dependency. If the known dependencies have no
    cycle, blind writes can be ordered as a topological order of the transactions, which adds none.
    """
    if level not in ("read-uncommitted", "read-committed"):
        return False
    return all(map(_reads_own_writes, parse_transactions(operations, WRITE).live))


def _reads_own_writes(transaction: Transaction) -> bool:
    written = {}
    for function, key, value in transaction.micro:
        if function == WRITE:
            written[key] = value
        elif transaction.known_reads and written.get(key, value) != value:
            return False
    return True


def is_serial(operations: Iterable[Operation], initial_value: Callable[[Any], Any]) -> bool:
    """Whether the order of calls, or that of returns, explains every read. Such an order proves every level.

    An indefinite transaction takes part if one of its values was read.
    """
    transactions = parse_transactions(operations, WRITE)
    if transactions.skipped:
        return False

    read = {
        (key, value)
        for transaction in transactions.live
        for function, key, value in transaction.micro
        if transaction.known_reads and function != WRITE
    }
    committed = [
        transaction
        for transaction in transactions.live
        if transaction.known_reads
        or any(function == WRITE and (key, value) in read for function, key, value in transaction.micro)
    ]
    by_call = sorted(committed, key=lambda transaction: transaction.operation.call_ns)
    by_return = sorted(by_call, key=lambda transaction: transaction.operation.last_ns)
    return _explains_reads(by_call, initial_value) or _explains_reads(by_return, initial_value)


def _explains_reads(order: Iterable[Transaction], initial_value: Callable[[Any], Any]) -> bool:
    registers = {}
    for transaction in order:
        for function, key, value in transaction.micro:
            if function == WRITE:
                registers[key] = value
            elif transaction.known_reads and registers.get(key, initial_value(key)) != value:
                return False
    return True
