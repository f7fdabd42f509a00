"""Pairs invocations with completions. Irregular events become Problems with their line, and never raise.

Events that cannot be paired keep the verdict sound: a missing line never causes *invalid*.

- An invocation without a completion is an indefinite operation.
- A completion without an invocation is an operation that may have begun at any time since the history began.
- A process with two open operations: a completion belongs to the operation that it fits. The other is indefinite.
- A completion earlier than its invocation: the operation spans both times.
"""

from __future__ import annotations

import unicodedata
from itertools import chain, pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.functions import AND_GET, FILLED_IN, MUTATING, READING, in_usual_words
from raftmon.driver.histories.history import MONOTONIC, NEVER, TOLD, Columns, History, Integers, Meta, Problem, Values
from raftmon.driver.histories.readers.events import FAIL, INFO, INVOKE, MISSING, NO_KEY, NOTHING, OF_LISTS, OK, Events
from raftmon.driver.histories.readers.irregular_events import NO_ROW, in_words, one_in_flight, pair_odd
from raftmon.driver.histories.readers.results import interpret_changes, interpret_reads, report_missing_values
from raftmon.driver.histories.readers.timestamps import MOST


def _texts(events: Events) -> dict[str, int]:
    seen: dict[str, int] = {}
    for row, value in enumerate(events.value):
        if type(value) is str and value not in seen:
            seen[value] = row
    return seen


def note_look_alikes(events: Events, seen: dict[str, int]) -> None:
    """Add a note about the first two values that look the same, but are different."""
    if all(map(str.isascii, seen)) and not any(value != value.strip() for value in seen):
        return
    first: dict[str, str] = {}
    for value, row in seen.items():
        other = first.setdefault(" ".join(unicodedata.normalize("NFKC", value).split()), value)
        if other != value:
            line = events.line[seen[other]]
            note = f"{value!r:.60} and {other!r:.60} (line {line}) look the same, and are two values"
            events.note(events.line[row], note)
            return


Marks = NDArray[np.bool_]
_COUNTS = frozenset(("value", "result", "revision", "version", "term"))
"""Fields that increase, but are not times."""


def arguments_in_completions(
    events: Events, f: Integers, calls: Integers, last: Integers, outcome: NDArray[np.int8]
) -> Marks:
    """Return which operations have their argument in the completion. Report those that have it nowhere."""
    shape = np.frombuffer(events.shape, np.int8)
    filled = np.array([name in FILLED_IN for name in events.f_names.objects] or [False])
    empty = filled[f[calls]] & (shape[calls] == NOTHING)
    late: Marks = empty & (shape[last] != NOTHING)
    answered = late & (outcome == OK - 1)
    if not answered.any():
        failed: Marks = late & (outcome == FAIL - 1)
        return failed
    late_functions = np.unique(f[calls[answered]])
    kinds = {type(events.value[row]) for row in last[answered][:1000].tolist()}
    for row in np.flatnonzero(empty & (outcome == INFO - 1) & np.isin(f[calls], late_functions)).tolist():
        end = int(last[row])
        if late[row] and type(events.value[end]) in kinds:
            continue
        late[row] = False  # what stands there is an error
        events.complain(
            events.line[end],
            f"the {in_words(events, int(calls[row]))} of process {events.client(end)} has no outcome, so no value: "
            "the values of this history are in the completions, so what it may have written is unknown",
            TOLD,
        )
    return late


def pair(events: Events, meta: Meta) -> History:
    """Return the history of ``events``: invocations with their completions, in order of call."""
    events.f_names.objects = in_usual_words(events.f_names.objects)
    texts, fields = _texts(events), set(chain.from_iterable(events.rare.values()))
    interpret_reads(events, texts)
    report_missing_values(events, fields)
    if fields and not events.calls:
        _report_missing_times(events)
    times = _times(events, meta)
    process = np.frombuffer(events.process, np.int64)
    kind = np.frombuffer(events.type, np.int8)
    f = np.frombuffer(events.f, np.int32).astype(np.int64)
    if events.calls:
        calls, returns = np.frombuffer(events.calls, np.int64), np.frombuffer(events.returns, np.int64)
        process = one_in_flight(events, times, process, kind, calls, returns)
    else:
        calls, returns = _pairs(events, process, kind, f)
        _check_clocks(events, times, process)
    f = interpret_changes(events, f, calls, returns)
    columns = _columns(events, times, process, kind, f, calls, returns)
    _check_indexes(events)
    note_look_alikes(events, texts)
    if events.suppressed:
        events.problems.append(Problem(None, f"and {events.suppressed} more problems"))
    meta.lines = events.lines
    problems = sorted(events.problems, key=lambda problem: float("inf") if problem.line is None else problem.line)
    return History(columns=columns, problems=problems, notes=events.notes, meta=meta)


def _report_missing_times(events: Events) -> None:
    """Report that events have no times, and name a field that increases within each process, but not in the file."""
    if (np.frombuffer(events.time, np.int64) != MISSING).any():
        return
    for name in sorted(set(events.rare.get(0, {})) - _COUNTS):
        last: dict[int, float] = {}
        numbers: list[float] = []
        for row, process in enumerate(events.process):
            number = events.rare.get(row, {}).get(name)
            if not isinstance(number, int | float) or number < last.get(process, number):
                break
            last[process] = number
            numbers.append(number)
        rising = len(numbers) == len(events) and len(set(numbers)) > len(numbers) // 2
        if rising and any(one > other for one, other in pairwise(numbers)):
            what = f"no event has a time, and lines are not in the order of the field {name!r}"
            events.complain(events.line[0], f"{what}: if that is the time, call it time", MONOTONIC)
            return


def _pairs(events: Events, process: Integers, kind: NDArray[np.int8], f: Integers) -> tuple[Integers, Integers]:
    """Return the rows of invocations, and of their completions (NO_ROW if there is none)."""
    size = len(events)
    order = _by_process(process)
    follows = np.zeros(size, np.bool_)
    if size:
        follows[:-1] = process[order][1:] == process[order][:-1]
    is_call = kind[order] == INVOKE
    if size > 1 and not is_call.any():  # such as a history written by hand for Elle
        events.note(events.line[0], "no event is an invocation: each may have begun at any time")
        return np.arange(size), np.arange(size)
    next_is_call = np.roll(is_call, -1)
    paired = is_call & follows & ~next_is_call
    odd = is_call & follows & next_is_call
    begins = np.roll(~follows, 1) if size else follows
    odd |= ~is_call & (begins | ~np.roll(is_call, 1))
    ends = np.roll(order, -1)
    odd |= paired & (f[order] != f[ends])
    keys = np.frombuffer(events.key, np.int32)
    odd |= paired & (keys[ends] != NO_KEY) & (keys[order] != keys[ends])
    if not odd.any():
        return order[is_call], np.where(paired, ends, NO_ROW)[is_call]
    strange = np.unique(process[order[odd]])
    is_strange = np.isin(process[order], strange)
    paired &= ~is_strange
    is_call &= ~is_strange
    calls, returns = order[is_call], np.where(paired, ends, NO_ROW)[is_call]
    slow_calls, slow_returns = pair_odd(events, strange, order[is_strange])
    return np.concatenate((calls, slow_calls)), np.concatenate((returns, slow_returns))


def _by_process(process: Integers) -> Integers:
    """Return the rows ordered by process, and by position within each. Few processes are sorted as small integers."""
    if len(process) and abs(process).max() < 2**15:
        return np.argsort(process.astype(np.int16), kind="stable")
    return np.argsort(process, kind="stable")


def _check_clocks(events: Events, times: Integers, process: Integers) -> None:
    """Report the first process whose times decrease, which is usually caused by two runs in one file."""
    if not len(times) or (times[1:] >= times[:-1]).all():
        return
    order = _by_process(process)
    back = np.flatnonzero((process[order][1:] == process[order][:-1]) & (times[order][1:] < times[order][:-1]))
    if not len(back):
        return
    before, row = min((int(order[place]), int(order[place + 1])) for place in back.tolist())
    events.complain(
        events.line[row],
        f"the time of process {events.client(row)} goes back by {(times[before] - times[row]) / 1e6:g} ms from line "
        f"{events.line[before]}: if another run begins there, check each in a file of its own",
        MONOTONIC,
    )


def _from_the_first(events: Events, times: Integers) -> Integers:
    """Reverse events whose newest one is first, as in log viewers. Return their times."""
    if events.calls or len(times) < 2 or times[0] <= times[-1] or (times[1:] > times[:-1]).any():
        return times
    if events.type[0] == INVOKE or events.type[-1] != INVOKE:  # then a clock goes back
        return times
    in_order = times[::-1].copy()
    events.turn_round()
    events.note(None, "the newest event is first: events are read from the last line on")
    return in_order


def _times(events: Events, meta: Meta) -> Integers:
    """Return the times in ns, or positions if the format has no times. A missing time is the previous one."""
    times = np.frombuffer(events.time, np.int64)
    if events.fractions:
        times = _seconds(events, times)
    missing = np.flatnonzero(times == MISSING).tolist()
    if len(missing) == len(times):
        meta.ordered_only = True
        return np.arange(len(times), dtype=np.int64)
    last = 0
    if missing:
        times = times.copy()
    else:
        times = _from_the_first(events, times)
    for row in missing:
        events.complain(events.line[row], "an event without a time; taken to be at the time before it", MONOTONIC)
        last = int(times[row - 1]) if row else last
        times[row] = last
    back = np.flatnonzero(times[1:] < times[:-1])
    hosts = {host for _node, host in events.places.objects if host is not None}  # each writes its lines when it can
    if len(back) and not events.calls and len(hosts) < 2:
        row = int(back[0]) + 1
        events.note(
            events.line[row],
            f"the time goes back by {(times[row - 1] - times[row]) / 1e6:g} ms from the line before"
            + (f", and on {len(back) - 1} later lines" if len(back) > 1 else "")
            + "; lines are put in order of their times",
        )
    return times


def _seconds(events: Events, times: Integers) -> Integers:
    """Return the times in ns if some of them are not integers."""
    row, first = next(iter(events.fractions.items()))
    note = f"the time {first / 1e9:g} is no whole number: all times are taken for seconds (their order is what counts)"
    events.note(events.line[row], note)
    rows = np.fromiter(events.fractions, np.int64, len(events.fractions))
    whole = np.ones(len(times), np.bool_)
    whole[rows] = False
    whole &= times != MISSING
    if (abs(times[whole]) >= MOST // 10**9).any():
        events.complain(events.line[row], "times of different units, in seconds and in smaller ones", MONOTONIC)
        return times
    return np.where(whole, times * np.where(whole, 10**9, 1), times)


def _columns(
    events: Events,
    times: Integers,
    process: Integers,
    kind: NDArray[np.int8],
    f: Integers,
    calls: Integers,
    returns: Integers,
) -> Columns:
    ended = returns >= 0
    adopted = ended & (returns == calls)
    last = np.where(ended, returns, calls)
    outcome = np.where(ended, kind[last] - 1, INFO - 1).astype(np.int8)
    call_ns, return_ns = times[calls], np.where(ended, times[last], NEVER)
    if len(times):
        call_ns[adopted] = times.min()
    back = np.flatnonzero(return_ns < call_ns)
    for row in back.tolist():
        events.complain(
            events.line[int(returns[row])],
            f"process {events.client(int(calls[row]))} ends {in_words(events, int(calls[row]))} "
            f"{(call_ns[row] - return_ns[row]) / 1e6:g} ms before it began (line {events.line[int(calls[row])]})",
            MONOTONIC,
        )
    call_ns[back], return_ns[back] = return_ns[back], call_ns[back]
    return_ns[outcome == INFO - 1] = NEVER
    order = np.argsort(call_ns, kind="stable")
    calls, last, ended, outcome = calls[order], last[order], ended[order], outcome[order]
    key_codes, keys = _keys(events, calls, last)
    index = np.frombuffer(events.index, np.int64)[calls]
    place = np.frombuffer(events.place, np.int32)[calls].astype(np.int64)
    rare = _rare(events, calls, last)
    _assign_serving_nodes(events, rare, place)
    return Columns(
        process=process[calls],
        f=f[calls],
        f_names=events.f_names.objects,
        key=key_codes,
        keys=keys,
        value=_values(events, f, calls, last, outcome),
        call_ns=call_ns[order],
        return_ns=return_ns[order],
        outcome=outcome,
        index=np.where(index == MISSING, calls, index),
        place=place,
        places=events.places.objects,
        rare=rare,
        clients=events.clients,
    )


def _assign_serving_nodes(events: Events, rare: dict[int, dict[str, Any]], place: Integers) -> None:
    """Replace the node of each operation that another node served after a refusal (field ``served_by``)."""
    for row, fields in rare.items():
        node = (fields.get("extra") or {}).get("served_by")
        if isinstance(node, str):
            _, host = events.places.objects[place[row]]
            place[row] = events.places.code((node, host))


def _keys(events: Events, calls: Integers, last: Integers) -> tuple[Integers, Values]:
    """Return the codes of the operations' keys, and the keys in the order of their first occurrence."""
    codes = np.frombuffer(events.key, np.int32)
    codes = np.where(codes[calls] != NO_KEY, codes[calls], codes[last])
    used, first, inverse = np.unique(codes, return_index=True, return_inverse=True)
    by_occurrence = np.argsort(first)
    keys = Values()
    for code in used[by_occurrence].tolist():
        keys.code(events.keys.objects[code])
    rank = np.empty(len(used), np.int64)
    rank[by_occurrence] = np.arange(len(used))
    return rank[inverse.reshape(len(calls))], keys


def _values(events: Events, f: Integers, calls: Integers, last: Integers, outcome: NDArray[np.int8]) -> list[Any]:
    """Return the completion's value for results, and the invocation's for arguments, if it has one."""
    names = events.f_names.objects
    mutating = np.array([name in MUTATING for name in names] or [False])
    answers = (outcome == OK - 1) & ~mutating[f[calls]]
    source = np.where(answers | arguments_in_completions(events, f, calls, last, outcome), last, calls)
    values = [events.value[row] for row in source.tolist()]
    # A lock or a transaction answers without repeating what was asked; a list of parts answers in the same shape.
    telling = np.array([name not in READING for name in names] or [False])
    shape = np.frombuffer(events.shape, np.int8)
    ended = telling[f[calls]] & (outcome == OK - 1)
    for row in np.flatnonzero(ended & ((shape[source] == NOTHING) | (shape[calls] == OF_LISTS))).tolist():
        sent, answered = events.value[int(calls[row])], events.value[int(last[row])]
        if values[row] is None:
            values[row] = sent
        elif isinstance(sent, list) and sent and isinstance(sent[0], list) and isinstance(answered, list):
            values[row] = answered
    _add_what_was_sent(events, f, calls, last, outcome, values)
    return values


def _add_what_was_sent(
    events: Events, f: Integers, calls: Integers, last: Integers, outcome: NDArray[np.int8], values: list[Any]
) -> None:
    """Convert new numbers to ``[number added, new number]``, unless several results all repeat the argument."""
    both = np.array([name.endswith(AND_GET) for name in events.f_names.objects] or [False])
    rows = np.flatnonzero(both[f[calls]] & (outcome == OK - 1)).tolist()
    sent = [events.value[int(calls[row])] for row in rows]
    numbers = [
        type(values[row]) in (int, float) and type(one) in (int, float, type(None))
        for row, one in zip(rows, sent, strict=True)
    ]
    if not all(numbers) or (len(rows) > 1 and all(values[row] == one for row, one in zip(rows, sent, strict=True))):
        return
    for row, one in zip(rows, sent, strict=True):
        values[row] = [1 if one is None else one, values[row]]


def _rare(events: Events, calls: Integers, last: Integers) -> dict[int, dict[str, Any]]:
    if not events.rare:
        return {}
    found: dict[int, dict[str, Any]] = {}
    operation = np.full(len(events), NO_ROW, np.int64)
    operation[last] = operation[calls] = np.arange(len(calls))
    rows = operation[np.fromiter(events.rare, np.int64, len(events.rare))]
    for row in np.unique(rows[rows != NO_ROW]).tolist():
        call, end = int(calls[row]), int(last[row])
        fields = dict(events.rare.get(call, ()))
        fields.update(events.rare.get(end, ()))
        if not fields:
            continue
        entry: dict[str, Any] = {}
        if "seen" in fields:
            entry["seen"], entry["has_seen"] = fields.pop("seen"), True
        if "error" in fields:
            error = fields.pop("error")
            entry["error"] = error if error is None or isinstance(error, str) else repr(error)
        if fields:
            entry["extra"] = fields
        found[row] = entry
    return found


def _check_indexes(events: Events) -> None:
    """Report repeated indexes, and lines without an index if others have one."""
    indexes = np.frombuffer(events.index, np.int64)
    rows = np.flatnonzero(indexes != MISSING)
    if not len(rows):
        return
    if len(rows) < len(indexes):
        row = int(np.flatnonzero(indexes == MISSING)[0])
        events.note(events.line[row], f"no index, and on {len(indexes) - len(rows) - 1} other lines")
    known = indexes[rows]
    if (known[1:] > known[:-1]).all() or (len(known) > 2 and (known == known[0]).all()):  # an unused field
        return
    order = rows[np.argsort(known, kind="stable")]
    again = np.flatnonzero(indexes[order][1:] == indexes[order][:-1]) + 1
    first_line: dict[int, int] = {}
    for row in rows[np.isin(known, indexes[order][again])].tolist():
        index = int(indexes[row])
        if index in first_line:
            events.complain(events.line[row], f"index {index} is that of line {first_line[index]} too")
        else:
            first_line[index] = events.line[row]
