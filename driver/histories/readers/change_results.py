"""Interprets the results of operations that change data, in the same way for every format and workload.

A completion contains the result of its operation, or repeats the arguments. The table in ``functions`` says what a
result may mean: the value before a write, whether anything changed or was present, or a counter's number. All
results of a function decide together whether they mean that. An operation that changed a register, and reports the
value it replaced, becomes a compare-and-set.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

import numpy as np

from raftmon.driver.histories.functions import (
    AND_GET,
    COUNTING,
    FILLED_IN,
    REMOVALS,
    SWAPPING,
    VOCABULARY,
    WRITES,
    functions_with_effect,
)
from raftmon.driver.histories.history import READABLE, Integers, freeze, is_pair
from raftmon.driver.histories.operation import FOUND, MAY_HAVE_FOUND
from raftmon.driver.histories.readers.events import (
    FAIL,
    INVOKE,
    OK,
    PLAIN,
    Events,
    items_of,
)
from raftmon.driver.histories.readers.irregular_events import NO_ROW

_FAILING_WITH_FALSE = functions_with_effect("swap", "lock", "enqueue", "push", "insert")
"""Functions that changed nothing if their result is false."""
_DELETES = functions_with_effect("delete")
_MEMBERSHIP_TESTS = functions_with_effect("exists", "contains")

Ends = Sequence[tuple[int, int]]
"""Rows of the invocations and completions of successful operations."""


def interpret_changes(events: Events, f: Integers, calls: Integers, returns: Integers) -> Integers:
    """Rewrite operations that change data according to their results, one function at a time.

    For example, a cas that returned false becomes a failed one. Values change in place. ``f`` has the function code of
    each event, and an updated copy is returned. ``calls`` and ``returns`` are the rows of each operation's events.
    """
    names = events.f_names.objects
    f = f.copy()
    ended = (returns != NO_ROW) & (calls != returns)
    _rename_set_deletes(events, f, calls)

    for code in np.unique(f[calls]).tolist():
        name = names[code]
        if name not in VOCABULARY or VOCABULARY[name].answers == "value":
            continue  # unknown, or a read

        operations = np.flatnonzero((f[calls] == code) & ended)
        operations = operations[np.frombuffer(events.type, np.int8)[returns[operations]] == OK]
        invocations = calls[operations].tolist()
        completions = returns[operations].tolist()
        if VOCABULARY[name].does in ("write", "append") and _repeat_arguments(events, invocations, completions):
            continue

        ends: Ends = list(zip(invocations, completions, strict=True))
        if name in _FAILING_WITH_FALSE:
            _fail_false_results(events, ends)
        effect, ends = _interpret_removals(events, f, name, calls[f[calls] == code], ends)
        if effect in _CONVERTED_EFFECTS:
            rows = np.flatnonzero(f[calls] == code).tolist()
            _as_compare_and_sets(events, f, effect, [(int(calls[row]), int(returns[row])) for row in rows], ends)
        elif effect != "swap":
            _interpret_returned_values(events, f, name, ends)
        elif (np.frombuffer(events.shape, np.int8)[returns[operations]] == PLAIN).any():
            _compare_old_values(events, ends)

        if ends and effect in ("add", "remove", "delete", "exists", "contains"):
            first_call, _ = ends[0]
            was_converted = names[f[first_call]] != name
            if not was_converted:
                _record_presence(events, name, ends)
    return f


def _repeat_arguments(events: Events, invocations: list[int], completions: list[int]) -> bool:
    """Whether the completions of writes only repeat the arguments, as those in raftmon's own files always do."""
    return events.own or [events.value[row] for row in invocations] == [events.value[row] for row in completions]


def _interpret_returned_values(events: Events, f: Integers, name: str, ends: Ends) -> None:
    """Use the results of the function ``name`` if they reveal the stored value, as a write's previous value does.

    ``ends`` has the rows (call, completion) of its successful operations.
    """
    effect = VOCABULARY[name].does
    if effect == "write" and _writes_return_previous(events, ends):
        _as_compare_and_sets(events, f, "replace", rows=ends, ends=ends)
    elif effect == "delete" and _deletes_return_value(events, ends):
        _as_compare_and_sets(events, f, "take-out", rows=ends, ends=ends)
    elif name in COUNTING and ends and (events.answered or _counters_return_value(events, ends)):
        _convert_counter_results(events, f, name, ends)
    elif effect == "append":
        _record_texts(events, ends)


def _rename_set_deletes(events: Events, f: Integers, calls: Integers) -> None:
    """Rename deletes to ``remove`` if elements are added, because they then delete from a set.

    Every delete must name an element. ``f`` has the function code of each event, and is changed in place.
    """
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
    has_registers = names & (WRITES | SWAPPING | functions_with_effect("create", "replace"))
    has_collections = names & {"add", "append"}
    if not has_registers or has_collections:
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
    if name not in REMOVALS or not _are_conditional_removals(events, ends):
        return effect, ends
    if effect == "remove" and all(events.value[call] is not None for call in calls):
        return "withdraw", ends  # the effect of compare-and-delete

    # A delete of 5 that returned false becomes a failed cas from 5 to None.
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


_CONVERTED_EFFECTS = frozenset(("replace", "take-out", "create", "withdraw", "fetch-add"))
"""Effects of functions that are converted to a compare-and-set, or to another function."""


def _as_compare_and_sets(events: Events, f: Integers, effect: str, rows: Ends, ends: Ends) -> None:
    """Convert the operations of one function: a swap to 3 that returned 5 becomes a compare-and-set from 5 to 3.

    ``rows`` has (call, completion) of all its operations, and ``ends`` of the successful ones. The function codes in
    ``f`` are changed in place.
    """
    has_null_results = any(events.value[completion] is None for _, completion in ends)
    uninformative = _are_uninformative(events, effect, ends)
    answered = {call for call, _ in ends} if not uninformative else set()

    for call, completion in rows:
        result_row = completion if call in answered else None
        name = _convert_operation(events, effect, call, result_row, has_null_results)
        f[call] = events.f_names.code(name)
        if completion != NO_ROW:
            f[completion] = f[call]


def _are_uninformative(events: Events, effect: str, ends: Ends) -> bool:
    """Whether the results only repeat the arguments, or are all null although values were written.

    For get-and-set ("replace") and get-and-delete ("take-out"), which should return the old value, this may also be
    reported as a problem.
    """
    if not ends:
        return True
    repeated = effect != "take-out" and all(events.value[call] == events.value[completion] for call, completion in ends)
    if effect not in ("replace", "take-out") or (repeated and not events.answered):
        return repeated
    if not repeated and any(events.value[completion] is not None for _, completion in ends):
        return False

    has_writes = FILLED_IN & set(events.f_names.objects)
    if not repeated and len(ends) == 1 and not has_writes:
        return False  # a single operation on an empty register rightly returns null

    call, completion = ends[0]
    problem = f"no {events.f_names.objects[events.f[call]]} says what it found: write that down as its value"
    events.complain(events.line[completion], problem, READABLE)
    return True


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
        # Get-and-set or get-and-delete: a cas from the returned value, if that is known.
        if completion is None:
            return "write" if effect == "replace" else "delete"
        events.put(call, [answer, sent if effect == "replace" else None])
        events.put(completion, None)
        return "cas"

    # What remains are put-if-absent and compare-and-delete.
    events.put(call, [None, sent] if effect == "create" else [sent, None])
    succeeded = answer is None or answer is True or (not has_null_results and answer in (1, sent))
    if completion is not None and not succeeded:
        answer_is_old_value = has_null_results or answer not in (False, 0)
        _mark_failed(events, completion, answer, known=answer_is_old_value)
    return "cas"


def _written_values(events: Events) -> set[Any]:
    return {
        freeze(part) for row, kind in enumerate(events.type) if kind == INVOKE for part in items_of(events.value[row])
    }


def _writes_return_previous(events: Events, ends: Ends) -> bool:
    """Whether writes return the previous value: null, or what another wrote. Rising numbers may be revisions."""
    results = [events.value[completion] for _, completion in ends]
    arguments = [events.value[call] for call, _ in ends]
    if all(result is None or result == argument for result, argument in zip(results, arguments, strict=True)):
        return False

    non_null = [result for result in results if result is not None]
    if any(isinstance(result, bool | dict | list) for result in non_null):
        return False
    all_were_written = set(map(freeze, non_null)) <= _written_values(events)
    may_be_revisions = all(type(result) is int for result in results) and results == sorted(set(results))
    return all_were_written and not may_be_revisions


def _compare_old_values(events: Events, ends: Ends) -> None:
    """Mark compare-and-sets as failed if they returned an old value that differs from the expected one."""
    swaps = [
        (completion, events.value[call], events.value[completion])
        for call, completion in ends
        if type(events.value[completion]) in (int, str)
    ]
    if not swaps or not all(is_pair(sent) for _, sent, _ in swaps):
        return
    if all(answer == new for _, (_, new), answer in swaps):
        return  # the results only repeat the new values

    written = _written_values(events)
    if {answer for _, _, answer in swaps} <= {0, 1} and not {freeze(0), freeze(1)} & written:
        # The results are flags of success.
        for completion, _, answer in swaps:
            if answer == 0:
                _mark_failed(events, completion, None, known=False)
        return

    if not all(freeze(answer) in written for _, _, answer in swaps):
        return  # a revision, or ok
    some_returned_expected = any(answer == expected and answer != new for _, (expected, new), answer in swaps)
    if not some_returned_expected:
        completion, _, answer = swaps[0]
        problem = f"a cas answers {answer!r:.40}, which may be the value that it found: if it is, call it seen"
        events.complain(events.line[completion], problem, READABLE)
        return

    for completion, (expected, _), answer in swaps:
        if answer != expected:
            _mark_failed(events, completion, answer, known=True)


def _deletes_return_value(events: Events, ends: Ends) -> bool:
    """Whether deletes return the deleted value. A boolean or a number only means that the key existed."""
    answers = {freeze(events.value[completion]) for _, completion in ends}
    are_flags = answers <= {None, 0, 1, freeze(True), freeze(False)}
    have_arguments = any(events.value[call] is not None for call, _ in ends)
    has_appends = "append" in events.f_names.objects  # their model has no cas to convert a delete to
    if are_flags or have_arguments or has_appends:
        return False
    return answers <= {None, *_written_values(events)}


def _record_presence(events: Events, name: str, ends: Ends) -> None:
    """Record whether each add, remove or membership test found its element, if its result is a flag.

    The flag moves to the field ``found``, or to ``found?`` if all are true, as they may only acknowledge.
    """
    results = [events.value[completion] for _, completion in ends]
    names = events.f_names.objects
    result_types = set(map(type, results))
    has_removals = name in REMOVALS or "remove" in names
    are_numeric_flags = has_removals and result_types == {int} and set(results) <= {0, 1}
    if result_types != {bool} and not are_numeric_flags:
        return
    if all(freeze(events.value[call]) == freeze(result) for (call, _), result in zip(ends, results, strict=True)):
        return  # it repeats what was sent

    added = Counter((events.key[call], freeze(events.value[call])) for call, _ in ends)
    if all(results) and name == "add" and "remove" not in names and max(added.values()) < 2:
        # Each element is added once and never removed, so true says nothing new.
        for call, completion in ends:
            events.put(completion, events.value[call])
        return

    field = MAY_HAVE_FOUND if all(results) and name not in _MEMBERSHIP_TESTS else FOUND
    for (call, completion), result in zip(ends, results, strict=True):
        # An add returns true if the element was absent, all others if it was present.
        was_present = not result if name == "add" else bool(result)
        events.rare[completion] = {field: was_present, **events.rare.get(completion, {})}
        events.put(completion, events.value[call])


def _counters_return_value(events: Events, ends: Ends) -> bool:
    """Whether counter operations return the counter's value, and not their argument."""
    amounts = [1 if events.value[call] is None else events.value[call] for call, _ in ends]
    results = [events.value[completion] for _, completion in ends]
    are_integers = set(map(type, amounts + results)) == {int}
    if amounts == results or not are_integers:
        return False

    successful_reads = events.are_of(("read", "get")) & (np.frombuffer(events.type, np.int8) == OK)
    return all(type(events.value[row]) in (int, type(None)) for row in np.flatnonzero(successful_reads).tolist())


def _convert_counter_results(events: Events, f: Integers, name: str, ends: Ends) -> None:
    """Convert operations such as ``inc`` to ``inc-and-get``, with the value ``[amount, new value]``."""
    rows = [(call, completion) for call, completion in ends if type(events.value[completion]) is int]
    # A counter starts at 0, so this result suggests that operations return the value before their change.
    returns_old_value = any(events.value[completion] == 0 for _, completion in rows)
    for call, completion in rows:
        amount = 1 if events.value[call] is None else events.value[call]
        if type(amount) is int:
            new_value = events.value[completion]
            if returns_old_value:
                sign = COUNTING[name]
                new_value += sign * amount
            events.put(completion, [amount, new_value])
            f[call] = f[completion] = events.f_names.code(f"{name}{AND_GET}")


def _record_texts(events: Events, ends: Ends) -> None:
    """Store the text that an append found in ``seen``, if appends return the text (as in MIT's labs of 2024)."""
    pairs = [(events.value[call], events.value[completion] or "") for call, completion in ends]
    previous_texts = _texts_before_appends(pairs)
    if previous_texts is None:
        return
    for (_, completion), text in zip(ends, previous_texts, strict=True):
        events.rare[completion] = {**events.rare.get(completion, {}), "seen": text}


def _texts_before_appends(appends: list[tuple[Any, Any]]) -> list[str] | None:
    """Return the text before each append, given as (suffix, result), or None if the results do not reveal it."""
    are_texts = all(isinstance(suffix, str) and isinstance(result, str) for suffix, result in appends)
    only_acknowledge = all(result in (suffix, "") for suffix, result in appends)
    if not are_texts or only_acknowledge:
        return None

    are_new_texts = all(result.endswith(suffix) for suffix, result in appends)
    if are_new_texts:
        return [result.removesuffix(suffix) for suffix, result in appends]

    # An old text is empty, or begins with something that was appended.
    suffixes = tuple(suffix for suffix, _ in appends if suffix)
    results = [result for _, result in appends]
    are_old_texts = all(result == "" or result.startswith(suffixes) for result in results)
    return results if are_old_texts else None
