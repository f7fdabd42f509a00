"""A long watcher at every member, and leases that are granted and revoked through every member, during any fault."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from functools import partial

from raftmon.adapters.etcd.api import EtcdRefused
from raftmon.adapters.etcd.endpoint import Endpoint, find_endpoint
from raftmon.adapters.etcd.features.keyspace import await_current
from raftmon.adapters.etcd.features.watchers import Watchers
from raftmon.adapters.etcd.features.wording import name_keys
from raftmon.adapters.etcd.observer import ASK_S, member_api
from raftmon.adapters.etcd.request_client import EtcdRequests
from raftmon.adapters.etcd.requests import read_contents
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.server_features.features import REQUEST_S, await_response
from raftmon.search import NotDone

_TTL_S = 3600
"""So long that no lease expires in a test."""
_KEYS_PER_LEASE = 4
_REQUEST_S = 2.0
_PAUSE_S = 0.5
_MAX_HELD = 8


class WatchersAndLeases:
    """See ``Traffic``. A lease whose request got no response is left alone, as its state is unknown."""

    def __init__(self, cluster: TestCluster) -> None:
        self._cluster = cluster
        self._nodes = [find_endpoint(cluster.inner.adapter, node) for node in cluster.inner.topology.nodes]
        self._ids = itertools.count(time.time_ns())
        self._name = f"leased-{next(self._ids)}"
        self._held: list[int] = []
        self._revoked: list[int] = []
        self._anomalies: list[Anomaly] = []
        self._stopped = threading.Event()

        first = 1 + min(await_response(cluster, partial(_read_revision, n), f"{n.name} is silent") for n in self._nodes)
        self._watchers = Watchers(cluster, "", first, self._probe)
        self._thread = threading.Thread(target=self._work, name="leases", daemon=True)
        self._thread.start()

    def has_begun(self) -> bool:
        """Whether a lease has keys."""
        return bool(self._held)

    def _ask(self, node: Endpoint, request: str, **arguments: object) -> list[object]:
        with contextlib.closing(EtcdRequests(node, self._name, _REQUEST_S)) as client:
            return list(client.ask(request, arguments))

    def _probe(self) -> int:
        """Write a key, and return the revision."""

        def put() -> int:
            with member_api(self._nodes[0], REQUEST_S) as member:
                return member.put(f"{self._name}/probe", "")

        return await_response(self._cluster, put, f"{self._nodes[0].name} did not answer a put")

    def _work(self) -> None:
        for number, node in enumerate(itertools.cycle(self._nodes), 1):
            with contextlib.suppress(NotDone, EtcdRefused):
                self._grant(node)
                if len(self._held) > _MAX_HELD or number % (len(self._nodes) + 1) == 0:
                    self._revoke(node, self._held.pop(0))
            if self._anomalies or self._stopped.wait(_PAUSE_S if number >= len(self._nodes) else 0):
                return

    def _grant(self, node: Endpoint) -> None:
        lease = next(self._ids)
        self._ask(node, "grant", lease=lease, ttl_s=_TTL_S)
        puts = [["put", {"key": key, "value": "", "size": 0, "lease": lease}] for key in _keys_of(lease)]
        response = self._ask(node, "txn", **{"if": [], "then": puts, "else": []})
        if response[0] == "no":
            self._anomalies.append(Anomaly("lease lost", f"{node.name} refused a lease that it had just granted"))
        self._held.append(lease)

    def _revoke(self, node: Endpoint, lease: int) -> None:
        """Revoke a lease, whose keys must then be gone. It may have ended by an earlier request without a response."""
        self._ask(node, "revoke", lease=lease)
        self._revoked.append(lease)

    def conclude(self) -> None:
        """Check the leases' keys on every node, revoke the leases, check again, and check the watchers."""
        self._stopped.set()
        self._thread.join()
        if self._anomalies:
            raise self._anomalies[0]
        self._check_keys()

        for node in itertools.islice(itertools.cycle(self._nodes), len(self._held)):
            revoke = partial(self._revoke, node, self._held.pop())
            await_response(self._cluster, revoke, f"{node.name} did not revoke a lease", _REQUEST_S)
        self._watchers.check(self._check_keys())

    def _check_keys(self) -> int:
        """Check each node's own keys, and return a revision that all have."""
        revisions = []
        for node in self._nodes:
            revisions.append(await_current(self._cluster, self._cluster.inner.topology.host(node.name)))
            missing = f"{node.name} did not return its keys"
            contents = await_response(self._cluster, partial(read_contents, node, [self._name]), missing, ASK_S)
            cells = contents[self._name]
            if kept := [key for lease in self._revoked for key in _keys_of(lease) if key in cells]:
                raise Anomaly("orphans", f"{node.name} keeps {name_keys(kept)}, whose lease has ended")
            if lost := [key for lease in self._held for key in _keys_of(lease) if cells.get(key, (0, 0))[1] != lease]:
                raise Anomaly("keys", f"{node.name} lacks {name_keys(lost)} of a lease that has not ended")
        return min(revisions)

    def close(self) -> None:
        """End the requests and the watchers."""
        self._stopped.set()
        self._watchers.close()


def _keys_of(lease: int) -> list[str]:
    return [f"k{lease % 10_000}-{number}" for number in range(_KEYS_PER_LEASE)]


def _read_revision(node: Endpoint) -> int:
    with member_api(node, REQUEST_S) as member:
        return member.local_revision()
