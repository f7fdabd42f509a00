"""Sets of directed links: partitions as pure functions of the nodes, and links as text for rules and for users.

The vocabulary is Jepsen's (nemesis.clj: a *grudge*) and reckon's (HAOC 2021: *partial* partitions). A cluster of 64
nodes has 4,032 links.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import combinations, product

from raftmon.setup.topology import Link
from raftmon.setup.util.numeric_order import sort_numerically


def _both_ways(pairs: Iterable[tuple[str, str]]) -> frozenset[Link]:
    return frozenset(link for a, b in pairs for link in (Link(a, b), Link(b, a)))


def between(left: Iterable[str], right: Iterable[str]) -> frozenset[Link]:
    """Return all links between nodes on the left and nodes on the right, in both directions."""
    return _both_ways(product(left, tuple(right)))


def one_way(sources: Iterable[str], targets: Iterable[str]) -> frozenset[Link]:
    """Return the links from sources to targets only. The targets still reach the sources."""
    return frozenset(Link(a, b) for a, b in product(sources, tuple(targets)) if a != b)


def isolate(node: str, nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links between one node and all others: a *full* partition of this node."""
    return between([node], [other for other in nodes if other != node])


def halves(nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links between the first and the second half. With an odd count, the second half is the majority."""
    middle = len(nodes) // 2
    return between(nodes[:middle], nodes[middle:])


def bridge(nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links to cut so that only the middle node reaches both halves."""
    middle = len(nodes) // 2
    return between(nodes[:middle], nodes[middle + 1 :])


def majority_ring(nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links to cut so that every node reaches a majority, but no two nodes reach the same one.

    The nodes form a ring, and each keeps its links to the nearest ``n // 2`` others (rounded up to an even number, so
    that the ring is symmetric). With the node itself, that is a majority. With fewer than four nodes, the result is
    empty.
    """
    count = len(nodes)
    neighbours_per_side = (count // 2 + 1) // 2
    pairs = []
    for first, second in combinations(range(count), 2):
        gap = second - first
        distance_on_ring = min(gap, count - gap)
        if distance_on_ring > neighbours_per_side:
            pairs.append((nodes[first], nodes[second]))
    return _both_ways(pairs)


def star(nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links to cut so that all nodes reach only the first."""
    return _both_ways(combinations(nodes[1:], 2))


def chain(nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links to cut so that each node reaches only its neighbours in this order.

    This is the *chained* scenario of Omni-Paxos (EuroSys 2023).
    """
    return _both_ways((nodes[i], nodes[j]) for i in range(len(nodes)) for j in range(i + 2, len(nodes)))


_MAX_CHARACTERS = 3000  # per condition; a rule has at most 4,096
_MAX_PAIRS = 30  # that a description lists individually


def conditions(links: Iterable[Link]) -> list[str]:
    """Return conditions of the rule language that together match these links. Each is short enough for one rule."""
    listed = sorted(map(str, links))
    if len(text := " or ".join(listed)) <= _MAX_CHARACTERS:
        return [text]

    # The links do not fit into one rule, so write them in groups: n1,n2->n3,n4.
    texts: list[str] = []
    for sources, targets in _group_links(links):
        part = f"{','.join(sources)}->{','.join(targets)}"
        if texts and len(f"{texts[-1]} or {part}") <= _MAX_CHARACTERS:
            texts[-1] += f" or {part}"
        else:
            texts.append(part)
    return texts


def in_words(links: frozenset[Link]) -> str:
    """Describe the links for a user. If there are many, they are grouped by their nodes."""
    pairs: dict[Link, str] = {}
    for link in sort_numerically(links):
        if link.reverse not in links:
            pairs[link] = str(link)
        elif link.reverse not in pairs:  # name both directions only once
            pairs[link] = f"{link.source}<->{link.target}"
    if len(pairs) <= _MAX_PAIRS:
        return ", ".join(pairs.values())

    groups = _group_links(links)
    if len(groups) > _MAX_PAIRS:
        return f"{len(links):,} links between {len({link.source for link in links})} nodes"
    return "; ".join(f"{_abbreviate(sources)} -> {_abbreviate(targets)}" for sources, targets in groups)


def _group_links(links: Iterable[Link]) -> list[tuple[list[str], list[str]]]:
    """Group the links into (sources, targets), where each source reaches all the targets.

    A source may be among its own targets, because there is no link from a node to itself.
    """
    reached: dict[str, set[str]] = defaultdict(set)
    for link in links:
        reached[link.source].add(link.target)

    # Counting a source among its targets sometimes merges groups and sometimes splits them, so try both.
    groupings = []
    for includes_source in (False, True):
        groups: dict[frozenset[str], list[str]] = defaultdict(list)
        for source in sort_numerically(reached):
            targets = reached[source] | {source} if includes_source else reached[source]
            groups[frozenset(targets)].append(source)
        groupings.append(groups)

    best = min(groupings, key=len)
    return [(sources, sort_numerically(targets)) for targets, sources in best.items()]


def _abbreviate(names: list[str]) -> str:
    return ", ".join(names) if len(names) <= 4 else f"{names[0]}, {names[1]}, … {names[-1]} ({len(names)})"
