"""Defines clients' operations: events on disk, operations in memory.

On disk (``history.jsonl``) a history is a list of *events*, one JSON object per line. It therefore also contains the
operations that were in flight when a run died::

    {"index":0,"time_ns":81,"process":3,"type":"invoke","f":"write","key":"k1","value":17,"node":"n2","host":"c1"}
    {"index":5,"time_ns":95,"process":3,"type":"ok","f":"write","key":"k1","value":17}

``type`` is ``invoke``, ``ok``, ``fail`` (it certainly had no effect) or ``info`` (the outcome is unknown). A read is
invoked with the value null, and completes with the value read. The ``value`` of a cas is [expected, new]; a failed one
may have ``seen``, the value that it found. ``error`` is a text. Times are CLOCK_MONOTONIC nanoseconds. After ``info``,
the process id is not used again. In an open loop, an invocation has ``due_ns``, the time when it should have started.

``index`` is unique in a run, and increases within one client host's process. Lines of different hosts, and of different
threads of one host, are not ordered by time, so the order must be taken from ``time_ns``.

In memory, checkers get ``Operation`` objects: an invocation with its completion.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import Any

NEVER = 2**63 - 1
"""The time of events that did not happen. It is later than every other time."""

LAST_READS = range(1_000_000_000, 2_000_000_000)
"""Process ids of a run's final reads (``raftmon.driver.run.final_reads``), above those of all clients."""


FOUND = "found"
MAY_HAVE_FOUND = "found?"
"""Fields that say whether an element or key was present. The second one is a guess."""


class Outcome(enum.StrEnum):
    """The outcome of an operation, as far as its client knows it."""

    OK = "ok"
    FAIL = "fail"  # certainly did not happen
    INFO = "info"  # unknown


class NamedProcess(int):
    """A process with a name in its file. It is a number, and is printed as the name."""

    name: str

    def __new__(cls, number: int, name: str) -> NamedProcess:
        """Return process ``number`` with the name ``name``."""
        process = super().__new__(cls, number)
        process.name = name
        return process

    def __getnewargs__(self) -> tuple[int, str]:  # type: ignore[override]  # the arguments for pickle
        """Return number and name."""
        return int(self), self.name

    def __str__(self) -> str:
        """Return the name."""
        return self.name

    def __format__(self, spec: str) -> str:
        """Return the name, formatted as a text."""
        return format(self.name, spec)


@dataclass(slots=True)
class Operation:
    """An operation of one client process, from its call to its return.

    ``process`` is the client, or a ``NamedProcess`` if it has a name. After an unknown outcome, the client continues
    under a new number. ``outcome`` is OK, FAIL (it certainly had no effect) or INFO (unknown). Times are
    CLOCK_MONOTONIC. ``return_ns`` is None if the operation never returned or its outcome is INFO. It may then take
    effect at any later time. ``value`` is the value written or read, or ``(expected, new)`` of a cas; other workloads
    define their own. ``seen`` is the value that a failed cas, or an append, found, and is valid only if ``has_seen`` is
    true. ``node`` served the operation, and ``host`` is the client's host. ``index`` is the operation's position in the
    file, and ``extra`` has further fields.
    """

    process: int
    f: str
    key: Any
    value: Any
    call_ns: int
    return_ns: int | None
    outcome: Outcome
    index: int = -1
    node: str | None = None
    host: str | None = None
    error: str | None = None
    seen: Any = field(default=None)
    has_seen: bool = False
    extra: dict[str, Any] | None = None

    @property
    def ok(self) -> bool:
        """Whether it succeeded."""
        return self.outcome is Outcome.OK

    @property
    def failed(self) -> bool:
        """Whether it certainly had no effect."""
        return self.outcome is Outcome.FAIL

    @property
    def indefinite(self) -> bool:
        """Whether its outcome is unknown."""
        return self.outcome is Outcome.INFO

    @property
    def last_ns(self) -> int:
        """The time of its return, or of its call if it never returned."""
        return self.call_ns if self.return_ns is None else self.return_ns

    @property
    def end_ns(self) -> int:
        """The latest time at which it took effect, or NEVER if it did not return or its outcome is unknown."""
        return NEVER if self.return_ns is None or self.outcome is Outcome.INFO else self.return_ns


def was_there(extra: dict[str, Any] | None) -> bool | None:
    """Return whether an operation found its key or element, or None. ``deleted`` is the number that etcd removed."""
    if not extra:
        return None
    for name in (FOUND, "deleted", MAY_HAVE_FOUND):
        if name in extra:
            return bool(extra[name]) if isinstance(extra[name], int) else None
    return None
