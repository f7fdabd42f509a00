"""Reads a run's messages as a data frame, with the columns of ``export --csv`` and of ``messages --format csv``.

Wording a message takes much longer than reading it. An entry or a context is in several messages, so only the first
message with each content is worded.
"""

from __future__ import annotations

from operator import itemgetter

import pandas

from raftmon.driver.analysis.messages.formatting import CSV_COLUMNS, format_row
from raftmon.driver.analysis.messages.reader import MessageReader
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.query import MESSAGE_COLUMNS
from raftmon.setup.process.limits import uncollected

_ALIASES = {"from": "source", "to": "target", "index": "log_index", "commit": "commit_index", "grp": "group"}
_WORDED = ["operations", "reject_hint", "context", "group", "verdict", "arrival", "late_ms", "description", "action"]
_JOINED = "messages m LEFT JOIN channels c ON c.id = m.channel"  # an interrupted recorder may have stored no channel
_WITH_CONTENT = f"""
    SELECT (time_ns - :zero_ns) / 1e9 AS at_s, kind, m.source, m.target, term, log_term, log_index, commit_index,
        entries, first_index, last_index, reject, delivered, last_packet, size, m.id, first_packet, c.name AS channel,
        CASE
            WHEN arrival NOTNULL OR NOT delivered OR copies_ns NOTNULL OR reject OR snapshot_index
                OR instr(kind, 'Vote') THEN m.id
            ELSE json_array(reject_hint, hex(context), grp, verdict, action) || CASE WHEN entries THEN (
                SELECT json_group_array(json_array(operation, key, hex(value), detail, request_id))
                FROM entries WHERE message = m.id) ELSE '' END
        END AS content
    FROM {_JOINED} ORDER BY m.id
"""
"""Messages with the same ``content`` have the same columns ``_WORDED``. An unusual message's content is its id."""
_BY_IDS = f"SELECT {MESSAGE_COLUMNS} FROM {_JOINED} WHERE m.id IN (SELECT value FROM json_each(?)) ORDER BY m.id"


@uncollected()
def read_frame(recording: Recording) -> pandas.DataFrame:
    """Return the messages in recorded order. The columns are in no particular order."""
    record, zero_ns = recording.messages, recording.zero_ns
    cursor = record.execute(_WITH_CONTENT, {"zero_ns": zero_ns})
    cursor.row_factory = None
    frame = pandas.DataFrame(cursor.fetchall(), columns=[column for column, *_ in cursor.description])

    first_ids = frame["id"][~frame["content"].duplicated()].tolist()
    messages = map(MessageReader(recording).read, record.execute(_BY_IDS, (str(first_ids),)))
    select_worded = itemgetter(*map(CSV_COLUMNS.index, _WORDED))
    worded = pandas.DataFrame([select_worded(format_row(message)) for message in messages], columns=_WORDED)

    positions, _ = frame["content"].factorize()
    frame[_WORDED] = worded.take(positions).reset_index(drop=True)
    return frame.assign(**{alias: frame[column] for alias, column in _ALIASES.items()})
