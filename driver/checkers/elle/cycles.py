"""Finds the kinds of cycles in a dependency graph, and a short cycle of each kind.

The kinds are Adya's. From worst to mildest, with the edges that they consist of: G0 (ww), G1c (ww and wr), G-single
(one rw), G-nonadjacent (several rw, but never two in a row: what snapshot isolation forbids, Cerone and Gotsman 2018),
G2-item (any). If a cycle also needs process or real-time edges, its name ends in ``-process`` or ``-realtime``.

The existence of G0, G1c, G-nonadjacent and G2-item is decided exactly, by strongly connected components. (G-nonadjacent
uses the product of the graph with "the last edge was rw".) G-single needs a search for a path per rw edge, which is
pruned by topological rank and bounded. ``Search.bounded`` is true if the bound was reached.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from graphlib import TopologicalSorter

import numpy as np

from raftmon.driver.checkers.elle.graph import DependencyGraph, EdgeKind, components, strong_labels
from raftmon.driver.histories.history import Integers

_WW = 1 << EdgeKind.WW
_WR = 1 << EdgeKind.WR
_RW = 1 << EdgeKind.RW
_TIER_EDGES = (0, 1 << EdgeKind.PROCESS, 1 << EdgeKind.PROCESS | 1 << EdgeKind.REALTIME)
TIERS = ("", "-process", "-realtime")
CLASSES = ("G0", "G1c", "G-single", "G-nonadjacent", "G2-item")
_G0, _G1C, _G_SINGLE, _G_NONADJACENT, _G2_ITEM = range(len(CLASSES))
_CLOSED = {_G0: (_WW, _WW), _G1C: (_WR, _WW | _WR), _G2_ITEM: (_RW, _WW | _WR | _RW)}
"""Classes that any cycle with one edge of the first kinds, and others of the second, belongs to."""
MAX_COMPONENTS = 2000  # components searched per tier
MAX_STARTS = 64  # edges from which a shortest cycle is searched
STEP_BUDGET = 8_000_000  # edges visited in all searches for paths together


@dataclass(frozen=True, slots=True)
class Cycle:
    """A cycle as positions of edges, each of which ends where the next begins. ``name`` is that of the anomaly."""

    name: str
    edges: tuple[int, ...]


@dataclass(slots=True)
class CycleSearch:
    """The cycles found, and whether a bound ended the search early."""

    cycles: list[Cycle] = field(default_factory=list)
    bounded: bool = False
    steps_left: int = STEP_BUDGET


@dataclass(slots=True)
class _Component:
    """A component with its edges in local numbers. ``out[v]`` has (target, edge position, kind bit)."""

    vertices: Integers
    source: Integers
    target: Integers
    bit: Integers
    position: Integers
    out: list[list[tuple[int, int, int]]]

    def edges(self, mask: int) -> Integers:
        return np.flatnonzero(self.bit & mask)


def find_cycles(graph: DependencyGraph) -> CycleSearch:
    """Return one short cycle of each of Adya's classes (G0, G1c, …) in each strongly connected component.

    The graph is searched in three tiers: dependencies alone, then with process order, then also with real time. A class
    is skipped in a component that has a cycle at least as bad, except for G0, G1c and G-single in the first tier.
    """
    search = CycleSearch()
    known: list[tuple[int, int, int]] = []  # (class, tier, one vertex of it)
    for tier, order_edges in enumerate(_TIER_EDGES):
        if tier and not np.any(graph.kind >= EdgeKind.PROCESS):
            break  # further tiers would add no edges
        mask = _WW | _WR | _RW | order_edges
        parts = components(graph, mask)
        if len(parts) > MAX_COMPONENTS:
            parts = parts[: MAX_COMPONENTS - 1] + parts[-1:]  # the smallest ones, and the largest
            search.bounded = True

        for part in _extract_components(graph, mask, parts):
            inside = set(part.vertices.tolist()) if known else set()
            known_here = [(kind, known_tier) for kind, known_tier, vertex in known if vertex in inside]
            for kind in range(len(CLASSES)):
                is_always_searched = tier == 0 and kind <= _G_SINGLE
                if not is_always_searched and any(
                    known_kind <= kind and known_tier <= tier for known_kind, known_tier in known_here
                ):
                    continue
                edges = _search_class(part, kind, order_edges, search)
                if edges is not None:
                    known_here.append((kind, tier))
                    known.append((kind, tier, int(graph.source[edges[0]])))
                    search.cycles.append(Cycle(CLASSES[kind] + TIERS[tier], edges))
    return search


def _extract_components(graph: DependencyGraph, mask: int, parts: list[Integers]) -> Iterator[_Component]:
    """Yield each set of vertices in ``parts`` as a separate graph, with its inner edges of the kinds in ``mask``.

    The vertices of each are renumbered from 0.
    """
    if not parts:
        return
    component_of = np.full(graph.vertices, -1, dtype=np.int64)
    local_number = np.zeros(graph.vertices, dtype=np.int64)
    for number, vertices in enumerate(parts):
        component_of[vertices] = number
        local_number[vertices] = np.arange(len(vertices))

    # Keep the edges inside of a component, sorted by component.
    chosen = graph.only(mask)
    source_component = component_of[graph.source[chosen]]
    chosen = chosen[(source_component >= 0) & (source_component == component_of[graph.target[chosen]])]
    source_component = component_of[graph.source[chosen]]
    chosen = chosen[np.argsort(source_component, kind="stable")]
    bounds = np.searchsorted(np.sort(source_component), np.arange(len(parts) + 1))

    for number, vertices in enumerate(parts):
        position = chosen[bounds[number] : bounds[number + 1]]
        source = local_number[graph.source[position]]
        target = local_number[graph.target[position]]
        bit = np.left_shift(np.int64(1), graph.kind[position])
        out: list[list[tuple[int, int, int]]] = [[] for _ in vertices]
        rows = zip(source.tolist(), target.tolist(), position.tolist(), bit.tolist(), strict=True)
        for from_vertex, to_vertex, edge, kind_bit in rows:
            out[from_vertex].append((to_vertex, edge, kind_bit))
        yield _Component(vertices, source, target, bit, position, out)


def _search_class(part: _Component, kind: int, extra: int, search: CycleSearch) -> tuple[int, ...] | None:
    """Return the edges of a cycle of one of Adya's classes, or None. ``extra`` is a mask of further allowed edges."""
    if kind in _CLOSED:
        needed, allowed = _CLOSED[kind]
        return _find_cycle_with(part, needed, allowed | extra, search)
    if kind == _G_SINGLE:
        return _find_single_rw_cycle(part, _WW | _WR | extra, search)
    return _find_nonadjacent_cycle(part, extra, search)


def _find_nonadjacent_cycle(part: _Component, extra: int, search: CycleSearch) -> tuple[int, ...] | None:
    """Return a cycle that has read-write (rw) edges, but never two in a row, or None.

    Each vertex v gets a copy, v + count, which means "reached by an rw edge". No rw edge leaves a copy, so every cycle
    of the doubled graph obeys the rule.
    """
    count = len(part.vertices)
    plain = part.edges(_WW | _WR | extra)
    rw = part.edges(_RW)
    source = np.concatenate([part.source[plain], part.source[plain] + count, part.source[rw]])
    target = np.concatenate([part.target[plain], part.target[plain], part.target[rw] + count])
    labels = strong_labels(2 * count, source, target)
    rw_on_cycles = rw[labels[part.source[rw]] == labels[part.target[rw] + count]]
    return _shortest_cycle(part, rw_on_cycles, _WW | _WR | extra, search, alternate=True)


def _find_cycle_with(part: _Component, needed: int, allowed: int, search: CycleSearch) -> tuple[int, ...] | None:
    """Return a cycle of ``allowed`` edges with at least one ``needed`` edge, or None. Both are masks of kinds."""
    chosen = part.edges(allowed)
    labels = strong_labels(len(part.vertices), part.source[chosen], part.target[chosen])
    candidates = part.edges(needed)
    # An edge is on a cycle exactly if both its ends are in one strongly connected component.
    inside = candidates[labels[part.source[candidates]] == labels[part.target[candidates]]]
    return _shortest_cycle(part, inside, allowed, search)


def _shortest_cycle(
    part: _Component, closing: Integers, allowed: int, search: CycleSearch, *, alternate: bool = False
) -> tuple[int, ...] | None:
    """Return the shortest cycle through one of the first ``closing`` edges (each is known to be on a cycle)."""
    best: tuple[int, ...] | None = None
    for edge in closing[:MAX_STARTS].tolist():
        # The cycle is this edge and a path back, so only a path of this length can improve on the best.
        limit = None if best is None else len(best) - 2
        path = _shortest_path(
            part, int(part.target[edge]), int(part.source[edge]), allowed, search, limit, alternate=alternate
        )
        if path is not None and (best is None or len(path) + 1 < len(best)):
            best = (int(part.position[edge]), *path)
        if best is not None and (len(best) == 2 or search.steps_left <= 0):
            break  # no cycle is shorter than 2, or the budget is spent
    return best


def _find_single_rw_cycle(part: _Component, allowed: int, search: CycleSearch) -> tuple[int, ...] | None:
    """Return a cycle of one read-write (rw) edge and a path back over ``allowed`` edges, or None."""
    chosen = part.edges(allowed)
    rw = part.edges(_RW)
    count = len(part.vertices)
    component_of = strong_labels(count, part.source[chosen], part.target[chosen])

    # Within a strongly connected component of the allowed edges, a path back is certain.
    within_component = component_of[part.source[rw]] == component_of[part.target[rw]]
    if np.any(within_component):
        return _shortest_cycle(part, rw[within_component], allowed, search)

    # Otherwise it can only lead upwards in the components' topological order. Short distances are tried first.
    rank = _ranks(component_of, part.source[chosen], part.target[chosen])[component_of]
    possible = rw[rank[part.target[rw]] < rank[part.source[rw]]]
    span = rank[part.source[possible]] - rank[part.target[possible]]
    ranks = rank.tolist()
    for edge in possible[np.argsort(span, kind="stable")].tolist():
        if search.steps_left <= 0:
            search.bounded = True
            return None
        path = _shortest_path(part, int(part.target[edge]), int(part.source[edge]), allowed, search, None, ranks=ranks)
        if path is not None:
            return (int(part.position[edge]), *path)
    return None


def _ranks(labels: Integers, source: Integers, target: Integers) -> Integers:
    """Return each component's position in a topological order. ``labels`` has the component of each vertex."""
    component_count = int(labels.max()) + 1
    sorter = TopologicalSorter[int](dict.fromkeys(range(component_count), ()))
    for earlier, later in {*zip(labels[source].tolist(), labels[target].tolist(), strict=True)}:
        if earlier != later:
            sorter.add(later, earlier)
    order = np.array([*sorter.static_order()], dtype=np.int64)
    return np.argsort(order)  # inverts the permutation


def _shortest_path(
    part: _Component,
    start: int,
    goal: int,
    allowed: int,
    search: CycleSearch,
    limit: int | None,
    *,
    alternate: bool = False,
    ranks: list[int] | None = None,
) -> tuple[int, ...] | None:
    """Return the shortest path of edges from ``start`` to ``goal``, by breadth-first search. None if there is none.

    ``alternate``: rw edges are allowed too, but never two in a row, and neither first nor last. ``ranks`` increase
    along every allowed edge, so vertices above the goal's rank are skipped. ``limit`` is the maximum length of
    interest.
    """
    # A state is (vertex, whether it was reached by an rw edge). Each maps to the state and the edge before it.
    reached_from: dict[tuple[int, bool], tuple[tuple[int, bool], int]] = {}
    first = (start, alternate)
    depth = {first: 0}
    queue = deque([first])
    while queue:
        state = queue.popleft()
        if limit is not None and depth[state] >= limit:
            return None

        vertex, after_rw = state
        search.steps_left -= len(part.out[vertex])
        for target, position, bit in part.out[vertex]:
            is_rw = bit == _RW
            is_usable = bit & allowed or (alternate and is_rw and not after_rw)
            if not is_usable:
                continue
            if ranks is not None and ranks[target] >= ranks[goal] and target != goal:
                continue

            following = (target, alternate and is_rw)
            if following in depth:
                continue
            depth[following] = depth[state] + 1
            reached_from[following] = (state, position)
            if following == (goal, False):
                edges: list[int] = []
                while following != first:
                    following, position = reached_from[following]
                    edges.append(position)
                return tuple(reversed(edges))
            queue.append(following)
        if search.steps_left <= 0 and ranks is not None:
            search.bounded = True
            return None
    return None
