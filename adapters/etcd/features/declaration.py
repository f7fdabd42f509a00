"""Declares etcd's features."""

from __future__ import annotations

from typing import Any

from raftmon.adapters.capabilities import Authentication
from raftmon.adapters.etcd.features.authentication import Permissions
from raftmon.adapters.etcd.features.background import WatchersAndLeases
from raftmon.adapters.etcd.features.key_features import Compaction, RandomTransactions, Watches
from raftmon.adapters.etcd.features.leases import Leases
from raftmon.adapters.etcd.features.wal import LOG_FILES
from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.adapters.etcd.scripts import matrix, operations, regressions
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.features import REQUEST_S, FeatureSet, scale_limit_s, sending_once
from raftmon.driver.testing.member_feature import MemberFeature
from raftmon.setup.topology import Host

_FLAGS = (
    # The database lags behind the log until something forces a commit, so a crash always falls between the two.
    "--backend-batch-interval=10m",
    # A compaction takes long enough for an event to interrupt it.
    "--experimental-compaction-batch-limit=10",
    "--strict-reconfig-check=false",
    "--bcrypt-cost=4",
    "--auto-compaction-retention=0",
)
_SLOW_BATCHES = "--experimental-compaction-sleep-interval=300ms"


def _choose_options(adapter: Any) -> dict[str, Any]:
    flags = [*_FLAGS, _SLOW_BATCHES] if adapter.has_flag(_SLOW_BATCHES) else list(_FLAGS)
    return {"user": "root:secret", "tls": "off", "server_flags": flags}


def _pad(cluster: TestCluster, node: Host, count: int) -> None:
    adapter: Any = cluster.inner.adapter
    timeout_s = scale_limit_s(cluster, REQUEST_S)
    with sending_once(cluster, f"a write through {node.name} failed"):
        adapter.pad_log(node, count, timeout_s)


def _read_version(cluster: TestCluster, node: Host) -> str:
    return str(cluster.inner.capability(Authentication).gateway(node)("maintenance/status", {}, REQUEST_S)["version"])


FEATURES = FeatureSet(
    {
        "watches": Watches,
        "leases": Leases,
        "transactions": RandomTransactions,
        "compaction": Compaction,
        "authentication": Permissions,
        "members": MemberFeature,
    },
    _pad,
    _choose_options,
    traffic=WatchersAndLeases,
    version=_read_version,
    known_bugs=KNOWN_BUGS,
    log_files=LOG_FILES,
    kept_entries=lambda adapter: adapter.kept_entries,
    left_out="mixed versions, proxies, and large stores",
    scripts={"requests": matrix.list_tests, "operations": operations.list_tests, "regressions": regressions.list_tests},
)
