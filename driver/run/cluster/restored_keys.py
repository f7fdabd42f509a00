"""Keeps the keys of a backup from disturbing the checks of a workload."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.adapters.capabilities import Backups
from raftmon.driver.quantities import counted
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.workloads.base import hooks
from raftmon.driver.workloads.registry import workload
from raftmon.setup.util.notices import announce


def clear_workload_keys(cluster: Cluster, name: str, parameters: Mapping[str, Any]) -> None:
    """Delete the keys that a workload expects to be missing, if the cluster's data come from a backup."""
    if not cluster.restore_count:
        return
    own_keys = hooks(workload(name, parameters)).own_keys
    if own_keys in cluster.cleared_patterns:
        return
    # What an earlier workload has written stays.
    pattern = "".join(rf"(?!(?:{earlier})\Z)" for earlier in cluster.cleared_patterns) + f"(?:{own_keys})"

    node = cluster.topology.host(cluster.leader() or cluster.alive()[0])
    if count := cluster.capability(Backups).clear_keys(node, pattern, cluster.spec.start_timeout_s):
        announce(f"deleted {counted(count, 'key')} from the copy of the backup, because the workload uses such names")
    cluster.cleared_patterns.append(own_keys)
