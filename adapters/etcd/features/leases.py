"""The feature ``leases``: keys that join, leave and change their leases, which are renewed, revoked, or expire."""

from __future__ import annotations

import base64
import contextlib
import time

from raftmon.adapters.etcd.api import EtcdApi
from raftmon.adapters.etcd.endpoint import find_endpoint
from raftmon.adapters.etcd.features.key_features import KeyFeature
from raftmon.adapters.etcd.features.keyspace import ask_gateway, await_current
from raftmon.adapters.etcd.features.wording import name_keys
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import Undecided
from raftmon.driver.testing.server_features.features import (
    REQUEST_S,
    Occurrence,
    await_response,
    scale_limit_s,
)
from raftmon.setup.topology import Host
from raftmon.setup.util.waiting import until

_LONG_S = 3600
_SHORT_S = 3
_OVERDUE_S = 30.0
"""How long a short lease may outlive the last event, at least. Each new leader extends it."""
_SHARING_KEYS = 12
_DRAWN_WRITES = 12
_SHORT = "short"


def renew(cluster: TestCluster, node: Host, lease: int) -> int:
    """Renew a lease through a node. Return its new time to live, or 0 if it does not exist."""

    def send() -> int:
        with contextlib.closing(EtcdApi(find_endpoint(cluster.inner.adapter, node), REQUEST_S)) as api:
            return api.keep_alive(lease)

    return await_response(cluster, send, f"{node.name} did not answer the renewal of a lease")


class Leases(KeyFeature):
    """Leases are named by the model's slots. Random writes use the slots 0 and 1."""

    def __init__(self, cluster: TestCluster, name: str) -> None:
        super().__init__(cluster, name)
        self._granted: dict[str, int] = {}
        self._short: set[int] = set()

    def _grant(self, through: Host, slot: str, ttl_s: int = _LONG_S, *, negative: bool = False) -> None:
        self.keys.ask(through, "grant", slot=slot, ttl_s=ttl_s, negative=negative)
        self._granted[slot] = self.keys.state["leases"][slot][0]

    def _revoke(self, through: Host, slot: str) -> None:
        response = self.keys.ask(through, "revoke", lease=slot)
        if response[0] == "no":
            raise Anomaly("lease lost", f"{through.name} cannot revoke a lease that was granted: {response[1]}")

    def prepare(self, through: Host) -> None:
        """Grant leases, and attach the keys that the changes detach."""
        for slot in ("0", "1", "old0", "old1"):
            self._grant(through, slot)
        for number in range(2):
            self.keys.put(through, f"freed{number}", f"moved{number}", f"deleted{number}", lease="0")
            self.keys.put(through, f"revoked{number}", f"saved{number}", lease=f"old{number}")

    def change(self, through: Host, number: int) -> None:
        """Change keys and leases in every way. The last write is a grant, or a revocation."""
        keys = self.keys
        new = f"new{number}"
        self._grant(through, new, negative=number == 1)
        keys.transact(through, *[("put", {"key": f"m{number}-{n}", "lease": new}) for n in range(_SHARING_KEYS)])
        keys.put(through, f"freed{number}", f"saved{number}")
        keys.put(through, f"moved{number}", lease="1")
        keys.delete(through, f"deleted{number}")
        keys.put(through, f"deleted{number}")
        for request in self.random.choices(["put", "delete"], [5, 1], k=_DRAWN_WRITES):
            arguments = self.draw(request)
            keys.ask(through, request, **arguments | ({"range": ["a", "c"]} if request == "delete" else {}))

        short = f"{_SHORT}{number}"
        self._grant(through, short, _SHORT_S)
        self._short.add(self._granted[short])
        keys.may_expire = True
        keys.put(through, f"expiring{number}", lease=short)

        self._revoke(through, f"old{number}")
        if number == 0:
            self._grant(through, "empty")

    def check(self, occurrence: Occurrence) -> None:
        """Also check each node's own list of leases, and their keys and times."""
        super().check(occurrence)
        lasting = {lease for lease, _until_s in self.keys.state["leases"].values()} - self._short
        ended = set(self._granted.values()) - lasting - self._short
        for node in self.keys.nodes:
            listed = {
                int(lease["ID"]) for lease in ask_gateway(self.cluster, node, "lease/leases", {}).get("leases", ())
            }
            if lost := lasting - listed:
                symptom = "negative lease lost" if max(lost) < 0 else "lease lost"
                raise Anomaly(symptom, f"{node.name} has lost the lease {max(lost):x}")
            if revived := ended & listed:
                raise Anomaly("lease revived", f"{node.name} has the lease {min(revived):x}, which was revoked")
            for lease in sorted(ended)[:1]:
                response = ask_gateway(self.cluster, node, "lease/timetolive", {"ID": str(lease)})
                if int(response.get("TTL", 0)) >= 0:
                    raise Anomaly("lease revived", f"{node.name} reports a time to live for a lease that was revoked")

        node = self.cluster.inner.topology.host(occurrence.node)
        for lease in lasting:
            self._check_lease(node, lease)

    def _check_lease(self, node: Host, lease: int) -> None:
        response = ask_gateway(self.cluster, node, "lease/timetolive", {"ID": str(lease), "keys": True})
        remaining_s, granted_s = int(response.get("TTL", 0)), int(response.get("grantedTTL", 0))
        if granted_s != _LONG_S or not _LONG_S / 2 < remaining_s <= 2 * _LONG_S:
            text = f"{node.name} reports {remaining_s} of {granted_s} s for a new lease of {_LONG_S} s"
            raise Anomaly("time to live", text)

        attached = {base64.b64decode(key).decode().partition("/")[2] for key in response.get("keys", ())}
        expected = {key for key, pair in self.keys.state["keys"].items() if pair[-1] == lease}
        if lost := expected - attached:
            raise Anomaly("lease keys", f"{node.name} reports the lease {lease:x} without {name_keys(lost)}")
        if extra := attached - expected:
            raise Anomaly("lease keys", f"{node.name} reports the lease {lease:x} with {name_keys(extra)} that left it")

    def check_successor(self, node: Host, since_s: float) -> None:
        """Require that the leases have one election timeout more, during which a former leader may still renew them."""
        election_s = traits_of(self.cluster.inner.adapter).election_timeout_s[0]
        await_current(self.cluster, node)
        response = ask_gateway(self.cluster, node, "lease/timetolive", {"ID": str(self._granted["0"])})
        elapsed_s = time.monotonic() - since_s

        # etcd rounds the time down. A lost lease is left to ``check``.
        if 0 < (remaining_s := int(response.get("TTL", 0))) < int(_LONG_S + election_s - elapsed_s):
            text = f"{node.name} reports {remaining_s} s for a lease of {_LONG_S} s within {elapsed_s:.1f} s"
            raise Anomaly("not extended", f"{text} of taking over, so it did not add an election timeout")

    def withdraw(self, through: Host) -> None:
        """Revoke a lease."""
        self._revoke(through, "old1")

    def use_withdrawn(self, node: Host) -> None:
        """Renew the revoked lease."""
        if renew(self.cluster, node, self._granted["old1"]) > 0:
            raise Anomaly("lease revived", f"{node.name} renewed a lease whose revocation had been acknowledged")

    def conclude(self, occurrence: Occurrence) -> str:
        """Renew a lease through each node, wait for the expiry of the short ones, and revoke the others one by one."""
        node = self.cluster.inner.topology.host(occurrence.node)
        self._await_expiry()
        self.keys.check_stores()
        for through in self.keys.nodes:
            self._check_renewal(through)

        for slot in [slot for slot in self.keys.state["leases"] if not slot.startswith(_SHORT)]:
            self._revoke(node, slot)
            self.keys.check_stores()
        self.check(occurrence)
        return f"{len(self._granted) - len(self._short)} leases revoked, {len(self._short)} expired"

    def _await_expiry(self) -> None:
        def find_expiring() -> list[str]:
            # The leader's keys decide, so that a follower that keeps them is named as such.
            leader = self.cluster.inner.topology.host(self.cluster.leader())
            return [pair[0] for pair in self.keys.ask(leader, "get")[1][0] if pair[-1] in self._short]

        # etcd raises a time to live to 1.5 election timeouts, and a new leader adds one.
        overdue_s = scale_limit_s(self.cluster, _OVERDUE_S)
        term = self._read_term()
        if until(lambda: not find_expiring(), overdue_s, 0.2):
            return
        text = f"the leader {self.cluster.leader()} still has {name_keys(find_expiring())} with a lease of {_SHORT_S} s"
        if self._read_term() != term:
            raise Undecided(f"{text} after {overdue_s:.0f} s, but an election has extended the lease")
        raise Anomaly("no expiry", f"{text} after {overdue_s:.0f} s without an election")

    def _read_term(self) -> int:
        return int(ask_gateway(self.cluster, self.keys.nodes[0], "maintenance/status", {})["raftTerm"])

    def _check_renewal(self, through: Host) -> None:
        lease = self._granted["0"]
        began_s = time.monotonic()
        renewed_s = renew(self.cluster, through, lease)
        remaining_s = int(ask_gateway(self.cluster, through, "lease/timetolive", {"ID": str(lease)}).get("TTL", 0))
        if renewed_s != _LONG_S or remaining_s < _LONG_S - 1 - (time.monotonic() - began_s):
            text = f"a renewal of a lease of {_LONG_S} s through {through.name} returned {renewed_s} s"
            raise Anomaly("renewal", f"{text}, and left it {remaining_s} s")
        if renew(self.cluster, through, self._granted["old0"]) > 0:
            raise Anomaly("lease revived", f"{through.name} renewed a lease that was revoked")
