"""Reads from the recorded messages which nodes have themselves acknowledged an entry of the log."""

from __future__ import annotations

import contextlib
import sqlite3
import time
from typing import NamedTuple

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.cluster.probe import PROBE_KEY
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import RaftmonError

_DUE_NS = 3_000_000_000
"""If no follower has acknowledged an entry by then, the codec cannot read this system's acknowledgements."""
_RESPONSES = "kind IN ('MsgAppResp', 'MsgHeartbeatResp') AND NOT reject"
_APPENDED = """
    SELECT grp, max(last_index), max(EXISTS (SELECT 1 FROM entries WHERE message = messages.id AND instr(key, :key)))
    FROM messages WHERE kind = 'MsgApp' AND entries > 0 AND time_ns >= :since_ns GROUP BY grp
"""
_COMMITTED = """
    SELECT grp, max(commit_index), 0
    FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND time_ns >= :since_ns GROUP BY grp
"""
_FOLLOWERS = f"""
    SELECT source FROM messages WHERE grp = :group AND {_RESPONSES}
    GROUP BY source HAVING max(log_index) >= :index AND max(time_ns) >= :since_ns
"""
_ANY_FOLLOWER = f"SELECT source FROM messages WHERE grp = :group AND {_RESPONSES} AND log_index > 0 LIMIT 1"
_LEADERS = """
    SELECT DISTINCT source FROM messages
    WHERE grp = :group AND kind IN ('MsgApp', 'MsgHeartbeat') AND time_ns >= :since_ns
        AND max(coalesce(last_index, 0), commit_index) >= :index
"""
_PARTICIPANTS = """
    SELECT source FROM messages WHERE grp = :group AND time_ns >= :since_ns
    UNION SELECT target FROM messages WHERE grp = :group AND time_ns >= :since_ns
"""


class _Position(NamedTuple):
    group: str
    log_index: int


class Acknowledgements:
    """Follows the probe that was written after ``since_ns``. If it ``is_waived``, the commit index stands for it.

    ``nodes`` have that entry: they acknowledged it, or sent it as the leader. It stays empty unless some follower has
    ever acknowledged an entry, which shows that this system's acknowledgements can be read. ``replicas`` are then all
    nodes that must have the entry, or None if every voter must.
    """

    def __init__(self, cluster: Cluster, since_ns: int, *, is_waived: bool, has_standbys: bool) -> None:
        self.nodes: set[str] = set()
        self.replicas: set[str] | None = None
        self.is_recorder_late = False
        self._cluster = cluster
        self._since_ns = since_ns
        self._is_waived = is_waived
        self._has_standbys = has_standbys
        self._position: _Position | None = None
        self._created_ns = time.monotonic_ns()
        self._is_readable = False

    @property
    def are_due(self) -> bool:
        """Whether it is too early to conclude that the messages show no acknowledgement."""
        is_expected = self._is_readable and (self._is_waived or self._position is not None)
        return self.is_recorder_late or (is_expected and time.monotonic_ns() - self._created_ns < _DUE_NS)

    def update(self) -> None:
        """Read the messages that were sent until now."""
        cluster = self._cluster
        codec = spoken_codec(cluster.adapter, cluster.codecs) if cluster.monitor and cluster.spec.record else None
        if codec is None or codec.variant is None or not (codec.variant.acks_match or codec.variant.acks_indexed):
            return

        self._is_readable = True
        self.is_recorder_late = not caught_up(cluster.folder.path)
        with contextlib.suppress(RaftmonError, sqlite3.Error), open_messages(cluster.folder.path) as database:
            if not read_meta(database).get("doubts"):
                self._read(database)

    def _read(self, database: sqlite3.Connection) -> None:
        position = self._position = self._position or self._find_position(database)
        if position is None:
            return

        def select_nodes(query: str, since_ns: int) -> set[str]:
            parameters = {"group": position.group, "index": position.log_index, "since_ns": since_ns}
            return {node for (node,) in database.execute(query, parameters)}

        if select_nodes(_ANY_FOLLOWER, 0):
            self.nodes = select_nodes(_FOLLOWERS, self._since_ns) | select_nodes(_LEADERS, self._since_ns)
            # A leader chooses and replaces its standbys at any time, so only its present choice counts.
            if self._has_standbys:
                self.replicas = select_nodes(_PARTICIPANTS, self._since_ns)
            elif position.group:
                self.replicas = select_nodes(_PARTICIPANTS, 0)

    def _find_position(self, database: sqlite3.Connection) -> _Position | None:
        """Return the entry to acknowledge. Its group is that with the probe's key, or else the only active one."""
        query = _COMMITTED if self._is_waived else _APPENDED
        groups = database.execute(query, {"key": PROBE_KEY, "since_ns": self._since_ns}).fetchall()
        groups = [row for row in groups if row[2]] or groups
        if len(groups) != 1 or not groups[0][1]:
            return None
        group, log_index, _has_key = groups[0]
        return _Position(group, log_index)
