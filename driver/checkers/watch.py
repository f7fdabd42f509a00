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
from raftmon.driver.checkers.revision_log import (
    KeyChange,
    RevisionLog,
    check_revision_order,
    check_unique_revisions,
    report_broken,
    revision_of,
)
from raftmon.driver.histories.history import NEVER, History, freeze, is_pair
from raftmon.driver.histories.operation import Operation

UNTOLD: Final[Any] = object()


@dataclass(frozen=True, slots=True)
class WatchEvent:
    """A change as reported by a watch: ``previous`` (value, revision or None), and whether it ``creates`` the key."""

    change: KeyChange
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
    findings: Findings
    start: int = 0
    only: Any = None
    without: str = ""
    received: set[tuple[int, Any]] = field(default_factory=set)
    _last_revision: int = 0  # the highest revision of an event, and the index of the first response with it
    _last_response: int = 0
    _highest_header: int = 0
    _bookmark: int = 0
    _last_event: dict[Any, WatchEvent] = field(default_factory=dict)

    def judge(self, responses: Sequence[WatchResponse]) -> None:
        """Check a watch's responses in order, and report each of etcd's guarantees that they break.

        A response's ``revision`` is that of its header. One without events is a bookmark: all up to it has been sent.
        """
        for response_number, response in enumerate(responses):
            for event in response.events:
                self._check_event(event, response_number)
                change = event.change
                if response.revision is not None and change.revision > response.revision:
                    self._report("header", change, header=response.revision)
                write = self.log.writers.get((freeze(change.key), freeze(change.value)))
                if write is not None and response.arrived_ns < write.call_ns:
                    self._report("time-travel", change, write)

            header = response.revision or 0
            if response.revision is not None and header < self._highest_header:
                self._report("header-back", before=self._highest_header, header=header)
            self._highest_header = max(self._highest_header, header)
            if not response.events:
                self._bookmark = max(self._bookmark, header)
        self._check_completeness()

    def _report(self, guarantee: str, change: KeyChange | None = None, *sources: Operation, **facts: Any) -> None:
        key = self.operation.key if change is None else change.key
        report_broken(
            self.findings, guarantee, [self.operation, *sources], key, change=change, start=self.start, **facts
        )

    def _check_event(self, event: WatchEvent, response_number: int) -> None:
        """Check that an event is ordered, unique and atomic, not before the start, and not late for a bookmark."""
        change = event.change
        revision = change.revision
        key = freeze(change.key)
        identity = (revision, key)
        if self.only is not None and change.key != self.only:
            self._report("wrong-key", change, only=self.only)
        if revision < self.start:
            self._report("before-start", change)
        if identity in self.received:
            self._report("unique", change)
            return

        if revision < self._last_revision:
            self._report("ordered", change, last=self._last_revision)
        elif revision == self._last_revision and response_number != self._last_response:
            # All events of one revision must come in one response.
            self._report("atomic", change, revision=revision)
        if revision <= self._bookmark:
            self._report("bookmarkable", change, bookmark=self._bookmark)
        if self.without == f"no{change.type}":  # the watch has the filter noput or nodelete
            self._report("filter", change, without=self.without)

        if revision > self._last_revision:
            self._last_revision = revision
            self._last_response = response_number
        self.received.add(identity)
        if self._check_creation(event):
            self._check_previous_value(event)
        self._last_event[key] = event

    def _check_creation(self, event: WatchEvent) -> bool:
        """Whether the event's statement about creating the key agrees with its fields, and with the event before it."""
        before = self._last_event.get(freeze(event.change.key))
        why = ""
        if event.contradiction:
            why = "is a creation by one of its fields, and by another it is not"
        elif event.creates is not None and before is not None and not self.without:  # a filter would hide events
            if event.creates and before.change.type == "put":
                why = "says that it creates the key, which was there"
            elif not event.creates and before.change.type == "delete":
                why = "updates a key that was not there"
        if why:
            self._report("is-create", event.change, why=why)
        return not why

    def _check_previous_value(self, event: WatchEvent) -> None:
        """Check that the previous value is that of the change before, as far as that is known.

        etcd omits a previous value that is compacted. Any client or the server itself may compact, so no history shows
        that a missing one is wrong.
        """
        known = self.log.newest(event.change.key, event.change.revision - 1)
        if known is None or event.previous is UNTOLD or event.previous is None:
            return

        value, reported_revision = event.previous[:2]
        revision = reported_revision or known.revision
        same = known.type == "put" and (known.revision, freeze(known.value)) == (revision, freeze(value))
        if not same and revision <= known.revision:  # otherwise that change was never reported
            previous = "{!r} of revision {}".format(*event.previous)
            was = "deleted" if known.type == "delete" else repr(known.value)
            self._report(
                "previous-value", event.change, known.source, told=previous, known=f"{was} at {known.revision}"
            )

    def _check_completeness(self) -> None:
        """Check that no change is missing up to the last event or bookmark (reliable, resumable, bookmarkable)."""
        revisions = {revision for revision, _ in self.received}
        first = min(revisions, default=NEVER)
        for change in self.log.between(self.start or first, max(self._last_revision, self._bookmark)):
            is_unwatched = self.only is not None and change.key != self.only
            is_filtered = self.without == f"no{change.type}"
            if is_unwatched or is_filtered or (change.revision, freeze(change.key)) in self.received:
                continue

            # The change is missing. Its position decides which of etcd's guarantees that breaks.
            if change.revision > self._last_revision:
                self._report("bookmarkable: missing", change, change.source, bookmark=self._bookmark)
            elif change.revision in revisions:
                self._report("atomic", change, change.source, revision=change.revision)
            elif change.revision < first:
                self._report("resumable", change, change.source, first=first)
            else:
                self._report("reliable", change, change.source, last=self._last_revision)


_ANOMALY_NAMES = {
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
        """Reconstruct the store's log from all writes and all events, and compare each watch with it."""
        findings = Findings(renamed=_ANOMALY_NAMES)
        log = RevisionLog()
        for operation in history.operations:
            _record_changes(operation, log, findings)
        watches = [
            (operation, list(_responses(operation))) for operation in history.operations if operation.f == "watch"
        ]
        for _, responses in watches:
            _record_events(responses, log, findings)
        log.sort()

        events = 0
        for operation, responses in watches:
            start = int((operation.extra or {}).get("start_revision") or 0)
            session = WatchSession(operation, log, findings, start, only=operation.key)
            session.judge(responses)
            events += len(session.received)

        return findings.result(
            self.name,
            good=f"{events:,} events of {len(watches):,} watches came ordered, once each, and none was missing",
            details={"sessions": len(watches), "events": events, "changes": len(log.ordered)},
            unknown=None if events else "no watch delivered an event",
        )


def _record_events(responses: list[WatchResponse], log: RevisionLog, findings: Findings) -> None:
    """Add the changes that a watch reported to the log."""
    for response in responses:
        for event in response.events:
            log.note_seen(event.change, findings)


def _record_changes(operation: Operation, log: RevisionLog, findings: Findings) -> None:
    """Add an operation's changes to the log, also those that it may have made without a response."""
    extra = operation.extra or {}
    revision = revision_of(operation)
    writers = log.writers
    if "changes" in extra or "requested" in extra:
        # Reports of etcd's robustness tests list [key, value], with None for a delete.
        written = extra.get("changes") or extra.get("requested") or ()
        changes = [(key, value, value is None) for key, value in written]
    elif operation.f in ("write", "put", "cas", *CHANGES):
        is_cas = operation.f == "cas" and is_pair(operation.value)
        new_value = operation.value[1] if is_cas else operation.value
        changes = [(operation.key, new_value, operation.f == "delete")]
        if operation.failed:
            writers = log.refused
    else:
        return

    for key, value, deletes in changes:
        if not deletes:
            writers[freeze(key), freeze(value)] = operation
        if operation.ok and revision is not None:
            kind = "delete" if deletes else "put"
            log.note(KeyChange(revision, key, kind, None if deletes else value, operation), findings)


def _parse_event(event: Mapping[str, Any], watch: Operation) -> WatchEvent:
    """Parse an event of a watch. The kubernetes workload has other fields: mod, previous, create and version."""
    is_kubernetes = "mod" in event
    revision_field = "mod" if is_kubernetes else "revision"
    revision = int(event.get(revision_field) or 0)
    previous = event.get("previous") if is_kubernetes else event.get("prev", UNTOLD)
    if isinstance(previous, Mapping):
        previous = previous.get("value"), previous.get(revision_field)

    if event.get("type") == "delete":
        return WatchEvent(KeyChange(revision, event.get("key"), "delete", None, watch), previous)
    change = KeyChange(revision, event.get("key"), "put", event.get("value"), watch)
    if not is_kubernetes:
        return WatchEvent(change, previous)

    # A put that creates its key has version 1, and no previous value.
    creates = event.get("create") == revision
    is_first_version = event.get("version") == 1
    contradiction = creates != is_first_version or (creates and previous is not None)
    return WatchEvent(change, previous, creates, contradiction)


def _responses(watch: Operation) -> Iterator[WatchResponse]:
    """Yield the responses of a watch. Malformed responses and events are skipped."""
    if not isinstance(watch.value, list | tuple):
        return
    for response in watch.value:
        if not isinstance(response, Mapping):
            continue
        events = [_parse_event(event, watch) for event in response.get("events") or () if isinstance(event, Mapping)]
        header = response.get("revision")
        arrived = response.get("time_ns")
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
        """Reconstruct the store's log, and compare each watch (``observe``), list and change with it."""
        findings = Findings(renamed=_RESUMABLE)
        answered = [operation for operation in history.operations if operation.ok]
        watches = [(operation, list(_responses(operation))) for operation in answered if operation.f == "observe"]
        lists = [operation for operation in answered if operation.f == "list"]
        received = [response for _, responses in watches for response in responses]
        log, may_vanish_ns = _build_log(history.operations, received, lists, findings)
        for operation, responses in watches:
            extra = operation.extra or {}
            start = int(extra.get("start_revision", 0))
            without = extra.get("without") or ""
            WatchSession(operation, log, findings, start, without=without).judge(responses)

        for operation in lists:
            _check_list(operation, log, may_vanish_ns, findings)
        _check_revisions([operation for operation in answered if operation.f in CHANGES], lists, findings)

        sizes = [len(response.events) for response in received]
        totals = {"sessions": len(watches), "events": sum(sizes), "bookmarks": sizes.count(0), "lists": len(lists)}
        return findings.result(
            self.name,
            good=(
                f"{totals['sessions']:,} watches delivered {totals['events']:,} events and {totals['bookmarks']:,} "
                f"bookmarks, each once and in order; {totals['lists']:,} lists agree with {len(log.ordered):,} changes"
            ),
            details={"changes": len(log.ordered), **totals},
            harmless=("header-back",),
            unknown=None if totals["events"] or lists else "no watch delivered an event and no list was answered",
        )


def _build_log(
    operations: list[Operation], responses: list[WatchResponse], lists: list[Operation], findings: Findings
) -> tuple[RevisionLog, dict[str, int]]:
    """Return the log, and from when each key may be missing without a reported delete (a lease, a lost response).

    Contradictions are added to ``findings``.
    """
    log = RevisionLog()
    may_vanish_ns = {}
    for operation in operations:
        _record_changes(operation, log, findings)
        if operation.f in CHANGES and (operation.extra or {}).get("leased"):
            may_vanish_ns[operation.key] = 0
        elif operation.f == "delete" and operation.indefinite:
            may_vanish_ns[operation.key] = min(operation.call_ns, may_vanish_ns.get(operation.key, NEVER))

    _record_events(responses, log, findings)
    for operation in lists:
        for item in operation.value or ():
            log.note_seen(KeyChange(item["mod"], item["key"], "put", item["value"], operation), findings)
    log.sort()
    return log, may_vanish_ns


def _check_list(listing: Operation, log: RevisionLog, may_vanish_ns: Mapping[str, int], findings: Findings) -> None:
    """Check that the list is the state at its revision, as far as that is known.

    An item's ``mod`` is the revision of its last change. ``may_vanish_ns`` is from when a key may be missing without a
    known delete.
    """
    revision = revision_of(listing)
    if revision is None:
        return
    if any(page < revision for page in (listing.extra or {}).get("pages") or ()):
        findings.add("header", f"a page of a list at {revision} has an older revision", [listing])

    items = {item["key"]: item for item in listing.value or ()}
    for key, item in items.items():
        newest = log.newest(key, revision)
        if item["mod"] > revision or (newest is not None and newest.revision > item["mod"]):
            reason = f"though it was changed at {newest.revision}" if newest else ""
            sentence = f"a list at revision {revision} has {key} of revision {item['mod']} {reason}"
            involved = [listing, newest.source] if newest else [listing]
            findings.add("list", sentence.rstrip(), involved, key=key, revision=revision)

    for key in log.changed_keys():
        newest = log.newest(key, revision)
        if newest is None or newest.type == "delete" or key in items or may_vanish_ns.get(key, NEVER) < listing.end_ns:
            continue
        sentence = f"a list at revision {revision} lacks {key}, which was put at {newest.revision}"
        findings.add("list", sentence, [listing, newest.source], key=key, revision=revision)


def _check_revisions(changes: list[Operation], lists: list[Operation], findings: Findings) -> None:
    """Check that revisions follow real time, and that each change has its own and replaced the expected one."""
    created = [(operation, revision) for operation in changes if (revision := revision_of(operation)) is not None]
    listed = [(operation, revision) for operation in lists if (revision := revision_of(operation)) is not None]
    check_revision_order(((operation, revision, False) for operation, revision in (*created, *listed)), findings)
    check_unique_revisions(created, findings)

    for operation, _ in created:
        expected = (operation.extra or {}).get("expected")
        previous = (operation.extra or {}).get("previous")
        if expected is None:
            continue
        replaced_revision = previous["mod"] if previous else 0
        if replaced_revision != expected:
            sentence = f"{operation.f} of {operation.key} expected revision {expected} and replaced {previous!r}"
            findings.add("precondition", sentence, [operation], key=operation.key)
