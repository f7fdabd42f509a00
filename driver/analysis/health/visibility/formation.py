"""Recognizes a recording that began before its cluster had ever elected a leader."""

from __future__ import annotations

import sqlite3

_FIRST_OF_LEADER = "SELECT time_ns FROM messages WHERE +kind IN ('MsgApp', 'MsgHeartbeat') ORDER BY time_ns LIMIT 1"
_VOTES_BEFORE = """
    SELECT MAX(log_term), MAX(log_index), COUNT(action) FROM messages
    WHERE +kind LIKE '%Vote%' AND time_ns < ?
"""


def find_formation_ns(database: sqlite3.Connection, members: int) -> int | None:
    """Return when a new cluster got its first leader, if the recording shows that and no rule acted on a vote."""
    first = database.execute(_FIRST_OF_LEADER).fetchone()
    if first is None:
        return None
    # A new log is empty, or has up to one entry of term 1 for each member.
    log_term, log_index, treated = database.execute(_VOTES_BEFORE, (first[0],)).fetchone()
    is_new = log_term is not None and log_term <= 1 and log_index <= members
    return int(first[0]) if is_new and not treated else None
