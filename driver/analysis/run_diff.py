"""Compares two runs of one plan: verdicts, faults, leaders and rare messages."""

from __future__ import annotations

import contextlib
import itertools
import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.message import STEADY_KINDS
from raftmon.setup.errors import RaftmonError

_LATE_S = 0.2
_MOST_NODES = 6

Message = tuple[str, str, str]


def differences(before: RunFolder, after: RunFolder) -> list[str]:
    """Return a description of each difference in ``after``. Empty if all that is compared is equal."""
    return [*_compare_verdicts(before, after), *_compare_faults(before, after), *_compare_messages(before, after)]


def _compare_verdicts(before: RunFolder, after: RunFolder) -> Iterator[str]:
    old = before.load(RESULTS) or {}
    new = after.load(RESULTS) or {}
    if old.get("valid") != new.get("valid"):
        yield f"the verdict: {new.get('valid')}, it was {old.get('valid')}"
    for name in sorted({*old.get("checkers", {}), *new.get("checkers", {})}):
        was, now = (results.get("checkers", {}).get(name, {}).get("valid") for results in (old, new))
        if was != now:
            yield f"the checker {name}: {now}, it was {was}"


def _compare_faults(before: RunFolder, after: RunFolder) -> Iterator[str]:
    old, new = (_injected_faults(folder.load(RESULTS) or {}) for folder in (before, after))
    for number, (was, now) in enumerate(zip(old, new, strict=False), 1):
        if was[0] != now[0]:
            yield f"fault {number}: {now[0]}, it was {was[0]}"
        elif abs(was[1] - now[1]) > _LATE_S:
            yield f"fault {number} ({now[0]}) at {now[1]:.2f} s, it was {was[1]:.2f} s"
    if len(old) != len(new):
        yield f"{len(new)} faults took place, there were {len(old)}"


def _injected_faults(results: dict[str, Any]) -> list[tuple[str, float]]:
    began_ns = results.get("began_ns") or 0
    return [
        (row["did"], (row["start_ns"] - began_ns) / 1e9)
        for row in results.get("faults") or []
        if row.get("did") and row.get("start_ns")
    ]


def _compare_messages(before: RunFolder, after: RunFolder) -> Iterator[str]:
    try:
        with contextlib.ExitStack() as stack:
            old, new = (
                stack.enter_context(contextlib.closing(open_store(folder.path / "messages.sqlite")))
                for folder in (before, after)
            )
            was = rare_messages(old)
            now = rare_messages(new)
            names = likeliest_naming(was, now)
            if moved := [f"{then} of then is {at} now" for then, at in names.items() if then != at]:
                yield f"nodes took each other's parts: {', '.join(moved)}"
            was = list(_renamed(was, names))
            yield from _compare_leaders(old, new, names)

            at = first_difference(was, now)
            if at is not None:
                this, that = (_message(messages, at) for messages in (now, was))
                yield f"messages beside appends and heartbeats: the first {at} alike, then {this}, it was {that}"

            counts = [Counter(kind for kind, _, _ in messages) for messages in (was, now)]
            for kind in sorted({*counts[0], *counts[1]}):
                if counts[0][kind] != counts[1][kind]:
                    yield f"{kind}: {counts[1][kind]} messages, there were {counts[0][kind]}"
    except (RaftmonError, sqlite3.Error) as error:
        yield f"the messages could not be compared: {error}"


def _compare_leaders(old: sqlite3.Connection, new: sqlite3.Connection, names: dict[str, str]) -> Iterator[str]:
    query = "SELECT node, value FROM changes WHERE what = 'leader' ORDER BY rowid"
    was = [(names.get(node, node), term) for node, term in old.execute(query)]
    now = [tuple(row) for row in new.execute(query)]
    if was != now:
        yield f"leaders: {_format_leaders(now)}; they were {_format_leaders(was)}"


def _format_leaders(leaders: Sequence[tuple[str, ...]]) -> str:
    return ", ".join(f"{node} in term {term}" for node, term in leaders[:8]) or "none"


def likeliest_naming(before: Sequence[Message], after: Sequence[Message]) -> dict[str, str]:
    """Map each node of ``before`` to the one with its role in ``after``, or to itself if there are more than six."""
    nodes = sorted({name for messages in (before, after) for _, *ends in messages for name in ends if name})
    own = {name: name for name in nodes}
    if len(nodes) > _MOST_NODES:
        return own

    def alike(names: dict[str, str]) -> int:
        return _common_prefix_length(_renamed(before, names), after)

    choices = [dict(zip(nodes, order, strict=True)) for order in itertools.permutations(nodes)]
    return max((own, *choices), key=alike)  # the first of equals, so ``own`` if it is as good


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
