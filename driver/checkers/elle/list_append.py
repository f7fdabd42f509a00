"""Checks transactions that append to lists. A read of a list shows the order of its versions (Elle, section 3).

Every element is appended at most once, so an element identifies its writer. The longest read of a key is its version
order. The dependencies follow from it: one transaction overwrote another (ww), read its write (wr), or missed its write
(rw).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.checkers.elle.graph import Edges, Kind
from raftmon.driver.checkers.elle.transactions import APPEND, READ, Anomalies, Transactions, show


@dataclass(slots=True)
class _Key:
    """The data on one key."""

    writer: dict[Any, int] = field(default_factory=dict)  # element -> live transaction
    aborted: dict[Any, int] = field(default_factory=dict)  # element -> aborted transaction
    intermediate: set[Any] = field(default_factory=set)  # elements after which their transaction appended another one
    reads: list[tuple[int, list[Any]]] = field(default_factory=list)  # every read
    external: list[tuple[int, list[Any]]] = field(default_factory=list)  # first access of its transaction
    odd: list[tuple[int, list[Any]]] = field(default_factory=list)  # external reads that are not a prefix of the trace
    trace: list[Any] = field(default_factory=list)  # the version order


def analyse_list_append(transactions: Transactions, anomalies: Anomalies) -> Edges:
    """Add the anomalies without a cycle to ``anomalies``, and return the dependencies.

    Names: duplicate-appends (a broken assumption, not an anomaly), internal, future-read, duplicate-elements,
    incompatible-order, garbage-read, G1a, G1b, dirty-update, lost-update.
    """
    edges = Edges()
    for name, key in _collect_keys(transactions, anomalies).items():
        _choose_trace(name, key, anomalies)
        _report_uncommitted_reads(name, key, anomalies)
        _report_lost_updates(name, key, transactions, anomalies)
        _add_dependencies(name, key, transactions, edges)
    return edges


def _collect_keys(transactions: Transactions, anomalies: Anomalies) -> dict[Any, _Key]:
    """Return the appends and reads of each key. Report reads that contradict their own transaction."""
    keys: dict[Any, _Key] = defaultdict(_Key)
    for number, aborted in enumerate(transactions.aborted):
        for f, name, value in aborted.micro:
            if f == APPEND:
                keys[name].aborted[value] = number

    for number, transaction in enumerate(transactions.live):
        own: dict[Any, list[Any]] = {}  # appended so far
        expected: dict[Any, list[Any]] = {}  # the value that a read of the key must return now
        for f, name, value in transaction.micro:
            key = keys[name]
            if f == READ:
                if transaction.known_reads:
                    key.reads.append((number, value))
                    if name not in own and name not in expected:
                        key.external.append((number, value))
                    implied = expected.get(name, own.get(name, []))
                    if value != implied and (name in expected or value[len(value) - len(implied) :] != implied):
                        steps = f"{'' if name in expected else '… '}{show(implied)}"
                        sentence = f"read {show(name)} as {show(value)} where its own earlier steps imply {steps}"
                        anomalies.add("internal", sentence, (number,), key=name)
                    expected[name] = value
                continue

            if value in key.writer or value in key.aborted:
                sentence = f"{show(value)} was appended to {show(name)} more than once, so its writer cannot be told"
                anomalies.add("duplicate-appends", sentence, (number, key.writer.get(value, number)), key=name)
            key.writer[value] = number
            if own.get(name):
                key.intermediate.add(own[name][-1])
            own.setdefault(name, []).append(value)
            if name in expected:
                expected[name] = [*expected[name], value]
        if transaction.known_reads and own:
            _report_future_reads(number, transaction.micro, anomalies)
    return keys


def _report_future_reads(number: int, micro: Sequence[tuple[str, Any, Any]], anomalies: Anomalies) -> None:
    later: set[tuple[Any, Any]] = set()
    for f, name, value in reversed(micro):
        if f == APPEND:
            later.add((name, value))
        elif later and any((name, element) in later for element in value):
            sentence = f"read {show(name)} as {show(value)}, with an element it appended only afterwards"
            anomalies.add("future-read", sentence, (number,), key=name)


def _choose_trace(name: Any, key: _Key, anomalies: Anomalies) -> None:
    """Set the version order: the longest read without a repeated element. Report reads that are not a prefix of it."""
    by_length = sorted(key.reads, key=lambda read: len(read[1]), reverse=True)
    longest, trace = next((read for read in by_length if len(set(read[1])) == len(read[1])), (-1, []))
    key.trace = trace

    non_prefixes = [read for read in key.reads if trace[: len(read[1])] != read[1]]
    for number, value in non_prefixes:
        if len(set(value)) != len(value):
            repeated = next(element for position, element in enumerate(value) if element in value[:position])
            sentence = f"read {show(name)} as {show(value)}, with {show(repeated)} in it more than once"
            anomalies.add("duplicate-elements", sentence, (number,), key=name)
        else:
            both = f"{show(name)} was read as {show(value)} and as {show(trace)}"
            anomalies.add(
                "incompatible-order", f"{both}: neither is a beginning of the other", (longest, number), key=name
            )

    if non_prefixes:
        key.odd = [(number, value) for number, value in key.external if trace[: len(value)] != value]
        key.external = [(number, value) for number, value in key.external if trace[: len(value)] == value]


def _report_uncommitted_reads(name: Any, key: _Key, anomalies: Anomalies) -> None:
    """Report reads of uncommitted elements, and of lists between two appends of one transaction."""
    for number, value in [*key.external, *key.odd]:
        last = value[-1] if value else None
        if last in key.intermediate and key.writer[last] != number:
            description = f"{show(last)} was not the last that its transaction appended"
            anomalies.add(
                "G1b", f"read {show(name)} as {show(value)}, and {description}", (key.writer[last], number), key=name
            )

    read = {element for value in (key.trace, *(value for _, value in key.odd)) for element in value}
    for element in read - key.writer.keys():
        number, value = min((read for read in key.reads if element in read[1]), key=lambda read: len(read[1]))
        sentence = f"read {show(name)} as {show(value)}, with {show(element)}, "
        if element in key.aborted:
            aborted = (key.aborted[element],)
            anomalies.add("G1a", f"{sentence}whose append certainly failed", (number,), aborted=aborted, key=name)
        else:
            anomalies.add("garbage-read", f"{sentence}which no client appended", (number,), key=name)

    dirty = None
    for element in key.trace:
        if element in key.aborted and element not in key.writer:
            dirty = element
        elif dirty is not None and element in key.writer:
            description = (
                f"appended {show(element)} to {show(name)} on top of {show(dirty)}, whose append certainly failed"
            )
            anomalies.add("dirty-update", description, (key.writer[element],), aborted=(key.aborted[dirty],), key=name)
            dirty = None


def _report_lost_updates(name: Any, key: _Key, transactions: Transactions, anomalies: Anomalies) -> None:
    writers = {number for number in key.writer.values() if transactions.live[number].known_reads}
    groups: dict[Any, tuple[list[Any], list[int]]] = {}  # a prefix of the trace is known by its length
    for reads, identify in ((key.external, len), (key.odd, tuple)):
        for number, value in reads:
            if number in writers:
                groups.setdefault(identify(value), (value, []))[1].append(number)

    for value, group in groups.values():
        if len(group) > 1:
            sentence = f"{len(group)} transactions read {show(name)} as {show(value)}, and each appended to it"
            anomalies.add("lost-update", sentence, tuple(group[:5]), key=name)


def _add_dependencies(name: Any, key: _Key, transactions: Transactions, edges: Edges) -> None:
    """Add the ww, wr and rw edges that follow from the version order of one key."""
    trace = key.trace
    writer = key.writer
    # the last place before i, and the first from i on, whose transaction may have committed
    preceding: list[Any] = [None] * (len(trace) + 1)
    following: list[Any] = [None] * (len(trace) + 1)
    for position, element in enumerate(trace):
        before = preceding[position]
        preceding[position + 1] = position if element in writer else before
        if element in writer and before is not None:
            edges.add(writer[trace[before]], writer[element], Kind.WW, name, trace[before], element)
    for position in range(len(trace) - 1, -1, -1):
        following[position] = position if trace[position] in writer else following[position + 1]

    at_end: list[int] = []
    for number, value in key.external:
        last = preceding[len(value)]
        after = following[len(value)]
        if last is not None:
            edges.add(writer[trace[last]], number, Kind.WR, name, trace[last], None)
        if after is not None:
            edges.add(number, writer[trace[after]], Kind.RW, name, None, trace[after])
        else:
            at_end.append(number)
    for number, value in key.odd:  # not in the version order, but their last element was still read
        if value and value[-1] in writer:
            edges.add(writer[value[-1]], number, Kind.WR, name, value[-1], None)

    # committed appends that no read shows come after every version that was read
    in_trace = set(trace)
    last = preceding[-1]
    unseen = {
        n: element for element, n in writer.items() if element not in in_trace and transactions.live[n].known_reads
    }
    for number, element in unseen.items() if last is not None else ():
        edges.add(writer[trace[last]], number, Kind.WW, name, trace[last], element)
    for reader, number, element in transactions.pairs(at_end, unseen.items()) if unseen else ():
        edges.add(reader, number, Kind.RW, name, None, element)
