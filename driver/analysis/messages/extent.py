"""The part of a recording that selected messages cover."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass

from raftmon.monitor.raft.database.where import SqlCondition


@dataclass(frozen=True, slots=True)
class Extent:
    """The period of some messages, and the (group, node) of their senders and receivers. The default is everything.

    A lag or a silence cannot be measured from a selection alone: one without responses would show silent followers.
    They are measured from all messages, and reported for the extent of the selection.
    """

    first_ns: int = -(1 << 63)
    last_ns: int = (1 << 63) - 1
    members: frozenset[tuple[str, str]] | None = None

    def has_member(self, group: str, node: str) -> bool:
        """Whether a node sent or received one of the messages in this group."""
        return self.members is None or (group, node) in self.members

    def overlaps(self, start_ns: float, stop_ns: float) -> bool:
        """Whether a period shares a moment with that of the messages."""
        return start_ns <= self.last_ns and self.first_ns <= stop_ns


EVERYTHING = Extent()


def find_extent(connection: sqlite3.Connection, selected: SqlCondition) -> Extent:
    """Return the extent of the messages for which a condition on the table ``messages`` holds."""
    rows = connection.execute(
        f"SELECT grp, source, target, MIN(time_ns), MAX(time_ns) FROM messages WHERE {selected.sql} GROUP BY 1, 2, 3",
        selected.parameters,
    ).fetchall()
    return Extent(
        first_ns=min((row["MIN(time_ns)"] for row in rows), default=0),
        last_ns=max((row["MAX(time_ns)"] for row in rows), default=0),
        members=frozenset((row["grp"], row[end]) for row in rows for end in ("source", "target")),
    )
