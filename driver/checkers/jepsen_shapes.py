"""Recognises the histories of Jepsen's tests, and defines the shapes of their values.

Many of these tests have the functions ``read`` and ``write``, but do not test a register. The values that the reads
return distinguish them. ``value_shapes.py`` describes shapes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from raftmon.driver.checkers.value_shapes import ANY, LISTS, OK, Shape, find_unfit_rows, make_shape, rows_of
from raftmon.driver.histories.history import History, is_number, is_pair
from raftmon.driver.histories.operation import Operation


def _is_scalar(value: Any) -> bool:
    return not isinstance(value, (*LISTS, Mapping))


def _results(history: History, f: str = "read") -> Iterable[Any]:
    return (value for _, outcome, value in rows_of(history, f) if outcome == OK and value is not None)


def _first_result(history: History) -> Any:
    """Return the first value that was read, or None. In nearly every history it is plain, so no test applies."""
    return next(iter(_results(history)), None)


def _reads_after_plain_writes(history: History, fits: Callable[[Any], bool]) -> bool:
    """Whether plain values were written, and every read returned a value that fits."""
    first = _first_result(history) if history.functions() == {"read", "write"} else None
    if _is_scalar(first) or not fits(first):
        return False  # the first read rules out most histories quickly
    writes_are_scalars = all(_is_scalar(value) for _, _, value in rows_of(history, "write"))
    return writes_are_scalars and all(map(fits, _results(history)))


def _shape_of_reads(why: str, fits: Callable[[Any], bool]) -> Shape:
    """Return a Shape that accepts writes of scalars, and reads that ``fits`` accepts. ``why`` describes other reads."""

    def shape(history: History) -> dict[int, str]:
        writes = find_unfit_rows(history, ("write",), "has no plain value", _is_scalar, ANY)
        return writes | find_unfit_rows(history, ("read",), why, lambda value: value is None or fits(value))

    return Shape(shape)


def _is_set(value: Any) -> bool:
    return isinstance(value, LISTS) and all(map(_is_scalar, value)) and len(set(map(repr, value))) == len(value)


def are_visible(history: History) -> bool:
    """Whether rows were inserted one by one, and reads returned all that they saw (Jepsen's ``causal-reverse``)."""
    return _reads_after_plain_writes(history, _is_set)


def are_rows(history: History) -> bool:
    """Whether each write set every row to its value, and reads returned all rows (Galera's ``dirty-reads``)."""

    def has_several_scalars(value: Any) -> bool:
        return isinstance(value, list | tuple) and len(value) > 1 and all(map(_is_scalar, value))

    reads_have_one_length = (
        _reads_after_plain_writes(history, has_several_scalars) and len(set(map(len, _results(history)))) == 1
    )
    # If no read repeats a value, the reads are sets of inserted rows, which is another test.
    return reads_have_one_length and not are_visible(history)


def _are_subkeys(value: Any) -> bool:
    """Whether a value is ``[key, [subkey or null, …]]``, latest first, or only the list if the key was extracted."""
    if is_pair(value) and _is_scalar(value[0]) and isinstance(value[1], list | tuple):
        value = value[1]
    return isinstance(value, list | tuple) and all(subkey is None or isinstance(subkey, str) for subkey in value)


def are_sequential(history: History) -> bool:
    """Whether writes inserted subkeys in order, and reads requested them in reverse (Jepsen's ``sequential``)."""
    named = (is_pair(value) and isinstance(value[1], list | tuple) for value in _results(history))
    return _reads_after_plain_writes(history, _are_subkeys) and any(named)


def _is_insert(value: Any) -> bool:
    """Whether a value is ``[a, null]`` or ``[null, b]``, with or without a key before it."""
    if is_pair(value) and isinstance(value[1], list | tuple):
        value = value[1]
    return is_pair(value) and (value[0] is None) is not (value[1] is None)


def are_inserts(history: History) -> bool:
    """Whether transactions come in pairs that insert only if the other did not (Jepsen's ``adya`` G2)."""
    values = [value for _, _, value in rows_of(history, "insert")]
    return bool(values) and all(map(_is_insert, values))


def are_transfers(history: History) -> bool:
    """Whether these are transfers that open and close accounts (YugabyteDB's ``bank-improved``)."""
    values = [value for _, _, value in rows_of(history, "insert", "update", "delete")]
    return bool(values) and all(
        isinstance(value, Mapping) and {"from", "to", "amount"} <= value.keys() for value in values
    )


def parse_numbers(value: Any) -> tuple[Any, dict[Any, Any]] | None:
    """Return (timestamp or None, {register: number}) from the result of a ``monotonic`` test, or None for other forms.

    Forms: a number; ``[timestamp, number]``; ``{register: number}``, with null or -1 for a missing register; and
    ``{"ts": timestamp, "registers": {register: {"value": number}}}``.
    """
    if is_number(value):
        return None, {None: value}
    if is_pair(value) and _is_scalar(value[0]) and is_number(value[1]):
        return value[0], {None: value[1]}
    if not isinstance(value, Mapping):
        return None

    registers, time = (value["registers"], value.get("ts")) if "registers" in value else (value, None)
    if not isinstance(registers, Mapping):
        return None

    numbers = {}
    for key, register in registers.items():
        number = register.get("value") if isinstance(register, Mapping) else register
        if number not in (None, -1):
            numbers[key] = number
    return (time, numbers) if all(map(is_number, numbers.values())) else None


def is_row(value: Any) -> bool:
    """Whether this is a row of CockroachDB's ``monotonic`` test, whose ``val`` grows with the timestamp ``sts``."""
    return isinstance(value, Mapping) and "val" in value and "sts" in value


def seen(operation: Operation) -> tuple[Any, dict[Any, Any]] | None:
    """Return what an operation of a ``monotonic`` test saw (see ``parse_numbers``). None if it only sent a value."""
    has_only_argument = operation.f in ("inc", "write", "add") and _is_scalar(operation.value)
    return None if has_only_argument else parse_numbers(operation.value)


def _is_table(value: Any) -> bool:
    return isinstance(value, list | tuple) and all(map(is_row, value))


def are_monotonic(history: History) -> bool:
    """Whether registers only grow, and are read with timestamps or several at once (Jepsen's ``monotonic`` tests)."""
    functions = history.functions()
    if _is_scalar(_first_result(history)) and "read-at" not in functions:
        return False

    results = [*_results(history), *_results(history, "read-at")]
    if functions == {"add", "read"}:
        # Rows are added, and reads return the table.
        return any(results) and all(map(_is_table, results))
    if functions == {"write", "read"}:
        # Reads return a timestamp and several registers.
        return bool(results) and all(isinstance(value, Mapping) and "registers" in value for value in results)

    # Registers are incremented. If reads returned bare numbers, it would be an ordinary counter.
    only_increments = "inc" in functions and functions <= {"inc", "read", "read-at"}
    if not only_increments or not results:
        return False
    return all(not is_number(value) and parse_numbers(value) is not None for value in results)


def leader_and_term(value: Any, node: str | None) -> tuple[Any, int] | None:
    """Return (leader or None, term) from ``[leader, term]``, a map, or the leader's own term, else None."""
    if isinstance(value, Mapping):
        fields = {str(name).lower().replace("_", "-"): content for name, content in value.items()}
        leader = next((fields[name] for name in ("leader", "leader-id", "lead", "node") if name in fields), None)
        value = (leader, fields.get("term", fields.get("epoch")))
    elif is_number(value) and node is not None:
        value = (node, value)
    if not isinstance(value, list | tuple) or len(value) < 2:
        return None

    leader, term = value[:2]
    if isinstance(leader, int) and isinstance(term, str):
        leader, term = term, leader
    return (leader, term) if isinstance(term, int) and not isinstance(term, bool) and _is_scalar(leader) else None


def _unfit_leader_reports(history: History) -> dict[int, str]:
    """Return the rows of successful queries for the leader whose result cannot be parsed, each with a reason."""
    columns = history.columns
    reasons = {}
    for row, outcome, value in rows_of(history, "inspect", "leader", "lead"):
        node, _ = columns.places[int(columns.place[row])]
        if outcome == OK and leader_and_term(value, node) is None:
            reasons[row] = "gave no leader and term"
    return reasons


def _unfit_rows(history: History) -> dict[int, str]:
    strong = find_unfit_rows(history, ("strong-read",), "gave no set of values", _is_set)
    return strong | _shape_of_reads("gave no value and no list of them", _is_value_or_values).strange(history)


def _is_value_or_values(value: Any) -> bool:
    return _is_scalar(value) or (isinstance(value, LISTS) and all(map(_is_scalar, value)))


INSERTS = make_shape("has no [a, null] or [null, b]", _is_insert, "insert", outcomes=ANY)
LEADERS = Shape(_unfit_leader_reports, frozenset(("inspect", "leader", "lead")))
MONOTONIC = make_shape(
    "gave no numbers of registers",
    lambda value: value is None or _is_table(value) or parse_numbers(value) is not None,
    *("read", "read-at"),
    reads=frozenset(("read", "read-at")),
)
SEQUENTIAL = _shape_of_reads("gave no subkeys", _are_subkeys)
VISIBLE = _shape_of_reads("gave no set of values", _is_set)
ROWS = Shape(_unfit_rows, frozenset(("read", "strong-read")))
