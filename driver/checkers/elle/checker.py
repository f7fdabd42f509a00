"""Checks transactions on lists and on registers, and reports which isolation levels they rule out.

The levels are those of Adya (1999), of Cerone, Bernardi and Gotsman (2015) for snapshot isolation, and of Elle's own
table. Predicates are not checked, so repeatable-read is PL-2.99 over items. ``strong-session-`` levels also forbid
cycles through process order, ``strong-`` and ``strict-`` levels also through real time.
"""

from __future__ import annotations

import copy
import dataclasses
import time
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from raftmon.driver.checkers.advice import Advice
from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.checkers.elle.cycles import Cycle, CycleSearch, find_cycles
from raftmon.driver.checkers.elle.graph import DependencyGraph, EdgeKind, Edges, Reason, process_edges, realtime_edges
from raftmon.driver.checkers.elle.list_append import analyse_list_append
from raftmon.driver.checkers.elle.rw_register import analyse_rw_register
from raftmon.driver.checkers.elle.transactions import (
    APPEND,
    READ,
    WRITE,
    Anomalies,
    IsolationAnomaly,
    Transaction,
    TransactionIndex,
    parse_transactions,
    show,
)
from raftmon.driver.checkers.elle.witnesses import is_inference_complete, is_serial
from raftmon.driver.checkers.linearizability.explain import EXPLAIN_S, explain
from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.linearizable import scale_of
from raftmon.driver.checkers.linearizability.model import ILLEGAL
from raftmon.driver.checkers.linearizability.register_models import MultiRegister
from raftmon.driver.checkers.linearizability.search import search
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation
from raftmon.driver.histories.text_timeline import draw_timeline, name_operation
from raftmon.setup.errors import InputError


def name_transaction(transaction: Transaction) -> str:
    """Return a transaction's name in messages: its index in the history, or its process and call time."""
    operation = transaction.operation
    return (
        f"T{operation.index}" if operation.index >= 0 else f"T(process {operation.process} at {operation.call_ns} ns)"
    )


class _Link(NamedTuple):
    """A step of a cycle, between two transactions. ``edge`` is its position in the graph."""

    source: int
    target: int
    kind: EdgeKind
    edge: int


_ORDER_KINDS = (EdgeKind.PROCESS, EdgeKind.REALTIME)
_NO_REASON = (None, None, None)


def _links_of(cycle: Cycle, graph: DependencyGraph) -> list[_Link]:
    """Return the steps of a cycle. Process order and real time are transitive, so successive such steps are joined."""
    links: list[_Link] = []
    for edge in cycle.edges:
        source = int(graph.source[edge])
        kind = EdgeKind(int(graph.kind[edge]))
        if links and kind in _ORDER_KINDS and links[-1].kind == kind:
            source = links.pop().source
        links.append(_Link(source, int(graph.target[edge]), kind, edge))

    # The last and the first step are successive, too.
    if len(links) > 1 and links[0].kind in _ORDER_KINDS and links[-1].kind == links[0].kind:
        last = links.pop()
        links[0] = links[0]._replace(source=last.source)
    return links


def add_cycle(
    cycle: Cycle, graph: DependencyGraph, reasons: Sequence[Reason], live: Sequence[Transaction], anomalies: Anomalies
) -> None:
    """Add the anomaly for a cycle of transactions (``live``), with a sentence for each step."""
    links = _links_of(cycle, graph)
    steps = []
    keys = []
    for link in links:
        reason = _NO_REASON if link.kind in _ORDER_KINDS else reasons[link.edge]
        key, earlier_value, later_value = reason
        steps.append(_describe_step(live[link.source], live[link.target], link.kind, key, earlier_value, later_value))
        if reason != _NO_REASON:
            keys.append(key)

    names = [name_transaction(live[link.source]) for link in links]
    anomalies.add(
        cycle.name,
        f"{cycle.name}: {' before '.join([*names, names[0]])}. " + "; ".join(steps),
        vertices=tuple(link.source for link in links),
        key=keys[0] if keys else None,
        steps=tuple(steps),
        edges=tuple((link.source, link.target, link.kind.name.lower()) for link in links),
    )


def _describe_step(source: Transaction, target: Transaction, kind: EdgeKind, key: Any, earlier: Any, later: Any) -> str:
    """Explain why ``source`` precedes ``target``. ``earlier`` and ``later`` are the values of ``key`` involved."""
    a = name_transaction(source)
    b = name_transaction(target)
    if kind is EdgeKind.WW:
        return f"{b} wrote {show(later)} to {show(key)} after {a}'s {show(earlier)}"
    if kind is EdgeKind.WR:
        return f"{b} read {show(key)} as {_read_of(target, key)}, with {a}'s {show(earlier)}"
    if kind is EdgeKind.RW:
        return f"{a} read {show(key)} as {_read_of(source, key)}, without {b}'s {show(later)}"
    if kind is EdgeKind.PROCESS:
        return f"process {source.operation.process} ran {a} before {b}"
    gap_ns = target.operation.call_ns - (source.operation.return_ns or source.operation.call_ns)
    return f"{a} had returned {gap_ns / 1e6:.3f} ms before {b} was called"


def _read_of(transaction: Transaction, key: Any) -> str:
    return next((show(value) for f, name, value in transaction.micro if f == READ and name == key), "?")


_BASIC = {"G0", "duplicate-elements", "garbage-read", "cyclic-versions", "lost-append"}
_COMMITTED = _BASIC | {"G1a", "G1b", "G1c", "dirty-update", "incompatible-order", "future-read"}
_VIEW = _COMMITTED | {"G-single", "lost-update"}
_REPEATABLE = _VIEW | {"G-nonadjacent", "G2-item"}
_SNAPSHOT = _VIEW | {"G-nonadjacent", "internal"}  # Cerone's INT; Adya's levels do not require it
_SERIALIZABLE = _SNAPSHOT | _REPEATABLE
_CYCLES = {"G0", "G1c", "G-single", "G-nonadjacent", "G2-item"}


def _with_ordered_cycles(anomalies: set[str], *orders: str) -> set[str]:
    return anomalies | {f"{name}-{order}" for name in anomalies & _CYCLES for order in orders}


_SESSION = "strong-session-snapshot-isolation"
_STRONG = "strong-snapshot-isolation"
# level -> (anomalies that it forbids, next weaker levels)
LEVELS: dict[str, tuple[set[str], tuple[str, ...]]] = {
    "read-uncommitted": (_BASIC, ()),
    "read-committed": (_COMMITTED, ("read-uncommitted",)),
    "read-atomic": (_COMMITTED | {"internal"}, ("read-committed",)),
    "consistent-view": (_VIEW, ("read-committed",)),
    "repeatable-read": (_REPEATABLE, ("consistent-view",)),
    "snapshot-isolation": (_SNAPSHOT, ("consistent-view", "read-atomic")),
    "serializable": (_SERIALIZABLE, ("repeatable-read", "snapshot-isolation")),
    _SESSION: (_with_ordered_cycles(_SNAPSHOT, "process"), ("snapshot-isolation",)),
    "strong-session-serializable": (_with_ordered_cycles(_SERIALIZABLE, "process"), ("serializable", _SESSION)),
    _STRONG: (_with_ordered_cycles(_SNAPSHOT, "process", "realtime"), (_SESSION,)),
    "strict-serializable": (
        _with_ordered_cycles(_SERIALIZABLE, "process", "realtime"),
        ("strong-session-serializable", _STRONG),
    ),
}


def isolation_level(name: str) -> str:
    """Return the level's name as in LEVELS. Raises InputError with the available names."""
    word = name.strip().lower().replace("_", "-").replace(" ", "-").replace("serialisable", "serializable")
    word = {"strict-serializability": "strict-serializable", "serializability": "serializable"}.get(word, word)
    if word not in LEVELS:
        raise InputError(f"unknown isolation level {name!r} (available: {', '.join(LEVELS)})")
    return word


def ruled_out(anomalies: Iterable[str]) -> set[str]:
    """Return the levels that forbid one of ``anomalies``."""
    names = set(anomalies)
    return {level for level, (forbidden, _) in LEVELS.items() if forbidden & names}


def strongest_left(anomalies: Iterable[str]) -> list[str]:
    """Return the strongest levels that ``anomalies`` do not rule out: several if none of them implies another."""
    excluded = ruled_out(anomalies)
    remaining = [level for level in LEVELS if level not in excluded]
    implied: set[str] = set()
    for level in remaining:
        _, weaker_levels = LEVELS[level]
        implied.update(weaker_levels)
    return [level for level in remaining if level not in implied]


_DUPLICATE_WRITES = frozenset(("duplicate-appends", "duplicate-writes"))
_GRAVITY = {word: -place for place, (forbidden, _) in enumerate(reversed(LEVELS.values())) for word in forbidden}
"""The order in which anomalies are reported: first those that even weak levels forbid."""


class ListAppend:
    """Checks transactions of ``append`` and ``r`` on lists (shapes: see the package).

    ``expected`` is the isolation level that the system promises. The verdict is *invalid* if an anomaly rules it out,
    and *unknown* if an element was appended twice or nothing was understood. ``details`` has ``anomalies`` {name:
    count}, ``examples`` (with the cycle as a graph), ``ruled_out``, ``not_ruled_out`` (the strongest levels),
    ``transactions``, ``edges``, ``problems``. Raises InputError for an unknown level.
    """

    name = "list-append"
    stops_by_itself = True

    def __init__(self, expected: str = "strict-serializable") -> None:
        self.expected = isolation_level(expected)

    def check(self, history: History) -> Result:
        """Check every ``txn`` of the history."""
        return _check(self.name, self.expected, history, APPEND, analyse_list_append)


class RwRegister:
    """Checks transactions of ``w`` and ``r`` on registers (shapes: see the package). A key starts as ``meta.initial``.

    ``linearizable_keys``: the user guarantees that each key by itself is linearizable, which orders far more versions.
    ``sequential_keys``: the same for process order. For ``expected`` and ``details`` see ListAppend.
    """

    name = "rw-register"
    stops_by_itself = True

    def __init__(
        self, expected: str = "strict-serializable", *, linearizable_keys: bool = False, sequential_keys: bool = False
    ) -> None:
        self.expected = isolation_level(expected)
        self._linearizable_keys = linearizable_keys
        self._sequential_keys = sequential_keys
        self._search_s = SEARCH_S

    def limited(self, timeout_s: float | None, memory_mb: float | None) -> RwRegister:
        """Return a copy whose search for an order takes at most half of the time. The rest is for explanations."""
        limited = copy.copy(self)
        limited._search_s = self._search_s if timeout_s is None else min(self._search_s, timeout_s / 2)
        return limited

    def check(self, history: History) -> Result:
        """Check every ``txn`` of the history."""
        registers = MultiRegister().starting_at(history.meta.initial)

        def analyse(transactions: TransactionIndex, anomalies: Anomalies) -> Edges:
            return analyse_rw_register(
                transactions,
                anomalies,
                linearizable_keys=self._linearizable_keys,
                sequential_keys=self._sequential_keys,
                at_first=registers.at_first,
            )

        result = _check(self.name, self.expected, history, WRITE, analyse)
        return _decide_by_search(result, history, self.expected, self._search_s)


def _check(
    name: str, expected: str, history: History, writer: str, analyse: Callable[[TransactionIndex, Anomalies], Edges]
) -> Result:
    """Check the isolation level ``expected`` as Elle does: infer dependencies between transactions, and find cycles.

    ``writer`` is the name of the writing micro-operation. ``analyse`` infers the dependencies for that data type.
    """
    started = time.perf_counter()
    transactions = parse_transactions(history.operations, writer)
    anomalies = Anomalies()
    edges = analyse(transactions, anomalies)

    operations = [transaction.operation for transaction in transactions.live]
    ordering = [(*process_edges(operations), EdgeKind.PROCESS), (*realtime_edges(operations), EdgeKind.REALTIME)]
    graph = edges.freeze(len(operations), ordering)
    # If a value was written twice, the dependencies are unreliable, and a cycle would prove nothing.
    search = CycleSearch() if _has_duplicate_writes(anomalies.counts) else find_cycles(graph)
    for cycle in search.cycles:
        add_cycle(cycle, graph, edges.reasons, transactions.live, anomalies)

    worst_first = sorted(anomalies.examples, key=lambda anomaly_name: (_GRAVITY.get(anomaly_name, 1), anomaly_name))
    names = anomalies.counts.keys() - _DUPLICATE_WRITES
    details: dict[str, Any] = {
        "expected": expected,
        "anomalies": {anomaly_name: anomalies.counts[anomaly_name] for anomaly_name in sorted(anomalies.counts)},
        "ruled_out": [level for level in LEVELS if level in ruled_out(names)],
        "not_ruled_out": strongest_left(names),
        "transactions": len(operations) + len(transactions.aborted),
        "edges": len(graph.source),
        "search_bounded": search.bounded,
        "skipped": transactions.skipped,
        "problems": transactions.problems,
        "examples": [
            _anomaly_as_json(anomaly, transactions)
            for anomaly_name in worst_first
            for anomaly in anomalies.examples[anomaly_name]
        ],
    }

    first_examples = {anomaly_name: anomalies.examples[anomaly_name][0] for anomaly_name in worst_first}
    valid, sentence, violation = _verdict(expected, first_examples, transactions, details)
    counterexample = None if violation is None else _counterexample_of(violation, transactions)
    return Result(valid, name, sentence, details, counterexample, time.perf_counter() - started)


def _counterexample_of(anomaly: IsolationAnomaly, transactions: TransactionIndex) -> Counterexample:
    involved = _operations_of(anomaly, transactions)
    last_ns = max((operation.return_ns for operation in involved if operation.return_ns is not None), default=None)
    sentence = _describe_anomaly(anomaly, transactions)
    return Counterexample(tuple(involved), sentence, anomaly.key, last_ns, draw_timeline(involved))


def _has_duplicate_writes(anomalies: Iterable[str]) -> bool:
    """Whether an element or value was written twice, so that nothing can be inferred."""
    return not _DUPLICATE_WRITES.isdisjoint(anomalies)


def _decide_by_search(result: Result, history: History, level: str, search_s: float) -> Result:
    """Confirm or refute a result without anomalies, by searching for an order of all transactions.

    The inferred dependencies of registers are incomplete, so the lack of a cycle alone is not a proof. ``result`` is
    changed in place and returned.
    """
    details = result.details
    if result.valid is Valid.NO or details["skipped"] or not details["transactions"]:
        return result

    transactions = [operation for operation in history.operations if operation.f == "txn"]
    if result.valid is Valid.YES and is_inference_complete(level, transactions):
        details["decided_by"] = "inference"
        result.sentence = f"valid: {result.sentence}"
        return result

    result.valid, reason = decide(transactions, level, search_s, history.meta.initial)
    details["decided_by"] = "inference" if result.valid is Valid.UNKNOWN else "search"
    if result.valid is Valid.YES:
        inferred = (
            "" if _has_duplicate_writes(details["anomalies"]) else f"; {_describe_allowed(level, details['anomalies'])}"
        )
        proof = f"an order of all {details['transactions']:,} transactions was found that is {level}"
        result.sentence = f"valid: {proof}{inferred}"
    elif result.valid is Valid.NO:
        details["ruled_out"] = sorted({*details["ruled_out"], level})
        details["not_ruled_out"] = [other for other in details["not_ruled_out"] if other != level]
        result.sentence = f"not {level}: no order of these transactions explains every read"
        if level == "strict-serializable":
            registers = MultiRegister().starting_at(history.meta.initial)
            explain_s = min(EXPLAIN_S, search_s)
            result.counterexample = explain(transactions, registers, scale_of(history), None, explain_s)
            result.sentence = f"not {level}: {result.counterexample.sentence}"
    else:
        result.sentence = (
            f"unknown: {result.sentence or 'no anomaly was found'}; but the order of blind writes cannot be inferred, "
            f"and no order of all transactions was found: {reason}"
        )
        if len(transactions) <= MOST and level in SHOWN_BY_SEARCH:
            result.advice.append(Advice.RAISE_LIMITS)
    return result


def _anomaly_as_json(anomaly: IsolationAnomaly, transactions: TransactionIndex) -> dict[str, Any]:
    """Return an anomaly for results.json. A cycle has its transactions, and edges between their positions."""
    position = {vertex: number for number, vertex in enumerate(dict.fromkeys(anomaly.vertices))}
    involved = [transactions.live[vertex] for vertex in position]
    cycle = {
        "transactions": [
            [name_transaction(transaction), name_operation(transaction.operation)] for transaction in involved
        ],
        "edges": [[position[source], position[target], kind] for source, target, kind in anomaly.edges],
    }
    return {
        "name": anomaly.name,
        "sentence": anomaly.sentence,
        "operations": [operation.index for operation in _operations_of(anomaly, transactions)],
        "steps": list(anomaly.steps),
        "cycle": cycle if anomaly.edges else None,
    }


def _operations_of(anomaly: IsolationAnomaly, transactions: TransactionIndex) -> list[Operation]:
    chosen = [transactions.live[number].operation for number in dict.fromkeys(anomaly.vertices) if number >= 0]
    chosen += [transactions.aborted[number].operation for number in dict.fromkeys(anomaly.aborted)]
    return sorted(chosen, key=lambda operation: operation.call_ns)


def _describe_anomaly(anomaly: IsolationAnomaly, transactions: TransactionIndex) -> str:
    names = ", ".join(name_transaction(transactions.live[n]) for n in anomaly.vertices if n >= 0)
    return anomaly.sentence if anomaly.steps else f"{anomaly.name}: {names} {anomaly.sentence}"


def _verdict(
    expected: str, examples: Mapping[str, IsolationAnomaly], transactions: TransactionIndex, details: Mapping[str, Any]
) -> tuple[Valid, str, IsolationAnomaly | None]:
    """Return the verdict on the level ``expected``, its message, and the anomaly to show.

    ``examples`` has one anomaly of each name that was found, the worst first.
    """
    strongest = " or ".join(details["not_ruled_out"]) or "none"
    problem = next(iter(transactions.problems), "")
    forbidden_by_level, _ = LEVELS[expected]
    forbidden = [name for name in examples if name in forbidden_by_level]

    if _has_duplicate_writes(examples):
        why = next(anomaly.sentence for name, anomaly in examples.items() if name in _DUPLICATE_WRITES)
        return Valid.UNKNOWN, f"the transactions cannot be checked: {why}", None
    if not transactions.live:
        reason = f": {problem}" if problem else ""
        return Valid.UNKNOWN, f"there is no transaction to check{reason}", None
    if forbidden == ["garbage-read"] and transactions.skipped:
        without = f"Without it: {examples[forbidden[0]].sentence}"
        return Valid.UNKNOWN, f"unknown: {problem}, and may have written what was read. {without}", None
    if forbidden:
        summary = f"found {', '.join(forbidden)}; the strongest level not ruled out is {strongest}"
        worst = examples[forbidden[0]]
        return Valid.NO, f"not {expected}: {summary}. {_describe_anomaly(worst, transactions)}", worst
    if transactions.skipped or details["search_bounded"]:
        why = problem or "the search for cycles reached its limit"
        return Valid.UNKNOWN, f"the checked transactions have no anomaly that {expected} forbids, but {why}", None
    return Valid.YES, f"{_describe_allowed(expected, examples)}; the strongest level not ruled out is {strongest}", None


def _describe_allowed(level: str, anomalies: Collection[str]) -> str:
    milder = f", only {', '.join(sorted(anomalies))}" if anomalies else ""
    return f"found no anomaly that {level} forbids{milder}"


MOST = 5_000  # transactions; more are left to inference
SEARCH_S = 3.0
SHOWN_BY_SEARCH = ("strict-serializable", "strong-session-serializable", "serializable")
"""The levels that a search can rule out. An order that was found also proves every weaker level."""


def decide(
    operations: Sequence[Operation], level: str, timeout_s: float = SEARCH_S, initial: Any = None
) -> tuple[Valid, str]:
    """Check by search whether ``operations`` (``txn`` with ``w`` and ``r``) satisfy an isolation level.

    A blind write that is never read adds no edge, so a graph without a cycle proves nothing. The search finds an order
    of all transactions that explains every read, or proves that there is none. An order in real time is searched first,
    because this is the fastest search, and such an order proves every level. Returns the verdict, and the reason if it
    is unknown. ``initial`` are the initial values of the registers, as for ``MultiRegister``.
    """
    registers = MultiRegister().starting_at(initial)
    if len(operations) > MOST:
        if is_serial(operations, registers.at_first):
            return Valid.YES, ""
        return Valid.UNKNOWN, f"the search handles at most {MOST} transactions"

    result = search(operations, registers, Limits(timeout_s, memory_mb=1000))
    if result.valid is Valid.YES or level == "strict-serializable":
        return result.valid, result.reason
    if level not in SHOWN_BY_SEARCH:
        return Valid.UNKNOWN, "the search supports only serializable levels"

    model = _Sessions(operations, registers) if level == "strong-session-serializable" else registers
    # These levels ignore real time, so all transactions get the same interval.
    concurrent = [
        dataclasses.replace(operation, call_ns=0, return_ns=None if operation.return_ns is None else 1, index=number)
        for number, operation in enumerate(sorted(operations, key=lambda operation: operation.call_ns))
    ]
    result = search(concurrent, model, Limits(timeout_s, memory_mb=1000))
    return result.valid, result.reason


class _Sessions(MultiRegister):
    """Registers, and the completed transactions per process, each of which must follow its earlier ones."""

    def __init__(self, operations: Sequence[Operation], registers: MultiRegister) -> None:
        """Note for each transaction its process, how many must precede it there, and whether later ones wait for it."""
        super().__init__()
        self._registers = registers
        self._earlier: dict[int, tuple[Any, int, bool]] = {}
        counts: dict[Any, int] = {}
        for number, operation in enumerate(sorted(operations, key=lambda operation: operation.call_ns)):
            predecessors = counts.get(operation.process, 0)
            is_awaited = operation.return_ns is not None and super().prepare(operation) is not None
            self._earlier[number] = (operation.process, predecessors, is_awaited)
            if is_awaited:
                counts[operation.process] = predecessors + 1

    def at_first(self, key: Any) -> Any:
        return self._registers.at_first(key)

    def initial(self) -> Hashable:
        return super().initial(), frozenset()

    def prepare(self, operation: Operation) -> Any:
        """Return (result of MultiRegister, (process, earlier transactions, whether later ones wait for this one))."""
        steps = super().prepare(operation)
        return None if steps is None else (steps, self._earlier[operation.index])

    def signature(self, operation: Operation) -> Hashable:
        """Return a signature that is unique to the operation, because its process and position matter."""
        return (super().signature(operation), operation.index)

    def observes(self, operation: Any) -> bool:
        """Return False, because every transaction permits later ones of its process."""
        return False

    def step(self, state: Any, operation: Any) -> Any:
        """Apply a transaction to the registers, or return ILLEGAL if it is not the next one of its process.

        The state has the registers' values, and the number of completed transactions of each process.
        """
        values, done = state
        steps, (process, predecessors, is_awaited) = operation
        completed = dict(done)
        if completed.get(process, 0) != predecessors:
            return ILLEGAL
        after = super().step(values, steps)
        if after is ILLEGAL:
            return ILLEGAL
        if is_awaited:
            completed[process] = predecessors + 1
        return after, frozenset(completed.items())
