"""Replays transactions with comparisons in the order of their revisions.

Operation ``transact`` (see ``TxnWorkload``), field ``revision``. Each transaction that changed
something has its own revision. Any other transaction shows the state at its revision. Anomalies: *comparison* (the
state does not lead to the branch that was taken), *read* (a get, or the count of a delete, differs from the state),
*unexplained-revision* (no transaction can have made it), and those of ``revision_log.py``.

A transaction of unknown outcome may have made any missing revision. The keys that it names are then UNKNOWN until they
are read or deleted. Sources: etcd, "KV API guarantees"; its ``applyTxn`` for the order of steps. A comparison of the
value of a missing key is false.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.revision_log import Change, RevisionLog, never_back, never_twice, not_written, revision_of
from raftmon.driver.histories.history import History, freeze
from raftmon.driver.histories.operation import Operation

UNKNOWN: Any = object()
_SIGNS = {"=": operator.eq, "!": operator.ne, "<": operator.lt, ">": operator.gt}
_ABSENT = {"version": 0, "create": 0, "mod": 0}
_REMOVES = ("delete", "delete-range")

Step = Sequence[Any]


def all_steps(value: Any) -> Iterator[Step]:
    """Yield every step of a transaction, from both branches and from nested transactions."""
    for step in (*value["then"], *value["else"]):
        if step[0] == "txn":
            yield from all_steps({"then": step[2], "else": step[3]})
        else:
            yield step


def _taken(steps: Sequence[Step], results: Sequence[Any]) -> Iterator[tuple[Step, Any]]:
    """Yield the executed steps, including those of nested transactions, each with its result."""
    for step, result in zip(steps, results, strict=False):
        if step[0] == "txn":
            yield from _taken(step[2] if result["succeeded"] else step[3], result["results"])
        else:
            yield step, result


class State:
    """The value of every key at each revision, during a replay. Reads that differ are reported as *read*."""

    operation: Operation

    def __init__(self, found: Findings) -> None:
        self._found = found
        self._held: dict[str, Any] = {}
        self._log = RevisionLog()

    def forget(self, step: Step, revision: int) -> None:
        """Mark the keys that this step may have changed as UNKNOWN from ``revision`` on."""
        for key in self._keys(step) if step[0] in ("put", *_REMOVES) else ():
            self._set(key, UNKNOWN, revision)

    def holds(self, comparison: Step) -> bool | None:
        """Whether a comparison is true, or None if that is unknown."""
        target, key, sign, operand = comparison
        item = self._held.get(key)
        if item is UNKNOWN:
            return None
        if target == "value":
            return item is not None and bool(_SIGNS[sign](freeze(item["value"]), freeze(operand)))
        return bool(_SIGNS[sign]((item or _ABSENT)[target], operand))

    def branch(self, comparisons: Sequence[Step]) -> bool | None:
        """Whether all comparisons are true, so that the first branch is taken. None if that is unknown."""
        truths = [self.holds(comparison) for comparison in comparisons]
        return False if False in truths else None if None in truths else True

    def carry_out(self, steps: Sequence[Step], results: Sequence[Any], revision: int) -> None:
        """Compare the result of each step with the state before it, and apply the step's change."""
        for step, result in _taken(steps, results):
            f, key = step[:2]
            item = self._held.get(key)
            if f in ("get", "range"):
                items = {item["key"]: item for item in result} if f == "range" else {key: result}
                for one in {*self._keys(step), *items}:
                    self._read(one, items.get(one), revision)
            elif f == "get-at":
                newest = self._log.newest(key, step[2])
                item = None if newest is None else newest.value
                if item is not UNKNOWN and freeze(item) != freeze(result):
                    self._say(f"{key} at {step[2]} was read as {result!r}; it was {item!r}", key, revision)
            elif f in _REMOVES:
                self._remove(step, result, revision)
            elif item is not UNKNOWN:
                made = {"create": item["create"] if item else revision, "version": item["version"] + 1 if item else 1}
                self._set(key, {"key": key, "value": step[2], "mod": revision, **made}, revision)

    def _say(self, sentence: str, key: str | None, revision: int) -> None:
        self._found.add("read", f"at revision {revision} {sentence}", [self.operation], key=key)

    def _set(self, key: str, item: Any, revision: int) -> None:
        self._held[key] = item
        self._log.append(Change(revision, key, "put", item, self.operation))

    def _keys(self, step: Step) -> list[str]:
        ranges = step[0] in ("range", "delete-range")
        return [key for key in self._held if step[1] <= key < step[2]] if ranges else [step[1]]

    def _read(self, key: str, result: Any, revision: int) -> None:
        item = self._held.get(key)
        if item is UNKNOWN:
            self._set(key, result, revision)
        elif freeze(item) != freeze(result):
            self._say(f"{key} was read as {result!r}; it was {item!r}", key, revision)
            self._held[key] = result

    def _remove(self, step: Step, reported: int, revision: int) -> None:
        keys = self._keys(step)
        held = [self._held.get(key) for key in keys]
        unknown = sum(item is UNKNOWN for item in held)
        there = sum(item is not None for item in held) - unknown
        if not there <= reported <= there + unknown:
            most = f" to {there + unknown}" if unknown else ""
            what = f"a delete of {' to '.join(step[1:])}"
            self._say(f"{what} removed {reported} keys; {there}{most} were there", None, revision)
        for key in keys:
            if self._held.get(key) is not None:
                self._set(key, None, revision)


class _Row(NamedTuple):
    operation: Operation
    revision: int
    steps: list[list[Any]]
    results: list[Any]
    changes: bool


def _rows(history: History) -> list[_Row]:
    rows = []
    for one in history.operations:
        revision = revision_of(one)
        if one.f != "transact" or not one.ok or revision is None:
            continue
        steps = one.value["then" if one.value["succeeded"] else "else"]
        results = one.value["results"]
        changes = any(step[0] == "put" or (step[0] in _REMOVES and result) for step, result in _taken(steps, results))
        rows.append(_Row(one, revision, steps, results, changes))
    # at one revision, the transaction that made it comes before those that only saw it
    return sorted(rows, key=lambda row: (row.revision, not row.changes, row.operation.call_ns))


class Branches:
    """Replays transactions with comparisons. ``details``: also ``transactions``, ``changes``, ``unknown``."""

    name = "txn-branches"

    def check(self, history: History) -> Result:
        """Replay the complete history."""
        found = Findings()
        rows = _rows(history)
        doubtful = [one for one in history.operations if one.f == "transact" and one.indefinite]
        _values(history, rows, found)
        never_back(((row.operation, row.revision, row.changes) for row in rows), found)
        never_twice(((row.operation, row.revision) for row in rows if row.changes), found)
        state, newest = State(found), 0
        for row in rows:
            state.operation = row.operation
            missing = row.revision - newest - row.changes
            possible = [one for one in doubtful if missing > 0 and one.call_ns < row.operation.end_ns]
            if newest and missing > len(possible):
                sentence = (
                    f"{missing} revisions are missing before {row.revision}, and {len(possible)} transactions of "
                    "unknown outcome can have made them"
                )
                found.add("unexplained-revision", sentence, [row.operation, *possible[:3]])
            for step in (step for one in possible for step in all_steps(one.value)):
                state.forget(step, newest + 1)
            newest = max(newest, row.revision)
            _replay(row, state, found)
        changes = sum(row.changes for row in rows)
        return found.result(
            self.name,
            good=f"{len(rows)} transactions agree with one order, that of their revisions",
            details={"transactions": len(rows), "changes": changes, "unknown": len(doubtful)},
            unknown=None if rows else "no transaction was answered",
        )


def _replay(row: _Row, state: State, found: Findings) -> None:
    value = row.operation.value
    inside = [(step, result) for step, result in zip(row.steps, row.results, strict=False) if step[0] == "txn"]
    # etcd evaluates all comparisons, including those of nested transactions, before it executes any step
    for comparisons, succeeded in [(value["if"], value["succeeded"]), *((s[1], t["succeeded"]) for s, t in inside)]:
        expected = state.branch(comparisons)
        if expected is None or expected == succeeded:
            continue
        which = [each for each in comparisons if state.holds(each) is False] or comparisons
        sentence = (
            f"at revision {row.revision} the comparisons {which} {'held' if expected else 'did not hold'}, "
            f"and the {'then' if succeeded else 'else'} branch was taken"
        )
        found.add("comparison", sentence, [row.operation])
    state.carry_out(row.steps, row.results, row.revision)


def _values(history: History, rows: list[_Row], found: Findings) -> None:
    """Check that every value that was read had been written, and not by a refused transaction."""
    writers: dict[tuple[str, Any], Operation] = {}
    for one in history.operations:
        for step in all_steps(one.value) if one.f == "transact" and isinstance(one.value, Mapping) else ():
            if step[0] == "put":
                writers[step[1], freeze(step[2])] = one
    for row in rows:
        for step, result in _taken(row.steps, row.results):
            items = result if step[0] == "range" else [result] if step[0] in ("get", "get-at") and result else ()
            for item in items:
                writer = writers.get((item["key"], freeze(item["value"])))
                if writer is None or writer.failed:
                    not_written(Change(row.revision, item["key"], "put", item["value"], row.operation), writer, found)
