"""Defines which values a checker understands. Operations with other values are skipped, not guessed at.

Many tests share function names: ``add`` adds an element to a set, a number to a counter, or a row to a table that is
read back as maps. A checker returns *valid* or *invalid* only for values of its own shape. Each function of a ``Shape``
returns, for the rows of a history, why their values are not understood. ``Understanding`` leaves those rows out, counts
them, and reports them.

Other notations of one thing are converted before that: compare-and-set (``[key, old, new]``, ``{"old": …, "new": …}``),
sets and counters.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from raftmon.driver.checkers.stores_agree import is_store
from raftmon.driver.checkers.zones.observations import CAS, FUNCTIONS, READ, WRITE
from raftmon.driver.histories.functions import AND_GET, READS, SWAPPING
from raftmon.driver.histories.history import History, freeze, is_number, is_pair
from raftmon.driver.histories.operation import Operation


def _pair_of(value: Any) -> list[Any] | None:
    for old, new in (("old", "new"), ("from", "to"), ("expected", "new")):
        if isinstance(value, Mapping) and value.keys() == {old, new}:
            return [value[old], value[new]]
    return None


def take_apart_cas(history: History) -> History:
    """Return ``history`` with every cas as ``[old, new]``. If every cas is ``[key, old, new]``, the keys are extracted.

    The other operations must then have the same keys, in their own field or in their values (``[key, value]``), or
    there must be only one key.
    """
    columns = history.columns
    rows = np.flatnonzero(columns.are_of(SWAPPING)).tolist()
    first = next((value for row in rows if (value := columns.value[row]) is not None), None)
    if first is None or is_pair(first):  # the case of nearly every history
        return history

    swaps = {row: columns.operation(row) for row in rows}
    if all(_pair_of(cas.value) is not None for cas in swaps.values()):  # {"old": 1, "new": 2}
        return _with_rows(history, {row: replace(cas, value=_pair_of(cas.value)) for row, cas in swaps.items()})

    are_triples = all(isinstance(cas.value, list | tuple) and len(cas.value) == 3 for cas in swaps.values())
    if are_triples and all(cas.key in (None, cas.value[0]) for cas in swaps.values()):
        return _extract_cas_keys(history, swaps)
    return history


def _extract_cas_keys(history: History, swaps: dict[int, Operation]) -> History:
    """Move the key out of each ``[key, old, new]`` in ``swaps`` (by row), and find the keys of the other operations."""
    changed = {}
    for row, cas in swaps.items():
        key, old, new = cas.value
        changed[row] = replace(cas, key=key, value=[old, new])
    cas_keys = [cas.key for cas in changed.values()]

    keyless = {
        row: operation
        for row, operation in enumerate(history.operations)
        if FUNCTIONS.get(operation.f) != CAS and operation.key is None
    }
    values = [operation.value for operation in keyless.values() if operation.value is not None]
    values_have_keys = bool(values) and all(map(is_pair, values))
    if values and not values_have_keys and len(set(map(freeze, cas_keys))) > 1:
        return history  # it is unknown to which register they belong

    for row, operation in keyless.items():
        if not values_have_keys:
            changed[row] = replace(operation, key=cas_keys[0])
        elif operation.value is not None:
            key, value = operation.value
            changed[row] = replace(operation, key=key, value=value)
    return _with_rows(history, changed)


def _with_rows(history: History, changed: Mapping[int, Operation]) -> History:
    return history.with_operations(changed.get(row, operation) for row, operation in enumerate(history.operations))


def fill_in_empty_sets(history: History) -> History:
    """Return the history with the empty set for null in reads. If no read has a list, results may be unrecorded."""
    results = [value for _, outcome, value in rows_of(history, "read") if outcome == OK]
    if None not in results or not any(isinstance(result, LISTS) for result in results):
        return history

    rows = [row for row, outcome, value in rows_of(history, "read") if outcome == OK and value is None]
    return _with_rows(history, {row: replace(history.columns.operation(row), value=[]) for row in rows})


def take_apart_sets(history: History) -> History:
    """Return ``history`` with elements as keys, if no operation reads a complete set. Elements are then independent."""
    if "read" in history.functions() or any(operation.key is not None for operation in history.operations):
        return fill_in_empty_sets(history)
    return history.with_operations(replace(operation, key=operation.value) for operation in history.operations)


_DIGIT = re.compile(r"\d")


@dataclass(frozen=True, slots=True)
class Shape:
    """Finds the values that a checker does not understand.

    ``strange`` returns the reason for each such row of a history: {row: "gave no number"}. ``reads`` are the functions
    that write nothing, so that an invalid verdict remains if only their operations were skipped.
    """

    strange: Callable[[History], dict[int, str]]
    reads: frozenset[str] = READS


OK, FAIL, INFO = range(3)  # codes of Columns.outcome
_NOT_FAILED = (OK, INFO)
ANY = (OK, FAIL, INFO)
LISTS = (list, tuple, set, frozenset)
_SCALARS = {int, str, float, bool, type(None)}


def _family(value: Any) -> str:
    """Return the kind of a value: maps, lists, texts or numbers. Empty for null, which is allowed everywhere."""
    if value is None:
        return ""
    if isinstance(value, Mapping):
        return "maps"
    if isinstance(value, LISTS):
        return "lists"
    return "texts" if isinstance(value, str) else "numbers"


def _families(values: Iterable[Any]) -> set[str]:
    listed = list(values)
    if set(map(type, listed)) <= {int, type(None)}:  # fast path for nearly every history
        return {"numbers"}
    return {_family(value) for value in listed} - {""}


def _describe_foreign_kind(value: Any, written: set[str], verb: str = "written") -> str | None:
    """Return why a value cannot be one of the written ones, judged only by its kind. None if it can.

    Numbers and strings are distinguished only from collections here. If a number is read as a string, this may be a
    fault of the server (``register`` checks those that look equal).
    """
    family = _family(value)
    if not family or not written or family in written:
        return None
    if family in ("lists", "maps") or not written & {"numbers", "texts"}:
        return f"{family} where {' and '.join(sorted(written))} were {verb}"
    return None


def rows_of(history: History, *functions: str) -> Iterable[tuple[int, int, Any]]:
    """Yield (row, outcome code, value) of the operations of these functions."""
    columns = history.columns
    rows = np.flatnonzero(columns.are_of(functions))
    for row, outcome in zip(rows.tolist(), columns.outcome[rows].tolist(), strict=True):
        yield row, outcome, columns.value[row]


def find_unfit_rows(
    history: History, functions: Iterable[str], why: str, fits: Callable[[Any], bool], outcomes: Sequence[int] = (OK,)
) -> dict[int, str]:
    """Return ``why`` for each operation of these functions and outcomes whose value does not fit."""
    rows = rows_of(history, *functions)
    return {row: why for row, outcome, value in rows if outcome in outcomes and not fits(value)}


def make_shape(
    why: str,
    fits: Callable[[Any], bool],
    *functions: str,
    outcomes: Sequence[int] = (OK,),
    reads: frozenset[str] = READS,
) -> Shape:
    """Return the shape that accepts values of ``functions`` if ``fits`` is true. ``why`` describes the others."""
    return Shape(lambda history: find_unfit_rows(history, functions, why, fits, outcomes), reads)


def _unfit_register_values(history: History) -> dict[int, str]:
    """Return {row: reason} for each cas without ``[old, new]``, and each read whose type fits no written value."""
    columns = history.columns
    kinds = np.array([FUNCTIONS.get(name, -1) for name in columns.f_names] or [-1])[columns.f]
    swaps = [(row, columns.value[row]) for row in np.flatnonzero(kinds == CAS).tolist()]
    reasons = {row: "has no [old, new]" for row, pair in swaps if not is_pair(pair) and columns.outcome[row] != FAIL}
    types = set(map(type, columns.value)) - {type(None)}
    if types <= {int} or types <= {str}:
        return reasons

    initial = history.meta.initial
    written: list[Any] = [columns.value[row] for row in np.flatnonzero(kinds == WRITE).tolist()]
    written += [value for _, pair in swaps if is_pair(pair) for value in pair]
    written += [initial, *(initial.values() if isinstance(initial, Mapping) else ())]
    written_types = _WrittenTypes(written)

    for row in np.flatnonzero((kinds == READ) & (columns.outcome == OK)).tolist():
        value = columns.value[row]
        is_exact = history.meta.is_recorded and type(value) in _SCALARS  # the server answered this very value
        if not is_exact and (why := written_types.describe_misfit(value)):
            reasons[row] = f"gave {why}"
    return reasons


class _WrittenTypes:
    """The types of the values that were written to registers."""

    def __init__(self, written: list[Any]) -> None:
        self._families = _families(written)
        self._exact = {freeze(value) for value in written}
        self._numbers = {value for value in written if isinstance(value, int | float)}  # 1, 1.0 and True are equal here
        self._field_sets = {frozenset(map(str, value)) for value in written if isinstance(value, Mapping)}

    def describe_misfit(self, value: Any) -> str | None:
        """Return how the type of a value that was read differs from the written ones, or None if it fits."""
        if isinstance(value, int | float) and freeze(value) not in self._exact and value in self._numbers:
            return "a number as another type than was written (1, 1.0, true)"
        if type(value) is str and self._families == {"numbers"} and not _DIGIT.search(value):
            return "words where numbers were written"  # an error, or a marker for an unrecorded value
        if type(value) in _SCALARS and self._families <= {"numbers", "texts"}:
            return None

        if why := _describe_foreign_kind(value, self._families):
            return why
        if isinstance(value, (*LISTS, Mapping)) and not self._families:
            return "lists or maps, and none was ever written"
        if isinstance(value, Mapping) and frozenset(map(str, value)) not in self._field_sets:
            return "maps with other fields than those that were written"
        return None


def _unfit_set_reads(history: History) -> dict[int, str]:
    """Find reads of sets that do not return a list of elements of the kinds that were added."""
    elements = [value for _, _, value in rows_of(history, "add", "broadcast", "remove")]
    added = _families(elements)
    only_scalars_added = set(map(type, elements)) <= _SCALARS and bool(elements)

    def describe_misfit(value: Any) -> str | None:
        if not isinstance(value, LISTS):
            return "no list of elements"
        types = set(map(type, value))
        all_are_scalars = only_scalars_added and types <= _SCALARS
        if not all_are_scalars:
            for element in value:
                if why := _describe_foreign_kind(element, added, "added"):
                    return why
        return "texts where numbers were added" if added == {"numbers"} and str in types else None

    reasons = {}
    for row, outcome, value in rows_of(history, "read"):
        why = describe_misfit(value) if outcome == OK else None
        if why:
            reasons[row] = f"gave {why}"
    return reasons


def begun_at_zero(history: History) -> History:
    """Return the history with 0 for null in reads of counters, if other reads returned numbers."""
    answers = [value for _, outcome, value in rows_of(history, "read") if outcome == OK]
    if None not in answers or not any(map(is_number, answers)):
        return history
    return history.with_operations(
        replace(operation, value=0) if operation.f == "read" and operation.value is None and operation.ok else operation
        for operation in history.operations
    )


def _unfit_counter_values(history: History) -> dict[int, str]:
    """Find amounts and results of counters that are not numbers. An amount may be missing, unless it is returned."""
    amounts = ("add", "inc", "dec", "increment", "decrement", "incr", "decr")
    add_and_gets = [name for name in history.columns.f_names if name.endswith(AND_GET)]
    return {
        **find_unfit_rows(
            history, amounts, "adds no number", lambda value: value is None or is_number(value), _NOT_FAILED
        ),
        **find_unfit_rows(history, ("write",), "writes no number", is_number, _NOT_FAILED),
        **find_unfit_rows(
            history,
            add_and_gets,
            "gave no [number added, new value]",
            lambda value: is_pair(value) and _are_numbers(value),
        ),
        **find_unfit_rows(history, ("read",), "gave no number", is_number),
    }


def _are_numbers(values: Iterable[Any]) -> bool:
    return all(map(is_number, values))


def containers(put: str, *takes: str) -> Shape:
    """Return the shape of a container: results must be of a kind that was put in, and drains must return lists."""

    def shape(history: History) -> dict[int, str]:
        """Return {row: reason} for the results that do not fit."""
        kinds_put_in = _families(value for _, outcome, value in rows_of(history, put) if outcome != FAIL)
        reasons = {}
        for row, outcome, value in rows_of(history, *takes):
            why = _describe_foreign_kind(value, kinds_put_in, "put in")
            if why and outcome == OK:
                reasons[row] = f"gave {why}"
        drains = find_unfit_rows(
            history, ("drain",), "gave no list of values", lambda value: isinstance(value, (*LISTS, type(None)))
        )
        return reasons | drains

    return Shape(shape)


def micro_operations(*names: str) -> Shape:
    """Return the shape of lists of ``[name, …]`` with only these names."""

    def describe_misfit(value: Any) -> str | None:
        if value is not None and not isinstance(value, list | tuple):
            return "no list of micro-operations"
        for part in value or ():
            if not isinstance(part, list | tuple) or not part or not isinstance(part[0], str):
                return "no micro-operation [f, …]"
            if part[0].lstrip(":") not in names:
                return f"{part[0]!r}, which is not one of {', '.join(names)}"
        return None

    def shape(history: History) -> dict[int, str]:
        rows = rows_of(history, "txn", "read", "write", "send", "poll")
        return {
            row: f"holds {why}" for row, outcome, value in rows if outcome != FAIL and (why := describe_misfit(value))
        }

    return Shape(shape)


def _incomparable_values(history: History) -> dict[int, str]:
    """Find values of a priority queue that cannot be compared with those of the most common kind."""
    rows = [(row, _family(value)) for row, outcome, value in rows_of(history, "insert") if outcome != FAIL]
    families = [family for _, family in rows]
    common = max(("numbers", "texts", "lists"), key=families.count)
    incomparable = {row: f"has no {common} to compare" for row, family in rows if family != common}
    unfit_results = _PRIORITIES.strange(history)
    return unfit_results | incomparable


def _are_balances(value: Any) -> bool:
    """Whether a value is ``{account: balance}``, or the balances of accounts 0, 1, … as a list."""
    if not isinstance(value, Mapping | list | tuple):
        return False
    balances = value.values() if isinstance(value, Mapping) else value
    return _are_numbers(balance for balance in balances if balance is not None)


def _has_fields(value: Any, *fields: str) -> bool:
    return isinstance(value, Mapping) and all(field in value for field in fields)


def _responses(*fields: str) -> Callable[[Any], bool]:
    """Return a test for lists of a watch's responses, each with a revision and events with these fields."""

    def is_response(response: Any) -> bool:
        return (
            _has_fields(response, "revision", "events")
            and isinstance(response["revision"], int)
            and isinstance(response["events"], list | tuple)
            and all(_has_fields(event, *fields) for event in response["events"])
        )

    def fits(value: Any) -> bool:
        return value is None or (isinstance(value, list | tuple) and all(map(is_response, value)))

    return fits


def _are_items(value: Any) -> bool:
    if value is None:
        return True
    items = value if isinstance(value, list | tuple) else [value]
    return all(_has_fields(item, "key", "value", "mod") for item in items)


def _unfit_watches(
    history: History, f: str, fits: Callable[[Any], bool], outcomes: Sequence[int] = (OK,)
) -> dict[int, str]:
    return find_unfit_rows(history, (f,), "gave no responses of a watch", fits, outcomes)


_PRIORITIES = containers("insert", "extract-max")
COMPARABLE = Shape(_incomparable_values)
REGISTERS = Shape(_unfit_register_values)
SETS = Shape(_unfit_set_reads, frozenset())  # a skipped read may have shown an element that seems lost
COUNTERS = Shape(_unfit_counter_values)
LOCKS = make_shape(
    "has a list as its value",
    lambda value: not isinstance(value, LISTS),
    *("acquire", "release", "guarded"),
    outcomes=ANY,
)
IDENTIFIERS = make_shape("gave no identifier", lambda value: value is not None, "generate")
BALANCES = make_shape("gave no balances", _are_balances, "read")
QUEUES = containers("enqueue", "dequeue")
LEASES = make_shape(
    "has no time to live in seconds",
    lambda value: value is None or is_number(value),
    *("grant", "keepalive", "left"),
    outcomes=_NOT_FAILED,
)
KUBERNETES = Shape(
    lambda history: (
        _unfit_watches(history, "observe", _responses("key", "value", "mod", "type"))
        | find_unfit_rows(history, ("list",), "gave no items", _are_items)
    ),
    frozenset(("list", "observe")),
)
STORES = make_shape("gave no revision and hash", is_store, "store", reads=frozenset(("store",)))
WATCHES = Shape(  # an event without a type is a put
    lambda history: (
        _unfit_register_values(history) | _unfit_watches(history, "watch", _responses("key", "revision"), _NOT_FAILED)
    ),
    frozenset(("watch", "read")),
)
OF_MODELS = {
    "register": REGISTERS,
    "cas-register": REGISTERS,
    "counter": COUNTERS,
    "set": SETS,
    "fifo-queue": QUEUES,
    "stack": containers("push", "pop"),
    "priority-queue": COMPARABLE,
    "lock": LOCKS,
    "multi-register": micro_operations("r", "read", "get", "w", "write", "put", "set"),
}
"""Shapes by the model's name. The other models decide themselves what they understand."""
