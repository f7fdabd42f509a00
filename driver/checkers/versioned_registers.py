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
from typing import Any, NamedTuple

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings, milliseconds
from raftmon.driver.histories.history import History, freeze, is_pair
from raftmon.driver.histories.operation import Operation
from raftmon.driver.quantities import counted


class CountedRegisters:
    """Checks registers that count their values. ``details``: ``late`` reads, and their greatest delay ``late_ms``."""

    name = "counted-registers"

    def check(self, history: History) -> Result:
        """Check every key."""
        findings = Findings()
        late: list[int] = []
        keys = history.by_key()
        for key, operations in keys.items():
            _check_versions(key, operations, findings)
            late += [delay_ns for _, delay_ns in _find_late_reads(key, operations, findings)]

        unversioned = sum(1 for operation in history if operation.ok and _version(operation) is None)
        details = {"late": len(late), "late_ms": round(max(late, default=0) / 1e6, 3)}
        good = f"valid: on {counted(len(keys), 'key')} no write was lost and no condition ignored"
        if late:
            good += f"; {len(late):,} reads were late, by up to {milliseconds(max(late))}"
        unknown = None
        if unversioned:
            unknown = f"unknown: {unversioned:,} operations do not report which version of their key they saw"
        return findings.result(self.name, good=good, details=details, unknown=unknown)


def late_reads(history: History) -> list[tuple[Operation, int]]:
    """Return the reads that missed an acknowledged write, each with its delay in ns."""
    return [
        read for key, operations in history.by_key().items() for read in _find_late_reads(key, operations, Findings())
    ]


def _version(operation: Operation) -> int | None:
    version = (operation.extra or {}).get("version")
    return version if isinstance(version, int) else None


def _value_of(operation: Operation) -> Any:
    return operation.value[1] if operation.f == "cas" else operation.value


def _check_versions(key: Any, operations: Sequence[Operation], findings: Findings) -> None:
    """Check that a key's versions and values correspond one to one, and that a client wrote each value."""
    writers = {
        freeze(_value_of(operation)): operation
        for operation in operations
        if operation.f == "write" or (operation.f == "cas" and is_pair(operation.value))
    }
    by_version: dict[int, Operation] = {}
    by_value: dict[Any, Operation] = {}
    for operation in operations:
        version = _version(operation)
        if not operation.ok or not version:
            continue

        value = _value_of(operation)
        frozen = freeze(value)
        same_version = by_version.setdefault(version, operation)
        same_value = by_value.setdefault(frozen, operation)
        if freeze(_value_of(same_version)) != frozen:
            sentence = f"{_value_of(same_version)!r} and {value!r} were both the value number {version} of {key!r}"
            findings.add("two-values", sentence, [same_version, operation], key=key)
        if _version(same_value) != version:
            sentence = f"{value!r} was the value number {_version(same_value)} of {key!r}, and number {version} too"
            findings.add("two-versions", sentence, [same_value, operation], key=key)
        writer = writers.get(frozen)
        if writer is None or writer.failed:
            why = "nobody wrote" if writer is None else "a write left that certainly failed"
            findings.add(
                "never-written", f"{key!r} held {value!r}, which {why}", filter(None, (writer, operation)), key=key
            )

    _check_conditions(key, by_version, writers, findings)


def _check_conditions(
    key: Any, by_version: dict[int, Operation], writers: dict[Any, Operation], findings: Findings
) -> None:
    """Check that a cas which created version n expected the value of version n - 1.

    ``by_version`` has an operation that saw or wrote each version, and ``writers`` the writer of each value.
    """
    for version, operation in by_version.items():
        creator = writers.get(freeze(_value_of(operation)))
        if creator is None or creator.f != "cas":
            continue
        before = by_version.get(version - 1)
        if before is None and version > 1:
            continue  # the previous value is unknown

        expected, _ = creator.value
        replaced = None if before is None else _value_of(before)
        if freeze(replaced) != freeze(expected):
            sentence = f"a cas expected {expected!r} in {key!r}, and replaced {replaced!r}"
            findings.add("condition-ignored", sentence, filter(None, (before, creator)), key=key)


class _VersionedWrite(NamedTuple):
    version: int
    return_ns: int
    operation: Operation


def _find_late_reads(key: Any, operations: Iterable[Operation], findings: Findings) -> list[tuple[Operation, int]]:
    """Return the late reads with their delays in ns: the time from the return of a newer write to the read's call.

    A read that is marked as ``synced`` must not be late, so it is also reported.
    """
    versioned = [(version, operation) for operation in operations if (version := _version(operation)) is not None]
    writes = [
        _VersionedWrite(version, operation.return_ns, operation)
        for version, operation in versioned
        if operation.f != "read" and operation.return_ns is not None
    ]
    writes.sort(key=lambda write: write.version)
    versions = [write.version for write in writes]

    # earliest[i] is the write in writes[i:] that returned first.
    earliest = writes[-1:]
    for entry in reversed(writes[:-1]):
        earliest.append(min(entry, earliest[-1], key=lambda write: write.return_ns))
    earliest.reverse()

    late = []
    for version, operation in versioned:
        first_newer = bisect_right(versions, version)
        if operation.f != "read" or first_newer == len(versions):
            continue
        newer, since_ns, write = earliest[first_newer]
        delay_ns = operation.call_ns - since_ns
        if delay_ns <= 0:
            continue

        late.append((operation, delay_ns))
        if (operation.extra or {}).get("synced"):
            sentence = (
                f"a read through {operation.node} saw {operation.value!r}, number {version} of {key!r}, though "
                f"{_value_of(write)!r}, number {newer}, "
                f"had been acknowledged {milliseconds(delay_ns)} before it began"
            )
            findings.add("lost", sentence, [write, operation], key=key)
    return late
