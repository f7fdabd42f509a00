"""The logs of all nodes at one moment, and their picture, which is that of Figure 7 in the Raft paper."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from raftmon.driver.analysis.logs.entry_terms import Spans, find_term, map_last_indexes
from raftmon.driver.escaping import neutral
from raftmon.setup.util.numeric_order import sort_numerically

MAX_COLUMNS = 20
LEGEND = {"?": "not proven by the messages", "s": "received in a snapshot", "+": "may have more entries"}
_GAP = "…"


class NodeLog(NamedTuple):
    """What the messages prove about a node.

    Its log reaches ``last_index``. It may reach ``possible_index``, because entries arrived that it has not answered.
    If it ``is_open``, it may be longer still, as that of a leader. It knows that ``commit`` is committed, and
    ``snapshot`` is the last index of the newest snapshot that it received, or 0.
    """

    node: str
    role: str
    term: int
    commit: int
    snapshot: int
    last_index: int
    possible_index: int
    is_open: bool
    spans: Spans

    def __repr__(self) -> str:
        return f"<{self.node} {self.role} term {self.term} commit {self.commit} last_index {self.last_index}>"

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, or None if the log lacks it or its term is unknown."""
        return (find_term(self.spans, index) or None) if index <= self.last_index else None

    def terms(self, first: int) -> list[int | None]:
        """Return the term of each entry from the index ``first`` to ``last_index``, with None for an unknown one."""
        return [self.term_at(index) for index in range(first, self.last_index + 1)]


class LogGrid(Mapping[str, NodeLog]):
    """The log of each node, by its name. ``print`` draws them."""

    def __init__(self, logs: Iterable[NodeLog]) -> None:
        by_node = {log.node: log for log in logs}
        self._logs = {node: by_node[node] for node in sort_numerically(by_node)}

    def __getitem__(self, node: str) -> NodeLog:
        return self._logs[node]

    def __iter__(self) -> Iterator[str]:
        return iter(self._logs)

    def __len__(self) -> int:
        return len(self._logs)

    def __repr__(self) -> str:
        return format_grid(self)

    @property
    def divergence(self) -> int | None:
        """The first index at which two logs are known to have different terms, or None."""
        for index in sorted({first for log in self.values() for first, _ in log.spans}):
            if len({log.term_at(index) for log in self.values()} - {None}) > 1:
                return index
        return None


def describe_grid(grid: LogGrid) -> dict[str, Any]:
    """Return a grid for JSON. ``spans`` has the ``first`` and ``last`` index of each known term in a log."""
    nodes = {}
    for node, log in grid.items():
        last_indexes = map_last_indexes(log.spans)
        spans = [
            {"first": first, "last": min(last_indexes[term], log.last_index), "term": term}
            for first, term in log.spans
            if term and first <= log.last_index
        ]
        nodes[node] = log._asdict() | {"spans": spans}
    return {"divergence": grid.divergence, "nodes": nodes}


def choose_indexes(grid: LogGrid, count: int) -> list[int]:
    """Return the indexes nearest to the divergence and to the ends of the logs. ``web/logs.js`` chooses the same."""
    end = max((log.possible_index for log in grid.values()), default=0)
    begin = min((log.spans[0][0] for log in grid.values() if log.spans), default=1)
    ends = sorted({log.last_index for log in grid.values()}, reverse=True)
    anchors = [anchor for anchor in (end, grid.divergence, *ends) if anchor]
    near = (anchor + side * distance for distance in range(count) for anchor in anchors for side in (-1, 1))
    shown = (index for index in near if index in anchors or begin <= index <= end)
    return sorted(itertools.islice(dict.fromkeys(shown), count))


def format_grid(grid: LogGrid, width: int = 80) -> str:
    """Return a row for each node, with as many indexes as fit into the width, and a legend."""
    for count in range(MAX_COLUMNS, 0, -1):
        rows = _build_rows(grid, choose_indexes(grid, count))
        lines = _align(rows)
        if max(map(len, lines)) <= width:
            break

    if divergence := grid.divergence:
        lines.append(f"The logs diverge at index {divergence}.")
    signs = {cell for row in rows[1:] for cell in row[2:]}
    lines += [f"{sign} {meaning}" for sign, meaning in LEGEND.items() if sign in signs]
    return "\n".join(lines)


def _build_rows(grid: LogGrid, indexes: list[int]) -> list[list[str]]:
    columns: list[int | None] = []  # None stands for the indexes between two that are shown
    for index in indexes:
        columns += [index] if not columns or columns[-1] == index - 1 else [None, index]

    numbers = {"term": "term", "commit": "commit", "snapshot": "snapshot", "last": "last_index"}
    if not any(log.snapshot for log in grid.values()):
        del numbers["snapshot"]
    rows = [["node", "role", *numbers, "│", *(str(index or _GAP) for index in columns), ""]]
    for log in grid.values():
        state = [neutral(log.node), log.role, *(str(getattr(log, name) or "") for name in numbers.values())]
        cells = [_format_cell(log, index) if index else "" for index in columns]
        rows.append([*state, "│", *cells, "+" if log.is_open else ""])
    return rows


def _format_cell(log: NodeLog, index: int) -> str:
    if index > log.possible_index:
        return ""
    return "s" if index <= log.snapshot else str(log.term_at(index) or "?")


def _align(rows: list[list[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for node, role, *cells in rows:
        names = f"{node:<{widths[0]}} {role:<{widths[1]}}"
        lines.append(" ".join([names, *map(str.rjust, cells, widths[2:])]).rstrip())
    return lines
