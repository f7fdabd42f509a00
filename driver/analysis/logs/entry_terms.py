"""Works out the term of each entry in the log of each leader.

The obvious way is a list of entries for each node. But a recording may begin in the middle, and a node acknowledges
thousands of entries with one number. Raft needs less (Ongaro and Ousterhout 2014, 5.3). An entry determines the whole
log before it, and the terms of a log never fall. So every log is the beginning of some leader's log, and that is
described by the indexes at which its term changes.
"""

from __future__ import annotations

import sys
from bisect import bisect_right
from operator import itemgetter

Spans = tuple[tuple[int, int], ...]
"""The index at which each span of a log begins, and its term, which is 0 if unknown. The last span has no end."""


def find_term(spans: Spans, index: int) -> int:
    """Return the term at an index, or 0 if it is unknown."""
    position = bisect_right(spans, index, key=itemgetter(0))
    return spans[position - 1][1] if position else 0


class EntryTerms:
    """The known entries of all leaders. ``version`` rises whenever the result of ``list_spans`` may change."""

    def __init__(self) -> None:
        self.version = 0
        self._first_indexes: dict[int, int] = {}  # by term: its lowest known entry
        self._inherited: dict[int, dict[int, int]] = {}  # by a leader's term: its highest entry of each earlier term
        self._spans: dict[int, Spans] = {}
        self._common: dict[tuple[int, int], int] = {}  # by two leaders' terms

    def add(self, leader_term: int, term: int, index: int) -> None:
        """Note that the leader of a term has an entry, or will have it if its log ever reaches the index."""
        if not 0 < term <= leader_term or not index:
            return
        if index < self._first_indexes.get(term, sys.maxsize):
            self._first_indexes[term] = index
            self._invalidate()
        if term < leader_term:
            inherited = self._inherited.setdefault(leader_term, {})
            if index > inherited.get(term, 0):
                inherited[term] = index
                self._invalidate()

    def _invalidate(self) -> None:
        self.version += 1
        self._spans.clear()
        self._common.clear()

    def list_spans(self, leader_term: int) -> Spans:
        """Return the terms in the log of a term's leader."""
        if leader_term not in self._spans:
            self._spans[leader_term] = self._build_spans(leader_term)
        return self._spans[leader_term]

    def _build_spans(self, leader_term: int) -> Spans:
        """Walk back from the leader's own entries. Each term adds what the leader of that term had inherited."""
        spans = []
        last_indexes = {leader_term: sys.maxsize}
        later_index = sys.maxsize  # where the span after this one begins
        while last_indexes:
            term = max(last_indexes)
            last = min(last_indexes.pop(term), later_index - 1)
            first = self._first_indexes.get(term, sys.maxsize)
            if first <= last:
                if last + 1 < later_index:
                    spans.append((last + 1, 0))
                spans.append((first, term))
                later_index = first
            for earlier, index in self._inherited.get(term, {}).items():
                last_indexes[earlier] = max(index, last_indexes.get(earlier, 0))
        return tuple(reversed(spans))

    def count_common(self, one_term: int, other_term: int, limit: int) -> int:
        """Return up to which index the logs of two leaders are known to be equal, but at most ``limit``."""
        if one_term == other_term:
            return limit
        terms = (one_term, other_term)
        if terms not in self._common:
            one, other = (map_last_indexes(self.list_spans(term)) for term in terms)
            self._common[terms] = max((min(one[term], other[term]) for term in one.keys() & other.keys()), default=0)
        return min(self._common[terms], limit)


def map_last_indexes(spans: Spans) -> dict[int, int]:
    """Return the last known entry of each term. The last term has no end."""
    ends = [*(first - 1 for first, _ in spans[1:]), sys.maxsize]
    return {term: end for (_, term), end in zip(spans, ends, strict=False) if term}
