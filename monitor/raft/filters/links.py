"""Finds the links on which a filter can select messages."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import permutations

from raftmon.monitor.raft.filters.parser import ROLES, FieldComparison, FilterParser, Hosts, decode_values

Links = frozenset[tuple[str, str]]


def list_filtered_links(text: str, hosts: Sequence[str]) -> Links:
    """Return the senders and receivers that a valid filter allows. A role or a negation allows all."""
    return _LinkFinder(text, hosts).condition()


class _LinkFinder(FilterParser[Links]):
    _either = staticmethod(frozenset.union)
    _both = staticmethod(frozenset.intersection)

    def __init__(self, text: str, hosts: Sequence[str]) -> None:
        super().__init__(text, hosts)
        self._all = frozenset((source, target) for source, target in permutations(hosts, 2))
        self._negate = lambda _links: self._all

    def _build_link(self, sources: Hosts, targets: Hosts, *, both_ways: bool = False) -> Links:
        links = frozenset(link for link in self._all if _allows(sources, link[0]) and _allows(targets, link[1]))
        return links | self._build_link(targets, sources) if both_ways else links

    def _build_kinds(self, kinds: Sequence[str]) -> Links:
        return self._all

    def _build_comparison(self, comparison: FieldComparison) -> Links:
        if comparison.field in ("from", "to") and comparison.operator == "=":
            return self._build_end(comparison.field, frozenset(decode_values(comparison.values)))
        return self._all


def _allows(hosts: Hosts, name: str) -> bool:
    return hosts is None or name in hosts or not hosts.isdisjoint(ROLES)
