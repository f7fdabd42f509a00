"""Checks transactions that append to lists. A read of a list shows the order of its versions (Elle, section 3).

Every element is appended at most once, so an element identifies its writer. The longest read of a key is its version
order. The dependencies follow from it: one transaction overwrote another (ww), read its write (wr), or missed its write
(rw).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import Any

from raftmon.driver.checkers.elle.graph import EdgeKind, Edges
from raftmon.driver.checkers.elle.transactions import APPEND, Anomalies, Transaction, TransactionIndex, show
from raftmon.driver.histories.operation import LAST_READS


@dataclass(slots=True)
class _KeyHistory:
    """The data on one key."""

    writer: dict[Any, int] = field(default_factory=dict)  # element -> live transaction
    aborted: dict[Any, int] = field(default_factory=dict)  # element -> aborted transaction
    intermediate: set[Any] = field(default_factory=set)  # elements after which their transaction appended another one
    reads: list[tuple[int, list[Any]]] = field(default_factory=list)  # every read
    external_reads: list[tuple[int, list[Any]]] = field(default_factory=list)  # first access of its transaction
    incompatible_reads: list[tuple[int, list[Any]]] = field(
        default_factory=list
    )  # external reads that contradict the version order
    version_order: list[Any] = field(default_factory=list)


def analyse_list_append(transactions: TransactionIndex, anomalies: Anomalies) -> Edges:
    """Add the anomalies without a cycle to ``anomalies``, and return the dependencies.

    Names: duplicate-appends (a broken assumption, not an anomaly), internal, future-read, duplicate-elements,
    incompatible-order, garbage-read, G1a, G1b, dirty-update, lost-update, lost-append.
    """
    edges = Edges()
    for name, key in _collect_keys(transactions, anomalies).items():
        _choose_version_order(name, key, anomalies)
        _report_intermediate_reads(name, key, anomalies)
        _report_uncommitted_reads(name, key, anomalies)
        _report_dirty_updates(name, key, anomalies)
        _report_lost_updates(name, key, transactions, anomalies)
        _report_lost_appends(name, key, transactions, anomalies)
        _add_dependencies(name, key, transactions, edges)
    return edges


def _collect_keys(transactions: TransactionIndex, anomalies: Anomalies) -> dict[Any, _KeyHistory]:
    """Return the appends and reads of each key. Report reads that contradict their own transaction."""
    keys: dict[Any, _KeyHistory] = defaultdict(_KeyHistory)
    for number, aborted in enumerate(transactions.aborted):
        for f, name, value in aborted.micro:
            if f == APPEND:
                keys[name].aborted[value] = number

    for number, transaction in enumerate(transactions.live):
        _collect_transaction(number, transaction, keys, anomalies)
    return keys


def _collect_transaction(
    number: int, transaction: Transaction, keys: dict[Any, _KeyHistory], anomalies: Anomalies
) -> None:
    """Add the appends and reads of one transaction to ``keys``, and check that its reads agree with its own steps."""
    appended: dict[Any, list[Any]] = {}  # by key, so far
    expected: dict[Any, list[Any]] = {}  # the complete list, once the transaction has read the key
    for f, name, value in transaction.micro:
        key = keys[name]
        if f == APPEND:
            if value in key.writer or value in key.aborted:
                sentence = f"{show(value)} was appended to {show(name)} more than once, so its writer is ambiguous"
                anomalies.add("duplicate-appends", sentence, (number, key.writer.get(value, number)), key=name)
            key.writer[value] = number
            if name in appended:
                key.intermediate.add(appended[name][-1])  # no other transaction may see the list end there
            appended.setdefault(name, []).append(value)
            if name in expected:
                expected[name] = [*expected[name], value]
        elif transaction.acknowledged:
            key.reads.append((number, value))
            if name not in appended and name not in expected:
                key.external_reads.append((number, value))  # it shows only what other transactions did
            elif implied := _describe_contradiction(value, expected.get(name), appended.get(name, [])):
                sentence = f"read {show(name)} as {show(value)} where its own earlier steps imply {implied}"
                anomalies.add("internal", sentence, (number,), key=name)
            expected[name] = value

    if transaction.acknowledged and appended:
        _report_future_reads(number, transaction.micro, anomalies)


def _describe_contradiction(read: list[Any], expected: list[Any] | None, appended: list[Any]) -> str:
    """Return what a read should have been, or "" if it is right: ``expected``, or else ending with ``appended``."""
    if expected is not None:
        return "" if read == expected else show(expected)
    return "" if read[-len(appended) :] == appended else f"… {show(appended)}"


def _report_future_reads(number: int, micro: Sequence[tuple[str, Any, Any]], anomalies: Anomalies) -> None:
    """Report reads that contain an element which the same transaction appends only later."""
    later: set[tuple[Any, Any]] = set()
    for f, name, value in reversed(micro):
        if f == APPEND:
            later.add((name, value))
        elif later and any((name, element) in later for element in value):
            sentence = f"read {show(name)} as {show(value)}, with an element it appended only afterwards"
            anomalies.add("future-read", sentence, (number,), key=name)


def _choose_version_order(name: Any, key: _KeyHistory, anomalies: Anomalies) -> None:
    """Set the version order: the longest read without a repeated element. Report reads that are not a prefix of it."""
    without_repeats = (
        (number, value)
        for number, value in sorted(key.reads, key=lambda read: len(read[1]), reverse=True)
        if len(set(value)) == len(value)
    )
    longest_reader, order = next(without_repeats, (-1, []))
    key.version_order = order

    def is_prefix(value: list[Any]) -> bool:
        return order[: len(value)] == value

    non_prefixes = [(number, value) for number, value in key.reads if not is_prefix(value)]
    for number, value in non_prefixes:
        if len(set(value)) != len(value):
            repeated = next(element for position, element in enumerate(value) if element in value[:position])
            sentence = f"read {show(name)} as {show(value)}, with {show(repeated)} in it more than once"
            anomalies.add("duplicate-elements", sentence, (number,), key=name)
        else:
            sentence = f"{show(name)} was read as {show(value)} and as {show(order)}: neither is a prefix of the other"
            anomalies.add("incompatible-order", sentence, (longest_reader, number), key=name)

    if non_prefixes:
        key.incompatible_reads = [(number, value) for number, value in key.external_reads if not is_prefix(value)]
        key.external_reads = [(number, value) for number, value in key.external_reads if is_prefix(value)]


def _report_intermediate_reads(name: Any, key: _KeyHistory, anomalies: Anomalies) -> None:
    """Report reads that saw a list between two appends of another transaction (Adya's G1b)."""
    for number, value in [*key.external_reads, *key.incompatible_reads]:
        last = value[-1] if value else None
        if last in key.intermediate and key.writer[last] != number:
            description = f"{show(last)} was not the last that its transaction appended"
            anomalies.add(
                "G1b", f"read {show(name)} as {show(value)}, and {description}", (key.writer[last], number), key=name
            )


def _report_uncommitted_reads(name: Any, key: _KeyHistory, anomalies: Anomalies) -> None:
    """Report elements that were read although their append failed (Adya's G1a), or never happened."""
    elements_read = set(key.version_order)
    for _, value in key.incompatible_reads:
        elements_read.update(value)

    for element in elements_read - key.writer.keys():
        reads = [(number, value) for number, value in key.reads if element in value]
        number, value = min(reads, key=lambda read: len(read[1]))  # the shortest list is the clearest example
        sentence = f"read {show(name)} as {show(value)}, with {show(element)}, "
        if element in key.aborted:
            aborted = (key.aborted[element],)
            anomalies.add("G1a", f"{sentence}whose append certainly failed", (number,), aborted=aborted, key=name)
        else:
            anomalies.add("garbage-read", f"{sentence}which no client appended", (number,), key=name)


def _report_dirty_updates(name: Any, key: _KeyHistory, anomalies: Anomalies) -> None:
    """Report appends that follow an element of an aborted transaction in the list."""
    dirty = None
    for element in key.version_order:
        if element in key.aborted and element not in key.writer:
            dirty = element
        elif dirty is not None and element in key.writer:
            description = (
                f"appended {show(element)} to {show(name)} on top of {show(dirty)}, whose append certainly failed"
            )
            anomalies.add("dirty-update", description, (key.writer[element],), aborted=(key.aborted[dirty],), key=name)
            dirty = None


def _report_lost_updates(name: Any, key: _KeyHistory, transactions: TransactionIndex, anomalies: Anomalies) -> None:
    """Report committed transactions that read the same list and all appended to it."""
    writers = {number for number in key.writer.values() if transactions.live[number].acknowledged}
    groups: dict[Any, tuple[list[Any], list[int]]] = {}  # each list that was read, with the writers that read it
    # The length identifies a prefix of the version order. Other lists are identified by all their elements.
    for reads, identify in ((key.external_reads, len), (key.incompatible_reads, tuple)):
        for number, value in reads:
            if number in writers:
                _, readers = groups.setdefault(identify(value), (value, []))
                readers.append(number)

    for value, group in groups.values():
        if len(group) > 1:
            sentence = f"{len(group):,} transactions read {show(name)} as {show(value)}, and each appended to it"
            anomalies.add("lost-update", sentence, tuple(group[:5]), key=name)


def _report_lost_appends(name: Any, key: _KeyHistory, transactions: TransactionIndex, anomalies: Anomalies) -> None:
    """Report a run's final read that lacks an acknowledged element. Even levels with stale reads forbid a loss."""
    for number, value in key.reads:
        read = transactions.live[number].operation
        if read.process not in LAST_READS:
            continue
        elements = set(value)
        for element, writer in key.writer.items():
            if element not in elements and transactions.live[writer].operation.end_ns < read.call_ns:
                sentence = f"read {show(name)} as {show(value)} at the end, without the acknowledged {show(element)}"
                anomalies.add("lost-append", sentence, (writer, number), key=name)
                return


def _add_dependencies(name: Any, key: _KeyHistory, transactions: TransactionIndex, edges: Edges) -> None:
    """Add the write-write, write-read and read-write edges that follow from the order of one key's elements."""
    writer = key.writer
    # Elements of aborted or unknown transactions are skipped.
    elements = [element for element in key.version_order if element in writer]
    count_in_prefix = [
        0,
        *accumulate(int(element in writer) for element in key.version_order),
    ]  # by the prefix's length
    for earlier, later in pairwise(elements):
        edges.add(writer[earlier], writer[later], EdgeKind.WW, name, earlier, later)

    # A reader follows the writer of the last element that it saw, and precedes that of the first one that it missed.
    readers_of_all: list[int] = []
    for number, value in key.external_reads:
        seen_count = count_in_prefix[len(value)]
        if seen_count:
            last_seen = elements[seen_count - 1]
            edges.add(writer[last_seen], number, EdgeKind.WR, name, last_seen, None)
        if seen_count < len(elements):
            first_missed = elements[seen_count]
            edges.add(number, writer[first_missed], EdgeKind.RW, name, None, first_missed)
        else:
            readers_of_all.append(number)
    for number, value in key.incompatible_reads:  # not in the version order, but their last element was still read
        if value and value[-1] in writer:
            edges.add(writer[value[-1]], number, EdgeKind.WR, name, value[-1], None)

    # committed appends that no read shows come after every version that was read
    seen = set(elements)
    unseen = {
        number: element
        for element, number in writer.items()
        if element not in seen and transactions.live[number].acknowledged
    }
    if not unseen:
        return
    if elements:
        for number, element in unseen.items():
            edges.add(writer[elements[-1]], number, EdgeKind.WW, name, elements[-1], element)
    for reader, number, element in transactions.pairs(readers_of_all, unseen.items()):
        edges.add(reader, number, EdgeKind.RW, name, None, element)
