"""Pairs the events of processes with irregular events one by one, and reports these (rules: ``pairing``)."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.functions import MUTATING, READING
from raftmon.driver.histories.history import ONE_IN_FLIGHT, Integers, freeze
from raftmon.driver.histories.operation import NamedProcess
from raftmon.driver.histories.readers.events import FAIL, INFO, INVOKE, NO_KEY, OK, Events

NO_ROW = -1
_TYPE_WORDS = ("invoke", "ok", "fail", "info")


def pair_irregular(events: Events, processes: Integers, rows: Integers) -> tuple[Integers, Integers]:
    """Pair the events (``rows``) of processes whose calls and completions do not alternate, and report each oddity.

    Return two arrays with one item per operation: the row of its call, and that of its completion or NO_ROW.
    """
    open_rows: dict[int, list[int]] = {int(process): [] for process in processes}
    last_completion: dict[int, int] = {}
    calls: list[int] = []
    returns: list[int] = []

    for row in rows.tolist():
        process = events.process[row]
        open_calls = open_rows[events.process[row]]
        client = events.client(row)
        if events.type[row] == INVOKE:
            if open_calls:
                events.complain(
                    events.line[row],
                    f"process {client} begins {describe_event(events, row)} while its "
                    f"{describe_event(events, open_calls[-1])} "
                    f"(line {events.line[open_calls[-1]]}) has not ended",
                    ONE_IN_FLIGHT,
                )
            open_calls.append(row)
            continue

        call = _find_invocation(events, open_calls, row)
        if call is not None:
            open_calls.remove(call)
            calls.append(call)
            returns.append(row)
        elif process in last_completion and _are_duplicates(events, last_completion[process], row):
            events.complain(events.line[row], f"process {client} ends {describe_event(events, row)} a second time")
        else:
            consequence = _adopt_orphan(events, row, calls, returns)
            what = f"process {client} ends {describe_event(events, row)} ({_TYPE_WORDS[events.type[row]]})"
            events.complain(events.line[row], f"{what} which it never began; {consequence}")
        last_completion[process] = row

    for open_calls in open_rows.values():
        calls += open_calls
        returns += [NO_ROW] * len(open_calls)
    return np.array(calls, np.int64), np.array(returns, np.int64)


def _adopt_orphan(events: Events, row: int, calls: list[int], returns: list[int]) -> str:
    """Keep a completion without an invocation if it contains information. Return what was done, for the message."""
    is_read = events.f_names.objects[events.f[row]] in READING
    may_have_written_value = not is_read and events.value[row] is not None
    if events.type[row] == FAIL or (events.type[row] == INFO and not may_have_written_value):
        return "it is left out"

    # The same row as call and as completion marks an operation whose beginning is unknown.
    calls.append(row)
    returns.append(row)
    return "it may have begun at any time"


def _find_invocation(events: Events, open_calls: list[int], row: int) -> int | None:
    """Return the open operation of a completion: same function, same key and, if possible, same value."""
    candidates = [call for call in open_calls if events.f[call] == events.f[row]]
    if events.key[row] != NO_KEY:
        candidates = [call for call in candidates if events.key[call] in (NO_KEY, events.key[row])]

    exact = [call for call in candidates if freeze(events.value[call]) == freeze(events.value[row])]
    if exact:
        return exact[0]

    is_write = events.f_names.objects[events.f[row]] in MUTATING
    if len(candidates) > 1 and is_write and events.type[row] == OK and events.value[row] is not None:
        return None  # it wrote a value that none of the open writes sent
    return candidates[0] if candidates else None


def _are_duplicates(events: Events, row: int, other_row: int) -> bool:
    return all(
        freeze(column[row]) == freeze(column[other_row]) for column in (events.type, events.f, events.key, events.value)
    )


def describe_event(events: Events, row: int) -> str:
    """Return the operation of an event as text for messages: ``write 3 on 'x'``."""
    value = events.value[row]
    text = events.f_names.objects[events.f[row]] + ("" if value is None else f" {value!r:.60}")
    key = events.keys.objects[events.key[row]]
    return text if key is None else f"{text} on {key!r:.40}"


def assign_processes(
    clients: Integers, begin: Integers, end: Integers, open_ended: NDArray[np.bool_]
) -> tuple[Integers, int | None]:
    """Assign processes so that each has one operation at a time. Return them, and the first row that overlapped.

    Each further operation in flight gets a process of its own. So does everything after an operation with an unknown
    outcome (``open_ended``), as in Jepsen.
    """
    order = np.lexsort((end, begin, clients))
    same_client = clients[order][1:] == clients[order][:-1]
    previous_is_unfinished = open_ended[order][:-1] | (begin[order][1:] < end[order][:-1])
    if not (same_client & previous_is_unfinished).any():
        return clients, None  # the usual case: each client is one process

    process = clients.copy()
    next_process = max(int(clients.max()), -1) + 1
    client = None
    first_overlap = None
    free: list[tuple[int, int]] = []  # processes of the client that is looked at: (free from, number)
    for row in order.tolist():
        call_time = int(begin[row])
        if clients[row] != client:
            client = int(clients[row])
            free = [(call_time, client)]

        # Reuse a process of this client that is idle by now, or else start a new one.
        slot = next(((free_from, number) for free_from, number in free if free_from <= call_time), None)
        if slot is None:
            if first_overlap is None and free:
                first_overlap = row
            assigned = next_process
            next_process += 1
        else:
            free.remove(slot)
            _, assigned = slot

        process[row] = assigned
        if not open_ended[row]:
            free.append((int(end[row]), assigned))
    return process, first_overlap


def assign_event_processes(
    events: Events, times: Integers, process: Integers, kind: NDArray[np.int8], calls: Integers, returns: Integers
) -> Integers:
    """Return a process for each event, such that no process has two operations in flight.

    A client's overlapping operations get new process numbers. ``calls`` and ``returns`` are the rows of each
    operation's two events.
    """
    clients = process[calls]
    ended = returns != NO_ROW
    end = times[np.where(ended, returns, calls)]
    open_ended = ~ended | (kind[returns] == INFO)
    assigned, first_overlap = assign_processes(clients, times[calls], end, open_ended)
    if assigned is clients:
        return process

    process = process.copy()
    process[calls] = assigned
    process[returns[ended]] = assigned[ended]

    # A new process is printed with the name of its client.
    for client, number in {*zip(clients.tolist(), assigned.tolist(), strict=True)}:
        if client in events.clients:
            events.clients.setdefault(number, NamedProcess(number, str(events.clients[client])))

    if first_overlap is not None:
        call = int(calls[first_overlap])
        client = events.client(call)
        note = f"process {client} had several operations in flight: each beyond the first counts as another process"
        events.note(events.line[call], note)
    return process
