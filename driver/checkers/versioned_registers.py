"""Checks registers that count their values: no write is lost and no condition ignored, but reads may be late.

It is for systems whose nodes answer reads from their own data. Operations are ``read``, ``write`` and ``cas`` of unique
values. Each successful one has a ``version``, which identifies the value that it saw or wrote (1 is the key's first
value, 0 is none). A read marked ``synced`` waited for everything that the cluster had committed.

- *two-values*: two values were both the n-th of a key, so one of the writes is lost.
- *two-versions*: one value was written twice.
- *never-written*: a value was never written, or its write certainly failed.
- *condition-ignored*: a cas replaced a value other than the expected one.
- *lost*: a synced read misses a write that was acknowledged before the read began.

O(n log n).
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings, milliseconds
from raftmon.driver.histories.history import History, freeze, is_pair
from raftmon.driver.histories.operation import Operation

_Told = tuple[int, int, Operation]
"""An acknowledged write: (version, return time, operation)."""


class CountedRegisters:
    """Checks registers that count their values. ``details``: ``late`` reads, and their greatest delay ``late_ms``."""

    name = "counted-registers"

    def check(self, history: History) -> Result:
        """Check every key."""
        found = Findings()
        late: list[int] = []
        keys = history.by_key()
        for key, operations in keys.items():
            _values(key, operations, found)
            late += [delay_ns for _, delay_ns in _late(key, operations, found)]
        silent = sum(1 for one in history if one.ok and _version(one) is None)
        details = {"late": len(late), "late_ms": round(max(late, default=0) / 1e6, 3)}
        good = f"valid: on {len(keys)} keys no write was lost and no condition ignored"
        if late:
            good += f"; {len(late)} reads were late, by up to {milliseconds(max(late))}"
        untold = f"unknown: {silent} operations do not tell which version of their key they saw" if silent else None
        return found.result(self.name, good=good, details=details, unknown=untold)


def late_reads(history: History) -> list[tuple[Operation, int]]:
    """Return the reads that missed an acknowledged write, each with its delay in ns."""
    return [one for key, operations in history.by_key().items() for one in _late(key, operations, Findings())]


def _version(operation: Operation) -> int | None:
    version = (operation.extra or {}).get("version")
    return version if isinstance(version, int) else None


def _made(operation: Operation) -> Any:
    return operation.value[1] if operation.f == "cas" else operation.value


def _values(key: Any, operations: Sequence[Operation], found: Findings) -> None:
    """Check each version's value, each value's version and writer, and the value that each cas replaced."""
    writers = {
        freeze(_made(one)): one for one in operations if one.f == "write" or (one.f == "cas" and is_pair(one.value))
    }
    by_version: dict[int, Operation] = {}
    by_value: dict[Any, Operation] = {}
    for one in (one for one in operations if one.ok and _version(one)):
        version, made, value = _version(one) or 0, _made(one), freeze(_made(one))
        other, twin = by_version.setdefault(version, one), by_value.setdefault(value, one)
        if freeze(_made(other)) != value:
            sentence = f"{_made(other)!r} and {made!r} were both the value number {version} of {key!r}"
            found.add("two-values", sentence, [other, one], key=key)
        if _version(twin) != version:
            sentence = f"{made!r} was the value number {_version(twin)} of {key!r}, and number {version} too"
            found.add("two-versions", sentence, [twin, one], key=key)
        writer = writers.get(value)
        if writer is None or writer.failed:
            why = "nobody wrote" if writer is None else "a write left that certainly failed"
            found.add("never-written", f"{key!r} held {made!r}, which {why}", filter(None, (writer, one)), key=key)
    for version, one in by_version.items():
        maker, before = writers.get(freeze(_made(one))), by_version.get(version - 1)
        if maker is None or maker.f != "cas" or (before is None and version > 1):
            continue
        there = None if before is None else _made(before)
        if freeze(there) != freeze(maker.value[0]):
            sentence = f"a cas expected {maker.value[0]!r} in {key!r}, and replaced {there!r}"
            found.add("condition-ignored", sentence, filter(None, (before, maker)), key=key)


def _late(key: Any, operations: Iterable[Operation], found: Findings) -> list[tuple[Operation, int]]:
    """Return the late reads with their delays in ns: the time from the return of a newer write to the read's call."""
    listed = [(version, one) for one in operations if (version := _version(one)) is not None]
    writes = [(version, one.return_ns, one) for version, one in listed if one.f != "read" and one.return_ns is not None]
    writes.sort(key=lambda entry: entry[0])
    versions = [version for version, _, _ in writes]
    first = writes[-1:]  # per version: the first write of it or a later one
    for entry in reversed(writes[:-1]):
        first.append(min(entry, first[-1], key=lambda one: one[1]))
    first.reverse()
    late = []
    for version, one in listed:
        place = bisect_right(versions, version)
        if one.f != "read" or place == len(versions) or first[place][1] >= one.call_ns:
            continue
        newer, since_ns, write = first[place]
        late.append((one, one.call_ns - since_ns))
        if (one.extra or {}).get("synced"):
            sentence = (
                f"a read through {one.node} saw {one.value!r}, number {version} of {key!r}, though {_made(write)!r}, "
                f"number {newer}, had been acknowledged {milliseconds(late[-1][1])} before it began"
            )
            found.add("lost", sentence, [write, one], key=key)
    return late
