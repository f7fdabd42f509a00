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
from raftmon.monitor.raft.database.query import MESSAGE_TABLES, Filter, select_messages
from raftmon.monitor.raft.fields import RECORDED_FIELDS
from raftmon.setup.process.limits import uncollected

_WORDED = ["operations", "reject_hint", "context", "group", "verdict", "arrival", "late_ms", "description", "action"]
_PLAIN = ", ".join(f'{field.sql} AS "{field.name}"' for field in RECORDED_FIELDS if field.name not in _WORDED)
_ALIASES = {field.column: field.name for field in RECORDED_FIELDS if field.column}
_WITH_CONTENT = f"""
    SELECT (time_ns - :zero_ns) / 1e9 AS at_s, {_PLAIN},
        CASE
            WHEN arrival NOTNULL OR NOT delivered OR copies_ns NOTNULL OR reject OR snapshot_index
                OR instr(kind, 'Vote') THEN m.id
            ELSE json_array(reject_hint, hex(context), grp, verdict, action, rules) || CASE WHEN entries THEN (
                SELECT json_group_array(json_array(operation, key, hex(value), detail, request_id))
                FROM entries WHERE message = m.id) ELSE '' END
        END AS content
    FROM {MESSAGE_TABLES} ORDER BY m.id
"""
"""Messages with the same ``content`` have the same columns ``_WORDED``. An unusual message's content is its id."""


@uncollected()
def read_frame(recording: Recording) -> pandas.DataFrame:
    """Return the messages in recorded order. The columns are in no particular order."""
    record, zero_ns = recording.messages, recording.zero_ns
    cursor = record.execute(_WITH_CONTENT, {"zero_ns": zero_ns})
    cursor.row_factory = None
    frame = pandas.DataFrame(cursor.fetchall(), columns=[column for column, *_ in cursor.description])

    first_ids = frame["id"][~frame["content"].duplicated()].tolist()
    messages = map(MessageReader(recording).read, select_messages(record, Filter(ids=tuple(first_ids))))
    select_worded = itemgetter(*map(CSV_COLUMNS.index, _WORDED))
    worded = pandas.DataFrame([select_worded(format_row(message)) for message in messages], columns=_WORDED)

    positions, _ = frame["content"].factorize()
    frame[_WORDED] = worded.take(positions).reset_index(drop=True)
    return frame.assign(**{alias: frame[column] for alias, column in _ALIASES.items()})
