"""The features of etcd's keys: watches, transactions and compaction."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from random import Random
from typing import Any

from raftmon.adapters.api_spec import draw_value
from raftmon.adapters.etcd.features.keyspace import Keyspace, await_current, check_hashes
from raftmon.adapters.etcd.features.streams import check_half_closed_stream, check_slow_client
from raftmon.adapters.etcd.features.watchers import Watchers
from raftmon.adapters.etcd.features.wording import name_revisions
from raftmon.adapters.etcd.requests import API
from raftmon.adapters.etcd.semantics import ORDERS, TO_THE_END
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.server_features.features import Feature, Occurrence
from raftmon.setup.topology import Host

_DRAWN_WRITES = 20
_DRAWN_READS = 8
_PROGRESS_TRIES = 2
_COMPACTED_KEYS = 20


class KeyFeature(Feature):
    """A feature that changes keys. Every member has a long watcher, and every store is compared with the model."""

    def __init__(self, cluster: TestCluster, name: str) -> None:
        super().__init__(cluster, name)
        self.keys = Keyspace(cluster, name)
        self.watchers = Watchers(cluster, f"{name}/", self.keys.first_revision, self._probe, self.despite_known_bugs)
        self._checked: Occurrence | None = None
        self._checked_revision = 0
        self.random = Random(f"{cluster.inner.spec.seed} {name}")

    def _probe(self) -> int:
        """Make events that every watcher selects, and return the last revision."""
        self.keys.put(self.keys.nodes[0], "a")
        self.keys.delete(self.keys.nodes[0], "a")
        return self.keys.revision

    def check(self, occurrence: Occurrence) -> None:
        """Check the stores, the long watchers, new watchers of the history, and the hashes."""
        self.keys.check_stores()
        last = await_current(self.cluster, self.keys.nodes[0])
        events = self.keys.state["events"]
        is_new = occurrence is not self._checked
        # A snapshot covers what has changed since the last check.
        covered = range(self._checked_revision + 1, last + 1) if is_new and occurrence.by_snapshot else ()
        self._checked, self._checked_revision = occurrence, last

        self.watchers.check(last, events, {occurrence.node: covered})
        self.watchers.check_history(last, events)
        check_hashes(self.cluster)
        if is_new:
            self.watchers.require_unbroken(occurrence)

    def draw(self, request: str) -> dict[str, Any]:
        """Draw the arguments of a request, as ``raftmon search`` does."""
        declared = API.requests[request].arguments
        return _tame({name: draw_value(self.random, values) for name, values in declared.items()})

    def close(self) -> None:
        """End the watchers."""
        self.watchers.close()


def _tame(arguments: Mapping[str, Any], *, in_transaction: bool = False) -> dict[str, Any]:
    """Return drawn arguments without what released versions get wrong without any event.

    These are a transaction that fails at a read (issue 18667), and a delete without an end (issues 22376 and 22445).
    """
    tamed = dict(arguments)
    if in_transaction and "revision" in tamed:
        tamed["revision"] = "now"
    if TO_THE_END in tamed.get("range", ()):
        tamed["range"] = [tamed["range"][0], "z"]
    for branch in {"then", "else"} & tamed.keys():
        tamed[branch] = [[request, _tame(inner, in_transaction=True)] for request, inner in tamed[branch]]
    return tamed


class Watches(KeyFeature):
    """Watchers of a prefix, of one key, with a filter, with previous pairs, and from a future revision."""

    def prepare(self, through: Host) -> None:
        """Open the watchers, and give them first events."""
        self.watchers.add("watcher of one key", key="a")
        self.watchers.add("watcher of deletes", only_deletes=True)
        self.watchers.add("watcher of previous pairs", with_previous=True)
        self.keys.put(through, "a", "b", "c")
        # One begins in the middle of the first change, and one after each change.
        self.watchers.add("watcher from a future revision", self.keys.revision + 3)
        self.watchers.add("watcher from a far revision", self.keys.revision + 10)
        self.watchers.add("watcher from a late revision", self.keys.revision + 20)

    def change(self, through: Host, number: int) -> None:
        """Make revisions with one event and with several. The last one is a put, or a delete."""
        keys = self.keys
        keys.put(through, "a", "d")
        keys.delete(through, "a")
        keys.transact(through, ("put", {"key": "a"}), ("delete", {"range": ["b", ""]}), ("put", {"key": "e"}))
        keys.put(through, "b", size=3000)
        keys.delete(through, "c", "f")
        keys.put(through, "c", "a")
        if number:
            keys.delete(through, "a")

    def check(self, occurrence: Occurrence) -> None:
        """Also ask watchers that are behind for their progress."""
        super().check(occurrence)
        for node in self.keys.nodes * _PROGRESS_TRIES:
            with self.despite_known_bugs():
                self._check_progress(node)

    def _check_progress(self, node: Host) -> None:
        keys = self.keys
        response = keys.send(node, "progress", {"revision": keys.first_revision, "until": keys.revision})
        if response[0] == "no":
            raise Anomaly("watch refused", f"{node.name} refused a watch: {response[1]}")
        if unsent := {event[0] for event in keys.state["events"] if event not in response[1]}:
            claim = f"{node.name} told a watcher that it had progressed to revision {keys.revision}"
            raise Anomaly("early progress", f"{claim}, before it had sent {name_revisions(unsent)}")

    def conclude(self, occurrence: Occurrence) -> str:
        """Write through every node. The watchers must go on where they were."""
        for node in self.keys.nodes:
            self.keys.put(node, "a", "b")

        affected = self.cluster.inner.topology.host(occurrence.node)
        check_half_closed_stream(self.cluster, self.keys, affected)
        sharing = check_slow_client(self.cluster, self.keys, affected)
        self.check(occurrence)
        return (
            f"{self.watchers.count + sharing} watchers, {self.keys.revision - self.keys.first_revision + 1} revisions"
        )


class RandomTransactions(KeyFeature):
    """Random transactions, writes and reads."""

    def _write(self, through: Host, count: int) -> None:
        for request in self.random.choices(["txn", "put", "delete"], [6, 2, 1], k=count):
            self.keys.ask(through, request, **self.draw(request))

    def prepare(self, through: Host) -> None:
        """Write the keys that transactions compare."""
        self.keys.put(through, "a", "b", "c")

    def change(self, through: Host, number: int) -> None:
        """End with a transaction that changes the store again if it is applied twice, or with idle ones."""
        self._write(through, _DRAWN_WRITES)
        self.keys.transact(through, ("put", {"key": "a"}), ("delete", {"range": ["b", ""]}), ("put", {"key": "c"}))
        if number:
            self.keys.transact(through, ("delete", {"range": ["x", "y"]}), ("get", {}))
            never = [{"key": "a", "version": -1}]
            put = ["put", {"key": "b", "size": 0, "lease": None}]
            self.keys.ask(through, "txn", **{"if": never, "then": [put], "else": []})

    def check(self, occurrence: Occurrence) -> None:
        """Also send the same random reads to every node."""
        super().check(occurrence)
        for _ in range(_DRAWN_READS):
            arguments = self.draw("get")
            for node in self.keys.nodes:
                self.keys.ask(node, "get", **arguments)

    def conclude(self, occurrence: Occurrence) -> str:
        """Let every node evaluate transactions, as the node that receives one returns its own result."""
        for node in self.keys.nodes:
            self._write(node, _DRAWN_WRITES // 2)

        node = self.cluster.inner.topology.host(occurrence.node)
        self.keys.put(node, "c", "a", "d", "b", "a")
        for limit, only, order in itertools.product((0, 2), ("", "keys", "count"), ("", *ORDERS)):
            self.keys.ask(node, "get", limit=limit, only=only, order=order)
        self.check(occurrence)
        return f"{self.keys.requests} requests"


class Compaction(KeyFeature):
    """Compactions at the newest revision, which is a delete, and at an older one with several events."""

    def __init__(self, cluster: TestCluster, name: str) -> None:
        super().__init__(cluster, name)
        self._compacted: list[int] = []

    def prepare(self, through: Host) -> None:
        """Write a key that never changes, and one that has been deleted and created again."""
        self.keys.put(through, "still", "again")
        self.keys.delete(through, "again")
        self.keys.put(through, "again", "again")

    def change(self, through: Host, number: int) -> None:
        """End with a compaction that is not awaited, so that the event may interrupt it."""
        keys = self.keys
        for _ in range(2):
            keys.transact(through, *[("put", {"key": f"k{index}"}) for index in range(_COMPACTED_KEYS)])
        keys.put(through, "a", "b", "a")
        if number == 0:
            keys.delete(through, "a")
            self._compact(through, keys.revision)
        else:
            keys.transact(through, ("delete", {"range": ["b", ""]}), ("put", {"key": "again"}))
            revision = keys.revision
            keys.put(through, "b", "a")
            self._compact(through, revision)

    def _compact(self, through: Host, revision: int, *, physical: bool = False) -> None:
        response = self.keys.ask(through, "compact", revision=revision, physical=physical)
        if response[0] == "no":
            raise Anomaly("compaction refused", f"{through.name} refused to compact at {revision}: {response[1]}")
        self._compacted.append(revision)

    def check(self, occurrence: Occurrence) -> None:
        """Also require that each node reads from the compacted revision on, and refuses what is older."""
        compacted = self._compacted[-1]
        super().check(occurrence)
        for node in self.keys.nodes:
            if self.keys.ask(node, "get", revision=compacted - 1)[0] != "no":
                text = f"{node.name} answers a read of revision {compacted - 1} despite the compaction at {compacted}"
                raise Anomaly("compaction lost", text)
            for revision in range(compacted, self.keys.revision + 1):
                if (response := self.keys.ask(node, "get", revision=revision))[0] == "no":
                    text = f"{node.name} refuses a read of revision {revision} after a compaction at {compacted}"
                    raise Anomaly("read refused", f"{text}: {response[1]}")

    def conclude(self, occurrence: Occurrence) -> str:
        """Write the keys whose history was compacted, and complete a compaction at a delete through the node."""
        node = self.cluster.inner.topology.host(occurrence.node)
        self.keys.put(node, "a", "again", "still")
        self.keys.delete(node, "a")
        self._compact(node, self.keys.revision, physical=True)
        self.check(occurrence)
        return f"compacted at {', '.join(map(str, self._compacted))}"
