"""Checks transactions that read and write registers. Their version orders must be inferred (Elle, section 4).

Every value is written to a key at most once, so a value identifies its writer. Three rules order a key's versions:

- The initial value comes first (null, unless the user sets it).
- If a transaction read v and then wrote w, v comes before w.
- If the user guarantees it, versions are in real time or process order on each key (``linearizable_keys``,
  ``sequential_keys``).
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any

from raftmon.driver.checkers.elle.graph import EdgeKind, Edges, process_edges, realtime_edges
from raftmon.driver.checkers.elle.transactions import WRITE, Anomalies, TransactionIndex, show

Order = Mapping[Any, set[Any]]


def first_cycle(order: Order) -> list[Hashable] | None:
    """Return a cycle of values (the first and last are equal), or None."""
    try:
        TopologicalSorter(order).prepare()
    except CycleError as error:
        # The sorter takes the mapped values for predecessors, not successors, so its cycle is reversed.
        _, cycle = error.args
        return list(reversed(cycle))
    return None


def without_implied(order: Order, first: Any = None) -> dict[Any, set[Any]]:
    """Return a copy of ``order`` (value -> later values) without redundant edges from the initial value ``first``.

    If a is before b, the edge from ``first`` to b says nothing new, because ``first`` is before a, too.
    """
    kept = {earlier: set(laters) for earlier, laters in order.items() if earlier != first}
    followed: set[Any] = set().union(*kept.values())
    if first in order:
        kept[first] = {later for later in order[first] if later not in followed}
    return kept


@dataclass(slots=True)
class _RegisterHistory:
    """The data on one key. ``initial`` is its value before any write."""

    initial: Any = None
    writer: dict[Any, int] = field(default_factory=dict)  # value -> live transaction
    aborted: dict[Any, int] = field(default_factory=dict)  # value -> aborted transaction
    intermediate: set[Any] = field(default_factory=set)  # values that their own transaction overwrote
    readers: dict[Any, list[int]] = field(default_factory=dict)  # value -> transactions that read it from outside
    touched: dict[int, list[Any]] = field(default_factory=dict)  # transaction -> [first version, last version]
    order: dict[Any, set[Any]] = field(default_factory=dict)  # value -> later values


def analyse_rw_register(
    transactions: TransactionIndex,
    anomalies: Anomalies,
    *,
    linearizable_keys: bool = False,
    sequential_keys: bool = False,
    at_first: Callable[[Any], Any] = lambda key: None,
) -> Edges:
    """Add the anomalies without a cycle to ``anomalies``, and return the dependencies.

    ``at_first`` returns the initial value of a key. Names: duplicate-writes (a broken assumption, not an anomaly),
    internal, future-read, garbage-read, G1a, G1b, dirty-update, lost-update, cyclic-versions.
    """
    keys = _collect_keys(transactions, anomalies, at_first)
    edges = Edges()
    operations = [transaction.operation for transaction in transactions.live]
    for name, key in keys.items():
        _report_uncommitted_reads(name, key, transactions, anomalies)

        # The user's guarantees order the transactions on this key, and thereby its values.
        touching = sorted(key.touched)
        if linearizable_keys:
            _order_versions_by(key, zip(*realtime_edges(operations, touching), strict=True))
        if sequential_keys:
            pairs = zip(*process_edges([operations[number] for number in touching]), strict=True)
            _order_versions_by(key, ((touching[source], touching[target]) for source, target in pairs))

        cycle = first_cycle(key.order)
        if cycle:
            text = " before ".join(map(show, cycle))
            sentence = f"the versions of {show(name)} have no order: {text}"
            numbers = tuple(dict.fromkeys(key.writer[value] for value in cycle if value in key.writer))
            anomalies.add("cyclic-versions", sentence, numbers, key=name)
            key.order = {}
        _add_dependencies(name, key, transactions, edges)
    return edges


def _gather_aborted(transactions: TransactionIndex, at_first: Callable[[Any], Any]) -> dict[Any, _RegisterHistory]:
    """Return the keys that aborted transactions tried to write, each with those values and their transactions."""
    keys: dict[Any, _RegisterHistory] = {}
    for number, aborted in enumerate(transactions.aborted):
        for f, name, value in aborted.micro:
            if f == WRITE:
                keys.setdefault(name, _RegisterHistory(at_first(name))).aborted[value] = number
    return keys


def _collect_keys(
    transactions: TransactionIndex, anomalies: Anomalies, at_first: Callable[[Any], Any]
) -> dict[Any, _RegisterHistory]:
    """Return the writes, reads and inferred version order of each key. Report anomalies within a transaction."""
    keys = _gather_aborted(transactions, at_first)
    for number, transaction in enumerate(transactions.live):
        current: dict[Any, Any] = {}  # key -> the value that a read must return now
        own: dict[Any, Any] = {}  # key -> the last value written here
        for f, name, value in transaction.micro:
            key = keys.get(name)
            if key is None:
                key = keys[name] = _RegisterHistory(at_first(name))
            if f == WRITE:
                _record_writer(name, key, value, number, anomalies)
                if name in own:
                    key.intermediate.add(own[name])
                if name in own or (name in current and current[name] != value):
                    # The value that the transaction had read or written comes before the new one.
                    key.order.setdefault(current[name], set()).add(value)
                own[name] = value
            elif not transaction.acknowledged:
                continue  # the response was lost
            elif name not in current:
                key.readers.setdefault(value, []).append(number)
            elif current[name] != value:
                steps = f"its own earlier steps imply {show(current[name])}"
                anomalies.add("internal", f"read {show(name)} as {show(value)} where {steps}", (number,), key=name)
                # Weak levels allow a second read to differ, but its value must be a committed one too.
                is_listed = key.readers.get(value, [])[-1:] == [number]
                if name not in own and not is_listed:
                    key.readers.setdefault(value, []).append(number)
            current[name] = value
            first_and_last = key.touched.setdefault(number, [value, value])
            first_and_last[-1] = value
    return keys


def _record_writer(name: Any, key: _RegisterHistory, value: Any, number: int, anomalies: Anomalies) -> None:
    """Note that transaction ``number`` wrote ``value``. Report it if the value then has no unique origin."""
    problem = ""
    if value == key.initial:
        problem = "and cannot be distinguished from the initial state"
    elif value in key.writer or value in key.aborted:
        problem = "more than once, so its writer is ambiguous"
    if problem:
        sentence = f"{show(value)} was written to {show(name)} {problem}"
        anomalies.add("duplicate-writes", sentence, (number, key.writer.get(value, number)), key=name)
    key.writer[value] = number


def _report_uncommitted_reads(
    name: Any, key: _RegisterHistory, transactions: TransactionIndex, anomalies: Anomalies
) -> None:
    """Compare the readers of each value of a key with its writer, and report the anomalies that need no cycle.

    Readers and writers are numbers of transactions. G1a and G1b are Adya's names for aborted and intermediate reads.
    """
    writers = {number for number in key.writer.values() if transactions.live[number].acknowledged}
    for value, readers in key.readers.items():
        read = f"read {show(name)} as {show(value)}"
        writer = key.writer.get(value)
        updaters = [number for number in readers if number in writers]
        if len(updaters) > 1:
            sentence = f"{len(updaters):,} transactions {read}, and each wrote it"
            anomalies.add("lost-update", sentence, tuple(updaters[:5]), key=name)

        other_readers = [number for number in readers if number != writer]
        if value in key.intermediate and writer is not None and other_readers:
            sentence = f"{read}, which its transaction had overwritten before it ended"
            anomalies.add("G1b", sentence, (writer, other_readers[0]), key=name)
        if writer in readers and writer is not None:
            anomalies.add("future-read", f"{read}, which it wrote only afterwards", (writer,), key=name)

        if writer is not None or value == key.initial:
            continue
        if value not in key.aborted:
            anomalies.add("garbage-read", f"{read}, which no client wrote", (readers[0],), key=name)
            continue
        aborted = (key.aborted[value],)
        anomalies.add("G1a", f"{read}, whose write certainly failed", (readers[0],), aborted=aborted, key=name)
        if updaters:
            sentence = f"wrote {show(name)} after reading {show(value)}, whose write certainly failed"
            anomalies.add("dirty-update", sentence, (updaters[0],), aborted=aborted, key=name)


def _order_versions_by(key: _RegisterHistory, pairs: Iterable[tuple[int, int]]) -> None:
    """For each pair of ordered transactions, put the first one's last value before the second one's first value."""
    for source, target in pairs:
        _, earlier = key.touched[source]
        later, _ = key.touched[target]
        if earlier != later:
            key.order.setdefault(earlier, set()).add(later)
            if later == key.initial:  # the initial value came back: this adds a cycle, which is reported
                key.order.setdefault(later, set()).add(earlier)


def _add_dependencies(name: Any, key: _RegisterHistory, transactions: TransactionIndex, edges: Edges) -> None:
    """Add the write-read, write-write and read-write edges that follow from the order of one key's values."""
    # The writer of a value precedes its readers.
    for value, readers in key.readers.items():
        if value in key.writer:
            for number in readers:
                edges.add(key.writer[value], number, EdgeKind.WR, name, value, None)

    # The writer and the readers of a value precede the writer of a later one.
    order = without_implied(key.order, key.initial)
    for earlier, laters in order.items():
        for later in laters:
            target = key.writer.get(later)
            if target is None or earlier == key.initial:
                continue
            if earlier in key.writer:
                edges.add(key.writer[earlier], target, EdgeKind.WW, name, earlier, later)
            for number in key.readers.get(earlier, ()):
                edges.add(number, target, EdgeKind.RW, name, earlier, later)

    _add_initial_dependencies(name, key, order, transactions, edges)


def _add_initial_dependencies(
    name: Any, key: _RegisterHistory, order: Order, transactions: TransactionIndex, edges: Edges
) -> None:
    """Put the readers of a key's initial value before the writers of all values that may have been the first."""
    has_predecessor: set[Any] = set().union(*order.values())
    first_writes = []
    for value, number in key.writer.items():
        may_be_first = value not in has_predecessor or value in order.get(key.initial, ())
        took_effect = transactions.live[number].acknowledged or value in key.readers or value in has_predecessor
        if may_be_first and took_effect:
            first_writes.append((number, value))

    for reader, writer, value in transactions.pairs(key.readers.get(key.initial, ()), first_writes):
        edges.add(reader, writer, EdgeKind.RW, name, key.initial, value)
