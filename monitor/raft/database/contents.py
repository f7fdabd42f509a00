"""What a message database contains: its clock, nodes, groups, systems and leaders.

A question that several modules ask has its one function here, so that all commands give the same answer. When a message
arrived is answered by ``driver/analysis/messages/arrivals.py``, which may need the packets too.
"""

from __future__ import annotations

import sqlite3
import sys
from typing import NamedTuple

from raftmon.monitor.raft.database.query import read_meta

SENT_BY_LEADER = "kind IN ('MsgApp', 'MsgHeartbeat', 'MsgSnap')"


class TermLeader(NamedTuple):
    """A node that sent a leader's messages in a term."""

    node: str
    term: int


def read_wall_offset_ns(wire: sqlite3.Connection) -> int:
    """Return what must be added to a message's time to get UTC, which is the clock of the packets."""
    offset_ns: int = read_meta(wire).get("wall_offset_ns", 0)
    return offset_ns


def read_member_names(wire: sqlite3.Connection) -> dict[str, str]:
    """Return the name of each node by its member id."""
    names: dict[str, str] = read_meta(wire).get("names", {})
    return names


def is_finished(wire: sqlite3.Connection) -> bool:
    """Whether the database is complete. That of a live run or of a killed recorder is not."""
    return bool(read_meta(wire).get("finished"))


def is_from_capture(wire: sqlite3.Connection) -> bool:
    """Whether the database was decoded from a capture file, and not written during a run."""
    return bool(read_meta(wire).get("capture"))


def find_time_span_ns(wire: sqlite3.Connection) -> tuple[int, int] | None:
    """Return the times of the first and the last message, or None if there are no messages."""
    # SQLite takes MIN or MAX from the index only if it is alone in its SELECT.
    query = "SELECT (SELECT MIN(time_ns) FROM messages), (SELECT MAX(time_ns) FROM messages)"
    first_ns, last_ns = wire.execute(query).fetchone()
    return None if first_ns is None else (first_ns, last_ns)


def count_messages(wire: sqlite3.Connection) -> int:
    """Return the number of messages that the nodes sent."""
    return int(wire.execute("SELECT COUNT(*) FROM messages").fetchone()[0])


def count_senders(wire: sqlite3.Connection, group: str) -> int:
    """Return how many nodes sent a message in a Raft group."""
    return int(wire.execute("SELECT COUNT(DISTINCT source) FROM messages WHERE grp = ?", (group,)).fetchone()[0])


def list_message_nodes(wire: sqlite3.Connection) -> list[str]:
    """Return the senders and receivers of all messages."""
    return select_values(wire, "SELECT source FROM messages UNION SELECT target FROM messages")


def list_connected_nodes(wire: sqlite3.Connection) -> list[str]:
    """Return the ends of all connections. This is fast, but lacks a node that only its messages identify."""
    return select_values(wire, "SELECT source FROM channels UNION SELECT target FROM channels")


def list_systems(wire: sqlite3.Connection) -> list[str]:
    """Return the names of the codecs that have read a connection."""
    return select_values(wire, "SELECT DISTINCT system FROM channels")


def list_entry_operations(wire: sqlite3.Connection) -> list[str]:
    """Return the kinds of operations in the log entries, such as ``put``."""
    return select_values(wire, "SELECT DISTINCT operation FROM distinct_entries")


def list_replicating_groups(wire: sqlite3.Connection) -> list[str]:
    """Return the Raft groups whose leaders sent entries."""
    return select_values(wire, "SELECT DISTINCT grp FROM messages WHERE kind = 'MsgApp' AND entries > 0")


def list_leaders(
    wire: sqlite3.Connection, group: str | None = None, *, since_ns: int = 0, until_ns: int = sys.maxsize
) -> list[TermLeader]:
    """Return who sent a leader's messages between two times, ordered by term. Without a ``group``, all groups count."""
    query = f"""
        SELECT DISTINCT source, term FROM messages
        WHERE {SENT_BY_LEADER} AND grp = COALESCE(?, grp) AND time_ns BETWEEN ? AND ? ORDER BY term, source
    """
    return [TermLeader(*row) for row in wire.execute(query, (group, since_ns, until_ns))]


def select_values(wire: sqlite3.Connection, query: str) -> list[str]:
    """Return the values of a query with one column, without NULL."""
    return [value for (value,) in wire.execute(query) if value is not None]
