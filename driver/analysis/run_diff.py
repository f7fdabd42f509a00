"""Compares two runs of one plan: verdicts, faults, leaders and rare messages."""

from __future__ import annotations

import itertools
import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from raftmon.driver.analysis.account.reading import require_raft
from raftmon.driver.analysis.account.record import RaftAccount
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.monitor.raft.message import STEADY_KINDS
from raftmon.setup.errors import RaftmonError

_LATE_S = 0.2
_MAX_NODES = 6

Message = tuple[str, str, str]


def differences(before: Recording, after: Recording) -> list[str]:
    """Return a description of each difference in ``after``. Empty if all that is compared is equal."""
    return [*_compare_verdicts(before, after), *_compare_faults(before, after), *_compare_messages(before, after)]


def _compare_verdicts(before: Recording, after: Recording) -> Iterator[str]:
    old = before.results
    new = after.results
    if old.valid != new.valid:
        yield f"the verdict: {new.valid}, it was {old.valid}"
    old_verdicts = {name: row.valid for name, row in old.checkers.items()}
    new_verdicts = {name: row.valid for name, row in new.checkers.items()}
    for name in sorted({*old_verdicts, *new_verdicts}):
        was, now = old_verdicts.get(name), new_verdicts.get(name)
        if was != now:
            yield f"the checker {name}: {now}, it was {was}"


def _compare_faults(before: Recording, after: Recording) -> Iterator[str]:
    """Yield how the faults of two runs differ in their effects, their start times and their number."""
    old = _injected_faults(before.results)
    new = _injected_faults(after.results)
    for number, ((old_effect, old_s), (new_effect, new_s)) in enumerate(zip(old, new, strict=False), 1):
        if old_effect != new_effect:
            yield f"fault {number}: {new_effect}, it was {old_effect}"
        elif abs(old_s - new_s) > _LATE_S:
            yield f"fault {number} ({new_effect}) at {new_s:.2f} s, it was {old_s:.2f} s"
    if len(old) != len(new):
        yield f"{len(new)} faults took place, there were {len(old)}"


def _injected_faults(results: Results) -> list[tuple[str, float]]:
    """Return (effect, start in seconds) of each fault that took place."""
    began_ns = results.began_ns or 0
    done = (fault for fault in results.faults if fault.did and fault.requested_ns)
    return [(fault.sentence, ((fault.requested_ns or 0) - began_ns) / 1e9) for fault in done]


def _compare_messages(before: Recording, after: Recording) -> Iterator[str]:
    """Yield how the leaders differ, and how the rare messages do after the nodes were matched by their roles."""
    try:
        old, new = require_raft(before), require_raft(after)
        was = rare_messages(before.messages)
        now = rare_messages(after.messages)
        yield from _compare_leaders(old, new)
        first_leaders = {before.node: after.node for before, after in zip(old.leaders[:1], new.leaders, strict=False)}
        names = likeliest_naming(was, now, first_leaders)
        if moved := [f"{old_name} of then with {name}" for old_name, name in names.items() if old_name != name]:
            yield f"the messages are compared under other names: {', '.join(moved)}"
        yield from _compare_sequences(list(_renamed(was, names)), now)
    except (RaftmonError, sqlite3.Error) as error:
        yield f"the messages could not be compared: {error}"


def _compare_sequences(old: Sequence[Message], new: Sequence[Message]) -> Iterator[str]:
    """Yield the first message that differs, and each kind whose number of messages differs."""
    index = first_difference(old, new)
    if index is not None:
        difference = f"{_message(new, index)}, it was {_message(old, index)}"
        yield f"messages beside appends and heartbeats: the first {index} alike, then {difference}"

    old_counts = Counter(kind for kind, _, _ in old)
    new_counts = Counter(kind for kind, _, _ in new)
    for kind in sorted({*old_counts, *new_counts}):
        if old_counts[kind] != new_counts[kind]:
            yield f"{kind}: {new_counts[kind]} messages, there were {old_counts[kind]}"


def _compare_leaders(old: RaftAccount, new: RaftAccount) -> Iterator[str]:
    was = [(each.node, each.term) for each in old.leaders]
    now = [(each.node, each.term) for each in new.leaders]
    if was != now:
        yield f"leaders: {_format_leaders(now)}; they were {_format_leaders(was)}"


def _format_leaders(leaders: Sequence[tuple[str, int]]) -> str:
    return ", ".join(f"{node} in term {term}" for node, term in leaders[:8]) or "none"


def likeliest_naming(before: Sequence[Message], after: Sequence[Message], fixed: Mapping[str, str]) -> dict[str, str]:
    """Return the renaming of the nodes under which ``before`` agrees with ``after`` for the most messages.

    All permutations that include ``fixed`` are tried. With more than six nodes, each one keeps its name.
    """
    nodes = sorted({name for _, source, target in (*before, *after) for name in (source, target) if name})
    own = {name: name for name in nodes}
    if len(nodes) > _MAX_NODES:
        return own

    def count_agreeing(names: dict[str, str]) -> int:
        return _common_prefix_length(_renamed(before, names), after)

    choices = [dict(zip(nodes, order, strict=True)) for order in itertools.permutations(nodes)]
    allowed = [names for names in choices if fixed.items() <= names.items()]
    return max(allowed, key=count_agreeing, default=own)  # the first of equals, so ``own`` if it is as good


def rare_messages(record: sqlite3.Connection) -> list[Message]:
    """Return (kind, source, target) of every message of a rare kind, in the order of the recording."""
    marks = ", ".join("?" * len(STEADY_KINDS))
    query = f"SELECT kind, source, target FROM messages WHERE kind NOT IN ({marks}) ORDER BY id"
    return [tuple(row) for row in record.execute(query, STEADY_KINDS)]


def first_difference(before: Sequence[Any], after: Sequence[Any]) -> int | None:
    """Return the first index at which two sequences differ (the end of the shorter one), or None if equal."""
    at = _common_prefix_length(before, after)
    return None if at == len(before) == len(after) else at


def _common_prefix_length(before: Iterable[Any], after: Iterable[Any]) -> int:
    return sum(1 for _ in itertools.takewhile(lambda pair: pair[0] == pair[1], zip(before, after, strict=False)))


def _renamed(messages: Iterable[Message], names: dict[str, str]) -> Iterator[Message]:
    return ((kind, names.get(source, source), names.get(target, target)) for kind, source, target in messages)


def _message(messages: Sequence[Message], at: int) -> str:
    if at >= len(messages):
        return "nothing more"
    kind, source, target = messages[at]
    return f"{kind} {source}->{target}"
