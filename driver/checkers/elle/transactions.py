"""The transactions of a history, with hashable keys and values, and the anomalies found in them.

An operation with ``f="txn"`` has a ``value`` that is a list of micro-operations ``[f, key, value]``: ``append`` or
``w`` writes, ``r`` reads. An invoked read has null, a completed one its result (a list, or a register's value).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.checkers.findings import Tally
from raftmon.driver.histories.history import freeze
from raftmon.driver.histories.operation import Operation


@dataclass(frozen=True, slots=True)
class IsolationAnomaly:
    """An anomaly: its name, the live (``vertices``) and aborted transactions that it concerns, and a sentence.

    A cycle has ``edges``: (source, target, kind), which are two vertices and one of ww, wr, rw, process, realtime.
    """

    name: str
    sentence: str
    vertices: tuple[int, ...] = ()
    aborted: tuple[int, ...] = ()
    key: Any = None
    steps: tuple[str, ...] = ()
    edges: tuple[tuple[int, int, str], ...] = ()


class Anomalies(Tally[IsolationAnomaly]):
    """Anomalies by name."""

    def add(self, name: str, sentence: str, vertices: tuple[int, ...], **more: Any) -> None:
        """Count an anomaly, and keep it if there is room. ``more``: further fields of ``IsolationAnomaly``."""
        self.count(name, lambda: IsolationAnomaly(name, sentence, vertices, **more))


APPEND = "append"
READ = "r"
WRITE = "w"
_NAMES = {"append": APPEND, "r": READ, "read": READ, "w": WRITE, "write": WRITE}
_PLAIN = frozenset((int, str))
MAX_PROBLEMS = 20
MAX_PAIRED = 400  # on each side: readers x writes

Micro = tuple[str, Any, Any]


@dataclass(slots=True, eq=False)
class Transaction:
    """Micro-operations with frozen keys and values. Reads have results only if it is ``acknowledged``."""

    operation: Operation
    micro: list[Micro]
    acknowledged: bool


@dataclass(slots=True)
class TransactionIndex:
    """The transactions that may have committed (``live``, the graph's vertices), and those that certainly did not."""

    live: list[Transaction] = field(default_factory=list)
    aborted: list[Transaction] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    skipped: int = 0

    def pairs(self, readers: Iterable[int], writes: Iterable[tuple[int, Any]]) -> Iterator[tuple[int, int, Any]]:
        """Yield (reader, writer, value) for each reader and each write (writer, value).

        Of too many, only the pairs most likely to contradict others are used: the writes that returned first, and the
        readers that were called last.
        """
        earliest_writes = sorted(writes, key=lambda pair: self.live[pair[0]].operation.return_ns or 0)
        latest_readers = sorted(readers, key=lambda number: -self.live[number].operation.call_ns)
        if len(earliest_writes) * len(latest_readers) > MAX_PAIRED**2:
            earliest_writes = earliest_writes[:MAX_PAIRED]
            latest_readers = latest_readers[:MAX_PAIRED]
        return ((reader, writer, value) for writer, value in earliest_writes for reader in latest_readers)


def show(value: Any) -> str:
    """Format a value for messages. It may be frozen: ``("[]", 1, 2)`` is a list, and ``("float", 1.5)`` a float."""
    if isinstance(value, tuple) and value[:1] == ("[]",):
        value = list(value[1:])
    if isinstance(value, list):
        return "[" + " ".join(map(show, value)) + "]"
    if isinstance(value, tuple) and len(value) == 2 and isinstance(value[0], str):
        return repr(value[1])
    return "nil" if value is None else str(value)


def parse_transactions(operations: Iterable[Operation], writer: str) -> TransactionIndex:
    """Parse the ``txn`` operations, and sort them into aborted ones and those that may have committed (``live``).

    ``writer`` is the micro-operation that writes: APPEND or WRITE. Malformed transactions are counted and skipped.
    """
    transactions = TransactionIndex()
    for operation in operations:
        if operation.f != "txn":
            continue
        has_results = operation.ok
        try:
            micro = [_parse_micro_operation(item, writer, has_results) for item in operation.value or ()]
        except (TypeError, ValueError) as error:
            transactions.skipped += 1
            if len(transactions.problems) < MAX_PROBLEMS:
                transactions.problems.append(f"operation {operation.index} is left out: {error}")
            continue
        transaction = Transaction(operation, micro, has_results)
        if operation.failed:
            transactions.aborted.append(transaction)
        else:
            transactions.live.append(transaction)
    return transactions


def _parse_micro_operation(item: Any, writer: str, has_results: bool) -> Micro:
    """Validate ``[f, key, value]``, and make its key and elements hashable. Raises ValueError if it is malformed.

    ``writer`` is APPEND for lists and WRITE for registers.
    """
    if not isinstance(item, list | tuple) or len(item) != 3:
        raise ValueError(f"{item!r} is not a micro-operation [f, key, value]")
    name, key, value = item
    f = _NAMES.get(str(name).lstrip(":"))
    if f not in (READ, writer):
        raise ValueError(f"{name!r} is not one of {writer}, r")

    key = key if type(key) in _PLAIN else freeze(key)
    reads_list = f == READ and writer == APPEND
    if not reads_list:
        return f, key, value if type(value) in _PLAIN else freeze(value)

    if not has_results:
        return f, key, None
    if value is None:
        return f, key, []
    if not isinstance(value, list | tuple):
        raise ValueError(f"a read of a list gave {value!r}, which is not a list")
    if not _PLAIN.issuperset(map(type, value)):
        return f, key, [*map(freeze, value)]
    return f, key, value if type(value) is list else [*value]
