"""The log of a multi-version store, combined from everything that was reported about its revisions.

All checkers of such stores use it. An anomaly has the name of the guarantee of etcd that was broken ("KV API
guarantees", "Watch APIs"), and its message from ``SENTENCES``. If a checker's results use other names, its ``Findings``
map them.
"""

from __future__ import annotations

import bisect
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any

from raftmon.driver.checkers.findings import Findings
from raftmon.driver.checkers.sweep_line import with_highest_before
from raftmon.driver.histories.history import freeze
from raftmon.driver.histories.operation import Operation

SENTENCES = {
    "disagree": "the {one} was reported as {one.value!r}, and as a {other.type} of {other.value!r}",
    "phantom": "{change.key} was {change.value!r} at revision {change.revision}, which no client wrote",
    "failed-took-effect": "{change.key} was {change.value!r} at revision {change.revision}, whose write was refused",
    "revision-back": "revision {revision} was answered after {before} had been",
    "revision-back: equal": "a change was answered with revision {revision}, which an earlier response had reported",
    "revision-twice": "two changes were answered with revision {revision}",
    "ordered": "a watch received the {change} after revision {last}",
    "unique": "a watch received twice the {change}",
    "atomic": "the events of revision {revision} did not come in one response",
    "reliable": "a watch did not receive the {change}, but later ones (up to {last})",
    "resumable": "a watch from {start} did not receive the {change}: its first event was that of {first}",
    "before-start": "a watch from {start} received the {change}",
    "bookmarkable": "a watch received the {change} after the bookmark {bookmark}",
    "bookmarkable: missing": "a watch did not receive the {change}, and the bookmark {bookmark} says that it was",
    "previous-value": "the {change} came with the previous value {told}, and that was {known}",
    "is-create": "the {change} {why}",
    "filter": "a watch with the filter {without} received the {change}",
    "wrong-key": "a watch of {only} received the {change}",
    "header": "the {change} came under the header of revision {header}",
    "header-back": "a watch's revision went back from {before} to {header}",
    "time-travel": "a watch received the {change} before its write was called",
}
"""Messages by the name of the guarantee. The text after a colon distinguishes how it was broken."""


def report_broken(findings: Findings, guarantee: str, operations: Iterable[Operation], key: Any, **facts: Any) -> None:
    """Report a broken guarantee. ``facts`` are the fields of its message."""
    change = facts.get("change") or facts.get("one")  # "one" is the first of two reports that disagree
    revision = facts.get("revision") if change is None else change.revision
    sentence = SENTENCES[guarantee].format(**facts)
    name, _, _variant = guarantee.partition(":")
    findings.add(name, sentence, operations, key=key, revision=revision)


def revision_of(operation: Operation, name: str = "revision") -> int | None:
    """Return the revision that a response has under this name, or None."""
    revision = (operation.extra or {}).get(name)
    return revision if isinstance(revision, int) and not isinstance(revision, bool) else None


@dataclass(frozen=True, slots=True)
class KeyChange:
    """One key's change at one revision, as reported by ``source``. ``type`` is put or delete."""

    revision: int
    key: Any
    type: str
    value: Any
    source: Operation

    def __str__(self) -> str:
        return f"{self.type} of {self.key} at revision {self.revision}"


_revision = attrgetter("revision")


@dataclass(slots=True)
class RevisionLog:
    """A log of changes. Call ``note`` for each report and then ``sort``, before you query it.

    ``ordered`` has each change once, by revision. ``writers`` and ``refused`` are the operations that may have written,
    or certainly did not write, a (key, value).
    """

    ordered: list[KeyChange] = field(default_factory=list)
    writers: dict[tuple[Any, Any], Operation] = field(default_factory=dict)
    refused: dict[tuple[Any, Any], Operation] = field(default_factory=dict)
    _of_key: dict[Any, list[KeyChange]] = field(default_factory=dict)
    _changes: dict[tuple[int, Any], KeyChange] = field(default_factory=dict)

    def note(self, change: KeyChange, findings: Findings) -> None:
        """Add a report, or compare it with an existing one of the same change (*disagree*)."""
        other = self._changes.setdefault((change.revision, freeze(change.key)), change)
        if (other.type, freeze(other.value)) != (change.type, freeze(change.value)):
            report_broken(findings, "disagree", [other.source, change.source], change.key, one=other, other=change)

    def note_seen(self, change: KeyChange, findings: Findings) -> None:
        """Add a change seen by a watch or list. It must have been written (*phantom*, *failed-took-effect*)."""
        pair = freeze(change.key), freeze(change.value)
        if change.type == "put" and self.writers and pair not in self.writers:
            report_unwritten(change, self.refused.get(pair), findings)
        self.note(change, findings)

    def sort(self) -> None:
        """Sort the log. Call it after the last ``note``."""
        self.ordered = sorted(self._changes.values(), key=_revision)
        for change in self.ordered:
            self.append(change)

    def append(self, change: KeyChange) -> None:
        """Add the next change, if revisions are processed in order. It can be queried immediately."""
        self._of_key.setdefault(freeze(change.key), []).append(change)

    def changed_keys(self) -> list[Any]:
        """Return every key that was ever changed."""
        return [changes[0].key for changes in self._of_key.values()]

    def between(self, first: int, last: int) -> Iterator[KeyChange]:
        """Yield the changes with first <= revision <= last."""
        begin = bisect.bisect_left(self.ordered, first, key=_revision)
        return iter(self.ordered[begin : bisect.bisect_right(self.ordered, last, key=_revision)])

    def newest(self, key: Any, revision: int) -> KeyChange | None:
        """Return the last known change of ``key`` at or below ``revision``, or None."""
        changes = self._of_key.get(freeze(key), [])
        position = bisect.bisect_right(changes, revision, key=_revision)
        return changes[position - 1] if position else None


def report_unwritten(change: KeyChange, refused: Operation | None, findings: Findings) -> None:
    """Report a value that was never written (*phantom*), or whose write was refused (*failed-took-effect*)."""
    guarantee, involved = ("phantom", []) if refused is None else ("failed-took-effect", [refused])
    report_broken(findings, guarantee, [*involved, change.source], change.key, change=change)


def check_revision_order(answers: Iterable[tuple[Operation, int, bool]], findings: Findings) -> None:
    """Check that linearizable responses follow real time, and report *revision-back* otherwise.

    ``answers`` are (operation, its revision, whether it created that revision). A revision may not be lower than one
    that was returned before the operation was called. If the operation created it, it must be higher.
    """
    responses = list(answers)
    swept = with_highest_before(
        responses, responses, begin=lambda row: row[0].call_ns, end=lambda row: row[0].end_ns, rank=lambda row: row[1]
    )
    for (operation, revision, created), highest_earlier in swept:
        if highest_earlier is None:
            continue
        earlier, earlier_revision, _ = highest_earlier
        least_allowed = earlier_revision + 1 if created else earlier_revision
        if revision < least_allowed:
            involved = [earlier, operation]
            guarantee = "revision-back: equal" if revision == earlier_revision else "revision-back"
            report_broken(findings, guarantee, involved, operation.key, revision=revision, before=earlier_revision)


def check_unique_revisions(changes: Iterable[tuple[Operation, int]], findings: Findings) -> dict[int, Operation]:
    """Return the operation that created each revision of ``changes``, and report *revision-twice*."""
    creators: dict[int, Operation] = {}
    for operation, revision in changes:
        other = creators.setdefault(revision, operation)
        if other is not operation:
            report_broken(findings, "revision-twice", [other, operation], operation.key, revision=revision)
    return creators
