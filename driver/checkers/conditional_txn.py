"""Replays transactions with comparisons in the order of their revisions.

Operation ``transact`` (see ``TxnWorkload``), field ``revision``. Each transaction that changed
something has its own revision. Any other transaction shows the state at its revision. Anomalies: *comparison* (the
state does not lead to the branch that was taken), *read* (a get, or the count of a delete, differs from the state),
and those of ``revision_log.py``.

A revision may be missing, because a change of any other key has one too. A transaction of unknown outcome may also have
made it. The keys that it names are then UNKNOWN until they are read or deleted. Sources: etcd, "KV API guarantees"; its
``applyTxn`` for the order of steps. A comparison of the value of a missing key is false.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.revision_log import (
    KeyChange,
    RevisionLog,
    check_revision_order,
    check_unique_revisions,
    report_unwritten,
    revision_of,
)
from raftmon.driver.histories.history import History, freeze
from raftmon.driver.histories.operation import Operation

UNKNOWN: Any = object()
_COMPARISONS = {"=": operator.eq, "!": operator.ne, "<": operator.lt, ">": operator.gt}
_ABSENT = {"version": 0, "create": 0, "mod": 0}
_REMOVES = ("delete", "delete-range")

Step = Sequence[Any]


def all_steps(value: Any) -> Iterator[Step]:
    """Yield every step of a transaction, from both branches and from nested transactions."""
    for step in (*value["then"], *value["else"]):
        if step[0] == "txn":
            _, _, then, otherwise, *_ = step
            yield from all_steps({"then": then, "else": otherwise})
        else:
            yield step


def _executed_steps(steps: Sequence[Step], results: Sequence[Any]) -> Iterator[tuple[Step, Any]]:
    """Yield the executed steps, including those of nested transactions, each with its result."""
    for step, result in zip(steps, results, strict=False):
        if step[0] == "txn":
            # A nested transaction is ["txn", comparisons, then, else].
            yield from _executed_steps(step[2] if result["succeeded"] else step[3], result["results"])
        else:
            yield step, result


def describe_transaction(value: Mapping[str, Any]) -> str:
    """Return ``if mod(t0) = 4 then put t1 7, get t2 else nothing``."""

    def describe_step(step: Step) -> str:
        if step[0] == "txn":
            return f"({describe_transaction(dict(zip(('if', 'then', 'else'), step[1:], strict=False)))})"
        return f"get {step[1]} at revision {step[2]}" if step[0] == "get-at" else " ".join(map(str, step))

    then, otherwise = (", ".join(map(describe_step, value[branch])) or "nothing" for branch in ("then", "else"))
    return f"if {_describe_condition(value['if'])} then {then} else {otherwise}" if value["if"] else then


def _describe_condition(comparisons: Sequence[Step]) -> str:
    return " and ".join(
        f"{target}({key}) {'!=' if sign == '!' else sign} {operand}" for target, key, sign, operand in comparisons
    )


def _contrast_items(read: Any, expected: Any) -> str:
    def describe(item: Any) -> str:
        if item is None:
            return "missing"
        return f"{item.get('value')} (" + ", ".join(f"{name} {item.get(name)}" for name in _ABSENT) + ")"

    return f"was read as {describe(read)}; it was {describe(expected)}"


class State:
    """The value of every key at each revision, during a replay. Reads that differ are reported as *read*."""

    operation: Operation

    def __init__(self, findings: Findings) -> None:
        self._findings = findings
        self._items: dict[str, Any] = {}
        self._log = RevisionLog()

    def forget(self, step: Step, revision: int) -> None:
        """Mark the keys that this step may have changed as UNKNOWN from ``revision`` on."""
        for key in self._keys(step) if step[0] in ("put", *_REMOVES) else ():
            self._set(key, UNKNOWN, revision)

    def holds(self, comparison: Step) -> bool | None:
        """Whether a comparison such as ``["version", "k", ">", 0]`` is true, or None if the key's state is unknown."""
        target, key, sign, operand = comparison
        item = self._items.get(key)
        if item is UNKNOWN:
            return None
        if target == "value":
            return item is not None and bool(_COMPARISONS[sign](freeze(item["value"]), freeze(operand)))
        metadata = item or _ABSENT  # all numbers of a missing key are 0
        return bool(_COMPARISONS[sign](metadata[target], operand))

    def branch(self, comparisons: Sequence[Step]) -> bool | None:
        """Whether all comparisons are true, so that the first branch is taken. None if that is unknown."""
        truths = [self.holds(comparison) for comparison in comparisons]
        if False in truths:
            return False
        return None if None in truths else True

    def carry_out(self, steps: Sequence[Step], results: Sequence[Any], revision: int) -> None:
        """Compare the result of each step with the state before it, and apply the step's change."""
        for step, result in _executed_steps(steps, results):
            f, key = step[:2]
            if f in ("get", "range"):
                items = {item["key"]: item for item in result} if f == "range" else {key: result}
                for read_key in dict.fromkeys([*self._keys(step), *items]):
                    self._check_read(read_key, items.get(read_key), revision)
            elif f == "get-at":
                self._check_past_read(key, result, asked_revision=step[2], revision=revision)
            elif f in _REMOVES:
                self._remove(step, result, revision)
            else:
                self._put(key, value=step[2], revision=revision)

    def _check_past_read(self, key: str, result: Any, asked_revision: int, revision: int) -> None:
        """Report a read of an old revision that differs from what the key held then."""
        newest = self._log.newest(key, asked_revision)
        item = None if newest is None else newest.value
        if item is not UNKNOWN and freeze(item) != freeze(result):
            self._report_read(f"{key} at {asked_revision} {_contrast_items(result, item)}", key, revision)

    def _put(self, key: str, value: Any, revision: int) -> None:
        """Store a value with the metadata that etcd gives it. An unknown key stays unknown, as its version is."""
        old = self._items.get(key)
        if old is UNKNOWN:
            return
        create = old["create"] if old else revision
        version = old["version"] + 1 if old else 1
        self._set(key, {"key": key, "value": value, "mod": revision, "create": create, "version": version}, revision)

    def _report_read(self, sentence: str, key: str | None, revision: int) -> None:
        self._findings.add("read", f"at revision {revision} {sentence}", [self.operation], key=key)

    def _set(self, key: str, item: Any, revision: int) -> None:
        self._items[key] = item
        self._log.append(KeyChange(revision, key, "put", item, self.operation))

    def _keys(self, step: Step) -> list[str]:
        ranges = step[0] in ("range", "delete-range")
        return [key for key in self._items if step[1] <= key < step[2]] if ranges else [step[1]]

    def _check_read(self, key: str, result: Any, revision: int) -> None:
        """Report a read that differs from the replayed state. The state adopts the result, so one error counts once."""
        item = self._items.get(key)
        if item is UNKNOWN:
            self._set(key, result, revision)
        elif freeze(item) != freeze(result):
            self._report_read(f"{key} {_contrast_items(result, item)}", key, revision)
            self._items[key] = result

    def _remove(self, step: Step, reported: int, revision: int) -> None:
        """Apply a delete, and check the number of keys that it ``reported`` as removed. Unknown keys may exist."""
        keys = self._keys(step)
        items = [self._items.get(key) for key in keys]
        unknown = sum(item is UNKNOWN for item in items)
        present = sum(item is not None for item in items) - unknown
        if not present <= reported <= present + unknown:
            upper_bound = f" to {present + unknown}" if unknown else ""
            request = f"a delete of {' to '.join(step[1:])}"
            self._report_read(f"{request} removed {reported} keys; {present}{upper_bound} were there", None, revision)

        for key in keys:
            if self._items.get(key) is not None:
                self._set(key, None, revision)


class _Transaction(NamedTuple):
    operation: Operation
    revision: int
    steps: list[list[Any]]
    results: list[Any]
    changes: bool


def _order_transactions(history: History) -> list[_Transaction]:
    """Return the successful transactions in the order of their revisions, each with the branch that it took."""
    transactions = []
    for operation in history.operations:
        revision = revision_of(operation)
        if operation.f != "transact" or not operation.ok or revision is None:
            continue
        steps = operation.value["then" if operation.value["succeeded"] else "else"]
        results = operation.value["results"]
        changes = any(
            step[0] == "put" or (step[0] in _REMOVES and result) for step, result in _executed_steps(steps, results)
        )
        transactions.append(_Transaction(operation, revision, steps, results, changes))

    # at one revision, the transaction that made it comes before those that only saw it
    return sorted(
        transactions,
        key=lambda transaction: (transaction.revision, not transaction.changes, transaction.operation.call_ns),
    )


class Branches:
    """Replays transactions with comparisons. ``details``: also ``transactions``, ``changes``, ``unknown``."""

    name = "txn-branches"

    def check(self, history: History) -> Result:
        """Replay the complete history."""
        findings = Findings()
        transactions = _order_transactions(history)
        indefinite = [
            operation for operation in history.operations if operation.f == "transact" and operation.indefinite
        ]
        _check_values_were_written(history, transactions, findings)
        check_revision_order(
            ((transaction.operation, transaction.revision, transaction.changes) for transaction in transactions),
            findings,
        )
        check_unique_revisions(
            ((transaction.operation, transaction.revision) for transaction in transactions if transaction.changes),
            findings,
        )

        _replay_all(transactions, indefinite, findings)

        changes = sum(transaction.changes for transaction in transactions)
        return findings.result(
            self.name,
            good=f"{len(transactions):,} transactions agree with one order, that of their revisions",
            details={"transactions": len(transactions), "changes": changes, "unknown": len(indefinite)},
            unknown=None if transactions else "no transaction was answered",
        )


def _replay_all(transactions: list[_Transaction], indefinite: list[Operation], findings: Findings) -> None:
    """Replay transactions in order. A gap between their revisions may be due to transactions of unknown outcome."""
    state = State(findings)
    newest = 0
    for transaction in transactions:
        state.operation = transaction.operation
        expected_revision = newest + 1 if transaction.changes else newest
        if transaction.revision > expected_revision:
            possible = [operation for operation in indefinite if operation.call_ns < transaction.operation.end_ns]
            # Any of them may have run, so the keys that they change become unknown.
            for operation in possible:
                for step in all_steps(operation.value):
                    state.forget(step, newest + 1)

        newest = max(newest, transaction.revision)
        _replay(transaction, state, findings)


def _replay(transaction: _Transaction, state: State, findings: Findings) -> None:
    """Check that a transaction took the branch that ``state`` leads to, and apply its steps."""
    value = transaction.operation.value
    decisions = [(value["if"], value["succeeded"])]
    for step, result in zip(transaction.steps, transaction.results, strict=False):
        if step[0] == "txn":
            nested_comparisons = step[1]
            decisions.append((nested_comparisons, result["succeeded"]))

    # etcd evaluates all comparisons, including those of nested transactions, before it executes any step
    for comparisons, succeeded in decisions:
        expected = state.branch(comparisons)
        if expected is None or expected == succeeded:
            continue
        deciding = [comparison for comparison in comparisons if state.holds(comparison) is False] or comparisons
        sentence = (
            f"at revision {transaction.revision} the comparisons {_describe_condition(deciding)} "
            f"{'held' if expected else 'did not hold'}, and the {'then' if succeeded else 'else'} branch was taken"
        )
        findings.add("comparison", sentence, [transaction.operation])

    state.carry_out(transaction.steps, transaction.results, transaction.revision)


def _find_writers(history: History) -> dict[tuple[str, Any], Operation]:
    """Return for each (key, value) the transaction that has such a put in any of its branches."""
    writers = {}
    for operation in history.operations:
        if operation.f != "transact" or not isinstance(operation.value, Mapping):
            continue
        for f, *arguments in all_steps(operation.value):
            if f == "put":
                key, value = arguments[:2]
                writers[key, freeze(value)] = operation
    return writers


def _check_values_were_written(history: History, rows: list[_Transaction], findings: Findings) -> None:
    """Check that every value that was read had been written, and not by a refused transaction."""
    writers = _find_writers(history)
    for row in rows:
        for step, result in _executed_steps(row.steps, row.results):
            if step[0] == "range":
                items = result
            elif step[0] in ("get", "get-at") and result:
                items = [result]
            else:
                continue

            for item in items:
                writer = writers.get((item["key"], freeze(item["value"])))
                if writer is None or writer.failed:
                    report_unwritten(
                        KeyChange(row.revision, item["key"], "put", item["value"], row.operation), writer, findings
                    )
