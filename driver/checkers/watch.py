"""Checks the guarantees that etcd gives for every watch against what the watchers received.

It follows etcd's API guarantees (etcd.io, "KV API guarantees", watch section) and its robustness tests.
``WatchSession`` checks one watch. Operations (those of ``Kubernetes`` have another form):

``f="watch"`` is one session of one watcher, from its creation to its end. ``key`` is the key watched, or null for all
keys. ``value`` is the list of responses in the order received, each ``{"revision": of the header, "events": [...]}``. A
response without events is a bookmark (progress notification): all events up to its revision have been sent. An event is
``{"type": "put" | "delete", "key", "value", "revision"}`` and, if requested, ``"prev": {"value", "revision"} | null``.
``extra`` is ``{"start_revision": r, "prev_kv": true | false}``: events from revision r on were requested. A response
may have ``"time_ns"``, the time of its arrival.

``f="write"`` and ``f="delete"`` with ``extra["revision"]`` are acknowledged changes with their revisions.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.revision_log import Change, RevisionLog, broken, never_back, never_twice, revision_of
from raftmon.driver.histories.history import NEVER, History, freeze, is_pair
from raftmon.driver.histories.operation import Operation

UNTOLD: Final[Any] = object()


@dataclass(frozen=True, slots=True)
class WatchEvent:
    """A change as reported by a watch: ``previous`` (value, revision or None), and whether it ``creates`` the key."""

    change: Change
    previous: Any = UNTOLD
    creates: bool | None = None
    contradiction: bool = False


@dataclass(frozen=True, slots=True)
class WatchResponse:
    """Events that arrived together. Without events it is a bookmark: all events up to ``revision`` were sent."""

    revision: int | None
    events: Sequence[WatchEvent]
    arrived_ns: int = NEVER


@dataclass(slots=True)
class WatchSession:
    """Checks the responses of one watch.

    ``start`` is the first requested revision (0: from the current one on), ``only`` the single key that was watched,
    and ``without`` a filter (``noput``, ``nodelete``). ``received`` are the changes that were received, each once.
    """

    operation: Operation
    log: RevisionLog
    found: Findings
    start: int = 0
    only: Any = None
    without: str = ""
    received: set[tuple[int, Any]] = field(default_factory=set)
    _last: int = 0  # the highest revision of an event, and the index of the first response with it
    _last_place: int = 0
    _header: int = 0
    _bookmark: int = 0
    _of_key: dict[Any, WatchEvent] = field(default_factory=dict)

    def judge(self, responses: Sequence[WatchResponse]) -> None:
        """Report every broken guarantee."""
        for place, response in enumerate(responses):
            for event in response.events:
                self._event(event, place)
                change = event.change
                if response.revision is not None and change.revision > response.revision:
                    self._say("header", change, header=response.revision)
                write = self.log.writers.get((freeze(change.key), freeze(change.value)))
                if write is not None and response.arrived_ns < write.call_ns:
                    self._say("time-travel", change, write)
            header = response.revision or 0
            if response.revision is not None and header < self._header:
                self._say("header-back", before=self._header, header=header)
            self._header = max(self._header, header)
            self._bookmark = self._bookmark if response.events else max(self._bookmark, header)
        self._complete()

    def _say(self, guarantee: str, change: Change | None = None, *sources: Operation, **facts: Any) -> None:
        key = self.operation.key if change is None else change.key
        broken(self.found, guarantee, [self.operation, *sources], key, change=change, start=self.start, **facts)

    def _event(self, event: WatchEvent, place: int) -> None:
        """Check that an event is ordered, unique and atomic, not before the start, and not late for a bookmark."""
        change = event.change
        revision, mark = change.revision, (change.revision, freeze(change.key))
        if self.only is not None and change.key != self.only:
            self._say("wrong-key", change, only=self.only)
        if revision < self.start:
            self._say("before-start", change)
        if mark in self.received:
            self._say("unique", change)
            return
        if revision < self._last:
            self._say("ordered", change, last=self._last)
        elif revision == self._last and place != self._last_place:
            self._say("atomic", change, revision=revision)
        if revision <= self._bookmark:
            self._say("bookmarkable", change, bookmark=self._bookmark)
        if self.without == f"no{change.type}":
            self._say("filter", change, without=self.without)
        if revision > self._last:
            self._last, self._last_place = revision, place
        self.received.add(mark)
        if self._is_create(event):
            self._previous_value(event)
        self._of_key[mark[1]] = event

    def _is_create(self, event: WatchEvent) -> bool:
        """Whether the event's statement about creating the key agrees with its fields, and with the event before it."""
        before, why = self._of_key.get(freeze(event.change.key)), ""
        if event.contradiction:
            why = "is a creation by one of its fields, and by another it is not"
        elif event.creates is not None and before is not None and not self.without:
            if event.creates and before.change.type == "put":
                why = "says that it creates the key, which was there"
            elif not event.creates and before.change.type == "delete":
                why = "updates a key that was not there"
        if why:
            self._say("is-create", event.change, why=why)
        return not why

    def _previous_value(self, event: WatchEvent) -> None:
        """Check that the previous value is that of the change before, as far as that is known."""
        known = self.log.newest(event.change.key, event.change.revision - 1)
        if known is None or event.previous is UNTOLD:
            return
        if event.previous is None:
            wrong = known.type == "put" and self.log.compacted < known.revision and not event.creates
        else:
            value, revision = event.previous[0], event.previous[1] or known.revision
            same = known.type == "put" and (known.revision, freeze(known.value)) == (revision, freeze(value))
            wrong = not same and revision <= known.revision  # otherwise that change was never reported
        if wrong:
            previous = "none" if event.previous is None else "{!r} of revision {}".format(*event.previous)
            was = "deleted" if known.type == "delete" else repr(known.value)
            self._say("previous-value", event.change, known.source, told=previous, known=f"{was} at {known.revision}")

    def _complete(self) -> None:
        """Check that no change is missing up to the last event or bookmark (reliable, resumable, bookmarkable)."""
        revisions = {revision for revision, _ in self.received}
        first = min(revisions, default=NEVER)
        for change in self.log.between(self.start or first, max(self._last, self._bookmark)):
            other = self.only is not None and change.key != self.only
            if other or self.without == f"no{change.type}" or (change.revision, freeze(change.key)) in self.received:
                continue
            if change.revision > self._last:
                self._say("bookmarkable: missing", change, change.source, bookmark=self._bookmark)
            elif change.revision in revisions:
                self._say("atomic", change, change.source, revision=change.revision)
            elif change.revision < first:
                self._say("resumable", change, change.source, first=first)
            else:
                self._say("reliable", change, change.source, last=self._last)


_CALLED = {
    "ordered": "unordered",
    "unique": "duplicate",
    "reliable": "missing",
    "resumable": "not-resumed",
    "atomic": "split",
    "bookmarkable": "bookmark",
    "header": "time-travel",
    "header-back": "time-travel",
    "failed-took-effect": "phantom",
}


class Watch:
    """Checks that watches deliver every event once and in order.

    Anomalies, by the broken guarantee: *unordered*, *duplicate* (unique), *missing* (reliable), *not-resumed* (events
    between the start revision and the first one delivered), *split* (atomic), *bookmark*, *previous-value*,
    *time-travel* (an event above its header's revision, a decreasing header, a change seen before its write was
    called), *disagree* (two reports of one revision differ), *phantom* (never written), *wrong-key*, *before-start*.
    ``details``: ``sessions``, ``events``, ``changes`` (number of distinct ones known).
    """

    name = "watch"

    def check(self, history: History) -> Result:
        """Check every watch of the history."""
        found = Findings(called=_CALLED)
        log = RevisionLog()
        for operation in history.operations:
            _write(operation, log, found)
        watches = [(one, list(_responses(one))) for one in history.operations if one.f == "watch"]
        for event in (event for _, responses in watches for response in responses for event in response.events):
            log.note_seen(event.change, found)
        log.sort()
        events = 0
        for operation, responses in watches:
            start = int((operation.extra or {}).get("start_revision") or 0)
            session = WatchSession(operation, log, found, start, only=operation.key)
            session.judge(responses)
            events += len(session.received)
        return found.result(
            self.name,
            good=f"{events} events of {len(watches)} watches came ordered, once each, and none was missing",
            details={"sessions": len(watches), "events": events, "changes": len(log.ordered)},
            unknown=None if events else "no watch delivered an event",
        )


def _write(operation: Operation, log: RevisionLog, found: Findings) -> None:
    """Add an operation's changes to the log, also those that it may have made without a response."""
    extra, revision, writers = operation.extra or {}, revision_of(operation), log.writers
    if "changes" in extra or "requested" in extra:
        written = extra.get("changes") or extra.get("requested") or ()
        changes = [(key, value, value is None) for key, value in written]
    elif operation.f in ("write", "put", "cas", *CHANGES):
        pair = operation.f == "cas" and is_pair(operation.value)
        changes = [(operation.key, operation.value[1] if pair else operation.value, operation.f == "delete")]
        writers = log.refused if operation.failed else writers
    else:
        return
    for key, value, deletes in changes:
        if not deletes:
            writers[freeze(key), freeze(value)] = operation
        if operation.ok and revision is not None:
            kind = "delete" if deletes else "put"
            log.note(Change(revision, key, kind, None if deletes else value, operation), found)


def _responses(watch: Operation) -> Iterator[WatchResponse]:
    """Yield the responses of a watch. Events of ``Kubernetes`` have ``mod`` and not ``revision``."""
    for response in watch.value if isinstance(watch.value, list | tuple) else ():
        if not isinstance(response, Mapping):
            continue
        events = []
        for event in (event for event in response.get("events") or () if isinstance(event, Mapping)):
            put, full = event.get("type") != "delete", "mod" in event
            revision = int(event.get("mod" if full else "revision") or 0)
            previous = event.get("previous") if full else event.get("prev", UNTOLD)
            creates = event.get("create") == revision if full and put else None
            odd = creates is not None and creates != (event.get("version") == 1)
            if isinstance(previous, Mapping):
                previous = previous.get("value"), previous.get("mod" if full else "revision")
            change = Change(
                revision, event.get("key"), "put" if put else "delete", event.get("value") if put else None, watch
            )
            events.append(WatchEvent(change, previous, creates, odd or bool(creates and previous is not None)))
        header, arrived = response.get("revision"), response.get("time_ns")
        arrived_ns = arrived if isinstance(arrived, int) else NEVER
        yield WatchResponse(header if isinstance(header, int) else None, events, arrived_ns)


CHANGES = ("create", "update", "delete")
_RESUMABLE = {"before-start": "resumable"}


class Kubernetes:
    """Checks the nine guarantees that etcd documents for watches, and lists and changes by mod revision.

    Operations: ``list`` (value: items; ``revision``), ``create``, ``update`` and ``delete`` (``revision``,
    ``previous``, ``expected``) and ``observe`` (value: responses ``{"revision", "events"}``; ``start_revision``,
    ``without``). Items and events have ``key``, ``value``, ``mod``, ``create`` and ``version``. Events also have
    ``type`` and ``previous``. Values are unique.

    Anomalies have the names of the guarantees in ``revision_log.py``; *header-back* is harmless. Also *list* (a list
    differs from the state at its revision) and *precondition* (a change replaced another revision than expected).
    """

    name = "kubernetes"

    def check(self, history: History) -> Result:
        """Check the complete history."""
        found = Findings(called=_RESUMABLE)
        answered = [one for one in history.operations if one.ok]
        watches = [(one, list(_responses(one))) for one in answered if one.f == "observe"]
        lists = [one for one in answered if one.f == "list"]
        received = [response for _, responses in watches for response in responses]
        log, gone = _log(history.operations, received, lists, found)
        for one, responses in watches:
            extra = one.extra or {}
            start, without = int(extra.get("start_revision", 0)), extra.get("without") or ""
            WatchSession(one, log, found, start, without=without).judge(responses)

        for one in lists:
            _list(one, log, gone, found)
        _revisions([one for one in answered if one.f in CHANGES], lists, found)
        sizes = [len(response.events) for response in received]
        totals = {"sessions": len(watches), "events": sum(sizes), "bookmarks": sizes.count(0), "lists": len(lists)}
        return found.result(
            self.name,
            good=f"{totals['sessions']} watches told {totals['events']} events and {totals['bookmarks']} bookmarks, "
            f"each once and in order; {totals['lists']} lists agree with {len(log.ordered)} changes",
            details={"changes": len(log.ordered), **totals},
            harmless=("header-back",),
            unknown=None if totals["events"] or lists else "no watch told an event and no list was answered",
        )


def _log(
    operations: list[Operation], responses: list[WatchResponse], lists: list[Operation], found: Findings
) -> tuple[RevisionLog, dict[str, int]]:
    """Return the log, and from when each key may be missing without a reported delete (a lease, a lost response).

    Contradictions are added to ``found``.
    """
    log, gone = RevisionLog(), {}
    for one in operations:
        _write(one, log, found)
        if one.f == "compact" and not one.failed and isinstance(one.value, int):
            log.compacted = max(log.compacted, one.value)
        if one.f in CHANGES and (one.extra or {}).get("leased"):
            gone[one.key] = 0
        elif one.f == "delete" and one.indefinite:
            gone[one.key] = min(one.call_ns, gone.get(one.key, NEVER))
    for event in (event for response in responses for event in response.events):
        log.note_seen(event.change, found)
    for one in lists:
        for item in one.value or ():
            log.note_seen(Change(item["mod"], item["key"], "put", item["value"], one), found)
    log.sort()
    return log, gone


def _list(one: Operation, log: RevisionLog, gone: Mapping[str, int], found: Findings) -> None:
    """Check that the list is the state at its revision, as far as that is known."""
    revision = revision_of(one)
    if revision is None:
        return
    if any(page < revision for page in (one.extra or {}).get("pages") or ()):
        found.add("header", f"a page of a list at {revision} bears an older revision", [one])
    items = {item["key"]: item for item in one.value or ()}
    for key, item in items.items():
        newest = log.newest(key, revision)
        if item["mod"] > revision or (newest is not None and newest.revision > item["mod"]):
            what = f"though it was changed at {newest.revision}" if newest else ""
            sentence = f"a list at revision {revision} has {key} of revision {item['mod']} {what}"
            found.add("list", sentence.rstrip(), [one, *([newest.source] if newest else [])], key=key)
    for key in log.changed_keys():
        newest = log.newest(key, revision)
        if newest is None or newest.type == "delete" or key in items or gone.get(key, NEVER) < one.end_ns:
            continue
        sentence = f"a list at revision {revision} lacks {key}, which was put at {newest.revision}"
        found.add("list", sentence, [one, newest.source], key=key)


def _revisions(changes: list[Operation], lists: list[Operation], found: Findings) -> None:
    """Check that revisions follow real time, and that each change has its own and replaced the expected one."""
    made = [(one, revision) for one in changes if (revision := revision_of(one)) is not None]
    listed = [(one, revision) for one in lists if (revision := revision_of(one)) is not None]
    never_back(((one, revision, False) for one, revision in (*made, *listed)), found)
    never_twice(made, found)
    for one, _ in made:
        expected, previous = (one.extra or {}).get("expected"), (one.extra or {}).get("previous")
        if expected is not None and (previous["mod"] if previous else 0) != expected:
            sentence = f"{one.f} of {one.key} expected revision {expected} and replaced {previous!r}"
            found.add("precondition", sentence, [one], key=one.key)
