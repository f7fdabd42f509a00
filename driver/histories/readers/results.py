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
    doing,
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
from raftmon.driver.histories.readers.porcupine_labels import says_error, says_nothing

_ARROW = re.compile(r"\s*(?:->|=>|→|⇒)\s*")
_WHOLE = re.compile(r"0|-?[1-9]\d{0,18}")
_BESIDE = frozenset(
    ("revision", "version", "rev", "modrevision", "mod_revision", "found", "exists", "ok", "ts", "term")
)
"""Fields that a result may have in addition to its value."""
_NO_VALUES = frozenset(("error", "revision", "version", "term", "latency", "attempt", "retries", "due_ns"))
"""Fields of reads that do not contain the value read."""
_REFUSED = doing("swap", "lock", "enqueue", "push", "insert")
"""Functions that changed nothing if their result is false."""
_DELETES = doing("delete")
_LOOKS = doing("exists", "contains")
_TAKE_OUT = doing("remove", "delete")

Ends = Sequence[tuple[int, int]]
"""Rows of the invocations and completions of successful operations."""


# What reads answered, before invocations and completions are paired.


def interpret_reads(events: Events, texts: Mapping[str, int]) -> None:
    """Change the values of reads in place to their results. ``texts`` maps each value that is a text to a row."""
    kind, shape = np.frombuffer(events.type, np.int8), np.frombuffer(events.shape, np.int8)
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
    writing, valued = events.are_of(WRITES), (shape != NOTHING) & ~events.are_of(SWAPPING)
    if not (valued & writing).any() or (shape[valued] != NESTED).any():
        return
    rows = np.flatnonzero(valued).tolist()
    listed = [events.value[row] for row in rows]
    if not all(isinstance(one, list) and len(one) < 2 and shape_of(next(iter(one), None)) < NESTED for one in listed):
        return
    swaps = np.flatnonzero(events.are_of(SWAPPING) & (kind == INVOKE) & (shape != NOTHING)).tolist()
    empty = any(events.value[row] == [None] for row in rows if kind[row] == OK)
    if (swaps or empty) and all(shape[row] == NESTED for row in swaps):
        for row in rows:
            events.put(row, next(iter(events.value[row]), None))


def _unwrap(events: Events, rows: list[int], writing: NDArray[np.bool_], shape: NDArray[np.int8]) -> None:
    """Extract the values from ``{"value": 5, "revision": 7}``, ``["ok", 5]`` and Go's ``[5, true]``."""
    if {"append", "add", "txn"} & set(events.f_names.objects) or not writing.any() or (shape[writing] > PLAIN).any():
        return
    found = [_value_in(events.value[row]) for row in rows]
    if None not in found:
        for row, inner in zip(rows, found, strict=True):
            events.put(row, inner[0] if inner else None)


def _value_in(answer: Any) -> tuple[Any] | None:
    """Return a tuple with the value in a result, empty if nothing was found. Return None if the result has no value."""
    if isinstance(answer, dict):
        fields = {str(name).lower(): value for name, value in answer.items()}
        if "value" not in fields or not fields.keys() - {"value"} <= _BESIDE:
            return None
        return (None if False in [fields.get(name) for name in ("found", "exists", "ok")] else fields["value"],)
    if not isinstance(answer, list) or len(answer) != 2:
        return None
    one, other = answer
    if isinstance(other, bool) and not isinstance(one, bool):
        return (one if other else None,)
    return (other,) if isinstance(one, str) and one.lower() == "ok" else None


def _interpret_texts(events: Events) -> None:
    """Treat ``not found`` as null and ``connection refused`` as an unknown outcome, unless a client wrote that."""
    finding = events.are_of(TAKING | doing("replace", "take-out")) & (np.frombuffer(events.type, np.int8) != INVOKE)
    plain = np.frombuffer(events.shape, np.int8) == PLAIN
    read, sent = (set(compress(events.value, (mask & plain).tolist())) for mask in (finding, ~finding))
    strange = {text for text in read - sent if type(text) is str and (says_nothing(text) or says_error(text))}
    if strange:
        strange -= {part for value in events.value if type(value) is list for part in value if type(part) is str}
    noted: set[str] = set()
    for row, value in enumerate(events.value) if strange else ():
        if type(value) is not str or value not in strange or events.type[row] != OK:
            continue
        nothing = says_nothing(value)
        if value not in noted:
            what = "nothing" if nothing else "an error"
            note = f"{value!r:.60} was returned, and no client wrote it: taken for {what}"
            events.note(events.line[row], note)
            noted.add(value)
        events.type[row] = OK if nothing else INFO
        events.put(row, None)


def _read_as_written(events: Events, texts: Collection[str]) -> None:
    """Convert the values of reads to the type that was written, since clients of Redis and HTTP return ``"5"`` for 5.

    This requires that every write has a number and every read a text, or the reverse. Otherwise they may be different
    values. A single such result may be the very fault that a test looks for.
    """
    if not all(_WHOLE.fullmatch(text) or text in ("", "ok", "OK") for text in texts):
        return
    names, kind = set(events.f_names.objects), np.frombuffer(events.type, np.int8)
    if {"append", "txn"} & names:
        return
    calls = np.flatnonzero(events.are_of(MUTATING) & (kind == INVOKE)).tolist()
    rows = np.flatnonzero(events.are_of(TAKING) & (kind == OK)).tolist()
    sent = {type(part) for row in calls for part in items_of(events.value[row])} - {type(None)}
    read = {type(events.value[row]) for row in rows} - {type(None)}
    counts = bool(COUNTING.keys() & names) and sent | read <= {int, str}
    if not counts and sent not in ({int}, {str}):
        return
    wanted: type = int if counts or sent == {int} else str  # a counter has numbers, whatever was written
    rows += [row for row in calls if type(events.value[row]) is str] if counts else []
    others = [row for row in rows if type(events.value[row]) is not wanted and events.value[row] not in (None, "")]
    if not others or (not counts and (read != {int, str} - {wanted} or len(others) < 2)):
        return
    first = others[0]
    note = f"reads answer {events.value[first]!r} where {_as(wanted, events.value[first])!r} is written: taken for one"
    events.note(events.line[first], note)
    for row in rows:
        events.put(row, _as(wanted, events.value[row]))
    for fields in events.rare.values():
        if "seen" in fields:
            fields["seen"] = _as(wanted, fields["seen"])


def _as(wanted: type, value: Any) -> Any:
    """Convert a number to a text, or a text to a number. An empty text becomes null if numbers are written."""
    if value is None or type(value) not in (int, str) or (wanted is int and value == ""):
        return None if value == "" else value
    return wanted(value) if wanted is str or _WHOLE.fullmatch(str(value)) else value


def report_missing_values(events: Events, names: Collection[str]) -> None:
    """Report a problem if no read has its result, or no write its value, although the other functions have theirs.

    Treating the missing values as null would make a correct history invalid. ``names`` are the names of all other
    fields.
    """
    kind, shape = np.frombuffer(events.type, np.int8), np.frombuffer(events.shape, np.int8)
    reads, writes = events.are_of(TAKING), events.are_of(FILLED_IN - {"add", "remove"})
    _apply_errors(events, reads, {name for name in names if role_of(name) == "error" and name != "message"})
    answers, untold = reads & (kind == OK), shape == NOTHING
    others = [name for name in names if not role_of(name) and name not in _NO_VALUES]
    if others and untold.all() and {*events.f_names.objects} & (FILLED_IN | TAKING | {"txn"}):
        what = f"no event has a value, in none of the fields value, args, result ({', '.join(sorted(names))} are there)"
        events.complain(None, what, READABLE)
    elif not answers.any() or not writes.any():
        return
    elif untold[writes].all() and not untold[answers].all():
        row = int(np.flatnonzero(writes)[0])
        fields = ", ".join(sorted(events.rare.get(row, {})))
        what = f"no write says what it wrote in a field called value{fields and f' (its fields are {fields})'}"
        events.complain(events.line[row], what, READABLE)
    elif events.rare and untold[answers].all():
        written = {text for row in np.flatnonzero(writes & (kind == INVOKE)) for text in _texts(events.value[row])}
        back = 1 if events.calls else 0  # a whole operation has its fields at its call
        for row in np.flatnonzero(answers).tolist():
            for name, value in events.rare.get(row - back, {}).items():
                if name.lower() not in _NO_VALUES and not written.isdisjoint(_texts(value)):
                    what = f"no read says what it read, and the field {name!r} may hold it: if it does, call it result"
                    events.complain(events.line[row], what, READABLE)
                    return


def _apply_errors(events: Events, answers: NDArray[np.bool_], named: set[str]) -> None:
    """Set the outcome to unknown for operations that are marked ok, but have an error and no result."""
    back, noted = 1 if events.calls else 0, False
    for row in [row for row, fields in events.rare.items() if not named.isdisjoint(fields)] if named else ():
        error, end = next(value for name, value in events.rare[row].items() if name in named), row + back
        if not error or end >= len(events) or events.type[end] != OK or (answers[end] and events.shape[end] != NOTHING):
            continue
        parts = error.values() if isinstance(error, dict) else (error,)
        if any(says_nothing(str(part)) for part in parts):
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
    _in_words(events)
    names, f = events.f_names.objects, f.copy()
    ended = (returns != NO_ROW) & (calls != returns)
    _name_removals(events, f, calls)
    for code in np.unique(f[calls]).tolist():
        name = names[code]
        if name not in VOCABULARY or VOCABULARY[name].answers == "value":
            continue
        places = np.flatnonzero((f[calls] == code) & ended)
        places = places[np.frombuffer(events.type, np.int8)[returns[places]] == OK]
        begun, back, does = calls[places].tolist(), returns[places].tolist(), VOCABULARY[name].does
        if events.own and does in ("write", "append"):
            continue
        if does in ("write", "append"):  # nearly all repeat what was sent
            sent, received = (list(map(events.value.__getitem__, rows)) for rows in (begun, back))
            if sent == received:
                continue
        ends: Ends = list(zip(begun, back, strict=True))
        if name in _REFUSED:
            _refuse_false(events, ends)
        does, ends = _interpret_removals(events, f, name, calls[f[calls] == code], ends)
        if does in _CHANGES:
            rows = np.flatnonzero(f[calls] == code).tolist()
            _as_compare_and_sets(events, f, does, [(int(calls[row]), int(returns[row])) for row in rows], ends)
        elif does == "write" and _return_previous(events, ends):
            _as_compare_and_sets(events, f, "replace", ends, ends)
        elif does == "swap" and (np.frombuffer(events.shape, np.int8)[returns[places]] == PLAIN).any():
            _compare_old_values(events, ends)
        elif does == "delete" and _return_deleted(events, ends):
            _as_compare_and_sets(events, f, "take-out", ends, ends)
        elif name in COUNTING and ends and (events.answered or _return_numbers(events, ends)):
            _count(events, f, name, ends)
        elif does == "append":
            _record_texts(events, ends)
        if does in ("add", "remove", "delete", "exists", "contains") and names[f[ends[0][0]] if ends else code] == name:
            _record_presence(events, name, ends)
    return f


def _name_removals(events: Events, f: Integers, calls: Integers) -> None:
    """Rename deletes to ``remove`` if elements are added, because they then delete from a set."""
    names = events.f_names.objects
    for name in _DELETES.intersection(names) if "add" in names else ():
        rows = np.flatnonzero(f[calls] == names.index(name)).tolist()
        if rows and all(events.value[int(calls[row])] is not None for row in rows):
            f[calls[rows]] = events.f_names.code("remove")


def _are_conditional_removals(events: Events, ends: Ends) -> bool:
    """Whether removals of registers name a value, and return whether they removed anything."""
    names = set(events.f_names.objects)
    if not names & (WRITES | SWAPPING | doing("create", "replace")) or names & {"add", "append"}:
        return False

    arguments = [events.value[call] for call, _ in ends]
    if not any(arguments) or any(isinstance(argument, bool) for argument in arguments):
        return False  # Go writes "" or 0 into a field that it does not use
    results = [events.value[back] for _, back in ends]
    return results != arguments and all(result in (False, True) for result in results)


def _interpret_removals(events: Events, f: Integers, name: str, calls: Integers, ends: Ends) -> tuple[str, Ends]:
    """Return a function's effect, and the ``ends`` that remain to be interpreted.

    ``remove(key, value)`` is conditional, as in Java's maps. The value of a ``delete`` may or may not be a condition,
    so its result false states only that the key did not have that value.
    """
    does = VOCABULARY[name].does
    if name not in _TAKE_OUT or not _are_conditional_removals(events, ends):
        return does, ends
    if does == "remove" and all(events.value[call] is not None for call in calls):
        return "withdraw", ends

    refused = [(call, back) for call, back in ends if events.value[call] is not None and not events.value[back]]
    for call, back in refused:
        events.put(call, [events.value[call], None])
        _refuse(events, back, None, known=False)
        f[[call, back]] = events.f_names.code("cas")
    return does, [(call, back) for call, back in ends if events.type[back] == OK]


def _in_words(events: Events) -> None:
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


def _refuse(events: Events, back: int, answer: Any, *, known: bool) -> None:
    """Mark an operation as failed. ``answer`` is the value that it found, if that is known."""
    events.type[back] = FAIL
    events.put(back, None)
    events.rare[back] = {**events.rare.get(back, {}), **({"seen": answer} if known else {"mismatch": True})}


def _refuse_false(events: Events, ends: Ends) -> None:
    """Mark operations with the result false as failed: the value differed, the lock was held, or the queue was full."""
    refused = [back for _, back in ends if events.value[back] is False]
    if refused and not any(events.value[call] is False for call, _ in ends):  # else it is a value
        for back in refused:
            _refuse(events, back, None, known=False)


_CHANGES = frozenset(("replace", "take-out", "create", "withdraw", "fetch-add"))
"""Effects of functions that are converted to a compare-and-set, or to another function."""


def _as_compare_and_sets(events: Events, f: Integers, does: str, rows: Ends, ends: Ends) -> None:
    """Convert a swap to 3 that returned 5 to a compare-and-set from 5 to 3. ``ends`` are rows with a result."""
    nothing = any(events.value[back] is None for _, back in ends)
    silent = _are_uninformative(events, does, ends)
    answered = {call for call, _ in ends} if not silent else set()
    for call, back in rows:
        name = _changed(events, does, call, back if call in answered else None, nothing)
        f[call] = events.f_names.code(name)
        if back != NO_ROW:
            f[back] = f[call]


def _are_uninformative(events: Events, does: str, ends: Ends) -> bool:
    """Whether the results only repeat the arguments, or are all null although values were written."""
    if not ends:
        return True
    repeated = does != "take-out" and all(events.value[call] == events.value[back] for call, back in ends)
    if does not in ("replace", "take-out") or (repeated and not events.answered):
        return repeated
    if not repeated and any(events.value[back] is not None for _, back in ends):
        return False
    if repeated or len(ends) > 1 or FILLED_IN & set(events.f_names.objects):
        what = f"no {events.f_names.objects[events.f[ends[0][0]]]} says what it found: write that down as its value"
        events.complain(events.line[ends[0][1]], what, READABLE)
        return True
    return False


def _changed(events: Events, does: str, call: int, back: int | None, nothing: bool) -> str:
    """Convert one operation according to its result, and return its function.

    ``back`` is the row of its result, if that is informative. ``nothing`` is whether some operations returned null, so
    that other results are the previous values.
    """
    sent, answer = events.value[call], None if back is None else events.value[back]
    if does == "fetch-add":
        amount = 1 if sent is None else sent
        if back is None or type(answer) is not int or type(amount) is not int:
            return "inc"
        events.put(back, [amount, answer + amount])
        return "inc-and-get"
    if does in ("replace", "take-out"):
        if back is None:
            return "write" if does == "replace" else "delete"
        events.put(call, [answer, sent if does == "replace" else None])
        events.put(back, None)
        return "cas"
    events.put(call, [None, sent] if does == "create" else [sent, None])
    if back is None or answer is None or answer is True or (not nothing and answer in (1, sent)):
        return "cas"
    _refuse(events, back, answer, known=nothing or answer not in (False, 0))
    return "cas"


def _written(events: Events) -> set[Any]:
    return {
        freeze(part) for row, kind in enumerate(events.type) if kind == INVOKE for part in items_of(events.value[row])
    }


def _return_previous(events: Events, ends: Ends) -> bool:
    """Whether writes return the previous value: null, or what another wrote. Rising numbers may be revisions."""
    results = [events.value[back] for _, back in ends]
    if not any(one is not None and one != events.value[call] for one, (call, _) in zip(results, ends, strict=True)):
        return False
    there = [one for one in results if one is not None]
    if any(isinstance(one, bool | dict | list) for one in there) or not set(map(freeze, there)) <= _written(events):
        return False
    return None in results or any(type(one) is not int for one in there) or there != sorted(set(there))


def _compare_old_values(events: Events, ends: Ends) -> None:
    """Mark compare-and-sets as failed if they returned an old value that differs from the expected one."""
    pairs = [
        (back, events.value[call], events.value[back]) for call, back in ends if type(events.value[back]) in (int, str)
    ]
    if not pairs or not all(is_pair(sent) for _, sent, _ in pairs) or all(sent[1] == one for _, sent, one in pairs):
        return
    written = _written(events)
    if {one for _, _, one in pairs} <= {0, 1} and not {freeze(0), freeze(1)} & written:
        for back, _, answer in pairs:
            if answer == 0:
                _refuse(events, back, None, known=False)
        return
    if not all(freeze(answer) in written for _, _, answer in pairs):
        return  # a revision, or ok
    if not any(sent[0] == answer != sent[1] for _, sent, answer in pairs):
        back, _, answer = pairs[0]
        what = f"a cas answers {answer!r:.40}, which may be the value that it found: if it is, call it seen"
        events.complain(events.line[back], what, READABLE)
        return
    for back, sent, answer in pairs:
        if sent[0] != answer:
            _refuse(events, back, answer, known=True)


def _return_deleted(events: Events, ends: Ends) -> bool:
    """Whether deletes return the deleted value. A boolean or a number only means that the key existed."""
    answers = {freeze(events.value[back]) for _, back in ends}
    if answers <= {None, 0, 1, freeze(True), freeze(False)} or any(events.value[call] is not None for call, _ in ends):
        return False
    return "append" not in events.f_names.objects and answers <= {None, *_written(events)}  # a text knows no cas


def _record_presence(events: Events, name: str, ends: Ends) -> None:
    """Move results to the field ``found``, or to ``found?`` if all are true, as they may only acknowledge."""
    results, names = [events.value[back] for _, back in ends], events.f_names.objects
    numbers = (name in _TAKE_OUT or "remove" in names) and set(map(type, results)) == {int} and set(results) <= {0, 1}
    if not ends or not (set(map(type, results)) == {bool} or numbers):
        return
    if all(freeze(events.value[call]) == freeze(one) for (call, _), one in zip(ends, results, strict=True)):
        return  # it repeats what was sent
    added = Counter((events.key[call], freeze(events.value[call])) for call, _ in ends)
    if all(results) and name == "add" and "remove" not in names and max(added.values()) < 2:
        for call, back in ends:
            events.put(back, events.value[call])
        return  # which says nothing new
    field = MAY_HAVE_FOUND if all(results) and name not in _LOOKS else FOUND
    for (call, back), yes in zip(ends, results, strict=True):
        events.rare[back] = {field: bool(yes) is not (name == "add"), **events.rare.get(back, {})}
        events.put(back, events.value[call])


def _return_numbers(events: Events, ends: Ends) -> bool:
    """Whether counter operations return the counter's value, and not their argument."""
    sent = [1 if (one := events.value[call]) is None else one for call, _ in ends]
    results = [events.value[back] for _, back in ends]
    reads = events.are_of(("read", "get")) & (np.frombuffer(events.type, np.int8) == OK)
    return (
        sent != results
        and set(map(type, results)) == set(map(type, sent)) == {int}
        and all(type(events.value[row]) in (int, type(None)) for row in np.flatnonzero(reads).tolist())
    )


def _count(events: Events, f: Integers, name: str, ends: Ends) -> None:
    """Convert a counter's operation to ``inc-and-get``, also if it returned the value before the change."""
    rows = [(call, back) for call, back in ends if type(events.value[back]) is int]
    before = any(events.value[back] == 0 for _, back in rows)
    for call, back in rows:
        amount = 1 if events.value[call] is None else events.value[call]
        if type(amount) is int:
            events.put(back, [amount, events.value[back] + (COUNTING[name] * amount if before else 0)])
            f[call] = f[back] = events.f_names.code(f"{name}{AND_GET}")


def _record_texts(events: Events, ends: Ends) -> None:
    """Store the text that an append found in ``seen``, if appends return the text (as in MIT's labs of 2024)."""
    pairs = [(events.value[call], events.value[back] or "") for call, back in ends]
    if not pairs or not all(isinstance(sent, str) and isinstance(answer, str) for sent, answer in pairs):
        return
    if all(answer in (sent, "") for sent, answer in pairs):
        return  # repeated, or no answer at all
    if all(answer.endswith(sent) for sent, answer in pairs):
        found = [answer[: len(answer) - len(sent)] for sent, answer in pairs]
    else:  # the texts of a key, if each begins with one that was sent
        found, written = [answer for _, answer in pairs], tuple(sent for sent, _ in pairs if sent)
        if not any(found) or not all(answer.startswith(written) for answer in found if answer):
            return
    for (_, back), text in zip(ends, found, strict=True):
        events.rare[back] = {**events.rare.get(back, {}), "seen": text}
