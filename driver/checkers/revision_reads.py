"""Checks reads of a multi-version store against its log, which is known from changes, watches and Raft messages."""

from __future__ import annotations

import bisect
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.revision_log import (
    Change,
    RevisionLog,
    check_revision_order,
    check_unique_revisions,
    report_unwritten,
    revision_of,
)
from raftmon.driver.checkers.wire.checker import Committed, same_text
from raftmon.driver.histories.history import History, freeze
from raftmon.driver.histories.operation import Operation


@dataclass(slots=True)
class _Log(RevisionLog):
    """The log, and what is unknown about it."""

    whole: set[int] = field(default_factory=set)  # revisions of which all changes are known
    missing: list[int] = field(default_factory=list)

    def sort(self) -> None:
        RevisionLog.sort(self)
        known = {change.revision for change in self.ordered} or {0}
        self.missing = [revision for revision in range(min(min(known), 2), max(known)) if revision not in known]

    def certain(self, since: int, revision: int) -> bool:
        """Whether all revisions after ``since`` and up to ``revision`` are known."""
        position = bisect.bisect_right(self.missing, since)
        return position == len(self.missing) or self.missing[position] > revision


class EtcdLog:
    """Checks reads, lists and transactions in the reports of etcd's robustness tests (``histories/robustness.py``).

    A revision that appears neither in an acknowledged change nor in an event of a watch may have changed any key.
    Anomalies: *stale* (a read misses a change at or before its revision), *wrong-value* (its revision wrote another),
    *lost* (a key is missing), *phantom* (its revision did not make that change), *condition* (a transaction took the
    branch that contradicts the log), *revision-back*, *revision-twice*, *disagree* (see ``revision_log.py``).
    ``details``: ``revisions`` (known ones), ``missing`` (others), ``reads``.
    """

    name = "etcd-log"

    def check(self, history: History) -> Result:
        """Compare every response with the log."""
        findings = Findings()
        answered = [operation for operation in history.operations if not operation.indefinite and operation.extra]
        log = _build_log(answered, findings)

        reads = 0
        for operation in answered:
            extra = operation.extra or {}
            for read in extra.get("reads") or ():
                reads += 1
                _check_range_read(operation, read, read["at"] or extra.get("revision") or 0, log, findings)
            if "expected" in extra and "revision" in extra:
                _check_conditions(operation, extra, log, findings)

        check_revision_order(
            (
                (operation, revision, bool((operation.extra or {}).get("changes")))
                for operation in answered
                if (revision := revision_of(operation)) is not None and operation.return_ns is not None
            ),
            findings,
        )

        revisions = len({change.revision for change in log.ordered})
        return findings.result(
            self.name,
            good=f"{reads} reads and lists agree with {revisions} revisions, and these with real time",
            details={"revisions": revisions, "missing": len(log.missing), "reads": reads},
            unknown=None
            if any(revision_of(operation) is not None for operation in answered)
            else "no answer tells its revision",
        )


def _build_log(answered: list[Operation], findings: Findings) -> _Log:
    log = _Log()
    changing = ((operation, revision_of(operation)) for operation in answered if (operation.extra or {}).get("changes"))
    creators = check_unique_revisions(
        ((operation, revision) for operation, revision in changing if revision is not None), findings
    )
    log.whole |= creators.keys()
    changes = [
        (revision, key, value, operation)
        for revision, operation in creators.items()
        for key, value in dict(map(tuple, (operation.extra or {})["changes"])).items()
    ]

    for operation in answered:
        for response in operation.value if operation.f == "watch" and isinstance(operation.value, list) else ():
            changes += [(event["revision"], event["key"], event["value"], operation) for event in response["events"]]

    for revision, key, value, operation in changes:
        log.note(Change(revision, key, "delete" if value is None else "put", value, operation), findings)
    log.sort()
    return log


def _check_range_read(operation: Operation, read: dict[str, Any], revision: int, log: _Log, findings: Findings) -> None:
    """Check every item that a read shows, and every key that it omits."""
    listed_keys = set()
    for key, value, mod in read["items"]:
        listed_keys.add(key)
        newest = log.newest(key, revision)
        last = newest.revision if newest else 0
        if mod is None:  # its revision was not recorded, so it should be the newest, if all revisions are known
            if not log.certain(last, revision):
                continue
            mod = last

        change = log.newest(key, mod)
        change = change if change is not None and change.revision == mod else None
        text = f"at revision {revision} {key} was read as {value!r} of revision {mod}"
        if newest is not None and last > mod:
            findings.add("stale", f"{text}, and it had been changed at {last}", [newest.source, operation], key=key)
        elif change is None:
            if mod in log.whole:
                findings.add("phantom", f"{text}, which changed other keys", [operation], key=key)
        elif not read.get("keys") and freeze(change.value) != freeze(value):
            effect = "deleted it" if change.value is None else f"wrote {change.value!r}"
            findings.add("wrong-value", f"{text}, which {effect}", [change.source, operation], key=key)

    if read["cut"]:
        return
    first, end = read["from"] or "", read["to"]  # a zero byte means the end of all keys
    within = [key for key in log.changed_keys() if first <= key and (end == "\0" or key < end)] if end else [first]
    for key in within:
        newest = log.newest(key, revision)
        if key not in listed_keys and newest and newest.value is not None and log.certain(newest.revision, revision):
            text = f"at revision {revision} {key} was not there, though it had been put at {newest.revision}"
            findings.add("lost", text, [newest.source, operation], key=key)


def _check_conditions(operation: Operation, extra: dict[str, Any], log: _Log, findings: Findings) -> None:
    """Check that the log leads to the branch that was taken."""
    before = extra["revision"] - (1 if extra.get("changes") else 0)
    truths: list[bool | None] = []
    for key, expected in extra["expected"]:
        newest = log.newest(key, before)
        last = newest.revision if newest else 0
        mod = last if newest and newest.value is not None else 0
        if log.certain(last, before):
            truths.append(mod == expected)
        else:
            # An unknown revision may have changed the key, but cannot lower its mod revision.
            truths.append(False if last > expected else None)

    if (extra["succeeded"] and False in truths) or (not extra["succeeded"] and truths and set(truths) == {True}):
        held = "did not hold" if extra["succeeded"] else "held"
        conditions = ", ".join(f"{key} of revision {expected}" for key, expected in extra["expected"])
        sentence = f"the condition ({conditions}) {held} at revision {before}, and the other branch was taken"
        findings.add("condition", sentence, [operation])


_ANOMALY_BY_FUNCTION = {"read": "read-differs", "read-at": "past-differs", "read-local": "local-differs"}
_READ_NAMES = {"read": "a read", "read-at": "a read of the past", "read-local": "a local read"}
_BEYOND_THE_LOG = 2**62
_ANOMALY_NAMES = {
    "phantom": "never-written",
    "failed-took-effect": "failed-but-seen",
    "revision-twice": "duplicate-revision",
}


class RevisionReads:
    """Checks that reads return the key's value at their revision.

    Operations: ``f="write"`` with ``extra`` ``{"revision": r}``, the revision that it created; ``f="read"``
    (linearizable) and ``f="read-local"`` (from one node's own store) with ``{"revision": r}``, the store's revision at
    the read; ``f="read-at"`` with ``{"revision": of the store, "at": the requested revision}``. A null ``value`` means
    that the key did not exist. A (key, value) pair is written once.

    ``committed`` are the puts in the recorded messages, or None if there is no recording. With them, the log also
    contains writes of unknown outcome, and the possible values of a key are known exactly. If ``complete`` is false
    (packets were missed), findings that depend on a missing entry make the verdict unknown.

    Anomalies: *read-differs*, *past-differs*, *local-differs* (the key had another value at that revision), *changed*
    (two reads of one key and revision differ), *failed-but-seen* (a write that had been reported as failed was read),
    *never-written*, *revision-back* (a linearizable response is older than one returned before the call),
    *duplicate-revision* (two writes created it). ``details``: ``writes``, ``reads`` by kind.
    """

    def __init__(self, committed: Iterable[Committed] | None = None, *, complete: bool = True) -> None:
        self.name = "revision-reads" if committed is None else "wire-reads"
        self._committed = None if committed is None else list(committed)
        self._complete = complete

    def check(self, history: History) -> Result:
        """Compare every read with the log."""
        findings = Findings(called=_ANOMALY_NAMES)
        writes = [operation for operation in history.operations if operation.f == "write"]
        answered = [
            (operation, revision)
            for operation in history.operations
            if operation.ok and (revision := revision_of(operation)) is not None
        ]
        creators = check_unique_revisions(
            ((operation, revision) for operation, revision in answered if operation.f == "write"), findings
        )
        log = (
            _AcknowledgedLog(writes, creators)
            if self._committed is None
            else _RecordedLog(writes, creators, self._committed)
        )
        writers = {(freeze(operation.key), freeze(operation.value)): operation for operation in writes}
        linearizable = ("write", "read", "read-at")
        check_revision_order(
            ((operation, revision, False) for operation, revision in answered if operation.f in linearizable), findings
        )

        seen: dict[tuple[Any, int], Operation] = {}
        counts = dict.fromkeys(_ANOMALY_BY_FUNCTION, 0)
        for read, revision in answered:
            at = revision_of(read, "at") if read.f == "read-at" else revision
            if read.f in _ANOMALY_BY_FUNCTION and at is not None:
                counts[read.f] += 1
                _check_read(read, at, log, writers, seen, findings)

        mismatches = tuple(name for name in _ANOMALY_BY_FUNCTION.values() if name in findings.counts)
        unknown = None if any(counts.values()) else "no read told the revision that it was of"
        if self._committed == []:
            unknown = "no committed entry was seen on the wire"
        elif mismatches and not self._complete:
            unknown = f"the wire was not seen completely, and {findings.examples[mismatches[0]][0].sentence}"

        checked = ", ".join(f"{count} of {f}" for f, count in counts.items())
        source = "the revisions of the writes" if self._committed is None else "the log on the wire"
        return findings.result(
            self.name,
            good=f"{checked}: each what the key held at its revision, by {source}",
            details={"writes": len(writes), "reads": counts},
            harmless=mismatches if not self._complete or self._committed == [] else (),
            unknown=unknown,
        )


class _AcknowledgedLog:
    """The log according to acknowledged writes. A write of unknown outcome may have any revision."""

    def __init__(self, writes: Sequence[Operation], creators: Mapping[int, Operation]) -> None:
        self._log = RevisionLog()
        self._unknown = defaultdict[Any, set[Any]](set)
        for revision, write in sorted(creators.items()):
            self._log.append(Change(revision, write.key, "put", write.value, write))
        for write in writes:
            if not write.failed and creators.get(revision_of(write) or 0) is not write:
                self._unknown[freeze(write.key)].add(freeze(write.value))

    def held(self, key: Any, revision: int) -> set[Any]:
        """Return the possible values of the key at a revision."""
        newest = self._log.newest(key, revision)
        return {None if newest is None else freeze(newest.value), *self._unknown.get(freeze(key), ())}


class _RecordedLog:
    """The log according to recorded messages. Acknowledged writes relate its indexes to revisions."""

    def __init__(
        self, writes: Sequence[Operation], creators: Mapping[int, Operation], committed: Sequence[Committed]
    ) -> None:
        self._changes: dict[Any, list[tuple[int, Any]]] = {}
        index_of: dict[tuple[Any, Any], int] = {}
        for entry in sorted(committed, key=lambda entry: entry.index):
            pair = same_text(entry.key), same_text(entry.value)
            index_of.setdefault(pair, entry.index)
            self._changes.setdefault(pair[0], []).append((entry.index, pair[1]))

        known = [
            (revision, index_of.get((same_text(write.key), same_text(write.value))))
            for revision, write in creators.items()
        ]
        self._revision_indexes = sorted((revision, index) for revision, index in known if index is not None)
        self._values = {same_text(write.value): freeze(write.value) for write in writes}

    def held(self, key: Any, revision: int) -> set[Any]:
        """Return the possible values of the key at a revision: one if a write created that revision."""
        # Find the range of log indexes in which the revision lies.
        position = bisect.bisect_right(self._revision_indexes, revision, key=lambda tie: tie[0])
        low = self._revision_indexes[position - 1][1] if position else 0
        exact = bool(position) and self._revision_indexes[position - 1][0] == revision
        if exact:
            high = low + 1
        else:
            high = self._revision_indexes[position][1] if position < len(self._revision_indexes) else _BEYOND_THE_LOG

        changes = self._changes.get(same_text(key), [])
        first = bisect.bisect_right(changes, low, key=lambda change: change[0])
        last = bisect.bisect_left(changes, high, key=lambda change: change[0])
        texts = [change[1] for change in changes[max(0, first - 1) : max(first, last)]]
        values = {self._values.get(text, text) for text in texts}
        return values if first else {None, *values}


def _check_read(
    read: Operation,
    revision: int,
    log: _AcknowledgedLog | _RecordedLog,
    writers: dict[tuple[Any, Any], Operation],
    seen: dict[tuple[Any, int], Operation],
    findings: Findings,
) -> None:
    key = freeze(read.key)
    value = freeze(read.value)
    write = writers.get((key, value))
    if value is not None and (write is None or write.failed):
        report_unwritten(Change(revision, read.key, "put", read.value, read), write, findings)
        return

    description = f"{_READ_NAMES[read.f]} of {read.key} at revision {revision} gave {read.value!r}"
    other = seen.setdefault((key, revision), read)
    if freeze(other.value) != value:
        sentence = f"{description}, and {_READ_NAMES[other.f]} at the same revision {other.value!r}"
        findings.add("changed", sentence, [other, read], key=read.key)

    possible = log.held(read.key, revision)
    if value not in possible:
        alternatives = " or ".join(sorted(map(repr, possible)))
        findings.add(
            _ANOMALY_BY_FUNCTION[read.f],
            f"{description}; the key held {alternatives} then",
            filter(None, (write, read)),
            key=read.key,
        )
