"""Checks reads of a multi-version store against its log, which is known from changes, watches and Raft messages."""

from __future__ import annotations

import bisect
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.revision_log import Change, RevisionLog, never_back, never_twice, not_written, revision_of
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
        place = bisect.bisect_right(self.missing, since)
        return place == len(self.missing) or self.missing[place] > revision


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
        found = Findings()
        answered = [one for one in history.operations if not one.indefinite and one.extra]
        log = _build(answered, found)
        reads = 0
        for one in answered:
            extra = one.extra or {}
            for read in extra.get("reads") or ():
                reads += 1
                _read(one, read, read["at"] or extra.get("revision") or 0, log, found)
            if "expected" in extra and "revision" in extra:
                _conditions(one, extra, log, found)
        never_back(
            (
                (one, revision, bool((one.extra or {}).get("changes")))
                for one in answered
                if (revision := revision_of(one)) is not None and one.return_ns is not None
            ),
            found,
        )
        revisions = len({change.revision for change in log.ordered})
        return found.result(
            self.name,
            good=f"{reads} reads and lists agree with {revisions} revisions, and these with real time",
            details={"revisions": revisions, "missing": len(log.missing), "reads": reads},
            unknown=None if any(revision_of(one) is not None for one in answered) else "no answer tells its revision",
        )


def _build(answered: list[Operation], found: Findings) -> _Log:
    log = _Log()
    changing = ((one, revision_of(one)) for one in answered if (one.extra or {}).get("changes"))
    made = never_twice(((one, revision) for one, revision in changing if revision is not None), found)
    log.whole |= made.keys()
    changes = [
        (revision, key, value, one)
        for revision, one in made.items()
        for key, value in dict(map(tuple, (one.extra or {})["changes"])).items()
    ]
    for one in answered:
        for response in one.value if one.f == "watch" and isinstance(one.value, list) else ():
            changes += [(event["revision"], event["key"], event["value"], one) for event in response["events"]]
    for revision, key, value, one in changes:
        log.note(Change(revision, key, "delete" if value is None else "put", value, one), found)
    log.sort()
    return log


def _read(one: Operation, read: dict[str, Any], revision: int, log: _Log, found: Findings) -> None:
    """Check every item that a read shows, and every key that it omits."""
    shown = set()
    for key, value, mod in read["items"]:
        shown.add(key)
        newest = log.newest(key, revision)
        last = newest.revision if newest else 0
        if mod is None:  # its revision was not recorded, so it should be the newest, if all revisions are known
            if not log.certain(last, revision):
                continue
            mod = last
        wrote = log.newest(key, mod)
        wrote = wrote if wrote is not None and wrote.revision == mod else None
        text = f"at revision {revision} {key} was read as {value!r} of revision {mod}"
        if newest is not None and last > mod:
            found.add("stale", f"{text}, and it had been changed at {last}", [newest.source, one], key=key)
        elif wrote is None:
            if mod in log.whole:
                found.add("phantom", f"{text}, which changed other keys", [one], key=key)
        elif not read.get("keys") and freeze(wrote.value) != freeze(value):
            what = "deleted it" if wrote.value is None else f"wrote {wrote.value!r}"
            found.add("wrong-value", f"{text}, which {what}", [wrote.source, one], key=key)
    if read["cut"]:
        return
    first, end = read["from"] or "", read["to"]  # a zero byte means the end of all keys
    within = [key for key in log.changed_keys() if first <= key and (end == "\0" or key < end)] if end else [first]
    for key in within:
        newest = log.newest(key, revision)
        if key not in shown and newest and newest.value is not None and log.certain(newest.revision, revision):
            text = f"at revision {revision} {key} was not there, though it had been put at {newest.revision}"
            found.add("lost", text, [newest.source, one], key=key)


def _conditions(one: Operation, extra: dict[str, Any], log: _Log, found: Findings) -> None:
    """Check that the log leads to the branch that was taken."""
    before = extra["revision"] - (1 if extra.get("changes") else 0)
    truths: list[bool | None] = []
    for key, expected in extra["expected"]:
        newest = log.newest(key, before)
        last = newest.revision if newest else 0
        mod = last if newest and newest.value is not None else 0
        truths.append(mod == expected if log.certain(last, before) else False if last > expected else None)
    if (extra["succeeded"] and False in truths) or (not extra["succeeded"] and truths and set(truths) == {True}):
        held = "did not hold" if extra["succeeded"] else "held"
        what = ", ".join(f"{key} of revision {expected}" for key, expected in extra["expected"])
        sentence = f"the condition ({what}) {held} at revision {before}, and the other branch was taken"
        found.add("condition", sentence, [one])


_KINDS = {"read": "read-differs", "read-at": "past-differs", "read-local": "local-differs"}
_WORDS = {"read": "a read", "read-at": "a read of the past", "read-local": "a local read"}
_NOWHERE = 2**62
_CALLED = {"phantom": "never-written", "failed-took-effect": "failed-but-seen", "revision-twice": "duplicate-revision"}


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
        found = Findings(called=_CALLED)
        writes = [one for one in history.operations if one.f == "write"]
        answered = [
            (one, revision) for one in history.operations if one.ok and (revision := revision_of(one)) is not None
        ]
        made = never_twice(((one, revision) for one, revision in answered if one.f == "write"), found)
        log = _ByRevision(writes, made) if self._committed is None else _ByIndex(writes, made, self._committed)
        writers = {(freeze(one.key), freeze(one.value)): one for one in writes}
        linearizable = ("write", "read", "read-at")
        never_back(((one, revision, False) for one, revision in answered if one.f in linearizable), found)
        seen: dict[tuple[Any, int], Operation] = {}
        counts = dict.fromkeys(_KINDS, 0)
        for read, revision in answered:
            at = revision_of(read, "at") if read.f == "read-at" else revision
            if read.f in _KINDS and at is not None:
                counts[read.f] += 1
                _check(read, at, log, writers, seen, found)
        absent = tuple(name for name in _KINDS.values() if name in found.counts)
        unknown = None if any(counts.values()) else "no read told the revision that it was of"
        if self._committed == []:
            unknown = "no committed entry was seen on the wire"
        elif absent and not self._complete:
            unknown = f"the wire was not seen completely, and {found.examples[absent[0]][0].sentence}"
        checked = ", ".join(f"{count} of {f}" for f, count in counts.items())
        where = "the revisions of the writes" if self._committed is None else "the log on the wire"
        return found.result(
            self.name,
            good=f"{checked}: each what the key held at its revision, by {where}",
            details={"writes": len(writes), "reads": counts},
            harmless=absent if not self._complete or self._committed == [] else (),
            unknown=unknown,
        )


class _ByRevision:
    """The log according to acknowledged writes. A write of unknown outcome may have any revision."""

    def __init__(self, writes: Sequence[Operation], made: Mapping[int, Operation]) -> None:
        self._log, self._unknown = RevisionLog(), defaultdict[Any, set[Any]](set)
        for revision, write in sorted(made.items()):
            self._log.append(Change(revision, write.key, "put", write.value, write))
        for write in writes:
            if not write.failed and made.get(revision_of(write) or 0) is not write:
                self._unknown[freeze(write.key)].add(freeze(write.value))

    def held(self, key: Any, revision: int) -> set[Any]:
        """Return the possible values of the key at a revision."""
        newest = self._log.newest(key, revision)
        return {None if newest is None else freeze(newest.value), *self._unknown.get(freeze(key), ())}


class _ByIndex:
    """The log according to recorded messages. Acknowledged writes relate its indexes to revisions."""

    def __init__(
        self, writes: Sequence[Operation], made: Mapping[int, Operation], committed: Sequence[Committed]
    ) -> None:
        self._changes: dict[Any, list[tuple[int, Any]]] = {}
        places: dict[tuple[Any, Any], int] = {}
        for entry in sorted(committed, key=lambda entry: entry.index):
            pair = same_text(entry.key), same_text(entry.value)
            places.setdefault(pair, entry.index)
            self._changes.setdefault(pair[0], []).append((entry.index, pair[1]))
        known = [(revision, places.get((same_text(one.key), same_text(one.value)))) for revision, one in made.items()]
        self._ties = sorted((revision, index) for revision, index in known if index is not None)
        self._values = {same_text(one.value): freeze(one.value) for one in writes}

    def held(self, key: Any, revision: int) -> set[Any]:
        """Return the possible values of the key at a revision: one if a write created that revision."""
        place = bisect.bisect_right(self._ties, revision, key=lambda tie: tie[0])
        low = self._ties[place - 1][1] if place else 0
        exact = bool(place) and self._ties[place - 1][0] == revision
        high = low + 1 if exact else self._ties[place][1] if place < len(self._ties) else _NOWHERE
        changes = self._changes.get(same_text(key), [])
        first = bisect.bisect_right(changes, low, key=lambda change: change[0])
        last = bisect.bisect_left(changes, high, key=lambda change: change[0])
        texts = [change[1] for change in changes[max(0, first - 1) : max(first, last)]]
        values = {self._values.get(text, text) for text in texts}
        return values if first else {None, *values}


def _check(
    read: Operation,
    revision: int,
    log: _ByRevision | _ByIndex,
    writers: dict[tuple[Any, Any], Operation],
    seen: dict[tuple[Any, int], Operation],
    found: Findings,
) -> None:
    key, value = freeze(read.key), freeze(read.value)
    write = writers.get((key, value))
    if value is not None and (write is None or write.failed):
        not_written(Change(revision, read.key, "put", read.value, read), write, found)
        return
    what = f"{_WORDS[read.f]} of {read.key} at revision {revision} gave {read.value!r}"
    other = seen.setdefault((key, revision), read)
    if freeze(other.value) != value:
        sentence = f"{what}, and {_WORDS[other.f]} at the same revision {other.value!r}"
        found.add("changed", sentence, [other, read], key=read.key)
    held = log.held(read.key, revision)
    if value not in held:
        words = " or ".join(sorted(map(repr, held)))
        found.add(_KINDS[read.f], f"{what}; the key held {words} then", filter(None, (write, read)), key=read.key)
