"""Gives each log of a stream or a consumer its own name, because Raft's properties only hold within one log.

Before 2.14, a group that is scaled to one replica deletes its log. If it is scaled up again, it begins an empty log
under the same name (jetstream_cluster.go, processClusterUpdateStream). A power cut can empty a log as well, and that
breaks Raft. Only the entries of ``_meta_`` tell the two apart.
"""

from __future__ import annotations

import re

from raftmon.monitor.raft.message import RaftMessage

_META_GROUP = "_meta_"
_SOLE_PEER = re.compile(rb'"group":\{"name":"([^"\\]{1,200})","peers":\["[^"]*"\]')
"""Matches the assignment of a stream or a consumer to one server."""
_MAX_GROUPS = 10_000


class GroupNames:
    """The names of the logs in one recording. The second log of the group ``G`` is ``G/2``."""

    def __init__(self) -> None:
        self._scaled_down_at: dict[str, int] = {}  # group -> the index of its last assignment to one server
        self._without_log: set[str] = set()
        self._log_numbers: dict[str, int] = {}  # of the streams and consumers that have been seen

    def learn(self, message: RaftMessage) -> None:
        """Record the groups that a message scales to one replica. An entry that is sent again changes nothing."""
        if message.group != _META_GROUP:
            return
        for entry in message.entries:
            for name in _SOLE_PEER.findall(entry.data):
                self._note_sole_peer(name.decode("latin-1"), entry.index)

    def _note_sole_peer(self, group: str, index: int) -> None:
        has_room = group in self._scaled_down_at or len(self._scaled_down_at) < _MAX_GROUPS
        if has_room and index > self._scaled_down_at.get(group, 0):
            self._scaled_down_at[group] = index
            if group in self._log_numbers:  # otherwise it has no earlier log
                self._without_log.add(group)

    def note_gap(self) -> None:
        """Assume that the recording lacks the entry that scaled a group down. Its result says that it is incomplete."""
        self._without_log.update(self._log_numbers)

    def name_log(self, group: str, *, is_empty: bool) -> str:
        """Return the name of the log of a request. ``is_empty``: whether the request says that its log is empty.

        Until the first such request after a scaling, messages are of the old log.
        """
        if group != _META_GROUP and len(self._log_numbers) < _MAX_GROUPS:
            self._log_numbers.setdefault(group, 1)
        if is_empty and group in self._without_log:
            self._without_log.remove(group)
            self._log_numbers[group] += 1
        number = self._log_numbers.get(group, 1)
        return group if number == 1 else f"{group}/{number}"
