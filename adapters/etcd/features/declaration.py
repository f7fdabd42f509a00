"""Declares etcd's features, and the bugs of its releases that their tests show."""

from __future__ import annotations

import base64
from typing import Any

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Authentication
from raftmon.adapters.etcd.features.authentication import Permissions
from raftmon.adapters.etcd.features.background import WatchersAndLeases
from raftmon.adapters.etcd.features.key_features import Compaction, Transactions, Watches
from raftmon.adapters.etcd.features.leases import Leases
from raftmon.adapters.etcd.features.wal import LOG_FILES
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.features import REQUEST_S, FeatureSet, KnownBug
from raftmon.driver.testing.member_feature import MemberFeature
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.setup.topology import Host

_FLAGS = (
    # The database lags behind the log until something forces a commit, so a crash always falls between the two.
    "--backend-batch-interval=10m",
    # A compaction takes long enough for an event to interrupt it.
    "--experimental-compaction-batch-limit=10",
    "--strict-reconfig-check=false",
    "--bcrypt-cost=4",
)
_SLOW_BATCHES = "--experimental-compaction-sleep-interval=300ms"
_ISSUES = "https://github.com/etcd-io/etcd/issues"
_KNOWN_BUGS = (
    KnownBug(f"{_ISSUES}/12535", ["orphans", "lease lost"], ["leases"], ["3.4.20", "3.5.3", "3.6.0"]),
    KnownBug(f"{_ISSUES}/14571", ["permission"], ["authentication"], ["3.4.22", "3.5.6", "3.6.0"]),
    KnownBug(f"{_ISSUES}/14685", ["revision ahead"], fixed_in=["3.5.6", "3.6.0"], since="3.5.0"),
    KnownBug(f"{_ISSUES}/15220", ["early progress"], fixed_in=["3.4.25", "3.5.8", "3.6.0"]),
    KnownBug(f"{_ISSUES}/15271", ["earlier event"], fixed_in=["3.4.25", "3.5.8", "3.6.0"]),
    KnownBug(f"{_ISSUES}/15528", ["change dropped"], ["members"], ["3.6.0"]),
    KnownBug(f"{_ISSUES}/17780", ["revision behind"], ["compaction"], ["3.4.32", "3.5.14", "3.6.0"]),
    KnownBug(f"{_ISSUES}/18089", ["missed at compaction"], fixed_in=["3.4.34", "3.5.16", "3.6.0"]),
    KnownBug(f"{_ISSUES}/19179", ["missed at compaction"], fixed_in=["3.4.36", "3.5.18", "3.6.0"]),
    KnownBug(f"{_ISSUES}/20221", ["future watch", "earlier event"], fixed_in=["3.4.38", "3.5.22", "3.6.2", "3.7.0"]),
)
"""The scenarios in ``bugs/`` have the sources of these releases. 15528 has none; its fix is commit ad3b6ee4c6f8."""


def _choose_options(adapter: Any) -> dict[str, Any]:
    flags = [*_FLAGS, _SLOW_BATCHES] if adapter.has_flag(_SLOW_BATCHES) else list(_FLAGS)
    return {"user": "root:secret", "server_flags": flags}


def _call(cluster: TestCluster, node: Host, method: str, body: dict[str, Any]) -> dict[str, Any]:
    response: dict[str, Any] = cluster.inner.capability(Authentication).gateway(node)(method, body, REQUEST_S)
    return response


def _pad(cluster: TestCluster, node: Host, count: int) -> None:
    """Delete a key that does not exist, which takes an entry of the log and no revision."""
    try:
        for _ in range(count):
            _call(cluster, node, "kv/deleterange", {"key": base64.b64encode(b"missing").decode()})
    except (Definite, Indefinite) as error:
        raise NotSetUp(f"a write through {node.name} failed: {error}") from error


def _read_version(cluster: TestCluster, node: Host) -> str:
    return str(_call(cluster, node, "maintenance/status", {})["version"])


def _find_obstacle(adapter: Any) -> str | None:
    return "the clients of etcd's features do not use TLS" if adapter.clients_use_tls else None


FEATURES = FeatureSet(
    {
        "watches": Watches,
        "leases": Leases,
        "transactions": Transactions,
        "compaction": Compaction,
        "authentication": Permissions,
        "members": MemberFeature,
    },
    _pad,
    _choose_options,
    traffic=WatchersAndLeases,
    version=_read_version,
    known_bugs=_KNOWN_BUGS,
    unless=_find_obstacle,
    log_files=LOG_FILES,
)
