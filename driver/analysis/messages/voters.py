"""Works out who could vote at a time, from the changes of members in the log."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable

from raftmon.driver.analysis.messages.milestones import select_new_entries
from raftmon.monitor.raft.database.contents import read_member_names


class RecordedVoters:
    """The voters of a recording's groups. A learner has no vote, nor has a node before it joins or after it leaves."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        names = read_member_names(connection)
        self._changes = [
            (names.get(entry["key"], entry["key"]), entry)
            for entry in select_new_entries(connection, "conf_change")
            if entry["detail"] in ("add_node", "add_learner", "remove_node")
        ]

    def select(self, members: Iterable[str], group: str, time_ns: int) -> set[str]:
        """Return those of a group's members that had a vote at a time."""
        votes_by_node: dict[str, bool] = {}
        for node, change in self._changes:
            if change["grp"] != group:
                continue
            if change["time_ns"] < time_ns:
                votes_by_node[node] = change["detail"] == "add_node"
            else:
                votes_by_node.setdefault(node, change["detail"] == "remove_node")
        return {node for node in members if votes_by_node.get(node, True)}
