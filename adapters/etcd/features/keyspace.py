"""The keys under one prefix, with the model of ``raftmon search``. A wrong response or store raises Anomaly."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Mapping
from typing import Any

from raftmon.adapters.capabilities import Hash
from raftmon.adapters.etcd.endpoint import find_endpoint
from raftmon.adapters.etcd.features.wording import compare_properties, describe_response, name_keys
from raftmon.adapters.etcd.observer import ASK_S, member_api
from raftmon.adapters.etcd.request_client import WATCH_S, EtcdRequests
from raftmon.adapters.etcd.requests import API, read_contents
from raftmon.driver.quantities import enumerated
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.server_features.api_model import PossibleStates
from raftmon.driver.testing.server_features.features import REQUEST_S, await_response, sending_once
from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import until

EVERYTHING = ["a", "z"]
_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "put": {"size": 0, "lease": None},
    "get": {"range": EVERYTHING, "revision": "now"},
    "grant": {"negative": False},
}
_SETTLE_S = 5.0
"""How long stores may differ on nodes that have caught up, because a lease expires or a compaction goes on."""


def ask_gateway(cluster: TestCluster, node: Host, method: str, body: Mapping[str, Any]) -> dict[str, Any]:
    """Return the response to a request that changes nothing."""
    endpoint = find_endpoint(cluster.inner.adapter, node)
    return await_response(
        cluster, lambda: endpoint.call(method, body, REQUEST_S), f"{node.name} did not answer {method}"
    )


def await_current(cluster: TestCluster, node: Host) -> int:
    """Wait until a node has applied all acknowledged writes, and return its revision."""

    def read_revision() -> int:
        with member_api(find_endpoint(cluster.inner.adapter, node), REQUEST_S) as member:
            return member.revision()

    return await_response(cluster, read_revision, f"{node.name} did not answer a read")


def check_hashes(cluster: TestCluster) -> None:
    """Require equal revisions, and equal hashes of all keys with their history."""
    nodes = cluster.inner.topology.nodes
    system: Hash = cluster.inner.capability(Hash)

    def read_hash(node: Host) -> tuple[int, int]:
        missing = f"{node.name} did not return its hash"
        return await_response(cluster, lambda: system.hash_at(node, 0, REQUEST_S), missing)

    hashes: dict[str, tuple[int, int]] = {}

    def are_equal() -> bool:
        hashes.update({node.name: read_hash(node) for node in nodes})
        return len(set(hashes.values())) == 1

    if not until(are_equal, _SETTLE_S):
        found = ", ".join(f"{node} has {digest} at revision {revision}" for node, (digest, revision) in hashes.items())
        raise Anomaly("hash", f"the hashes of the members' histories differ: {found}")


class Keyspace:
    """Sends the requests of ``requests.py`` to any node, one at a time, and compares the responses with the model.

    ``revision`` is that of the last write, and ``first_revision`` that of the first. Nothing else writes meanwhile.
    """

    def __init__(self, cluster: TestCluster, name: str) -> None:
        self.name = name
        self.nodes = cluster.inner.topology.nodes
        self.states = PossibleStates(API, API.begin({}))
        self.requests = 0
        self.may_expire = False
        """Whether a lease may end, which takes a revision that no response reports."""
        self._cluster = cluster
        self.revision = await_current(cluster, self.nodes[0])
        self.first_revision = self.revision + 1

    @property
    def state(self) -> dict[str, Any]:
        """The model's state (``semantics.py``)."""
        return self.states.one

    def fill(self, request: str, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Return a request's arguments with their values. A revision may be a name or a number."""
        self.requests += 1
        given = {**_DEFAULTS.get(request, {}), **arguments}
        exact = {"revision": given.pop("revision")} if isinstance(given.get("revision"), int) else {}
        return API.fill(self.state, request, given, self.requests) | exact

    def send(self, node: Host, request: str, arguments: Mapping[str, Any]) -> Any:
        """Return the response to a filled request, without the model. Raises NotSetUp if a write gets none."""

        def send_once() -> Any:
            member = find_endpoint(self._cluster.inner.adapter, node)
            with contextlib.closing(EtcdRequests(member, self.name, REQUEST_S)) as client:
                if API.requests[request].reads:
                    return client.ask(request, arguments)
                with sending_once(self._cluster, f"a {request} through {node.name} got no response"):
                    return client.ask(request, arguments)

        timeout_s = WATCH_S if request in ("watch", "progress") else REQUEST_S
        return await_response(self._cluster, send_once, f"{node.name} did not answer a {request}", timeout_s)

    def ask(self, node: Host, request: str, **arguments: Any) -> Any:
        """Send a request, and return ``[revision, result]`` or ``["no", reason]`` if the model explains it."""
        filled = self.fill(request, arguments)
        began_s = time.time()
        earlier_events = self.state["events"]
        response = self.send(node, request, filled)
        if self.states.after((request, filled), response, began_s, time.time()):
            wrong = describe_response(request, filled, response, self.states.expected[0])
            raise Anomaly(request, f"on {node.name}, {wrong}")

        if response[0] != "no":
            self._check_revision(node, request, response[0], has_changed=self.state["events"] != earlier_events)
        return response

    def _check_revision(self, node: Host, request: str, revision: int, *, has_changed: bool) -> None:
        """Require that a request takes the next revision if it changes keys, and else none."""
        expected = self.revision + has_changed
        if revision != expected and not self.may_expire and request != "revoke":
            text = f"{node.name} answered a {request} with revision {revision} instead of {expected}"
            raise Anomaly("revision ahead" if revision > expected else "revision behind", text)
        self.revision = max(self.revision, revision)

    def put(self, node: Host, *keys: str, **arguments: Any) -> None:
        """Write each of the keys."""
        for key in keys:
            self.ask(node, "put", key=key, **arguments)

    def delete(self, node: Host, first: str, end: str = "") -> None:
        """Delete a key, or those from ``first`` to before ``end``."""
        self.ask(node, "delete", range=[first, end])

    def transact(self, node: Host, *operations: tuple[str, Mapping[str, Any]]) -> None:
        """Send requests as one transaction without a condition."""
        branch = [[request, {**_DEFAULTS.get(request, {}), **arguments}] for request, arguments in operations]
        self.ask(node, "txn", **{"if": [], "then": branch, "else": []})

    def check_stores(self) -> None:
        """Compare each node's own keys and revision with the model."""
        for node in self.nodes:
            await_current(self._cluster, node)
            until(lambda node=node: self._find_difference(node) is None, _SETTLE_S)  # type: ignore[misc]
            if anomaly := self._find_difference(node):
                raise anomaly
        for node in self.nodes:
            self.ask(node, "get")  # with the keys' leases

    def _read_store(self, node: Host) -> dict[str, tuple[Any, Any]]:
        """Return a node's own keys as (value and revisions, lease), and its revision under ``revision``."""
        missing = f"{node.name} did not return its keys"
        member = find_endpoint(self._cluster.inner.adapter, node)
        return await_response(self._cluster, lambda: read_contents(member, [self.name])[self.name], missing, ASK_S)

    def _find_difference(self, node: Host) -> Anomaly | None:
        cells = self._read_store(node)
        values = {cell: value for cell, (value, _lease) in cells.items()}
        revision = values["revision"]

        if revision > self.revision and revision > (newest := self._find_newest_revision(node)):
            excess = f"is at revision {revision}, but the last write has revision {newest}"
            return Anomaly("revision ahead", f"{node.name} {excess}, so it applied writes twice")
        if self.states.wrong(values, time.time()):
            return self._describe_keys(node, {key: cell for key, cell in cells.items() if key != "revision"})
        if revision < self.revision:
            return Anomaly("revision behind", f"{node.name} went back from revision {self.revision} to {revision}")
        return None

    def _find_newest_revision(self, suspect: Host) -> int:
        """Return the revision of the last write. That of an expiry is known only from the other nodes."""
        others = [node for node in self.nodes if node is not suspect]
        if not self.may_expire:
            return self.revision
        return max(self.revision, *(await_current(self._cluster, node) for node in others or self.nodes))

    def _describe_keys(self, node: Host, cells: Mapping[str, tuple[Any, Any]]) -> Anomaly:
        """Describe how a node's keys differ from the model's."""
        expected = self.state["keys"]
        leases = [lease for lease, _until_s in self.state["leases"].values()]
        extra = cells.keys() - expected.keys()
        if orphans := [key for key in extra if cells[key][1] not in (0, *leases)]:
            text = f"{node.name} keeps {name_keys(orphans)}, whose lease has ended"
            return Anomaly("orphans", f"{text}; {self._describe_others(node, orphans)}")
        if extra:
            text = f"{node.name} has {name_keys(extra)}, which should not exist"
            return Anomaly("extra keys", f"{text}; {self._describe_others(node, extra)}")
        if lost := expected.keys() - cells.keys() - set(API.fading(self.state, time.time())):
            _value, _created, written, _version, lease = expected[min(lost)]
            attachment = f"with the lease {lease:x}" if lease else "without a lease"
            text = f"{node.name} lacks {name_keys(lost)}; {min(lost)} was last written at revision {written}"
            return Anomaly("lost keys", f"{text}, {attachment}; {self._describe_others(node, lost)}")

        for key in sorted(cells):
            if difference := compare_properties(cells[key][0], expected[key]):
                return Anomaly("wrong keys", f"on {node.name}, the key {key} has {difference}")
        return Anomaly("lost keys", f"{node.name} has only {name_keys(cells)}")

    def _describe_others(self, suspect: Host, keys: Collection[str]) -> str:
        """Say which other nodes have the first of these keys."""
        key = min(keys)
        holders = [node.name for node in self.nodes if node is not suspect and key in self._read_store(node)]
        return f"{key} is on {enumerated(holders) or 'no other node'}"
