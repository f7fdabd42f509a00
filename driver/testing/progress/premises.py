"""Finds what a test did to its cluster that the progress oracle cannot take into account."""

from __future__ import annotations

import contextlib
import sqlite3

from raftmon.adapters.hooks import hooks
from raftmon.driver.analysis.results.rule_outcomes import describe_changed_data
from raftmon.driver.analysis.verdict.exemptions import exceeds_promises
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.monitor.control.client import read_counters
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.voters import ADD_VOTER, REMOVE
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.events import MemberChanged

_CHANGE_SINCE = """
    SELECT 1 FROM entries JOIN messages ON messages.id = message WHERE detail IN (?, ?)
    GROUP BY entries.log_index HAVING min(time_ns) > ?
"""


def is_cluster_intact(cluster: TestCluster) -> bool:
    """Whether the first nodes are still the voters, and the test has done nothing that the system need not survive."""
    return not (_is_damaged(cluster) or _have_members_changed(cluster))


def _is_damaged(cluster: TestCluster) -> bool:
    inner = cluster.inner
    records = [*cluster.run.facts.faults, *(inner.damages if isinstance(inner, ObservedCluster) else ())]
    if exceeds_promises(list(records), len(cluster.nodes), hooks(inner.adapter).survives):
        return True
    return inner.monitor is not None and bool(describe_changed_data(read_counters(inner.monitor)))


def _have_members_changed(cluster: TestCluster) -> bool:
    folder = cluster.inner.folder
    log = Recording(folder).log
    by_fault = any(fault.started.changes_members for fault in log.faults)
    if by_fault or cluster.activity.test_actions.forced_ns or log.select(MemberChanged):
        return True
    if (since_ns := cluster.activity.program_since_ns) is None:
        return False
    # The server's own tool may have asked for a change.
    caught_up(folder.path)
    with contextlib.suppress(RaftmonError, sqlite3.Error), open_messages(folder.messages) as recording:
        return recording.execute(_CHANGE_SINCE, (ADD_VOTER, REMOVE, since_ns)).fetchone() is not None
    return False
