"""The tables of ``messages.sqlite`` (docs/reference/formats.md).

A leader may send the same thousand entries a thousand times. So ``distinct_entries`` has each entry once, under a
number, and ``entry_runs`` says which runs of consecutive numbers a message carries. The view ``entries`` joins the two.
A query that needs only the first copy of each entry is faster on ``distinct_entries``, which has the same columns.
"""

from __future__ import annotations

from raftmon.monitor.raft.fields import RECORDED_FIELDS

KEPT_VALUE = 256
"""The number of bytes that are stored of each value."""
RUN_ALIGNMENT = 64
"""A run of several entries begins at a multiple of this number, and ends before the next. An entry thus knows the two
numbers at which its runs can begin, and an index finds them."""

ENTRY_COLUMNS = "log_index, term, operation, key, value, value_size, request_id, detail"
ENTRIES_VIEW = f"""CREATE VIEW entries AS
    SELECT r.message AS message, r.position + d.entry - r.first_entry AS position, part, {ENTRY_COLUMNS}
    FROM entry_runs r JOIN distinct_entries d
    ON d.entry BETWEEN r.first_entry AND r.last_entry
        AND r.first_entry IN (d.entry, d.entry - d.entry % {RUN_ALIGNMENT})"""


def _define_message_columns() -> str:
    """Return the columns of ``messages``. The id of the channel stands in for its name."""
    definitions = {field.stored_name: field.definition for field in RECORDED_FIELDS}
    definitions["channel"] = "INTEGER NOT NULL REFERENCES channels(id)"
    return ", ".join(f"{column} {definition}" for column, definition in definitions.items() if definition)


TABLES = f"""
CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE channels (
    id INTEGER PRIMARY KEY, name TEXT NOT NULL, system TEXT NOT NULL, source TEXT, target TEXT,
    source_address TEXT NOT NULL, target_address TEXT NOT NULL
);
CREATE TABLE messages ({_define_message_columns()});
CREATE TABLE forged (
    id INTEGER PRIMARY KEY, time_ns INTEGER NOT NULL, kind TEXT NOT NULL, source TEXT NOT NULL, target TEXT NOT NULL,
    term INTEGER NOT NULL, log_term INTEGER NOT NULL, log_index INTEGER NOT NULL, commit_index INTEGER NOT NULL,
    reject INTEGER NOT NULL, packet INTEGER NOT NULL, delivered INTEGER NOT NULL, rule TEXT
);
CREATE TABLE rewrites (message INTEGER PRIMARY KEY REFERENCES messages(id), rule TEXT NOT NULL);
CREATE TABLE distinct_entries (
    entry INTEGER NOT NULL, part INTEGER NOT NULL, message INTEGER NOT NULL REFERENCES messages(id),
    position INTEGER NOT NULL, log_index INTEGER NOT NULL, term INTEGER NOT NULL, operation TEXT NOT NULL, key TEXT,
    value BLOB, value_size INTEGER NOT NULL, request_id TEXT, detail TEXT, PRIMARY KEY (entry, part)
) WITHOUT ROWID;
CREATE TABLE entry_runs (
    message INTEGER NOT NULL REFERENCES messages(id), position INTEGER NOT NULL, first_entry INTEGER NOT NULL,
    last_entry INTEGER NOT NULL, PRIMARY KEY (message, position)
) WITHOUT ROWID;
{ENTRIES_VIEW};
CREATE TABLE events (
    time_ns INTEGER NOT NULL, kind TEXT NOT NULL, channel INTEGER NOT NULL, text TEXT NOT NULL, packet INTEGER NOT NULL
);
CREATE TABLE changes (
    time_ns INTEGER NOT NULL, grp TEXT NOT NULL, what TEXT NOT NULL, node TEXT NOT NULL, value TEXT NOT NULL,
    packet INTEGER NOT NULL
);
CREATE TABLE states (
    time_ns INTEGER NOT NULL, grp TEXT NOT NULL, node TEXT NOT NULL, term INTEGER NOT NULL, role TEXT NOT NULL,
    commit_index INTEGER NOT NULL, match_index INTEGER NOT NULL, leader TEXT
);
CREATE TABLE elections (
    grp TEXT NOT NULL, term INTEGER NOT NULL, candidate TEXT NOT NULL, start_ns INTEGER NOT NULL, cause TEXT NOT NULL,
    silent_ms REAL, end_ns INTEGER, winner TEXT, votes TEXT NOT NULL, pre_vote_ns INTEGER
);
CREATE TABLE violations (
    id INTEGER PRIMARY KEY, time_ns INTEGER NOT NULL, grp TEXT NOT NULL, invariant TEXT NOT NULL,
    sentence TEXT NOT NULL, witnesses TEXT NOT NULL
);
"""
LIVE_INDEXES = """
CREATE INDEX messages_time ON messages(time_ns);
CREATE INDEX entry_runs_first ON entry_runs(first_entry, last_entry);
CREATE INDEX states_node ON states(node, time_ns);
"""  # for queries of a live run; cheap to maintain
INDEXES = """
CREATE INDEX messages_packet ON messages(last_packet);
CREATE INDEX entries_index ON distinct_entries(log_index);
CREATE INDEX messages_kind ON messages(kind, time_ns);
CREATE INDEX messages_link ON messages(source, target, time_ns);
CREATE INDEX entries_key ON distinct_entries(key);
"""  # created at the end: sorting all rows once is cheaper than inserting each
