"""The dependency graph of Adya (1999), as in Elle. Vertices are transactions, edges are reasons for their order.

Edges are parallel lists while the graph grows, and numpy arrays during the search: 100,000 transactions have millions
of edges, mostly real-time ones. scipy finds the components, in 0.1 s for 100,000 vertices and 2,000,000 edges.
rustworkx (which needs Python tuples) took 1.1 to 1.6 s on the same graph.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from scipy.sparse import csr_array
from scipy.sparse.csgraph import connected_components

from raftmon.driver.histories.history import Integers
from raftmon.driver.histories.operation import Operation, Outcome


def process_edges(operations: Sequence[Operation]) -> tuple[Integers, Integers]:
    """Return edges from each completed operation to its process's next one. Indefinite ones may take effect later."""
    last: dict[int, int] = {}
    source: list[int] = []
    target: list[int] = []
    for position in sorted(range(len(operations)), key=lambda p: operations[p].call_ns):
        process = operations[position].process
        if process in last:
            source.append(last[process])
            target.append(position)
        if operations[position].outcome is Outcome.OK:
            last[process] = position
    return np.array(source, dtype=np.int64), np.array(target, dtype=np.int64)


def realtime_edges(
    operations: Sequence[Operation], positions: Iterable[int] | None = None
) -> tuple[Integers, Integers]:
    """Return the transitive reduction of "returned before the other was called", among ``positions`` (default: all).

    One sweep over time maintains the *frontier*: the completed operations that no later completed operation follows
    yet. Each call gets an edge from all of them. The frontier is never larger than the number of concurrent operations,
    so the total cost is O(n * concurrency) (Elle, section 5.1). A call at the time of a return counts as concurrent.
    Edges lead to an operation without a return, but none start from it.
    """
    events: list[tuple[int, bool, int]] = []  # (time, whether it is a return, operation)
    for position in range(len(operations)) if positions is None else positions:
        operation = operations[position]
        events.append((operation.call_ns, False, position))
        if operation.return_ns is not None and operation.ok:
            events.append((max(operation.return_ns, operation.call_ns), True, position))
    events.sort()

    frontier: set[int] = set()
    predecessors_of: dict[int, tuple[int, ...]] = {}
    source: list[int] = []
    target: list[int] = []
    for _, is_return, position in events:
        if is_return:
            frontier.difference_update(predecessors_of.pop(position))
            frontier.add(position)
        else:
            predecessors = predecessors_of[position] = tuple(frontier)
            source.extend(predecessors)
            target.extend([position] * len(predecessors))
    return np.array(source, dtype=np.int64), np.array(target, dtype=np.int64)


Reason = tuple[Any, Any, Any]


class EdgeKind(enum.IntEnum):
    """The reason why the source comes before the target."""

    WW = 0  # the target overwrote what the source wrote
    WR = 1  # the target read what the source wrote
    RW = 2  # the target overwrote what the source read
    PROCESS = 3  # one process ran the source, then the target
    REALTIME = 4  # the source had completed when the target was invoked


@dataclass(frozen=True, slots=True)
class DependencyGraph:
    """A finished graph. ``source``, ``target`` and ``kind`` are arrays of equal length."""

    vertices: int
    source: Integers
    target: Integers
    kind: Integers

    def only(self, mask: int) -> Integers:
        """Return the positions of the edges whose kind is in the bit mask."""
        return np.flatnonzero((np.int64(mask) >> self.kind) & 1)


@dataclass(slots=True)
class Edges:
    """A growing list of edges. ``reasons`` has (key, earlier value, later value) for WW, WR and RW, by position."""

    source: list[int] = field(default_factory=list)
    target: list[int] = field(default_factory=list)
    kind: list[int] = field(default_factory=list)
    reasons: list[Reason] = field(default_factory=list)

    def add(self, source: int, target: int, kind: EdgeKind, key: Any, earlier: Any, later: Any) -> None:
        """Add a dependency. An edge from a transaction to itself proves nothing and is left out."""
        if source != target:
            self.source.append(source)
            self.target.append(target)
            self.kind.append(int(kind))
            self.reasons.append((key, earlier, later))

    def freeze(self, vertices: int, ordering: list[tuple[Integers, Integers, EdgeKind]]) -> DependencyGraph:
        """Return the graph of these edges and, after them, those in ``ordering``."""
        dependencies = [np.array(column, dtype=np.int64) for column in (self.source, self.target, self.kind)]
        order_edges = ([source, target, np.full(len(source), int(kind), np.int64)] for source, target, kind in ordering)
        return DependencyGraph(vertices, *map(np.concatenate, zip(dependencies, *order_edges, strict=True)))


def strong_labels(vertices: int, source: Integers, target: Integers) -> Integers:
    """Return the number of each vertex's strongly connected component."""
    ones = np.ones(len(source), dtype=np.int8)
    matrix = csr_array((ones, (source, target)), shape=(vertices, vertices))
    labels = connected_components(matrix, directed=True, connection="strong")[1]
    return np.asarray(labels, dtype=np.int64)


def components(graph: DependencyGraph, mask: int) -> list[Integers]:
    """Return the strongly connected components of more than one vertex, over edges in ``mask``, smallest first."""
    chosen = graph.only(mask)
    labels = strong_labels(graph.vertices, graph.source[chosen], graph.target[chosen])
    sizes = np.bincount(labels, minlength=1)
    inside = np.flatnonzero(sizes[labels] > 1)
    if not len(inside):
        return []

    # Sort the vertices by component, and cut where the component changes.
    order = inside[np.argsort(labels[inside], kind="stable")]
    cuts = np.flatnonzero(np.diff(labels[order])) + 1
    return sorted(np.split(order, cuts), key=len)
