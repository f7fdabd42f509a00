"""Long watchers at every member, and their comparison with each other and with the model's events."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from raftmon.adapters.etcd.endpoint import find_endpoint
from raftmon.adapters.etcd.features.wording import compare_properties, name_revisions
from raftmon.adapters.etcd.observer import MemberWatch, ObservedEvent, find_disagreements
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import NotSetUp, Undecided
from raftmon.driver.testing.server_features.api_findings import short
from raftmon.driver.testing.server_features.features import Occurrence, await_result, scale_limit_s
from raftmon.setup.util.waiting import until

_DELIVERY_S = 20.0
"""How long to wait for events that a member has applied, at least. etcd promises no bound."""
_OVERTAKEN_S = 2.0
"""How long a watcher may lack events that a later watcher at its member has got."""
_PROPERTIES = ("value", "create revision", "version", "lease")


def _has_resumed(watch: MemberWatch, connections: int) -> bool:
    return watch.connections > connections


def _describe(changes: Iterable[ObservedEvent]) -> str:
    return short(", ".join(f"{'delete' if c.is_delete else 'put'} {c.key.rpartition('/')[2]}" for c in changes), 120)


def _name_event(is_delete: bool, key: str) -> str:
    return f"the {'delete' if is_delete else 'put'} of {key.rpartition('/')[2]}"


def _describe_difference(actual: Sequence[tuple[str, str]], expected: Sequence[tuple[str, str]]) -> str:
    """Say how the events of a revision, as (name, value), differ from the expected ones."""
    values, expected_values = dict(actual), dict(expected)
    if missed := [name for name in expected_values if name not in values]:
        return f"missed {short(', '.join(missed), 120)}"
    for name, value in values.items():
        if name not in expected_values:
            return f"got {name}, which did not happen,"
        if value != expected_values[name]:
            return f"got {name} with {compare_properties([value], [expected_values[name]])}"
    return f"got {short(', '.join(name for name, _value in actual), 120)}, repeated or in the wrong order,"


def _contrast(changes: Sequence[ObservedEvent], expected: Sequence[ObservedEvent]) -> str:
    """Say how two watchers' events of a revision differ."""
    if _describe(changes) == _describe(expected):
        for own, other in zip(changes, expected, strict=False):
            if difference := compare_properties(own[3:], other[3:], _PROPERTIES):
                return f"{_name_event(own.is_delete, own.key)} has {difference}"
    return f"{_describe(changes)} against {_describe(expected)}"


class Watchers:
    """Watchers of the keys with a prefix, from the revision ``first`` on. Each revision must change such a key.

    ``probe`` makes events for every watcher, and returns the last revision. ``despite_known_bugs`` is that of a
    ``Feature``. A watcher that has shown a known bug is left out of later checks.
    """

    def __init__(
        self,
        cluster: TestCluster,
        prefix: str,
        first: int,
        probe: Callable[[], int],
        despite_known_bugs: Callable[[], AbstractContextManager[None]] = contextlib.nullcontext,
    ) -> None:
        self._probe = probe
        self._despite_known_bugs = despite_known_bugs
        self._cluster = cluster
        self._prefix = prefix
        self._first = first
        self._whole = self._open("watcher", first)
        self._partial: list[MemberWatch] = []
        self._connections = {watch: watch.connections for watch in self._whole}

    def _open(self, kind: str, first: int, **options: Any) -> list[MemberWatch]:
        inner = self._cluster.inner
        nodes = [find_endpoint(inner.adapter, node) for node in inner.topology.nodes]
        watches = [MemberWatch(node, self._prefix, first, f"{node.name}'s {kind}", **options) for node in nodes]
        try:
            for watch in watches:
                await_result(self._cluster, watch.began.is_set, f"{watch.name} did not begin")
        except BaseException:
            for watch in watches:
                watch.close()
            raise
        return watches

    def add(self, kind: str, first: int | None = None, **options: Any) -> None:
        """Open a further watcher at each member, which gets only some events. ``options`` are MemberWatch's."""
        self._partial += self._open(kind, first or self._first, **options)

    @property
    def count(self) -> int:
        """The number of long watchers."""
        return len(self._whole) + len(self._partial)

    def close(self) -> None:
        """End the watchers."""
        for watch in (*self._whole, *self._partial):
            watch.close()

    def require_unbroken(self, occurrence: Occurrence) -> None:
        """Raise NotSetUp unless the watchers of nodes that kept running have had one stream during the event."""
        for watch in self._whole:
            connections = self._connections[watch]
            if watch.member.name in occurrence.restarted:
                await_result(self._cluster, partial(_has_resumed, watch, connections), f"{watch.name} did not resume")
            elif watch.connections != connections and not watch.skipped:
                raise NotSetUp(f"{watch.name} lost its stream, so it missed the event")
            self._connections[watch] = watch.connections

    def check(
        self, last: int, events: Sequence[Sequence[Any]] = (), covered: Mapping[str, Collection[int]] = {}
    ) -> None:
        """Check the long watchers up to the revision ``last``.

        ``events`` are those that the model knows. ``covered`` has the revisions that a snapshot brought, by node.
        """
        self._whole = self._check_each(
            self._whole, lambda watch: self._check_whole(watch, last, events, covered.get(watch.member.name, ()))
        )
        _check_agreement(self._whole, last)
        reference = _merge_events(self._whole, last)
        if self._whole:
            self._partial = self._check_each(self._partial, lambda watch: self._check_partial(watch, reference, last))

    def check_history(self, last: int, events: Sequence[Sequence[Any]] = ()) -> None:
        """Check that a new watcher at each member gets the same events from the member's history."""
        watches = self._open("new watcher", self._first)
        try:
            sound = self._check_each(watches, lambda watch: self._check_whole(watch, last, events))
            _check_agreement([*self._whole, *sound], last)
        finally:
            for watch in watches:
                watch.close()

    def _check_each(self, watches: Iterable[MemberWatch], check: Callable[[MemberWatch], None]) -> list[MemberWatch]:
        """Return the watchers that pass a check, and close those that show a known bug."""
        sound = []
        for watch in watches:
            with self._despite_known_bugs():
                check(watch)
                sound.append(watch)
            if watch not in sound:
                watch.close()
        return sound

    def _await_revision(self, watch: MemberWatch, revision: int) -> None:
        """Wait until a watcher has a revision, or until it is certain that it missed it. Else raise Undecided.

        It is certain once the watcher has a later revision, or a new watcher at its member has overtaken it.
        """

        def has_passed(number: int, within_s: float) -> bool:
            return bool(until(lambda: watch.next > number or watch.wrong, within_s, 0.02))

        limit_s = scale_limit_s(self._cluster, _DELIVERY_S)
        # A new watcher would miss an event that a compaction has removed, too.
        until(lambda: watch.next > revision or watch.wrong or _is_at_compaction(watch, revision), limit_s, 0.02)
        if has_passed(revision, _OVERTAKEN_S):
            return
        if not _is_at_compaction(watch, revision):
            with contextlib.closing(MemberWatch(watch.member, self._prefix, revision, "a control")) as control:
                if until(lambda: control.next > revision, limit_s, 0.02):
                    has_passed(revision, _OVERTAKEN_S)
                    return

        self._probe()
        has_missed = has_passed(revision, limit_s) and revision not in watch.group_by_revision()
        if not (has_missed or watch.wrong or (_is_at_compaction(watch, revision) and watch.next > revision)):
            raise Undecided(f"{watch.member.name} sent revision {revision} to no watcher within {limit_s:.0f} s")

    def _check_whole(
        self, watch: MemberWatch, last: int, events: Sequence[Sequence[Any]], covered: Collection[int] = ()
    ) -> None:
        self._await_revision(watch, last)
        _check_order(watch)
        self._check_with_model(watch, events)

        compacted = {revision for skipped in watch.skipped for revision in skipped}
        if missed := set(range(self._first, last + 1)) - compacted - watch.group_by_revision().keys():
            remark = ", which its snapshot covered" if missed <= set(covered) else ""
            raise Anomaly("missed events", f"{watch.name} missed {name_revisions(missed)}{remark}")

    def _check_with_model(self, watch: MemberWatch, events: Sequence[Sequence[Any]]) -> None:
        received = watch.group_by_revision()
        expected = defaultdict(list)
        for revision, is_delete, key, value in events:
            expected[revision].append((_name_event(is_delete, key), value))

        for revision, wanted in sorted(expected.items()):
            # A compaction keeps the events of its own revision.
            is_compacted = _is_at_compaction(watch, revision)
            actual = [
                (_name_event(change.is_delete, change.key), change.value.rstrip("x"))
                for change in received.get(revision, ())
            ]
            if actual == wanted or not (actual or is_compacted):
                continue

            place = f"at {'the compacted ' if is_compacted else ''}revision {revision}"
            deletes = {_name_event(True, key) for number, _is_delete, key, _value in events if number == revision}
            missed = [name for name, _value in wanted if name not in dict(actual)]
            symptom = "missed delete at compaction" if is_compacted and missed and set(missed) <= deletes else ""
            raise Anomaly(symptom or "wrong events", f"{watch.name} {_describe_difference(actual, wanted)} {place}")

    def _check_partial(self, watch: MemberWatch, reference: Sequence[ObservedEvent], last: int) -> None:
        expected = [change for change in reference if watch.selects(change)]
        if expected:
            self._await_revision(watch, expected[-1].revision)
        received = [change for change in list(watch.changes) if change.revision <= last]
        if early := [change.revision for change in received if change.revision < watch.first]:
            raise Anomaly("future watch", f"{watch.name} begins at {watch.first}, but got {name_revisions(early)}")
        _check_order(watch)
        if missed := {change.revision for change in expected if change not in received}:
            raise Anomaly("missed events", f"{watch.name} missed {name_revisions(missed)}")
        if received != list(expected):
            raise Anomaly("wrong events", f"{watch.name} got {_describe(received)}, not {_describe(expected)}")
        _check_previous(watch, received)


def _check_agreement(watches: Sequence[MemberWatch], last: int) -> None:
    """Require the same events in the same order from all watchers that got a revision, up to ``last``."""
    for revision, lists in find_disagreements(watches):
        (other, expected), *rest = [(name, changes) for name, changes in lists.items() if changes]
        for name, changes in rest:
            if revision <= last and changes != expected:
                has_same_events = sorted(changes) == sorted(expected)
                how = "in another order" if has_same_events else "differently"
                text = (
                    f"{name} got the events of revision {revision} {how} than {other}: {_contrast(changes, expected)}"
                )
                raise Anomaly("order of events" if has_same_events else "wrong events", text)


def _merge_events(watches: Sequence[MemberWatch], last: int) -> list[ObservedEvent]:
    """Return the events up to ``last`` of watchers that agree. Each may have skipped some after a compaction."""
    merged = {revision: changes for watch in watches for revision, changes in watch.group_by_revision().items()}
    return [change for revision in sorted(merged) if revision <= last for change in merged[revision]]


def _is_at_compaction(watch: MemberWatch, revision: int) -> bool:
    return any(skipped.stop == revision for skipped in watch.skipped)


def _check_order(watch: MemberWatch) -> None:
    if watch.wrong:
        symptom = "future watch" if watch.is_before_start else "earlier event"
        raise Anomaly(symptom, f"{watch.name} went back: {watch.wrong[0]}")


def _check_previous(watch: MemberWatch, received: Sequence[ObservedEvent]) -> None:
    """Check the mod revision of each event's previous pair, if the watcher has requested these."""
    if not watch.with_previous:
        return
    latest: dict[str, int] = {}
    for change in received:
        if (reported := watch.previous[change]) != (expected := latest.get(change.key, 0)):
            text = f"{watch.name} got the previous pair of revision {reported} with revision {change.revision}"
            raise Anomaly("previous pair", f"{text}, instead of that of revision {expected}")
        latest[change.key] = 0 if change.is_delete else change.revision
