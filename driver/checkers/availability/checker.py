"""Measures the availability during each fault, and derives a CAP label and a sentence.

Availability is meant in the sense of Gilbert and Lynch (2002): every request to a node that has not itself failed gets
a response. A response is an operation that succeeded, or a failure that returns what the client found (a cas that saw
another value). The text of an error decides nothing, because every system has its own. For CAP (Brewer, 2000), only
nodes count that were cut off from others, not those that were killed or paused themselves.
"""

from __future__ import annotations

import enum
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from itertools import pairwise
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from raftmon.driver.checkers.base import Result, Valid, combine
from raftmon.driver.histories.functions import READS, WRITES
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import NEVER, Operation
from raftmon.driver.histories.outages import SESSIONS, longest_silence_ms
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.setup.util.events import NodeStarted
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.run_log import RunLog


@dataclass(frozen=True, slots=True)
class NodeAvailability:
    """The availability of one node in one period. Shares are None if there were no requests.

    ``answered`` counts the responses that came before the end of the period. A request belongs to the period of its
    call, or to the fault that interrupted it, so that it failed. ``longest_gap_ms`` is the longest time between two
    responses, or between a response and the edge of the period. ``first_failure_ms`` is the time from the fault's start
    to the call of the first operation without a response, ``first_success_ms`` from the heal to the first response.
    ``undecided`` counts failures that may have been responses (``answered``). No other count includes them.
    ``longest_wait_ms`` is the longest time for which one request was open during the fault.
    """

    node: str
    window: str
    operations: int
    answered: int
    share: float | None
    reads: float | None
    updates: float | None
    longest_gap_ms: float | None
    first_failure_ms: float | None = None
    first_success_ms: float | None = None
    failed_itself: bool = False
    undecided: int = 0
    longest_wait_ms: float | None = None

    @property
    def requests(self) -> int:
        """The number of all requests to the node."""
        return self.operations + self.undecided

    @property
    def was_idle(self) -> bool:
        """Whether the node answered every request promptly, so that its longest gap is a pause of the clients."""
        if self.longest_wait_ms is None or self.answered < self.requests:
            return False
        return self.longest_wait_ms < (self.longest_gap_ms or 0) / 2


def answered(operation: Operation) -> bool | None:
    """Return whether the client got a response: success, or a failure that returns what was found.

    None if that is unknown: an operation with a condition (a cas, a lock, a transaction) failed and returned nothing.
    The system may have refused it because of its data, or because it could not serve.
    """
    if not operation.failed:
        return operation.ok
    if operation.has_seen or any(map((operation.extra or {}).get, ("mismatch", "conflict"))):
        return True
    return False if operation.f in WRITES or only_reads(operation) else None


_REQUEST = np.dtype(
    [("call_ns", "i8"), ("last_ns", "i8"), ("returned", "?"), ("decided", "?"), ("answered", "?"), ("read", "?")]
)
_Requests = NDArray[np.void]
"""Rows of ``_REQUEST``, in order of call. A request is ``decided`` if it is known whether it was ``answered``."""


def measure(
    operations: Iterable[Operation],
    windows: Sequence[FaultRecord],
    answer: Callable[[Operation], bool | None] = answered,
) -> list[NodeAvailability]:
    """Return the availability of each node during each fault, and outside of all faults (``window`` is "").

    ``answer`` decides whether an operation got a response. Watches do not count, because they succeed without one.
    """
    by_node = _tabulate_requests(operations, answer)
    start_ns = min((int(requests["call_ns"][0]) for requests in by_node.values()), default=NEVER)
    end_ns = max((int(requests["last_ns"].max()) for requests in by_node.values()), default=0)
    calm_spans = _calm_spans(start_ns, end_ns, windows)

    result: list[NodeAvailability] = []
    for node in sort_numerically(by_node):
        service = _NodeService(node, by_node[node], end_ns)
        during_faults = [service.measure_during(window) for window in windows]
        result += [service.measure_rest(calm_spans), *during_faults]
    return result


def _tabulate_requests(
    operations: Iterable[Operation], answer: Callable[[Operation], bool | None]
) -> dict[str, _Requests]:
    """Return the requests to each node. The operations are not kept, because a long run has millions."""
    numbers: dict[str, int] = {}

    def make_row(operation: Operation) -> tuple[int, tuple[object, ...]]:
        node = str((operation.extra or {}).get("asked") or operation.node or "?")
        is_answered = answer(operation)
        times = (operation.call_ns, operation.last_ns, operation.return_ns is not None)
        request = (*times, is_answered is not None, bool(is_answered), only_reads(operation))
        return numbers.setdefault(node, len(numbers)), request

    rows = (make_row(operation) for operation in operations if operation.f not in SESSIONS)
    table = np.fromiter(rows, np.dtype([("node", "i4"), ("request", _REQUEST)]))
    table = table[np.argsort(table["request"]["call_ns"], kind="stable")]
    return {node: table["request"][table["node"] == number] for node, number in numbers.items()}


class _NodeService:
    """Measures one node. A period takes time only for its own requests. An unhealed fault lasts until ``end_ns``."""

    def __init__(self, node: str, requests: _Requests, end_ns: int) -> None:
        self._node = node
        self._requests = requests
        self._end_ns = end_ns
        self._calls_ns = np.ascontiguousarray(requests["call_ns"])
        self._all_ended_ns = np.maximum.accumulate(requests["last_ns"])  # of each request and those before it
        self._answers_ns = np.sort(requests["last_ns"][requests["answered"] & requests["returned"]])
        self._is_calm = np.ones(len(requests), np.bool_)

    def measure_during(self, window: FaultRecord) -> NodeAvailability:
        """Return the availability during one fault."""
        start_ns = window.start_ns
        stop_ns = self._end_ns if window.stop_ns is None else window.stop_ns
        heal_ns = NEVER if window.stop_ns is None else window.stop_ns
        rows = slice(self._all_ended_ns.searchsorted(start_ns), self._calls_ns.searchsorted(heal_ns))
        near = self._requests[rows]
        waits_ns = np.minimum(near["last_ns"], stop_ns) - np.maximum(near["call_ns"], start_ns)

        # A request counts if it was called during the fault, or was under way when the fault began and then failed.
        was_interrupted = near["decided"] & ~near["answered"] & (near["last_ns"] > start_ns)
        is_affected = (near["call_ns"] >= start_ns) | was_interrupted
        self._is_calm[rows] &= ~is_affected
        inside = near[is_affected]
        inside["answered"] &= inside["last_ns"] < heal_ns

        failures_ns = inside["call_ns"][inside["decided"] & ~inside["answered"]]
        later_answers_ns = self._answers_ns[self._answers_ns.searchsorted(heal_ns) :]
        return _summarize(
            self._node,
            window.name,
            inside,
            longest_gap_ms=self._find_longest_gap_ms(start_ns, stop_ns),
            first_failure_ms=max(0, int(failures_ns[0]) - start_ns) / 1e6 if len(failures_ns) else None,
            first_success_ms=(int(later_answers_ns[0]) - stop_ns) / 1e6 if len(later_answers_ns) else None,
            longest_wait_ms=int(waits_ns.max(initial=0)) / 1e6,
            failed_itself=self._node in window.nodes and not window.links,
        )

    def measure_rest(self, spans: Iterable[tuple[int, int]]) -> NodeAvailability:
        """Return the availability in the ``spans`` without faults. Call it after all faults were measured."""
        gap_ms = max((self._find_longest_gap_ms(*span) for span in spans), default=None)
        return _summarize(self._node, "", self._requests[self._is_calm], longest_gap_ms=gap_ms)

    def _find_longest_gap_ms(self, start_ns: int, stop_ns: int) -> float:
        first, last = self._answers_ns.searchsorted([start_ns, stop_ns])
        return longest_silence_ms(self._answers_ns[first:last], start_ns, stop_ns)


def _inside(time_ns: int, window: FaultRecord) -> bool:
    return window.start_ns <= time_ns and (window.stop_ns is None or time_ns < window.stop_ns)


def _calm_spans(start_ns: int, end_ns: int, windows: Sequence[FaultRecord]) -> list[tuple[int, int]]:
    """Return the periods between ``start_ns`` and ``end_ns`` in which no fault was active."""
    spans = []
    for window in sorted(windows, key=lambda window: window.start_ns):
        spans.append((start_ns, min(window.start_ns, end_ns)))
        start_ns = max(start_ns, end_ns if window.stop_ns is None else window.stop_ns)
    return [(begin, end) for begin, end in (*spans, (start_ns, end_ns)) if begin < end]


def _summarize(node: str, window: str, requests: _Requests, **timings: Any) -> NodeAvailability:
    """Count how many of a node's requests were answered."""
    decided = requests[requests["decided"]]
    is_answered = decided["answered"]

    def share(flags: NDArray[np.bool_]) -> float | None:
        return int(flags.sum()) / len(flags) if len(flags) else None

    return NodeAvailability(
        node=node,
        window=window,
        operations=len(decided),
        answered=int(is_answered.sum()),
        share=share(is_answered),
        reads=share(is_answered[decided["read"]]),
        updates=share(is_answered[~decided["read"]]),
        undecided=len(requests) - len(decided),
        **timings,
    )


def only_reads(operation: Operation) -> bool:
    """Whether the operation is a read, or a transaction of reads."""
    value = operation.value
    if operation.f in READS:
        return True
    if operation.f != "txn" or not isinstance(value, (list, tuple)):
        return False
    return all(isinstance(micro, (list, tuple)) and micro[:1] in (["r"], ("r",)) for micro in value)


DISTURBED = "(disturbed: clients waited for raftmon too)"
"""Ends messages on availability, outages and latencies if raftmon disturbed the times."""

SERVED_SHARE = 0.8  # of what the node answered without faults
_MIN_FOR_PERCENTAGE = 20
SILENT_SHARE = 0.5  # of the window; clients that wait send few requests, so the length of a gap counts


class Label(enum.StrEnum):
    """The verdict in a few words. INCONSISTENT, BOTH, UNHURT and OUTAGE apply if no partition forced a choice (CAP)."""

    CP = "consistent and unavailable where cut"
    AP = "available and inconsistent"
    NEITHER = "neither"
    INCONSISTENT = "inconsistent without a partition"
    BOTH = "both only without faults"
    UNHURT = "consistent and available: no cut was felt"
    OUTAGE = "consistent, with an outage of the whole cluster"
    UNKNOWN = "unknown"


_SENTENCES = {
    Label.CP: "Consistent, partially unavailable (CP).",
    Label.AP: "Available and inconsistent (AP): every node answered reads or updates during the partition.",
    Label.NEITHER: "Neither consistent nor available during a partition.",
    Label.INCONSISTENT: "Inconsistent, though no node was cut off from the others.",
    Label.BOTH: "Consistent and available, but no fault was injected.",
    Label.UNHURT: "Consistent and available: the clients felt no cut.",
    Label.OUTAGE: "Consistent, with an outage of the whole cluster.",
    Label.UNKNOWN: "Whether it was consistent is unknown.",
}
"""The incidents say for how long clients waited, and why."""
_NEITHER_WITHOUT_FAULTS = "Not both consistent and available, though no fault was injected."


def find_unserved(
    served: Sequence[NodeAvailability], windows: Sequence[FaultRecord], by_best_kind: bool
) -> list[NodeAvailability]:
    """Return the periods in which a running node served too little while links were cut.

    It then answered a much smaller share of requests than without faults, or was silent for much of the period. With
    ``by_best_kind``, its share of either reads or updates suffices.
    """
    cut_lengths_ns = {
        window.name: None if window.stop_ns is None else window.stop_ns - window.start_ns
        for window in windows
        if window.links
    }
    without_faults = {period.node: period for period in served if not period.window}

    unserved = []
    for period in served:
        if period.window not in cut_lengths_ns or period.failed_itself or not period.requests:
            continue
        relative_shares = []
        for kind in ("reads", "updates") if by_best_kind else ("share",):
            share = getattr(period, kind)
            usual = getattr(without_faults.get(period.node), kind, None)
            if share is not None:
                relative_shares.append(share / usual if usual else share)

        # A single request may have been under way at the heal.
        several_unanswered = period.operations - period.answered > 1
        length_ns = cut_lengths_ns[period.window]
        silent = length_ns is not None and (period.longest_gap_ms or 0) * 1e6 >= SILENT_SHARE * length_ns
        if (several_unanswered and max(relative_shares, default=1.0) < SERVED_SHARE) or (
            silent and not period.was_idle
        ):
            unserved.append(period)
    return unserved


def _describe_share(period: NodeAvailability) -> str:
    if not period.operations:
        return f"refused all of its {period.undecided:,} requests"
    percent = 100 * (period.share or 0)
    rounded = math.ceil(percent) if percent < 50 else math.floor(percent)  # 0% and 100% mean none and all
    shown = "" if period.operations < _MIN_FOR_PERCENTAGE else f" ({rounded}%)"  # a share of a few says nothing
    return f"answered {period.answered:,} of {period.operations:,} requests{shown}"


def _describe_anomaly(windows: Sequence[FaultRecord], consistency: Sequence[Result]) -> str:
    """Return which anomaly was found, on which nodes, and in which window."""
    result = next(result for result in consistency if result.valid is Valid.NO)
    text = f"{result.checker}: {', '.join(result.details.get('anomalies', {})) or 'not linearizable'}"
    counterexample = result.counterexample
    if counterexample is None:
        return f"{text}."

    nodes = sort_numerically({operation.node for operation in counterexample.operations if operation.node})
    if nodes:
        text += f", seen at {', '.join(nodes)}"
    if counterexample.at_ns is not None and windows:
        text += f", {_relate_to_faults(counterexample.at_ns, windows)}"
    return f"{text}."


def _relate_to_faults(time_ns: int, windows: Sequence[FaultRecord]) -> str:
    """Describe a time by the faults that were active then, or else by the last one that had healed."""
    active = " and ".join(window.name for window in windows if _inside(time_ns, window))
    if active:
        return f"during {active}"

    healed = [(window.stop_ns, window.name) for window in windows if (window.stop_ns or NEVER) <= time_ns]
    if not healed:
        return "outside of every fault"
    _, last_healed = max(healed)
    return f"after {last_healed} had healed"


@dataclass(slots=True)
class Availability:
    """Measures the availability of each node in each period, as ``NodeAvailability``.

    ``windows`` are the faults, and ``consistency`` the results of the other checkers, which decide whether the run is
    valid. ``details`` has ``label``, ``sentence``, ``how``, ``served`` (one entry per node and period, and one per node
    outside of all periods), ``windows`` and ``disturbed``.

    ``outage_ms`` is the longest time during which no client was served, or None if no client sent requests.
    With ``outage_at_least`` it is a lower bound, because an outage had not ended when the clients stopped.
    ``disturbed`` has the reasons why the monitor contributed to the times. The message names them. ``rules`` names the
    user's rules that acted, because a run with them is not one without faults. ``quorum_lost_ms`` is the time without
    a running quorum, and ``waits_ms`` each client host's longest wait for a connection. ``details`` has both.
    """

    windows: Sequence[FaultRecord] = ()
    consistency: Sequence[Result] = ()
    answered: Callable[[Operation], bool | None] = answered
    outage_ms: float | None = None
    disturbed: Sequence[str] = ()
    rules: Sequence[str] = ()
    outage_at_least: bool = False
    quorum_lost_ms: float = 0.0
    waits_ms: Mapping[str, float] = field(default_factory=dict)
    name: str = field(default="availability", init=False)

    def check(self, history: History) -> Result:
        """Return the measurements with a CAP label. The second fault of one name is called ``name #2``, and so on."""
        windows: list[FaultRecord] = []
        seen: Counter[str] = Counter()
        for window in self.windows:
            seen[window.name] += 1
            number = seen[window.name]
            windows.append(window if number == 1 else msgspec.structs.replace(window, name=f"{window.name} #{number}"))

        served = measure(map(history.columns.operation, range(len(history))), windows, self.answered)
        label = self._choose_label(served, windows)
        evidence = [_describe_anomaly(windows, self.consistency)] if combine(self.consistency) is Valid.NO else []
        for period in find_unserved(served, windows, by_best_kind=False):
            evidence.append(f"During {period.window}, {period.node} {_describe_share(period)}.")
        summary = _NEITHER_WITHOUT_FAULTS if label is Label.NEITHER and not windows else _SENTENCES[label]
        details = {
            "label": label.value,
            "sentence": summary,
            "how": " ".join(evidence),
            "served": [asdict(period) for period in served],
            "windows": [
                {
                    "name": window.name,
                    "start_ns": window.start_ns,
                    "stop_ns": window.stop_ns,
                    "nodes": list(window.nodes),
                    "links": list(map(str, window.links)),
                }
                for window in windows
            ],
            "disturbed": list(self.disturbed),
            "quorum_lost_ms": self.quorum_lost_ms,
            "waits_ms": dict(self.waits_ms),
        }

        sentence = " ".join([summary, *evidence])
        if self.disturbed:
            sentence += f" {DISTURBED}"
        return Result(Valid.YES if served else Valid.UNKNOWN, self.name, sentence, details)

    def _choose_label(self, served: Sequence[NodeAvailability], windows: Sequence[FaultRecord]) -> Label:
        consistent = combine(self.consistency)
        if not served or consistent is Valid.UNKNOWN:
            return Label.UNKNOWN
        if consistent is Valid.NO:  # a node that serves only its reads can give inconsistent responses
            if not windows or find_unserved(served, windows, by_best_kind=True):
                return Label.NEITHER
            return Label.AP if any(window.links for window in windows) else Label.INCONSISTENT

        if find_unserved(served, windows, by_best_kind=False):
            return Label.CP
        if not self.outage_ms and (self.quorum_lost_ms or self.waits_ms):
            return Label.OUTAGE if self.quorum_lost_ms else Label.CP
        if not windows and any(has_answered_too_few(each.answered, each.operations) for each in served):
            return Label.NEITHER
        if self.outage_ms:
            return Label.OUTAGE
        return Label.UNHURT if windows or self.rules else Label.BOTH


def has_answered_too_few(answers: int, operations: int) -> bool:
    """Whether a node left many requests unanswered. A single one may have been under way when the run ended."""
    return operations - answers > 1 and answers < SERVED_SHARE * operations


def measure_quorum_loss_ms(
    log: RunLog, nodes: Collection[str], began_ns: int, ended_ns: int, *, needs_majority: bool = True
) -> float:
    """Return for how long too many of the ``nodes`` were down or paused between two times.

    A history does not show that time if the clients were idle meanwhile.
    One running node is enough without ``needs_majority``, and after a change of members, whose majority is unknown.
    """
    all_nodes = {*nodes, *(start.node for start in log.select(NodeStarted))}
    halts = [halt for halt in log.halts if halt.node in all_nodes]
    changed_ns = min((fault.start_ns for fault in log.faults if fault.started.changes_members), default=ended_ns)
    edges_ns = {began_ns, ended_ns, changed_ns}
    for halt in halts:
        edges_ns |= {halt.start_ns, halt.stop_ns or ended_ns}

    lost_ns = 0
    for start_ns, stop_ns in pairwise(sorted(edge for edge in edges_ns if began_ns <= edge <= ended_ns)):
        halted = {halt.node for halt in halts if halt.contains(start_ns)}
        if needs_majority and start_ns < changed_ns:
            has_quorum = len(set(nodes) - halted) > len(nodes) // 2
        else:
            has_quorum = halted != all_nodes
        if halted and not has_quorum:
            lost_ns += stop_ns - start_ns
    return lost_ns / 1e6
