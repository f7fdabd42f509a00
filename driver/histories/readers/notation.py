"""Guesses what the values and errors in other people's files mean. A history that raftmon wrote needs none of this."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from itertools import chain, compress
from typing import Any

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.functions import (
    COUNTING,
    FILLED_IN,
    MUTATING,
    READING,
    SWAPPING,
    TAKING,
    WRITES,
    functions_with_effect,
)
from raftmon.driver.histories.history import READABLE, is_pair
from raftmon.driver.histories.readers.cells import value_of
from raftmon.driver.histories.readers.events import (
    INFO,
    INVOKE,
    NESTED,
    NOTHING,
    OK,
    PLAIN,
    Events,
    items_of,
    shape_of,
)
from raftmon.driver.histories.readers.field_names import role_of
from raftmon.driver.histories.readers.porcupine_labels import means_absent, means_error

_ARROW = re.compile(r"\s*(?:->|=>|→|⇒)\s*")
_INTEGER = re.compile(r"0|-?[1-9]\d{0,18}")
_METADATA = frozenset(
    ("revision", "version", "rev", "modrevision", "mod_revision", "found", "exists", "ok", "ts", "term")
)
"""Fields that a result may have in addition to its value."""
_METADATA_OF_READS = frozenset(("error", "revision", "version", "term", "latency", "attempt", "retries", "due_ns"))
"""Fields of reads that do not contain the value read."""


def interpret_notation(events: Events, texts: Mapping[str, int]) -> None:
    """Convert the values of events to raftmon's notation, in place. ``texts`` has all values that are strings."""
    extra_fields = set(chain.from_iterable(events.rare.values()))
    _interpret_reads(events, texts)
    _report_missing_values(events, extra_fields)
    _parse_cas_texts(events)


def _interpret_reads(events: Events, texts: Mapping[str, int]) -> None:
    """Reduce the results of reads, in place, to the values as they were written.

    For example, ``[5]``, ``{"value": 5}`` and ``"5"`` may become 5, and ``"not found"`` None. ``texts`` has all values
    that are strings.
    """
    kind = np.frombuffer(events.type, np.int8)
    shape = np.frombuffer(events.shape, np.int8)
    result_rows = np.flatnonzero(events.are_of(TAKING) & (kind == OK) & (shape != NOTHING))
    _unwrap_single_item_lists(events, kind, shape)
    if len(result_rows) and (shape[result_rows] == NESTED).all():
        write_calls = events.are_of(WRITES | {"enqueue"}) & (kind == INVOKE)
        _unwrap_read_results(events, result_rows.tolist(), write_calls, shape)
    if texts and not events.quoted:
        _interpret_error_texts(events)
    if texts:
        _convert_reads_to_written_type(events, texts)


def _unwrap_single_item_lists(events: Events, kind: NDArray[np.int8], shape: NDArray[np.int8]) -> None:
    """Replace ``[5]`` by 5 and ``[]`` by None, if all reads and writes of a register have such lists."""
    if not set(events.f_names.objects) <= WRITES | SWAPPING | READING:
        return
    writing = events.are_of(WRITES)
    has_value = (shape != NOTHING) & ~events.are_of(SWAPPING)
    if not (has_value & writing).any() or (shape[has_value] != NESTED).any():
        return

    rows = np.flatnonzero(has_value).tolist()
    if not all(_is_wrapped_scalar(events.value[row]) for row in rows):
        return

    # The lists may be the values themselves, unless a cas compares plain values or a read returned [null].
    swaps = np.flatnonzero(events.are_of(SWAPPING) & (kind == INVOKE) & (shape != NOTHING)).tolist()
    reads_null = any(events.value[row] == [None] for row in rows if kind[row] == OK)
    if (swaps or reads_null) and all(shape[row] == NESTED for row in swaps):
        for row in rows:
            events.put(row, next(iter(events.value[row]), None))


def _is_wrapped_scalar(value: Any) -> bool:
    """Whether a value is an empty list, or a list of one item that is not a container."""
    return isinstance(value, list) and len(value) <= 1 and all(shape_of(item) in (NOTHING, PLAIN) for item in value)


def _unwrap_read_results(events: Events, rows: list[int], writing: NDArray[np.bool_], shape: NDArray[np.int8]) -> None:
    """Extract the values from ``{"value": 5, "revision": 7}``, ``["ok", 5]`` and Go's ``[5, true]``.

    ``rows`` are the results of reads, and ``writing`` marks the calls of writes. All results are unwrapped, or none.
    """
    reads_return_collections = {"append", "add", "txn"} & set(events.f_names.objects)
    writes_are_scalars = writing.any() and (shape[writing] <= PLAIN).all()
    if reads_return_collections or not writes_are_scalars:
        return

    unwrapped = [_value_in(events.value[row]) for row in rows]
    if None not in unwrapped:
        for row, inner in zip(rows, unwrapped, strict=True):
            events.put(row, inner[0] if inner else None)


def _value_in(answer: Any) -> tuple[Any] | None:
    """Return ``(5,)`` for ``{"value": 5}``, ``[5, true]`` or ``["ok", 5]``, and None for any other shape.

    The tuple is ``(None,)`` if a flag says that the read found nothing.
    """
    if isinstance(answer, dict):
        fields = {str(name).lower(): value for name, value in answer.items()}
        other_fields = fields.keys() - {"value"}
        if "value" not in fields or not other_fields <= _METADATA:
            return None
        flags = [fields.get(name) for name in ("found", "exists", "ok")]
        return (None,) if False in flags else (fields["value"],)

    if not isinstance(answer, list) or len(answer) != 2:
        return None
    first, second = answer
    if isinstance(second, bool) and not isinstance(first, bool):
        return (first if second else None,)
    return (second,) if isinstance(first, str) and first.lower() == "ok" else None


def _find_error_texts(events: Events) -> set[str]:
    """Return the results that sound like an error or a missing key, and that no client wrote."""
    returns_value = events.are_of(TAKING | functions_with_effect("replace", "take-out"))
    is_result = returns_value & (np.frombuffer(events.type, np.int8) != INVOKE)
    is_scalar = np.frombuffer(events.shape, np.int8) == PLAIN
    read = set(compress(events.value, (is_result & is_scalar).tolist()))
    sent = set(compress(events.value, (~is_result & is_scalar).tolist()))

    error_texts = {text for text in read - sent if type(text) is str and (means_absent(text) or means_error(text))}
    if error_texts:
        for value in events.value:
            if type(value) is list:  # such as [old, new] of a cas
                error_texts -= {part for part in value if type(part) is str}
    return error_texts


def _interpret_error_texts(events: Events) -> None:
    """Treat ``not found`` as null and ``connection refused`` as an unknown outcome, unless a client wrote that."""
    error_texts = _find_error_texts(events)
    if not error_texts:
        return

    noted: set[str] = set()
    for row, value in enumerate(events.value):
        if type(value) is not str or value not in error_texts or events.type[row] != OK:
            continue
        means_missing = means_absent(value)
        if value not in noted:
            meaning = "nothing" if means_missing else "an error"
            note = f"{value!r:.60} was returned, and no client wrote it: taken for {meaning}"
            events.note(events.line[row], note)
            noted.add(value)
        events.type[row] = OK if means_missing else INFO
        events.put(row, None)


def _convert_reads_to_written_type(events: Events, texts: Collection[str]) -> None:
    """Convert the values of reads to the type that was written, since clients of Redis and HTTP return ``"5"`` for 5.

    This requires that every write has a number and every read a text, or the reverse. Otherwise they may be different
    values. A single such result may be the very fault that a test looks for.
    """
    if not all(_INTEGER.fullmatch(text) or text in ("", "ok", "OK") for text in texts):
        return
    names = set(events.f_names.objects)
    kind = np.frombuffer(events.type, np.int8)
    if {"append", "txn"} & names:
        return

    calls = np.flatnonzero(events.are_of(MUTATING) & (kind == INVOKE)).tolist()
    rows = np.flatnonzero(events.are_of(TAKING) & (kind == OK)).tolist()
    written_types = {type(part) for row in calls for part in items_of(events.value[row])} - {type(None)}
    read_types = {type(events.value[row]) for row in rows} - {type(None)}
    is_counter = bool(COUNTING.keys() & names) and written_types | read_types <= {int, str}
    if not is_counter and written_types not in ({int}, {str}):
        return

    wanted: type = int if is_counter or written_types == {int} else str  # a counter has numbers, whatever was written
    if is_counter:
        rows += [row for row in calls if type(events.value[row]) is str]
    mistyped = [row for row in rows if type(events.value[row]) is not wanted and events.value[row] not in (None, "")]
    other_type = str if wanted is int else int
    is_systematic = read_types == {other_type} and len(mistyped) > 1
    if mistyped and (is_counter or is_systematic):
        _convert_values(events, rows, wanted, first=mistyped[0])


def _convert_values(events: Events, rows: list[int], wanted: type, *, first: int) -> None:
    """Convert the values in ``rows``, and those that failed cas found. A note shows the row ``first`` as an example."""
    note = (
        f"reads answer {events.value[first]!r} where {_convert_to(wanted, events.value[first])!r} is written: "
        "taken for one"
    )
    events.note(events.line[first], note)
    for row in rows:
        events.put(row, _convert_to(wanted, events.value[row]))
    for fields in events.rare.values():
        if "seen" in fields:
            fields["seen"] = _convert_to(wanted, fields["seen"])


def _convert_to(wanted: type, value: Any) -> Any:
    """Convert a number to a text, or a text to a number. An empty text becomes null if numbers are written."""
    if type(value) not in (int, str):
        return None if value == "" else value
    if wanted is str:
        return str(value)
    if value == "":
        return None
    return int(value) if _INTEGER.fullmatch(str(value)) else value


def _report_missing_values(events: Events, names: Collection[str]) -> None:
    """Report a problem if no read has its result, or no write its value, although the other functions have theirs.

    Treating the missing values as null would make a correct history invalid. ``names`` are the names of all other
    fields.
    """
    kind = np.frombuffer(events.type, np.int8)
    shape = np.frombuffer(events.shape, np.int8)
    reads = events.are_of(TAKING)
    writes = events.are_of(FILLED_IN - {"add", "remove"})
    _apply_errors(events, reads, {name for name in names if role_of(name) == "error" and name != "message"})

    answers = reads & (kind == OK)
    has_no_value = shape == NOTHING
    unknown_fields = [name for name in names if not role_of(name) and name not in _METADATA_OF_READS]
    if unknown_fields and has_no_value.all() and {*events.f_names.objects} & (FILLED_IN | TAKING | {"txn"}):
        problem = (
            f"no event has a value, in none of the fields value, args, result ({', '.join(sorted(names))} are there)"
        )
        events.complain(None, problem, READABLE)
    elif not answers.any() or not writes.any():
        return
    elif has_no_value[writes].all() and not has_no_value[answers].all():
        row = int(np.flatnonzero(writes)[0])
        fields = ", ".join(sorted(events.rare.get(row, {})))
        hint = f" (its fields are {fields})" if fields else ""
        problem = f"no write says what it wrote in a field called value{hint}"
        events.complain(events.line[row], problem, READABLE)
    elif events.rare and has_no_value[answers].all():
        _suggest_result_field(events, write_calls=writes & (kind == INVOKE), read_completions=answers)


def _suggest_result_field(events: Events, write_calls: NDArray[np.bool_], read_completions: NDArray[np.bool_]) -> None:
    """Report the first unknown field of a read that contains a written value, since it may be the read's result."""
    written: set[str] = set()
    for row in np.flatnonzero(write_calls).tolist():
        written |= _texts(events.value[row])

    call_offset = 1 if events.calls else 0  # a complete operation has its fields at its call, one row earlier
    for row in np.flatnonzero(read_completions).tolist():
        for name, value in events.rare.get(row - call_offset, {}).items():
            if name.lower() not in _METADATA_OF_READS and written & _texts(value):
                problem = f"no read says what it read, and the field {name!r} may hold it: if it does, call it result"
                events.complain(events.line[row], problem, READABLE)
                return


def _apply_errors(events: Events, is_read: NDArray[np.bool_], error_fields: set[str]) -> None:
    """Set the outcome to unknown for operations that are marked ok, but have an error and no result."""
    if not error_fields:
        return

    completion_offset = 1 if events.calls else 0  # a complete operation has its fields at its call, one row earlier
    noted = False
    for row, fields in events.rare.items():
        if error_fields.isdisjoint(fields):
            continue
        error = next(value for name, value in fields.items() if name in error_fields)
        end = row + completion_offset
        is_marked_ok = end < len(events) and events.type[end] == OK
        if not error or not is_marked_ok:
            continue

        has_result = is_read[end] and events.shape[end] != NOTHING
        parts = error.values() if isinstance(error, dict) else (error,)
        if has_result or any(means_absent(str(part)) for part in parts):
            continue  # "not found" is a result, too

        events.type[end] = INFO
        if not noted:
            note = f"what is said to be ok has the error {error!r:.60}: its outcome is unknown"
            events.note(events.line[end], note)
        noted = True


def _texts(value: Any) -> set[str]:
    """Return the texts of a value, or of the values in a list, since 5 may be returned as "5"."""
    parts = value.values() if isinstance(value, dict) else items_of(value)
    return {str(part) for part in parts if part is not None and not isinstance(part, bool | list | dict)}


def _parse_cas_texts(events: Events) -> None:
    """Parse the expected and the new value of a compare-and-set from a text: ``1 -> 2``, ``[1, 2]``."""
    swaps = events.are_of(SWAPPING)
    plain = np.frombuffer(events.shape, np.int8) == PLAIN  # lists, as nearly all are, need no look
    for row in np.flatnonzero(swaps & plain).tolist():
        text = events.value[row]
        if isinstance(text, str):
            parts = _ARROW.split(text)
            pair = [value_of(part) for part in parts] if len(parts) == 2 else value_of(text)
            if is_pair(pair):
                events.put(row, list(pair))
