"""Interprets the results of operations, in the same way for every format.

A completion contains the result of its operation, or repeats the arguments. The table in ``functions`` says what a
result may mean: the value read, the value before a write, whether anything changed or was present, or a counter's
number. All results of a function decide together whether they mean that. An operation that changed a register, and
reports the value it replaced, becomes a compare-and-set.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.functions import (
    AND_GET,
    COUNTING,
    FILLED_IN,
    MUTATING,
    READING,
    SWAPPING,
    TAKING,
    VOCABULARY,
    WRITES,
    functions_with_effect,
)
from raftmon.driver.histories.history import READABLE, Integers, freeze, is_pair
from raftmon.driver.histories.operation import FOUND, MAY_HAVE_FOUND
from raftmon.driver.histories.readers.cells import value_of
from raftmon.driver.histories.readers.events import (
    FAIL,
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
from raftmon.driver.histories.readers.irregular_events import NO_ROW
from raftmon.driver.histories.readers.porcupine_labels import means_absent, means_error

_ARROW = re.compile(r"\s*(?:->|=>|→|⇒)\s*")
_INTEGER = re.compile(r"0|-?[1-9]\d{0,18}")
_METADATA = frozenset(
    ("revision", "version", "rev", "modrevision", "mod_revision", "found", "exists", "ok", "ts", "term")
)
"""Fields that a result may have in addition to its value."""
_NO_VALUES = frozenset(("error", "revision", "version", "term", "latency", "attempt", "retries", "due_ns"))
"""Fields of reads that do not contain the value read."""
_FAILING_WITH_FALSE = functions_with_effect("swap", "lock", "enqueue", "push", "insert")
"""Functions that changed nothing if their result is false."""
_DELETES = functions_with_effect("delete")
_MEMBERSHIP_TESTS = functions_with_effect("exists", "contains")
_TAKE_OUT = functions_with_effect("remove", "delete")

Ends = Sequence[tuple[int, int]]
"""Rows of the invocations and completions of successful operations."""


# What reads answered, before invocations and completions are paired.


def interpret_reads(events: Events, texts: Mapping[str, int]) -> None:
    """Change the values of reads in place to their results. ``texts`` maps each value that is a text to a row."""
    kind = np.frombuffer(events.type, np.int8)
    shape = np.frombuffer(events.shape, np.int8)
    rows = np.flatnonzero(events.are_of(TAKING) & (kind == OK) & (shape != NOTHING))
    _take_out_of_lists(events, kind, shape)
    if len(rows) and (shape[rows] == NESTED).all():
        _unwrap(events, rows.tolist(), events.are_of(WRITES | {"enqueue"}) & (kind == INVOKE), shape)
    if texts and not events.quoted:
        _interpret_texts(events)
    if texts:
        _read_as_written(events, texts)


def _take_out_of_lists(events: Events, kind: NDArray[np.int8], shape: NDArray[np.int8]) -> None:
    """Unpack values from lists of one item, if every write and read has such a list as its arguments."""
    if not set(events.f_names.objects) <= WRITES | SWAPPING | READING:
        return
    writing = events.are_of(WRITES)
    has_value = (shape != NOTHING) & ~events.are_of(SWAPPING)
    if not (has_value & writing).any() or (shape[has_value] != NESTED).any():
        return

    rows = np.flatnonzero(has_value).tolist()
    values = [events.value[row] for row in rows]
    if not all(
        isinstance(value, list) and len(value) < 2 and shape_of(next(iter(value), None)) < NESTED for value in values
    ):
        return

    # The lists may be the values themselves, unless a cas compares plain values or a read returned [null].
    swaps = np.flatnonzero(events.are_of(SWAPPING) & (kind == INVOKE) & (shape != NOTHING)).tolist()
    reads_null = any(events.value[row] == [None] for row in rows if kind[row] == OK)
    if (swaps or reads_null) and all(shape[row] == NESTED for row in swaps):
        for row in rows:
            events.put(row, next(iter(events.value[row]), None))


def _unwrap(events: Events, rows: list[int], writing: NDArray[np.bool_], shape: NDArray[np.int8]) -> None:
    """Extract the values from ``{"value": 5, "revision": 7}``, ``["ok", 5]`` and Go's ``[5, true]``."""
    if {"append", "add", "txn"} & set(events.f_names.objects) or not writing.any() or (shape[writing] > PLAIN).any():
        return
    unwrapped = [_value_in(events.value[row]) for row in rows]
    if None not in unwrapped:
        for row, inner in zip(rows, unwrapped, strict=True):
            events.put(row, inner[0] if inner else None)


def _value_in(answer: Any) -> tuple[Any] | None:
    """Return a tuple with the value in a result, empty if nothing was found. Return None if the result has no value."""
    if isinstance(answer, dict):
        fields = {str(name).lower(): value for name, value in answer.items()}
        if "value" not in fields or not fields.keys() - {"value"} <= _METADATA:
            return None
        return (None if False in [fields.get(name) for name in ("found", "exists", "ok")] else fields["value"],)

    if not isinstance(answer, list) or len(answer) != 2:
        return None
    first, second = answer
    if isinstance(second, bool) and not isinstance(first, bool):
        return (first if second else None,)
    return (second,) if isinstance(first, str) and first.lower() == "ok" else None


def _interpret_texts(events: Events) -> None:
    """Treat ``not found`` as null and ``connection refused`` as an unknown outcome, unless a client wrote that."""
    is_result = events.are_of(TAKING | functions_with_effect("replace", "take-out")) & (
        np.frombuffer(events.type, np.int8) != INVOKE
    )
    plain = np.frombuffer(events.shape, np.int8) == PLAIN
    read, sent = (set(compress(events.value, (mask & plain).tolist())) for mask in (is_result, ~is_result))
    error_texts = {text for text in read - sent if type(text) is str and (means_absent(text) or means_error(text))}
    if not error_texts:
        return
    error_texts -= {part for value in events.value if type(value) is list for part in value if type(part) is str}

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


def _read_as_written(events: Events, texts: Collection[str]) -> None:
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
    rows += [row for row in calls if type(events.value[row]) is str] if is_counter else []
    mistyped = [row for row in rows if type(events.value[row]) is not wanted and events.value[row] not in (None, "")]
    if not mistyped or (not is_counter and (read_types != {int, str} - {wanted} or len(mistyped) < 2)):
        return

    first = mistyped[0]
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
    if value is None or type(value) not in (int, str) or (wanted is int and value == ""):
        return None if value == "" else value
    return wanted(value) if wanted is str or _INTEGER.fullmatch(str(value)) else value


def report_missing_values(events: Events, names: Collection[str]) -> None:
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
    unknown_fields = [name for name in names if not role_of(name) and name not in _NO_VALUES]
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
        problem = f"no write says what it wrote in a field called value{fields and f' (its fields are {fields})'}"
        events.complain(events.line[row], problem, READABLE)
    elif events.rare and has_no_value[answers].all():
        written = {text for row in np.flatnonzero(writes & (kind == INVOKE)) for text in _texts(events.value[row])}
        call_offset = 1 if events.calls else 0  # a whole operation has its fields at its call
        for row in np.flatnonzero(answers).tolist():
            for name, value in events.rare.get(row - call_offset, {}).items():
                if name.lower() not in _NO_VALUES and not written.isdisjoint(_texts(value)):
                    problem = (
                        f"no read says what it read, and the field {name!r} may hold it: if it does, call it result"
                    )
                    events.complain(events.line[row], problem, READABLE)
                    return


def _apply_errors(events: Events, is_read: NDArray[np.bool_], error_fields: set[str]) -> None:
    """Set the outcome to unknown for operations that are marked ok, but have an error and no result."""
    completion_offset = 1 if events.calls else 0
    noted = False
    for row in (
        [row for row, fields in events.rare.items() if not error_fields.isdisjoint(fields)] if error_fields else ()
    ):
        error = next(value for name, value in events.rare[row].items() if name in error_fields)
        end = row + completion_offset
        if not error or end >= len(events) or events.type[end] != OK or (is_read[end] and events.shape[end] != NOTHING):
            continue
        parts = error.values() if isinstance(error, dict) else (error,)
        if any(means_absent(str(part)) for part in parts):
            continue

        events.type[end] = INFO
        if not noted:
            note = f"what is said to be ok has the error {error!r:.60}: its outcome is unknown"
            events.note(events.line[end], note)
        noted = True


def _texts(value: Any) -> set[str]:
    """Return the texts of a value, or of the values in a list, since 5 may be returned as "5"."""
    parts = value.values() if isinstance(value, dict) else items_of(value)
    return {str(part) for part in parts if part is not None and not isinstance(part, bool | list | dict)}


# What changes answered, once invocations and completions are paired.


def interpret_changes(events: Events, f: Integers, calls: Integers, returns: Integers) -> Integers:
    """Interpret all results, which changes values in place. Return the function of each operation."""
    _parse_cas_texts(events)
    names = events.f_names.objects
    f = f.copy()
    ended = (returns != NO_ROW) & (calls != returns)
    _rename_set_deletes(events, f, calls)

    for code in np.unique(f[calls]).tolist():
        name = names[code]
        if name not in VOCABULARY or VOCABULARY[name].answers == "value":
            continue

        operations = np.flatnonzero((f[calls] == code) & ended)
        operations = operations[np.frombuffer(events.type, np.int8)[returns[operations]] == OK]
        invocations = calls[operations].tolist()
        completions = returns[operations].tolist()
        effect = VOCABULARY[name].does
        if events.own and effect in ("write", "append"):
            continue
        if effect in ("write", "append"):  # nearly all repeat what was sent
            sent, received = (list(map(events.value.__getitem__, rows)) for rows in (invocations, completions))
            if sent == received:
                continue

        ends: Ends = list(zip(invocations, completions, strict=True))
        if name in _FAILING_WITH_FALSE:
            _fail_false_results(events, ends)
        effect, ends = _interpret_removals(events, f, name, calls[f[calls] == code], ends)
        if effect in _CHANGES:
            rows = np.flatnonzero(f[calls] == code).tolist()
            _as_compare_and_sets(events, f, effect, [(int(calls[row]), int(returns[row])) for row in rows], ends)
        elif effect == "write" and _return_previous(events, ends):
            _as_compare_and_sets(events, f, "replace", ends, ends)
        elif effect == "swap" and (np.frombuffer(events.shape, np.int8)[returns[operations]] == PLAIN).any():
            _compare_old_values(events, ends)
        elif effect == "delete" and _return_deleted(events, ends):
            _as_compare_and_sets(events, f, "take-out", ends, ends)
        elif name in COUNTING and ends and (events.answered or _return_numbers(events, ends)):
            _convert_counter_results(events, f, name, ends)
        elif effect == "append":
            _record_texts(events, ends)

        if (
            effect in ("add", "remove", "delete", "exists", "contains")
            and names[f[ends[0][0]] if ends else code] == name
        ):
            _record_presence(events, name, ends)
    return f


def _rename_set_deletes(events: Events, f: Integers, calls: Integers) -> None:
    """Rename deletes to ``remove`` if elements are added, because they then delete from a set."""
    names = events.f_names.objects
    if "add" not in names:
        return

    for name in _DELETES.intersection(names):
        rows = np.flatnonzero(f[calls] == names.index(name)).tolist()
        if rows and all(events.value[int(calls[row])] is not None for row in rows):
            f[calls[rows]] = events.f_names.code("remove")


def _are_conditional_removals(events: Events, ends: Ends) -> bool:
    """Whether removals of registers name a value, and return whether they removed anything."""
    names = set(events.f_names.objects)
    if not names & (WRITES | SWAPPING | functions_with_effect("create", "replace")) or names & {"add", "append"}:
        return False

    arguments = [events.value[call] for call, _ in ends]
    if not any(arguments) or any(isinstance(argument, bool) for argument in arguments):
        return False  # Go writes "" or 0 into a field that it does not use
    results = [events.value[completion] for _, completion in ends]
    return results != arguments and all(result in (False, True) for result in results)


def _interpret_removals(events: Events, f: Integers, name: str, calls: Integers, ends: Ends) -> tuple[str, Ends]:
    """Return a function's effect, and the ``ends`` that remain to be interpreted.

    ``remove(key, value)`` is conditional, as in Java's maps. The value of a ``delete`` may or may not be a condition,
    so its result false states only that the key did not have that value.
    """
    effect = VOCABULARY[name].does
    if name not in _TAKE_OUT or not _are_conditional_removals(events, ends):
        return effect, ends
    if effect == "remove" and all(events.value[call] is not None for call in calls):
        return "withdraw", ends

    refused = [
        (call, completion)
        for call, completion in ends
        if events.value[call] is not None and not events.value[completion]
    ]
    for call, completion in refused:
        events.put(call, [events.value[call], None])
        _mark_failed(events, completion, None, known=False)
        f[[call, completion]] = events.f_names.code("cas")
    return effect, [(call, completion) for call, completion in ends if events.type[completion] == OK]


def _parse_cas_texts(events: Events) -> None:
    """Parse the expected and the new value of a compare-and-set from a text: ``1 -> 2``, ``[1, 2]``."""
    swaps = events.are_of(SWAPPING)
    plain = np.frombuffer(events.shape, np.int8) == PLAIN  # lists, as nearly all are, need no look
    for row in np.flatnonzero(swaps & plain).tolist() if swaps.any() else ():
        text = events.value[row]
        if isinstance(text, str):
            parts = _ARROW.split(text)
            pair = [value_of(part) for part in parts] if len(parts) == 2 else value_of(text)
            if is_pair(pair):
                events.put(row, list(pair))


def _mark_failed(events: Events, completion: int, answer: Any, *, known: bool) -> None:
    """Mark an operation as failed. ``answer`` is the value that it found, if that is known."""
    events.type[completion] = FAIL
    events.put(completion, None)
    events.rare[completion] = {**events.rare.get(completion, {}), **({"seen": answer} if known else {"mismatch": True})}


def _fail_false_results(events: Events, ends: Ends) -> None:
    """Mark operations with the result false as failed: the value differed, the lock was held, or the queue was full."""
    refused = [completion for _, completion in ends if events.value[completion] is False]
    if refused and not any(events.value[call] is False for call, _ in ends):  # else it is a value
        for completion in refused:
            _mark_failed(events, completion, None, known=False)


_CHANGES = frozenset(("replace", "take-out", "create", "withdraw", "fetch-add"))
"""Effects of functions that are converted to a compare-and-set, or to another function."""


def _as_compare_and_sets(events: Events, f: Integers, effect: str, rows: Ends, ends: Ends) -> None:
    """Convert a swap to 3 that returned 5 to a compare-and-set from 5 to 3. ``ends`` are rows with a result."""
    has_null_results = any(events.value[completion] is None for _, completion in ends)
    uninformative = _are_uninformative(events, effect, ends)
    answered = {call for call, _ in ends} if not uninformative else set()

    for call, completion in rows:
        name = _convert_operation(events, effect, call, completion if call in answered else None, has_null_results)
        f[call] = events.f_names.code(name)
        if completion != NO_ROW:
            f[completion] = f[call]


def _are_uninformative(events: Events, effect: str, ends: Ends) -> bool:
    """Whether the results only repeat the arguments, or are all null although values were written."""
    if not ends:
        return True
    repeated = effect != "take-out" and all(events.value[call] == events.value[completion] for call, completion in ends)
    if effect not in ("replace", "take-out") or (repeated and not events.answered):
        return repeated
    if not repeated and any(events.value[completion] is not None for _, completion in ends):
        return False
    if repeated or len(ends) > 1 or FILLED_IN & set(events.f_names.objects):
        problem = f"no {events.f_names.objects[events.f[ends[0][0]]]} says what it found: write that down as its value"
        events.complain(events.line[ends[0][1]], problem, READABLE)
        return True
    return False


def _convert_operation(events: Events, effect: str, call: int, completion: int | None, has_null_results: bool) -> str:
    """Convert one operation according to its result, and return its function.

    ``completion`` is the row of its result, if that is informative. If other operations returned null
    (``has_null_results``), results are the previous values.
    """
    sent = events.value[call]
    answer = None if completion is None else events.value[completion]
    if effect == "fetch-add":
        amount = 1 if sent is None else sent
        if completion is None or type(answer) is not int or type(amount) is not int:
            return "inc"
        events.put(completion, [amount, answer + amount])
        return "inc-and-get"

    if effect in ("replace", "take-out"):
        if completion is None:
            return "write" if effect == "replace" else "delete"
        events.put(call, [answer, sent if effect == "replace" else None])
        events.put(completion, None)
        return "cas"

    # What remains are put-if-absent and compare-and-delete.
    events.put(call, [None, sent] if effect == "create" else [sent, None])
    if completion is None or answer is None or answer is True or (not has_null_results and answer in (1, sent)):
        return "cas"
    _mark_failed(events, completion, answer, known=has_null_results or answer not in (False, 0))
    return "cas"


def _written_values(events: Events) -> set[Any]:
    return {
        freeze(part) for row, kind in enumerate(events.type) if kind == INVOKE for part in items_of(events.value[row])
    }


def _return_previous(events: Events, ends: Ends) -> bool:
    """Whether writes return the previous value: null, or what another wrote. Rising numbers may be revisions."""
    results = [events.value[completion] for _, completion in ends]
    if not any(
        result is not None and result != events.value[call] for result, (call, _) in zip(results, ends, strict=True)
    ):
        return False

    non_null = [result for result in results if result is not None]
    if any(isinstance(result, bool | dict | list) for result in non_null) or not set(
        map(freeze, non_null)
    ) <= _written_values(events):
        return False
    return None in results or any(type(result) is not int for result in non_null) or non_null != sorted(set(non_null))


def _compare_old_values(events: Events, ends: Ends) -> None:
    """Mark compare-and-sets as failed if they returned an old value that differs from the expected one."""
    pairs = [
        (completion, events.value[call], events.value[completion])
        for call, completion in ends
        if type(events.value[completion]) in (int, str)
    ]
    if not pairs or not all(is_pair(sent) for _, sent, _ in pairs):
        return
    if all(answer == sent[1] for _, sent, answer in pairs):
        return

    written = _written_values(events)
    if {answer for _, _, answer in pairs} <= {0, 1} and not {freeze(0), freeze(1)} & written:
        # The results are flags of success.
        for completion, _, answer in pairs:
            if answer == 0:
                _mark_failed(events, completion, None, known=False)
        return

    if not all(freeze(answer) in written for _, _, answer in pairs):
        return  # a revision, or ok
    if not any(sent[0] == answer != sent[1] for _, sent, answer in pairs):
        completion, _, answer = pairs[0]
        problem = f"a cas answers {answer!r:.40}, which may be the value that it found: if it is, call it seen"
        events.complain(events.line[completion], problem, READABLE)
        return

    for completion, sent, answer in pairs:
        if sent[0] != answer:
            _mark_failed(events, completion, answer, known=True)


def _return_deleted(events: Events, ends: Ends) -> bool:
    """Whether deletes return the deleted value. A boolean or a number only means that the key existed."""
    answers = {freeze(events.value[completion]) for _, completion in ends}
    if answers <= {None, 0, 1, freeze(True), freeze(False)} or any(events.value[call] is not None for call, _ in ends):
        return False
    return "append" not in events.f_names.objects and answers <= {None, *_written_values(events)}  # a text knows no cas


def _record_presence(events: Events, name: str, ends: Ends) -> None:
    """Move results to the field ``found``, or to ``found?`` if all are true, as they may only acknowledge."""
    results = [events.value[completion] for _, completion in ends]
    names = events.f_names.objects
    are_flags = (name in _TAKE_OUT or "remove" in names) and set(map(type, results)) == {int} and set(results) <= {0, 1}
    if not ends or not (set(map(type, results)) == {bool} or are_flags):
        return
    if all(freeze(events.value[call]) == freeze(result) for (call, _), result in zip(ends, results, strict=True)):
        return  # it repeats what was sent

    added = Counter((events.key[call], freeze(events.value[call])) for call, _ in ends)
    if all(results) and name == "add" and "remove" not in names and max(added.values()) < 2:
        for call, completion in ends:
            events.put(completion, events.value[call])
        return  # which says nothing new

    field = MAY_HAVE_FOUND if all(results) and name not in _MEMBERSHIP_TESTS else FOUND
    for (call, completion), result in zip(ends, results, strict=True):
        # An add returns true if the element was absent, all others if it was present.
        events.rare[completion] = {field: bool(result) is not (name == "add"), **events.rare.get(completion, {})}
        events.put(completion, events.value[call])


def _return_numbers(events: Events, ends: Ends) -> bool:
    """Whether counter operations return the counter's value, and not their argument."""
    sent = [1 if (amount := events.value[call]) is None else amount for call, _ in ends]
    results = [events.value[completion] for _, completion in ends]
    reads = events.are_of(("read", "get")) & (np.frombuffer(events.type, np.int8) == OK)
    return (
        sent != results
        and set(map(type, results)) == set(map(type, sent)) == {int}
        and all(type(events.value[row]) in (int, type(None)) for row in np.flatnonzero(reads).tolist())
    )


def _convert_counter_results(events: Events, f: Integers, name: str, ends: Ends) -> None:
    """Convert a counter's operation to ``inc-and-get``, also if it returned the value before the change."""
    rows = [(call, completion) for call, completion in ends if type(events.value[completion]) is int]
    returns_old_value = any(events.value[completion] == 0 for _, completion in rows)
    for call, completion in rows:
        amount = 1 if events.value[call] is None else events.value[call]
        if type(amount) is int:
            events.put(
                completion, [amount, events.value[completion] + (COUNTING[name] * amount if returns_old_value else 0)]
            )
            f[call] = f[completion] = events.f_names.code(f"{name}{AND_GET}")


def _record_texts(events: Events, ends: Ends) -> None:
    """Store the text that an append found in ``seen``, if appends return the text (as in MIT's labs of 2024)."""
    pairs = [(events.value[call], events.value[completion] or "") for call, completion in ends]
    if not pairs or not all(isinstance(sent, str) and isinstance(answer, str) for sent, answer in pairs):
        return
    if all(answer in (sent, "") for sent, answer in pairs):
        return  # repeated, or no answer at all

    if all(answer.endswith(sent) for sent, answer in pairs):
        previous_texts = [answer[: len(answer) - len(sent)] for sent, answer in pairs]
    else:  # the texts of a key, if each begins with one that was sent
        previous_texts = [answer for _, answer in pairs]
        written = tuple(sent for sent, _ in pairs if sent)
        if not any(previous_texts) or not all(answer.startswith(written) for answer in previous_texts if answer):
            return

    for (_, completion), text in zip(ends, previous_texts, strict=True):
        events.rare[completion] = {**events.rare.get(completion, {}), "seen": text}
