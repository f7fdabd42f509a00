"""The size and duration of a snapshot's transfer."""

from __future__ import annotations

import sqlite3
from typing import Any

from raftmon.monitor.raft.message import SNAPSHOT_INCOMPLETE, SNAPSHOT_SENT

_END_OF_TRANSFER = """
    SELECT time_ns, kind, CAST(text AS INTEGER) AS size FROM events
    WHERE channel = (SELECT channel FROM messages WHERE id = :id) AND kind IN (:sent, :incomplete)
"""
_RESPONSE_OR_NEXT_ATTEMPT = """
    SELECT time_ns, kind FROM messages WHERE id > :id AND grp = :grp AND (
        (kind = 'MsgAppResp' AND source = :target AND NOT reject AND log_index >= :snapshot_index)
        OR (kind = 'MsgSnap' AND target = :target)
    ) ORDER BY id LIMIT 1
"""


def measure_snapshot(connection: sqlite3.Connection, message: sqlite3.Row) -> dict[str, Any]:
    """Return ``bytes``, ``complete``, ``sent_ms`` and ``acknowledged_ms`` of a MsgSnap. Each is None if not recorded.

    ``bytes`` is the size of the database that follows the message. Both times count from the message.
    """
    parameters = {**dict(message), "sent": SNAPSHOT_SENT, "incomplete": SNAPSHOT_INCOMPLETE}
    transfer: dict[str, Any] = dict.fromkeys(("bytes", "complete", "sent_ms", "acknowledged_ms"))

    end = connection.execute(_END_OF_TRANSFER, parameters).fetchone()
    if end is not None:
        transfer["bytes"] = end["size"]
        transfer["complete"] = end["kind"] == SNAPSHOT_SENT
        if transfer["complete"]:
            transfer["sent_ms"] = round((end["time_ns"] - message["time_ns"]) / 1e6, 3)

    response = connection.execute(_RESPONSE_OR_NEXT_ATTEMPT, parameters).fetchone()
    if response is not None and response["kind"] == "MsgAppResp":
        transfer["acknowledged_ms"] = round((response["time_ns"] - message["time_ns"]) / 1e6, 3)
    return transfer


def format_snapshot(index: int, transfer: dict[str, Any]) -> str:
    """Return a description of the snapshot up to ``index``. ``transfer`` is the result of ``measure_snapshot``."""
    parts = [f"snapshot {index}"]
    if transfer["complete"]:
        parts.append(f"{transfer['bytes']:,} B in {transfer['sent_ms']:,.1f} ms")
    elif transfer["bytes"] is not None:
        parts.append(f"{transfer['bytes']:,} B until the transfer or its recording broke off")

    if transfer["acknowledged_ms"] is not None:
        parts.append(f"acknowledged after {transfer['acknowledged_ms']:,.1f} ms")
    return ", ".join(parts)
