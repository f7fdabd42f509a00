"""Finds the parts of a committed log that even a complete recording does not show.

Raft commits an entry once a majority has it, so it seems that each committed entry must have crossed a link. But a sole
voter is a majority by itself. What it commits is sent later, or only within a snapshot, or never.
"""

from __future__ import annotations

import sqlite3

from raftmon.driver.analysis.messages.voters import RecordedVoters
from raftmon.driver.checkers.wire.checker import END
from raftmon.driver.histories.history import NEVER
from raftmon.monitor.raft.database.contents import SENT_BY_LEADER, list_message_nodes

_NAMED_AND_UNREAD = """
    WITH sent AS (
        SELECT e.log_index, operation, time_ns FROM distinct_entries e JOIN messages ON messages.id = message
        WHERE grp = :group
    ), named AS (
        SELECT log_index, time_ns FROM messages WHERE kind = 'MsgApp' AND grp = :group
        UNION ALL SELECT snapshot_index, time_ns FROM messages WHERE kind = 'MsgSnap' AND grp = :group
        UNION ALL SELECT log_index, time_ns FROM sent WHERE operation = 'opaque'
    )
    SELECT log_index, min(time_ns) FROM named
    WHERE log_index > 0 AND log_index NOT IN (SELECT log_index FROM sent WHERE operation != 'opaque')
    GROUP BY log_index
"""


def find_log_gaps(connection: sqlite3.Connection, group: str, last_write_ns: int) -> dict[int, int]:
    """Return the last index of each gap in a group's recorded log, with the time of the first message that names it.

    ``last_write_ns`` is when the last acknowledged write returned.

    A gap shows where it ends: an append names the entry before its own, and a snapshot its last one. If that entry was
    never sent, or its content is not understood, there is a gap. No message follows a gap at the end of the log.
    """
    gaps = dict(connection.execute(_NAMED_AND_UNREAD, {"group": group}))
    if _may_end_with_sole_voter(connection, group, last_write_ns):
        gaps[END] = NEVER
    return gaps


def _may_end_with_sole_voter(connection: sqlite3.Connection, group: str, last_write_ns: int) -> bool:
    """Whether the last leader may have needed no other node to commit.

    Is it not enough that the leader fell silent, and went on serving? No: a leader whose followers are dead is silent
    too, and must not commit. So the members must have changed. Not every codec can tell how they changed, and then the
    silence decides. A sole voter that has a learner is not silent, but that takes a codec that knows the roles.
    """
    changes = "SELECT 1 FROM entries JOIN messages ON messages.id = message WHERE operation = 'conf_change' AND grp = ?"
    if connection.execute(changes, (group,)).fetchone() is None:
        return False
    if len(RecordedVoters(connection).select(list_message_nodes(connection), group, NEVER)) <= 1:
        return True

    last_sent = f"SELECT max(time_ns) FROM messages WHERE {SENT_BY_LEADER} AND grp = ?"
    (last_sent_ns,) = connection.execute(last_sent, (group,)).fetchone()
    return bool(last_sent_ns < last_write_ns)
