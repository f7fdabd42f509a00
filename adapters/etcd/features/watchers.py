"""Long watchers at every member, and their comparison with each other and with the model's events."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from raftmon.adapters.etcd.observer import Change, MemberWatch
from raftmon.driver.search.api.findings import short
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.features import Anomaly, Occurrence, await_result
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.setup.util.waiting import until

_DELIVERY_S = 20.0
"""How long a watcher may lack events that its member has applied."""


def name_revisions(revisions: Collection[int]) -> str:
    """Return ``revision 4``, ``revisions 4 to 9``, or ``3 of the revisions 4 to 9``."""
    first, last = min(revisions), max(revisions)
    if first == last:
        return f"revision {first}"
    share = "" if len(revisions) == last - first + 1 else f"{len(revisions)} of the "
    return f"{share}revisions {first} to {last}"


def _group(changes: Iterable[Change]) -> dict[int, list[Change]]:
    by_revision = defaultdict(list)
    for change in list(changes):
        by_revision[change.revision].append(change)
    return dict(by_revision)


def _has_resumed(watch: MemberWatch, connections: int) -> bool:
    return watch.connections > connections


def _describe(changes: Iterable[Change]) -> str:
    return short(", ".join(f"{'delete' if c.is_delete else 'put'} {c.key.rpartition('/')[2]}" for c in changes), 120)


class Watchers:
    """Watchers of the keys with a prefix, from the revision ``first`` on. Each revision must change such a key."""

    def __init__(self, cluster: TestCluster, prefix: str, first: int) -> None:
        self._cluster = cluster
        self._prefix = prefix
        self._first = first
        self._whole = self._open("watcher", first)
        self._partial: list[MemberWatch] = []
        self._connections = {watch: watch.connections for watch in self._whole}

    def _open(self, kind: str, first: int, **options: Any) -> list[MemberWatch]:
        nodes = self._cluster.inner.topology.nodes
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
        for watch, connections in self._connections.items():
            if watch.host.name in occurrence.restarted:
                await_result(self._cluster, partial(_has_resumed, watch, connections), f"{watch.name} did not resume")
            elif watch.connections != connections and not watch.skipped:
                raise NotSetUp(f"{watch.name} lost its stream, so it did not meet the event")
            self._connections[watch] = watch.connections

    def check(
        self, last: int, events: Sequence[Sequence[Any]] = (), covered: Mapping[str, Collection[int]] = {}
    ) -> None:
        """Check the long watchers up to the revision ``last``.

        ``events`` are those that the model knows. ``covered`` has the revisions that a snapshot brought, by node.
        """
        self._await_revision(self._whole, last)
        for watch in self._whole:
            self._check_sequence(watch, last, covered.get(watch.host.name, ()))
            self._check_with_model(watch, events)

        reference = self._compare(self._whole, last)
        for watch in self._partial:
            expected = [change for change in reference if watch.selects(change)]
            self._await_revision([watch], expected[-1].revision if expected else 0)
            self._check_selection(watch, expected, last)

    def check_history(self, last: int, events: Sequence[Sequence[Any]] = ()) -> None:
        """Check that a new watcher at each member gets the same events from the member's history."""
        watches = self._open("new watcher", self._first)
        try:
            self._await_revision(watches, last)
            for watch in watches:
                self._check_sequence(watch, last)
                self._check_with_model(watch, events)
            self._compare([*self._whole, *watches], last)
        finally:
            for watch in watches:
                watch.close()

    @staticmethod
    def _await_revision(watches: Sequence[MemberWatch], revision: int) -> None:
        until(lambda: all(watch.next > revision or watch.wrong for watch in watches), _DELIVERY_S, 0.02)

    def _check_sequence(self, watch: MemberWatch, last: int, covered: Collection[int] = ()) -> None:
        if watch.wrong:
            raise Anomaly("earlier event", f"{watch.name} went back: {watch.wrong[0]}")
        compacted = {revision for skipped in watch.skipped for revision in skipped}
        if missed := set(range(self._first, last + 1)) - compacted - _group(watch.changes).keys():
            # A compaction keeps the events of its own revision.
            is_at_compaction = missed <= {skipped.stop for skipped in watch.skipped}
            if is_at_compaction:
                raise Anomaly("missed at compaction", f"{watch.name} missed the compacted {name_revisions(missed)}")
            remark = ", which its snapshot covered" if missed <= set(covered) else ""
            raise Anomaly("missed events", f"{watch.name} missed {name_revisions(missed)}{remark}")

    def _check_with_model(self, watch: MemberWatch, events: Sequence[Sequence[Any]]) -> None:
        received = _group(watch.changes)
        expected = defaultdict(list)
        for revision, is_delete, key, value in events:
            expected[revision].append((bool(is_delete), self._prefix + key, value))

        for revision in sorted(expected.keys() & received.keys()):
            actual = [(change.is_delete, change.key, change.value.rstrip("x")) for change in received[revision]]
            if actual != expected[revision]:
                is_at_compaction = any(skipped.stop == revision for skipped in watch.skipped)
                text = f"{watch.name} got {short(actual)} for revision {revision}, not {short(expected[revision])}"
                raise Anomaly("missed at compaction" if is_at_compaction else "wrong events", text)

    @staticmethod
    def _compare(watches: Sequence[MemberWatch], last: int) -> list[Change]:
        """Require the same events in the same order from all watchers that got a revision. Return the events."""
        first_seen: dict[int, tuple[str, list[Change]]] = {}
        for watch in watches:
            for revision, changes in _group(watch.changes).items():
                other, expected = first_seen.setdefault(revision, (watch.name, changes))
                if revision > last or changes == expected:
                    continue
                has_same_events = sorted(changes) == sorted(expected)
                how = "in another order" if has_same_events else "differently"
                if _describe(changes) == _describe(expected):
                    own, others = short(changes), short(expected)
                else:
                    own, others = _describe(changes), _describe(expected)
                text = f"{watch.name} got the events of revision {revision} {how} than {other}: {own} against {others}"
                raise Anomaly("order of events" if has_same_events else "wrong events", text)
        return [change for revision in sorted(first_seen) if revision <= last for change in first_seen[revision][1]]

    @staticmethod
    def _check_selection(watch: MemberWatch, expected: Sequence[Change], last: int) -> None:
        received = [change for change in list(watch.changes) if change.revision <= last]
        if early := [change.revision for change in received if change.revision < watch.first]:
            raise Anomaly("future watch", f"{watch.name} begins at {watch.first}, but got {name_revisions(early)}")
        if watch.wrong:
            raise Anomaly("earlier event", f"{watch.name} went back: {watch.wrong[0]}")
        if missed := {change.revision for change in expected if change not in received}:
            raise Anomaly("missed events", f"{watch.name} missed {name_revisions(missed)}")
        if received != list(expected):
            raise Anomaly("wrong events", f"{watch.name} got {_describe(received)}, not {_describe(expected)}")
        _check_previous(watch, received)


def _check_previous(watch: MemberWatch, received: Sequence[Change]) -> None:
    """Check the mod revision of each event's previous pair, if the watcher has requested these."""
    if not watch.with_previous:
        return
    latest: dict[str, int] = {}
    for change in received:
        if (reported := watch.previous[change]) != (expected := latest.get(change.key, 0)):
            text = f"{watch.name} got the previous pair of revision {reported} with revision {change.revision}"
            raise Anomaly("previous pair", f"{text}, instead of that of revision {expected}")
        latest[change.key] = 0 if change.is_delete else change.revision
