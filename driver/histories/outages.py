"""Finds periods in which no client was served.

A success is an answer, and so is a refused compare-and-set. But a node without a leader may still refuse from its own
copy, so such an answer ends no outage if that node fails its next request.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.history import NEVER, OUTCOME_FAIL, OUTCOME_OK, Columns, History, Integers
from raftmon.driver.histories.outage import Outage
from raftmon.setup.util.numeric_order import sort_numerically

OUTAGE_MS = 500.0
"""The shortest time without an answer that counts as an outage."""
_PROMPT_SHARE = 0.9  # of the timeout. A later error may only report that
_ERROR_LENGTH = 200
_NEXT_REQUEST_NS = 2_000_000_000  # a failure that comes later after a refusal is another outage
_ROUNDING_NS = 100_000  # of the times of an outage
SESSIONS = ("watch", "observe")
"""Functions that end by the client's clock, and succeed even if the server sends nothing."""
LOCAL_READS = ("read-local",)
"""Functions that a node answers without a quorum. They say nothing about the cluster."""


def find_lost_races(columns: Columns) -> NDArray[np.bool_]:
    """Return for each operation whether it failed because it found another value, as a compare-and-set may."""
    saw_value = np.zeros(len(columns), np.bool_)
    for row, fields in columns.rare.items():
        extra = fields.get("extra") or {}
        saw_value[row] = bool(fields.get("has_seen") or extra.get("mismatch") or extra.get("conflict"))
    lost_races: NDArray[np.bool_] = saw_value & (columns.outcome == OUTCOME_FAIL) & ~columns.are_of(SESSIONS)
    return lost_races


def find_answered(columns: Columns) -> NDArray[np.bool_]:
    """Return for each operation whether the system answered it."""
    has_result = (columns.outcome == OUTCOME_OK) | find_lost_races(columns)
    answered: NDArray[np.bool_] = has_result & (columns.return_ns != NEVER) & ~columns.are_of(SESSIONS)
    return answered


def find_served(columns: Columns, local_reads: Sequence[str] = LOCAL_READS) -> NDArray[np.bool_]:
    """Return for each operation whether its answer shows that its node served clients.

    A node may refuse a cas from its own store, so its next request decides, unless that is one of the ``local_reads``.
    """
    is_served = find_answered(columns)
    is_prompt = is_served & (columns.return_ns < columns.call_ns + round(OUTAGE_MS * 1e6))
    is_refusal = is_prompt & (columns.outcome != OUTCOME_OK)
    if not is_refusal.any():
        return is_served

    asked = _number_asked_nodes(columns)
    is_other = ~is_refusal & ~columns.are_of((*SESSIONS, *local_reads))
    for node in np.unique(asked[is_refusal]):
        others = np.flatnonzero(is_other & (asked == node))
        others = others[np.argsort(columns.call_ns[others])]
        refusals = np.flatnonzero(is_refusal & (asked == node))
        following = columns.call_ns[others].searchsorted(columns.call_ns[refusals])
        has_next = following < len(others)
        refusals = refusals[has_next]
        next_rows = others[following[has_next]]
        is_soon = columns.call_ns[next_rows] - columns.return_ns[refusals] < _NEXT_REQUEST_NS
        is_served[refusals[is_soon & ~is_prompt[next_rows]]] = False
    return is_served


def _number_asked_nodes(columns: Columns) -> Integers:
    """Return for each operation the node that its client asked first, as that node's first index in ``places``."""
    nodes = [node for node, _ in columns.places]
    asked: Integers = np.array([nodes.index(node) for node in nodes], np.int64)[columns.place]
    for row, fields in columns.rare.items():
        if (node := (fields.get("extra") or {}).get("asked")) and node in nodes:
            asked[row] = nodes.index(node)
    return asked


def answer_times(history: History) -> Integers:
    """Return when each answer came that ends an outage (CLOCK_MONOTONIC), unordered."""
    columns = history.columns
    returns_ns: Integers = columns.return_ns[find_served(columns) & ~columns.are_of(LOCAL_READS)]
    return returns_ns


def silences(answers_ns: Iterable[int] | Integers, start_ns: int, stop_ns: int) -> tuple[Integers, NDArray[np.float64]]:
    """Return the beginning of each period without a response, and its length in ms. ``answers_ns`` need no order."""
    times = np.asarray(answers_ns if isinstance(answers_ns, np.ndarray) else list(answers_ns), np.int64)
    inside = np.sort(times[(times >= start_ns) & (times <= stop_ns)])
    edges = np.concatenate(([start_ns], inside, [stop_ns])).astype(np.int64)
    return edges[:-1], np.diff(edges) / 1e6


def longest_silence_ms(answers_ns: Iterable[int] | Integers, start_ns: int, stop_ns: int) -> float:
    """Return the length of the longest period without a response, in ms."""
    return float(silences(answers_ns, start_ns, stop_ns)[1].max())


def is_cut_off(answers_ns: Iterable[int] | Integers, start_ns: int, stop_ns: int) -> bool:
    """Whether a period has no response at all, or ends during an outage."""
    _, lengths_ms = silences(answers_ns, start_ns, stop_ns)
    return len(lengths_ms) == 1 or bool(lengths_ms[-1] >= OUTAGE_MS)


def qualify(length: str, *, at_least: bool | None) -> str:
    """Return a formatted length of an outage, as a lower bound if the end of the clients' work cut the outage off."""
    return f"at least {length}" if at_least else length


class CallGap(NamedTuple):
    """A time without a call. Until ``idle_ns``, earlier calls were still open."""

    start_ns: int
    idle_ns: int
    stop_ns: int


class Requests(NamedTuple):
    """The requests to one ``node`` or to all, in the order of their calls, until the clients stopped at ``end_ns``."""

    node: str | None
    end_ns: int
    call_ns: Integers
    until_ns: Integers  # the response, or else the client's timeout
    is_answered: NDArray[np.bool_]
    is_served: NDArray[np.bool_]  # see ``find_served``
    is_failed_cas: NDArray[np.bool_]
    asked: Integers  # a number for each node, or -1 for all
    rows: Integers  # in ``columns``, or -1 for the wait of a program
    columns: Columns
    timeout_ns: int

    def find_node(self, position: int) -> str | None:
        """Return the node that a request went to."""
        return None if self.asked[position] < 0 else self.columns.places[self.asked[position]][0]

    def find_end_ns(self, position: int) -> int:
        """Return when a request ended. One with an unknown outcome may have ended before its timeout."""
        if self.columns.ended_ns is None or self.rows[position] < 0:
            return int(self.until_ns[position])
        return int(min(self.until_ns[position], self.columns.ended_ns[self.rows[position]]))

    def find_error(self, position: int) -> str:
        """Return the error with which a request ended before its timeout, in one line, or nothing."""
        is_prompt = self.find_end_ns(position) - int(self.call_ns[position]) < _PROMPT_SHARE * self.timeout_ns
        error = self.columns.rare.get(int(self.rows[position]), {}).get("error")
        if not error or not is_prompt or self.is_answered[position]:
            return ""
        return " ".join(str(error).split())[:_ERROR_LENGTH]

    def find_answering_node(self, time_ns: int) -> str | None:
        """Return the node whose answer ended an outage at this time."""
        rows = self.select_calls(time_ns - 2 * self.timeout_ns, time_ns)
        ending = rows[self.is_answered[rows] & (np.abs(self.until_ns[rows] - time_ns) <= _ROUNDING_NS)]
        return self.find_node(ending[0]) if len(ending) else None

    def select_calls(self, start_ns: int, stop_ns: int) -> Integers:
        """Return the positions of the requests that began in an outage."""
        return self._select(start_ns - _ROUNDING_NS, stop_ns)

    def list_hosts(self, start_ns: int, stop_ns: int) -> set[str | None]:
        """Return the client hosts with a request that was open in an outage. None stands for an unknown host."""
        rows = self.rows[(self.call_ns < stop_ns) & (self.until_ns >= start_ns - _ROUNDING_NS)]
        places = np.unique(self.columns.place[rows[rows >= 0]]).tolist()
        hosts: set[str | None] = {self.columns.places[place][1] for place in places}
        return hosts | {None} if (rows < 0).any() else hosts

    def find_outages(self, zero_ns: int, least_ms: float, known_nodes: int = 0) -> Iterator[Outage]:
        """Yield the outages. A call that was open at the last answer says nothing about the time after it.

        Clients that fail over have ``known_nodes``, of which they may never have needed some.
        """
        answers = np.flatnonzero(self.is_served & (self.until_ns >= zero_ns) & (self.until_ns <= self.end_ns))
        answers = answers[np.argsort(self.until_ns[answers])]
        edges_ns = np.concatenate(([zero_ns], self.until_ns[answers], [self.end_ns]))
        node_count = max(len(np.unique(self.asked)), 0 if self.node else known_nodes)
        for position in np.flatnonzero(np.diff(edges_ns) >= least_ms * 1e6).tolist():
            since_ns, stop_ns = edges_ns[position : position + 2].tolist()
            rows = self._select(since_ns, stop_ns)
            rows = rows[~self.is_answered[rows] | (self.until_ns[rows] - self.call_ns[rows] >= least_ms * 1e6)]
            if not len(rows):
                continue

            # If requests are rare, the other nodes may only not have been asked while one failed.
            is_open = (self.call_ns < since_ns) & (self.until_ns >= since_ns + least_ms * 1e6)
            failing = {*self.asked[rows].tolist(), *self.asked[is_open].tolist()}
            next_to_answer = self.asked[answers[min(position, len(answers) - 1)]] if len(answers) else -1
            if 2 * len(failing) < node_count and failing.isdisjoint((next_to_answer, -1)):
                continue
            at_least = position == len(answers)
            start_ns = int(self.call_ns[rows[0]])
            if at_least and stop_ns - self.until_ns[rows].max() >= least_ms * 1e6:
                stop_ns = int(self.until_ns[rows].max())
            if stop_ns - start_ns >= least_ms * 1e6:
                yield Outage(
                    self.node, round((start_ns - zero_ns) / 1e9, 4), round((stop_ns - zero_ns) / 1e9, 4), at_least
                )

    def has_only_refusals(self, start_ns: int, stop_ns: int) -> bool:
        """Whether only compare-and-sets failed in an outage. Not every client says which of them were conflicts."""
        rows = self.select_calls(start_ns, stop_ns)
        is_prompt = self.until_ns[rows] - self.call_ns[rows] < OUTAGE_MS * 1e6
        return bool(
            np.all(is_prompt & (self.is_failed_cas[rows] | self.is_answered[rows])) and self.is_failed_cas[rows].any()
        )

    def has_only_errors(self, start_ns: int, stop_ns: int) -> bool:
        """Whether no request of an outage timed out."""
        return all(self.is_answered[each] or self.find_error(each) for each in self.select_calls(start_ns, stop_ns))

    def find_last_pause(self, start_ns: int, stop_ns: int) -> CallGap | None:
        """Return the time from an outage's last call in vain to the call that ended it, if that was answered soon."""
        rows = self._select(start_ns - _ROUNDING_NS, stop_ns + _ROUNDING_NS)
        ending = rows[self.is_answered[rows] & (np.abs(self.until_ns[rows] - stop_ns) <= _ROUNDING_NS)]
        asked_ns = int(self.call_ns[ending].max()) if len(ending) else stop_ns
        if len(ending):  # its clients may have been waiting since before the outage
            rows = np.flatnonzero((self.asked == self.asked[ending[-1]]) & (self.until_ns >= start_ns - _ROUNDING_NS))
        rows = rows[(self.call_ns[rows] < asked_ns) & ~self.is_answered[rows]]
        if not len(rows) or stop_ns - asked_ns >= OUTAGE_MS * 1e6:
            return None
        return CallGap(int(self.call_ns[rows].max()), min(max(map(self.find_end_ns, rows)), asked_ns), asked_ns)

    def _select(self, since_ns: int, until_ns: int) -> Integers:
        first, stop = self.call_ns.searchsorted([since_ns, until_ns])
        return np.arange(first, stop, dtype=np.int64)


def read_requests(
    history: History,
    timeout_ns: int,
    end_ns: int | None,
    waits: Sequence[tuple[int, int, bool]] = (),
    local_reads: Sequence[str] = LOCAL_READS,
) -> Iterator[Requests]:
    """Yield the requests to the cluster, and then those to each node that a client asked first.

    Without ``end_ns``, they end with the last event. ``waits`` has the times in which programs could connect to no
    node, each with whether that lasted to the end. The requests to the cluster lack the ``local_reads``.
    """
    columns = history.columns
    nodes = [node for node, _ in columns.places]
    asked = _number_asked_nodes(columns)

    has_returned = columns.return_ns != NEVER
    until_ns = np.where(has_returned, columns.return_ns, columns.call_ns + timeout_ns)
    is_failed_cas = columns.are_of(["cas"]) & (columns.outcome == OUTCOME_FAIL)
    outcomes = find_answered(columns), find_served(columns, local_reads), is_failed_cas
    table = np.column_stack((columns.call_ns, until_ns, *outcomes, np.arange(len(asked)), asked))
    table = table[~columns.are_of(SESSIONS)]
    for start_ns, stop_ns, at_least in waits:  # another host may have got a last answer after this one began to wait
        answers_ns = answer_times(history)
        since_ns = answers_ns[answers_ns < stop_ns].max(initial=start_ns)
        is_prolonged = np.any((table[:, 0] < stop_ns + OUTAGE_MS * 1e6) & (table[:, 1] > stop_ns))  # by a request
        has_ended = not (at_least or is_prolonged)
        table = np.vstack((table, [since_ns, stop_ns, has_ended, has_ended, False, -1, -1]))
    table = table[np.argsort(table[:, 0], kind="stable")]
    if end_ns is None:
        end_ns = int(np.where(has_returned, columns.return_ns, columns.call_ns).max(initial=0))
    end_ns = min(end_ns, int(table[:, 1].max(initial=0)))

    local_rows = np.flatnonzero(columns.are_of(local_reads))
    for node in (None, *sort_numerically(set(filter(None, nodes)))):
        own = table[table[:, -1] == nodes.index(node) if node else ~np.isin(table[:, -2], local_rows)]
        call_ns, until_ns, answered, served, failed_cas, rows, asked = own.T
        flags = answered > 0, served > 0, failed_cas > 0
        yield Requests(node, end_ns, call_ns.copy(), until_ns, *flags, asked, rows, columns, timeout_ns)
