"""Declares etcd's features."""

from __future__ import annotations

import contextlib
from typing import Any

from raftmon.adapters.capabilities import Authentication
from raftmon.adapters.etcd.api import EtcdApi
from raftmon.adapters.etcd.endpoint import find_endpoint
from raftmon.adapters.etcd.features.authentication import Permissions
from raftmon.adapters.etcd.features.background import WatchersAndLeases
from raftmon.adapters.etcd.features.key_features import Compaction, RandomTransactions, Watches
from raftmon.adapters.etcd.features.leases import Leases
from raftmon.adapters.etcd.known_bugs import KNOWN_BUGS
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.server_features.features import REQUEST_S, FeatureSet, LogFiles, scale_limit_s, sending_once
from raftmon.driver.testing.server_features.member_feature import MemberFeature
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

_WAL_FILE_BYTES = 64_000_000
_ENTRY_BYTES = 1_000_000
_SNAPSHOT_ENTRIES = 10


def _fill_wal_file(cluster: TestCluster, node: Host) -> None:
    """Delete long keys that do not exist. A snapshot after them releases the full file."""
    keys = ["x" * _ENTRY_BYTES] * (_WAL_FILE_BYTES // _ENTRY_BYTES) + ["x"] * (2 * _SNAPSHOT_ENTRIES)
    with contextlib.closing(EtcdApi(find_endpoint(cluster.inner.adapter, node), REQUEST_S)) as api:
        for key in keys:
            api.delete(key)


_LOG_FILES = LogFiles(
    pattern="member/wal/*.wal",
    fill=_fill_wal_file,
    options={"server_flags": [f"--snapshot-count={_SNAPSHOT_ENTRIES}", "--max-wals=1"]},
)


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
    log_files=_LOG_FILES,
    kept_entries=lambda adapter: adapter.kept_entries,
    left_out="mixed versions, proxies, and large stores",
    scripts={
        "requests": "raftmon.adapters.etcd.scripts.matrix:list_tests",
        "operations": "raftmon.adapters.etcd.scripts.operations:list_tests",
        "regressions": "raftmon.adapters.etcd.scripts.regressions:list_tests",
    },
)
