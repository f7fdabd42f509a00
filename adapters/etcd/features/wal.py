"""Fills and lists the files of etcd's write-ahead log."""

from __future__ import annotations

import contextlib

from raftmon.adapters.etcd.api import EtcdApi
from raftmon.adapters.etcd.endpoint import find_endpoint
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.features import REQUEST_S, LogFiles
from raftmon.setup.topology import Host

_FILE_BYTES = 64_000_000
_ENTRY_BYTES = 1_000_000
_SNAPSHOT_ENTRIES = 10


def _fill_file(cluster: TestCluster, node: Host) -> None:
    """Delete long keys that do not exist. A snapshot after them releases the full file."""
    keys = ["x" * _ENTRY_BYTES] * (_FILE_BYTES // _ENTRY_BYTES) + ["x"] * (2 * _SNAPSHOT_ENTRIES)
    with contextlib.closing(EtcdApi(find_endpoint(cluster.inner.adapter, node), REQUEST_S)) as api:
        for key in keys:
            api.delete(key)


LOG_FILES = LogFiles(
    pattern="member/wal/*.wal",
    fill=_fill_file,
    options={"server_flags": [f"--snapshot-count={_SNAPSHOT_ENTRIES}", "--max-wals=1"]},
)
