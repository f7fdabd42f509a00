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
class Anomaly:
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


class Anomalies(Tally[Anomaly]):
    """Anomalies by name."""

    def add(self, name: str, sentence: str, vertices: tuple[int, ...], **more: Any) -> None:
        """Count an anomaly, and keep it if there is room. ``more``: further fields of ``Anomaly``."""
        self.count(name, lambda: Anomaly(name, sentence, vertices, **more))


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
    """Micro-operations with frozen keys and values. An indefinite one has no ``known_reads``."""

    operation: Operation
    micro: list[Micro]
    known_reads: bool


@dataclass(slots=True)
class Transactions:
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
        first = sorted(writes, key=lambda pair: self.live[pair[0]].operation.return_ns or 0)
        last = sorted(readers, key=lambda number: -self.live[number].operation.call_ns)
        if len(first) * len(last) > MAX_PAIRED**2:
            first = first[:MAX_PAIRED]
            last = last[:MAX_PAIRED]
        return ((reader, writer, value) for writer, value in first for reader in last)


def show(value: Any) -> str:
    """Format a frozen key, element or list as the history has it."""
    if isinstance(value, list) or (isinstance(value, tuple) and value[:1] == ("[]",)):
        return "[" + " ".join(map(show, value if isinstance(value, list) else value[1:])) + "]"
    if isinstance(value, tuple) and len(value) == 2 and isinstance(value[0], str):
        return repr(value[1])
    return "nil" if value is None else str(value)


def parse_transactions(operations: Iterable[Operation], writer: str) -> Transactions:
    """Return the transactions that write by ``writer`` (APPEND or WRITE). ``problems`` has the first 20 others."""
    transactions = Transactions()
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
        (transactions.aborted if operation.failed else transactions.live).append(transaction)
    return transactions


def _parse_micro_operation(item: Any, writer: str, has_results: bool) -> Micro:
    if not isinstance(item, list | tuple) or len(item) != 3:
        raise ValueError(f"{item!r} is not a micro-operation [f, key, value]")
    name, key, value = item
    f = _NAMES.get(str(name).lstrip(":"))
    if f not in (READ, writer):
        raise ValueError(f"{name!r} is not one of {writer}, r")

    key = key if type(key) in _PLAIN else freeze(key)
    if f == writer or writer == WRITE:
        return f, key, value if type(value) in _PLAIN else freeze(value)

    if not has_results or value is None:
        return f, key, [] if has_results else None
    if not isinstance(value, list | tuple):
        raise ValueError(f"a read of a list gave {value!r}, which is no list")
    if not _PLAIN.issuperset(map(type, value)):
        return f, key, [*map(freeze, value)]
    return f, key, value if type(value) is list else [*value]
