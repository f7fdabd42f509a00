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
    KeyChange,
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
                read_revision = read["at"] or extra.get("revision") or 0  # "at" is set for a read of the past
                _check_listed_items(operation, read, read_revision, log, findings)
                _check_omitted_keys(operation, read, read_revision, log, findings)
            if "expected" in extra and "revision" in extra:
                _check_conditions(operation, extra, log, findings)

        responses = []
        for operation in answered:
            revision = revision_of(operation)
            if revision is not None and operation.return_ns is not None:
                created_revision = bool((operation.extra or {}).get("changes"))
                responses.append((operation, revision, created_revision))
        check_revision_order(responses, findings)

        has_revisions = any(revision_of(operation) is not None for operation in answered)
        revisions = len({change.revision for change in log.ordered})
        return findings.result(
            self.name,
            good=f"{reads:,} reads and lists agree with {revisions:,} revisions, and these with real time",
            details={"revisions": revisions, "missing": len(log.missing), "reads": reads},
            unknown=None if has_revisions else "no response includes its revision",
        )


def _build_log(answered: list[Operation], findings: Findings) -> _Log:
    """Reconstruct etcd's log from acknowledged changes and from the events of watches. Report contradictions."""
    log = _Log()

    def note(revision: int, key: Any, value: Any, source: Operation) -> None:
        log.note(KeyChange(revision, key, "delete" if value is None else "put", value, source), findings)

    changing = []
    for operation in answered:
        revision = revision_of(operation)
        if revision is not None and (operation.extra or {}).get("changes"):
            changing.append((operation, revision))

    for revision, operation in check_unique_revisions(changing, findings).items():
        log.whole.add(revision)  # its creator lists all changes of this revision
        last_value_by_key = dict((operation.extra or {})["changes"])
        for key, value in last_value_by_key.items():
            note(revision, key, value, operation)

    for operation in answered:
        if operation.f == "watch" and isinstance(operation.value, list):
            for response in operation.value:
                for event in response["events"]:
                    note(event["revision"], event["key"], event["value"], operation)
    log.sort()
    return log


def _check_listed_items(
    operation: Operation, read: dict[str, Any], revision: int, log: _Log, findings: Findings
) -> None:
    """Check that each item of a read is the key's newest change at ``revision``.

    An item is a key, its value, and the revision of its last change (``mod``).
    """
    keys_only = read.get("keys")
    for key, value, mod in read["items"]:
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
            if mod in log.whole:  # all changes of that revision are known
                findings.add("phantom", f"{text}, which changed other keys", [operation], key=key)
        elif not keys_only and freeze(change.value) != freeze(value):
            effect = "deleted it" if change.value is None else f"wrote {change.value!r}"
            findings.add("wrong-value", f"{text}, which {effect}", [change.source, operation], key=key)


def _check_omitted_keys(
    operation: Operation, read: dict[str, Any], revision: int, log: _Log, findings: Findings
) -> None:
    """Report keys in a read's range that certainly existed at ``revision``, and that the read does not list."""
    if read["cut"]:
        return  # a limit truncated the result

    # As in etcd's API, an empty end selects one key, and a zero byte all keys from the first on.
    first = read["from"] or ""
    end = read["to"]
    within = [key for key in log.changed_keys() if first <= key and (end == "\0" or key < end)] if end else [first]
    listed_keys = {key for key, _, _ in read["items"]}
    for key in within:
        newest = log.newest(key, revision)
        if key in listed_keys or newest is None or newest.value is None:
            continue
        if log.certain(newest.revision, revision):  # no unknown revision can have deleted it
            text = f"at revision {revision} {key} was not there, though it had been put at {newest.revision}"
            findings.add("lost", text, [newest.source, operation], key=key)


def _check_conditions(operation: Operation, extra: dict[str, Any], log: _Log, findings: Findings) -> None:
    """Check that a transaction took the branch that the log leads to.

    Each condition expects a key's mod revision: that of its last put, or 0 if it does not exist. Conditions are
    evaluated before the transaction's own changes.
    """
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

    some_failed = False in truths
    all_held = set(truths) == {True}
    is_wrong_branch = some_failed if extra["succeeded"] else all_held
    if is_wrong_branch:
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
        """Check that each read returned what its key held at the read's revision, and that revisions follow real time.

        The log comes from the recorded Raft messages (``committed``) if there are any, and else from acknowledged
        writes.
        """
        findings = Findings(renamed=_ANOMALY_NAMES)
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
        return self._build_result(findings, len(writes), counts)

    def _build_result(self, findings: Findings, writes: int, counts: dict[str, int]) -> Result:
        """Return the verdict. If the recorded log is empty or incomplete, a read that differs makes it only unknown."""
        mismatches = tuple(name for name in _ANOMALY_BY_FUNCTION.values() if name in findings.counts)
        unknown = None if any(counts.values()) else "no read reported its revision"
        if self._committed == []:
            unknown = "no committed entry was seen on the wire"
        elif mismatches and not self._complete:
            unknown = f"the wire was not seen completely, and {findings.examples[mismatches[0]][0].sentence}"

        checked = ", ".join(f"{count:,} of {f}" for f, count in counts.items())
        source = "the revisions of the writes" if self._committed is None else "the log on the wire"
        return findings.result(
            self.name,
            good=f"{checked}: each what the key held at its revision, by {source}",
            details={"writes": writes, "reads": counts},
            harmless=mismatches if not self._complete or self._committed == [] else (),
            unknown=unknown,
        )


class _AcknowledgedLog:
    """The log according to acknowledged writes. A write of unknown outcome may have any revision."""

    def __init__(self, writes: Sequence[Operation], creators: Mapping[int, Operation]) -> None:
        """Build the log from ``creators``, the write of each revision. Other writes may have any revision."""
        self._log = RevisionLog()
        self._unknown = defaultdict[Any, set[Any]](set)
        for revision, write in sorted(creators.items()):
            self._log.append(KeyChange(revision, write.key, "put", write.value, write))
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
        """Index the committed Raft entries by key, and find the entry of each revision that a write reported."""
        self._changes: dict[Any, list[tuple[int, Any]]] = {}
        index_of: dict[tuple[Any, Any], int] = {}
        for entry in sorted(committed, key=lambda entry: entry.index):
            key = same_text(entry.key)
            value = same_text(entry.value)
            index_of.setdefault((key, value), entry.index)
            self._changes.setdefault(key, []).append((entry.index, value))

        # Two parallel lists: revisions in ascending order, and the Raft index of each.
        self._revisions: list[int] = []
        self._indexes: list[int] = []
        for revision, write in sorted(creators.items()):
            index = index_of.get((same_text(write.key), same_text(write.value)))
            if index is not None:
                self._revisions.append(revision)
                self._indexes.append(index)
        self._values = {same_text(write.value): freeze(write.value) for write in writes}

    def _index_range(self, revision: int) -> tuple[int, int]:
        """Return bounds ``low <= index < high`` on the Raft index of a revision, from its known neighbours."""
        position = bisect.bisect_right(self._revisions, revision)
        low = self._indexes[position - 1] if position else 0
        if position and self._revisions[position - 1] == revision:
            return low, low + 1
        high = self._indexes[position] if position < len(self._indexes) else _BEYOND_THE_LOG
        return low, high

    def held(self, key: Any, revision: int) -> set[Any]:
        """Return the possible values of the key at a revision: one if a write created that revision."""
        low, high = self._index_range(revision)
        changes = self._changes.get(same_text(key), [])  # (Raft index, text)
        surely_applied = bisect.bisect_right(changes, low, key=lambda change: change[0])
        perhaps_applied = bisect.bisect_left(changes, high, key=lambda change: change[0])

        # The last change that was surely applied is possible, and each one that may have followed it.
        possible = changes[max(0, surely_applied - 1) : max(surely_applied, perhaps_applied)]
        values = {self._values.get(text, text) for _, text in possible}
        return values if surely_applied else {None, *values}


def _check_read(
    read: Operation,
    revision: int,
    log: _AcknowledgedLog | _RecordedLog,
    writers: dict[tuple[Any, Any], Operation],
    seen: dict[tuple[Any, int], Operation],
    findings: Findings,
) -> None:
    """Check that a read's value was written, equals that of other reads at its revision, and agrees with the log.

    ``writers`` has the write of each (key, value). ``seen`` collects the first read of each (key, revision).
    """
    key = freeze(read.key)
    value = freeze(read.value)
    write = writers.get((key, value))
    if value is not None and (write is None or write.failed):
        report_unwritten(KeyChange(revision, read.key, "put", read.value, read), write, findings)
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
