"""Measures how far each follower is behind: the committed entries that it has not acknowledged."""

from __future__ import annotations

import sqlite3
from bisect import bisect_right
from collections import defaultdict, deque
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.analysis.messages.extent import EVERYTHING, Extent
from raftmon.driver.analysis.messages.milestones import select_new_entries
from raftmon.monitor.raft.database.contents import is_from_capture, read_member_names
from raftmon.monitor.raft.database.query import summary_of
from raftmon.setup.util.numeric_order import sort_numerically

_EPOCH_JUMP = 1 << 31
"""Indexes that differ by more than this have an epoch in their upper half, as Zab's do."""


@dataclass(slots=True)
class _Follower:
    """A node's highest acknowledged index, and its lag in entries at each commit of another node."""

    match: int
    lags: list[float] = field(default_factory=list)
    max_lag: int = -1
    max_lag_at_ns: int = 0
    longest_wait_ns: int = 0


class _GroupLag:
    """Follows the commits and acknowledgements of one Raft group. ``links`` are the recorded links; None means all.

    Nothing is measured before ``since_ns``.
    """

    def __init__(self, links: set[frozenset[str]] | None, since_ns: int) -> None:
        self._links = links
        self._since_ns = since_ns
        self.followers: dict[str, _Follower] = {}
        self.removed: set[str] = set()
        self.member_changes: deque[tuple[int, str, str]] = deque()  # (index, node, change)
        self.has_acknowledgements = False
        self._commits: list[int] = []
        self._commit_times_ns: list[int] = []

    def add_leader_message(self, time_ns: int, leader: str, target: str, commit: int) -> None:
        """Take an append or a heartbeat. If it raises the commit index, sample the lag of all followers."""
        known_commit = self._commits[-1] if self._commits else 0
        for node in (leader, target):
            if node not in self.followers:
                # What a node lacked before it appears in the recording is not known.
                self.followers[node] = _Follower(match=known_commit or commit)
        if commit <= known_commit:
            return

        self._commits.append(commit)
        self._commit_times_ns.append(time_ns)
        self.followers[leader].match = commit
        self._apply_member_changes(commit)

        for node, follower in self.followers.items():
            if node == leader or node in self.removed:
                continue
            if self._links is not None and frozenset((leader, node)) not in self._links:
                follower.match = commit  # its acknowledgements are not recorded
                continue
            if time_ns < self._since_ns:
                continue
            lag = self.count_missing(follower)
            follower.lags.append(lag)
            if lag > follower.max_lag:
                follower.max_lag = lag
                follower.max_lag_at_ns = time_ns

    def add_acknowledgement(self, time_ns: int, node: str, index: int) -> None:
        """Take a node's response that it has the log up to ``index``."""
        self.has_acknowledgements = True
        follower = self.followers.setdefault(node, _Follower(match=index))
        self.note_wait(follower, time_ns)
        follower.match = max(follower.match, index)

    def count_missing(self, follower: _Follower) -> int:
        """Return the number of committed entries that the follower has not acknowledged."""
        missing = max(self._commits[-1] - follower.match, 0)
        if missing > _EPOCH_JUMP:  # Zab commits entries one by one
            return len(self._commits) - bisect_right(self._commits, follower.match)
        return missing

    def note_wait(self, follower: _Follower, time_ns: int) -> None:
        """Record for how long the oldest entry that the follower lacks has been committed."""
        oldest = bisect_right(self._commits, follower.match)
        if oldest < len(self._commits) and time_ns >= self._since_ns:
            follower.longest_wait_ns = max(follower.longest_wait_ns, time_ns - self._commit_times_ns[oldest])

    def _apply_member_changes(self, commit: int) -> None:
        """Apply the changes of members up to the index ``commit``. A node that is added again starts without lag."""
        while self.member_changes and self.member_changes[0][0] <= commit:
            _, node, change = self.member_changes.popleft()
            if change == "remove_node":
                self.removed.add(node)
            elif node in self.removed:
                self.removed.remove(node)
                self.followers.setdefault(node, _Follower(commit)).match = commit


def _list_captured_links(connection: sqlite3.Connection) -> set[frozenset[str]] | None:
    """Return the connected pairs of nodes in a capture, which lacks links if it is from one host. None for a run."""
    if not is_from_capture(connection):
        return None
    pairs = connection.execute("SELECT source, target FROM channels UNION SELECT source, target FROM messages")
    return set(map(frozenset, pairs))


def measure_lag(connection: sqlite3.Connection, zero_ns: int, extent: Extent = EVERYTHING) -> list[dict[str, Any]]:
    """Return an object per follower and group, with the fields that docs/reference/formats.md lists for ``lag``.

    A group whose responses carry no index is left out.
    """
    links = _list_captured_links(connection)
    groups: dict[str, _GroupLag] = defaultdict(lambda: _GroupLag(links, extent.first_ns))
    names = read_member_names(connection)
    for entry in select_new_entries(connection, "conf_change"):
        node = names.get(entry["key"], entry["key"])
        groups[entry["grp"]].member_changes.append((entry["log_index"], node, entry["detail"]))

    time_ns = 0
    for time_ns, name, kind, source, target, index, commit in connection.execute(
        "SELECT time_ns, grp, kind, source, target, log_index, commit_index FROM messages "
        "WHERE kind IN ('MsgApp', 'MsgHeartbeat', 'MsgAppResp') AND NOT reject AND source <> target "
        "AND +time_ns <= ? ORDER BY id",
        (extent.last_ns,),
    ):
        if kind != "MsgAppResp":
            groups[name].add_leader_message(time_ns, source, target, commit)
        elif index:
            groups[name].add_acknowledgement(time_ns, source, index)

    results = []
    for name, group in sorted(groups.items()):
        for node, follower in sort_numerically(group.followers.items()):
            if not follower.lags or not group.has_acknowledgements or not extent.has_member(name, node):
                continue
            is_member = node not in group.removed
            if is_member:
                group.note_wait(follower, time_ns)
            results.append(
                {
                    "node": node,
                    "group": name,
                    "entries": summary_of(follower.lags),
                    "max_at_s": round((follower.max_lag_at_ns - zero_ns) / 1e9, 6),
                    "longest_ms": round(follower.longest_wait_ns / 1e6, 3),
                    "at_end": group.count_missing(follower) if is_member else None,
                }
            )
    return results
