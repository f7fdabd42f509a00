"""Crosses a feature with an event on a quiet cluster.

An event has stages. A stage is a function that gets the ``Crossing``, lets the feature make its last writes, causes the
event, and returns the ``Occurrence``. Every node is checked after each stage.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.capabilities import Backups, Inspect
from raftmon.adapters.hooks import leave_backup_out, why_not_survived
from raftmon.adapters.polling import why_not_yet
from raftmon.adapters.raft_traits import with_defaults, with_early_snapshots, with_required_flags
from raftmon.driver.testing.bounds.catch_up import CatchUp
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, not_applicable, note
from raftmon.driver.testing.server_features.features import (
    FEATURES,
    REQUEST_S,
    Feature,
    Occurrence,
    await_result,
    features_of,
    lacks_features,
    make_judge,
    scale_limit_s,
)
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host

_HAND_OVER_S = 30.0
_NO_EVENT = "without any event"


def mark_event(
    title: str | None,
    unless=lambda _adapter: None,
    *,
    features=FEATURES,
    survives=(),
    early_snapshots=False,
    early_purges=False,
    **options,
) -> list:
    """Return the markers of an event's module: one test per feature, all on one cluster.

    Without a ``title``, there is no event, and each test is the control of its feature's other tests.
    """

    def find_obstacle(adapter):
        if not isinstance(adapter, Inspect):
            return lacks_features(adapter) or "the adapter cannot read a node's applied index (capability Inspect)"
        return why_not_survived(adapter, *survives) or lacks_features(adapter) or unless(adapter)

    def configure(adapter, given):
        declared = features_of(adapter)
        given = with_early_snapshots(adapter, given) if early_snapshots else given
        if declared is None:
            return given
        if isinstance(adapter, Backups):
            given = leave_backup_out(given)
        if early_purges and declared.log_files:
            given = with_required_flags(given, declared.log_files.options)
        return with_defaults(given, declared.options(adapter))

    event = f"and {title}" if title else _NO_EVENT
    return [
        pytest.mark.cluster(shared=True, nodes=3, spares=2, unless=find_obstacle, configure=configure, **options),
        pytest.mark.parametrize("feature", features),
        pytest.mark.raftmon_title(f"{{feature}} {event}", control=not title),
    ]


class Crossing:
    """One feature on one cluster, as the stages of an event use it."""

    def __init__(self, cluster: TestCluster, feature: str) -> None:
        self.cluster = cluster
        self.adapter = cluster.inner.adapter
        self.declared = features_of(self.adapter)
        if feature not in self.declared.features:
            not_applicable(f"the adapter does not declare the feature {feature}")
        self.feature: Feature
        self.judge = make_judge(cluster, feature)
        self._changes = 0

    def host(self, node: str) -> Host:
        """Return the host of a node."""
        return self.cluster.inner.topology.host(node)

    def find_leader(self, but: str = "") -> str:
        """Wait for a leader other than ``but``. A spare that leads hands over, because it may be removed."""
        inner = self.cluster.inner
        candidates = [node for node in self.cluster.nodes if node != but]
        leader = await_result(self.cluster, lambda: (found := inner.leader()) != but and found, "no leader was elected")
        if leader not in candidates:
            leader = candidates[0]
            self.hand_over(leader)
        return leader

    def find_follower(self) -> str:
        """Wait for a leader, and return one of its followers."""
        return self.cluster.others(self.find_leader())[-1]

    def hand_over(self, node: str) -> None:
        """Make a node the leader. Raises NotSetUp if that fails."""
        try:
            self.cluster.inner.hand_over(node, scale_limit_s(self.cluster, _HAND_OVER_S))
        except RaftmonError as error:
            raise NotSetUp(str(error)) from error

    def applied_index(self, node: str) -> int:
        """Return the index that a node reports as applied. It may move only with entries, not with a snapshot."""
        missing = f"{node} did not report its applied index"
        return await_result(self.cluster, lambda: self.adapter.applied_index(self.host(node), REQUEST_S), missing)

    def change(self, through: str) -> int:
        """Let the feature make its next change, and return an index of the log that includes it."""
        before = self.applied_index(through)
        self.feature.change(self.host(through), self._changes)
        self._changes += 1
        missing = "the feature's change added no entry to the log"
        return await_result(self.cluster, lambda: (index := self.applied_index(through)) > before and index, missing)

    def change_everywhere(self) -> int:
        """Let the feature make its next change, and wait until every node has applied it. Return its index."""
        index = self.change(self.find_leader())
        self.await_applied(index)
        return index

    def await_applied(self, index: int) -> None:
        """Wait until every node has applied an entry. Raises NotSetUp if one does not."""
        for node in self.cluster.nodes:
            missing = f"{node} did not apply entry {index}"
            await_result(self.cluster, lambda node=node: self.applied_index(node) >= index, missing)

    def await_serving(self, nodes: Collection[str]) -> None:
        """Wait until these nodes serve. Raises RuleBroken if one does not."""
        for node in nodes:
            await_result(self.cluster, partial(self._serves, node), f"{node} did not serve again", RuleBroken)

    def _serves(self, node: str) -> bool:
        """Whether a node serves. Raises Definite with the node's own error, if the adapter has one."""
        if self.adapter.ready(self.host(node), self.cluster.inner.topology, 1):
            return True
        if error := why_not_yet():
            raise Definite(str(error))
        return False

    @contextlib.contextmanager
    def fault(self, text: str) -> Iterator[None]:
        """Keep a fault in force during a block. Raises NotSetUp unless its receipt confirms that it acted."""
        with self.cluster.fault(text):
            yield
            receipt = self.cluster.receipt()
        if receipt.verdict != "confirmed":
            raise NotSetUp(f"the fault {text} had no effect: {receipt.sentence}")

    def kill_and_start(self, node: str) -> None:
        """Kill a node, and start it on its own data."""
        with self.fault(f"kill-{node}"):
            pass


def cross(cluster: TestCluster, name: str, *stages: Callable[[Crossing], Occurrence], before=lambda _: None) -> None:
    """Run the stages of an event, if any, with the feature ``name``. A failure names feature, event and node."""
    crossing = Crossing(cluster, name)
    judge = crossing.judge
    cluster.spent = True  # unless the test gets to its end
    with judge.judging():
        try:
            before(crossing)
            with contextlib.closing(crossing.declared.features[name](cluster, name)) as crossing.feature:
                crossing.feature.judge = judge
                note(_run_stages(crossing, stages))
        except RuleBroken as error:
            judge.fail(Anomaly("no service", str(error)))
        cluster.spent = False


def _run_stages(crossing: Crossing, stages: Sequence[Callable[[Crossing], Occurrence]]) -> str:
    """Check the feature after each stage, and return the text of the test's line."""
    feature, judge = crossing.feature, crossing.judge
    leader = crossing.find_leader()
    feature.prepare(crossing.host(leader))
    crossing.await_applied(crossing.applied_index(leader))

    if not stages:
        judge.occasion = _NO_EVENT
        for _ in range(2):
            crossing.change_everywhere()
            feature.check(occurrence := Occurrence(crossing.find_follower(), "a change"))
        return feature.conclude(occurrence)

    descriptions = []
    for number, stage in enumerate(stages, 1):
        judge.occasion = f"during event {number}"
        occurrence = stage(crossing)
        descriptions.append(occurrence.description)
        judge.occasion = f"after {', then '.join(descriptions)}"
        catch_up = CatchUp(crossing.cluster, crossing.cluster.nodes)
        with catch_up.measuring():
            crossing.await_serving(crossing.cluster.nodes)
        feature.check(occurrence)
        catch_up.judge()  # a wrong answer says more
    return f"{feature.conclude(occurrence)}; {', '.join(dict.fromkeys(descriptions))}"
