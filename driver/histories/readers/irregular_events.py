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


def pair_odd(events: Events, strange: Integers, rows: Integers) -> tuple[Integers, Integers]:
    """Return the rows of calls, and of completions or NO_ROW, in the processes ``strange``. Report irregular events."""
    open_rows: dict[int, list[int]] = {int(process): [] for process in strange}
    last: dict[int, int] = {}
    calls: list[int] = []
    returns: list[int] = []
    for row in rows.tolist():
        process, waiting, client = events.process[row], open_rows[events.process[row]], events.client(row)
        if events.type[row] == INVOKE:
            if waiting:
                events.complain(
                    events.line[row],
                    f"process {client} begins {in_words(events, row)} while its {in_words(events, waiting[-1])} "
                    f"(line {events.line[waiting[-1]]}) has not ended",
                    ONE_IN_FLIGHT,
                )
            waiting.append(row)
            continue
        call = _fitting(events, waiting, row)
        if call is not None:
            waiting.remove(call)
            calls.append(call)
            returns.append(row)
        elif process in last and _same(events, last[process], row):
            events.complain(events.line[row], f"process {client} ends {in_words(events, row)} a second time")
        else:
            fate = _adopt(events, row, calls, returns)
            what = f"process {client} ends {in_words(events, row)} ({_TYPE_WORDS[events.type[row]]})"
            events.complain(events.line[row], f"{what} which it never began; {fate}")
        last[process] = row
    for waiting in open_rows.values():
        calls += waiting
        returns += [NO_ROW] * len(waiting)
    return np.array(calls, np.int64), np.array(returns, np.int64)


def _adopt(events: Events, row: int, calls: list[int], returns: list[int]) -> str:
    """Keep a completion without an invocation if it contains information. Return what was done, for the message."""
    reads = events.f_names.objects[events.f[row]] in READING
    if events.type[row] == FAIL or (events.type[row] == INFO and (reads or events.value[row] is None)):
        return "it is left out"
    calls.append(row)
    returns.append(row)
    return "it may have begun at any time"


def _fitting(events: Events, waiting: list[int], row: int) -> int | None:
    """Return the open operation of a completion: same function, same key and, if possible, same value."""
    same = [call for call in waiting if events.f[call] == events.f[row]]
    if events.key[row] != NO_KEY:
        same = [call for call in same if events.key[call] in (NO_KEY, events.key[row])]
    exact = [call for call in same if freeze(events.value[call]) == freeze(events.value[row])]
    if exact:
        return exact[0]
    written = events.f_names.objects[events.f[row]] in MUTATING
    if len(same) > 1 and written and events.type[row] == OK and events.value[row] is not None:
        return None
    return same[0] if same else None


def _same(events: Events, one: int, two: int) -> bool:
    return all(
        freeze(column[one]) == freeze(column[two]) for column in (events.type, events.f, events.key, events.value)
    )


def in_words(events: Events, row: int) -> str:
    """Return the operation of an event as text for messages: ``write 3 on 'x'``."""
    value = events.value[row]
    text = events.f_names.objects[events.f[row]] + ("" if value is None else f" {value!r:.60}")
    key = events.keys.objects[events.key[row]]
    return text if key is None else f"{text} on {key!r:.40}"


def one_at_a_time(
    clients: Integers, begin: Integers, end: Integers, open_ended: NDArray[np.bool_]
) -> tuple[Integers, int | None]:
    """Return the process of each operation, so that each has one at a time, and the first that its client lacked.

    Each further operation in flight gets a process of its own. So does everything after an operation with an unknown
    outcome (``open_ended``), as in Jepsen.
    """
    order = np.lexsort((end, begin, clients))
    same = clients[order][1:] == clients[order][:-1]
    if not (same & (open_ended[order][:-1] | (begin[order][1:] < end[order][:-1]))).any():
        return clients, None
    process, fresh = clients.copy(), max(int(clients.max()), -1) + 1
    client, crowded = None, None
    free: list[tuple[int, int]] = []  # processes of the client that is looked at: (free from, number)
    for place in order.tolist():
        since = int(begin[place])
        if clients[place] != client:
            client = int(clients[place])
            free = [(since, client)]
        chosen = next((one for one in free if one[0] <= since), None)
        if chosen is None:
            crowded = place if crowded is None and free else crowded
            chosen, fresh = (since, fresh), fresh + 1
        else:
            free.remove(chosen)
        process[place] = chosen[1]
        if not open_ended[place]:
            free.append((int(end[place]), chosen[1]))
    return process, crowded


def one_in_flight(
    events: Events, times: Integers, process: Integers, kind: NDArray[np.int8], calls: Integers, returns: Integers
) -> Integers:
    """Return the process of each row, as ``one_at_a_time`` does.

    In formats of complete operations, a client may have several operations in flight.
    """
    clients, ended = process[calls], returns != NO_ROW
    end = times[np.where(ended, returns, calls)]
    made, crowded = one_at_a_time(clients, times[calls], end, ~ended | (kind[returns] == INFO))
    if made is clients:
        return process
    process = process.copy()
    process[calls], process[returns[ended]] = made, made[ended]
    for client, number in {*zip(clients.tolist(), made.tolist(), strict=True)}:
        if client in events.clients:
            events.clients.setdefault(number, NamedProcess(number, str(events.clients[client])))
    if crowded is not None:
        call = int(calls[crowded])
        who = events.client(call)
        note = f"process {who} had several operations in flight: each beyond the first counts as another process"
        events.note(events.line[call], note)
    return process
