"""Copies a message database without the keys and values that are private, and without columns that are not listed."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Collection
from pathlib import Path

from raftmon.driver.storage.quotes import LEFT_OUT
from raftmon.driver.storage.shared_fields import MESSAGE_COLUMNS
from raftmon.monitor.raft.treatment import RuleEffect, parse_treatment

_OPERATIONS_WITHOUT_DATA = ("noop", "conf_change", "compaction", "alarm", "lease_", "cluster_", "downgrade_")
_MEMBER_KEYS = ("/0/members/", "/0/version")


def copy_database(
    source: sqlite3.Connection, target: Path, own_keys: Collection[str] | None = (), *, with_comments: bool = True
) -> None:
    """Copy the messages. Entries keep their contents only if they have one of ``own_keys``, or any key with None.

    Unless ``with_comments``, a verdict keeps only the steps that raftmon can tell from the comment of a user's rule.
    """

    def is_harmless(operation: str, key: str | None) -> bool:
        if operation.startswith(_OPERATIONS_WITHOUT_DATA):
            return True
        if not key:  # such as a login, or the condition of a transaction
            return own_keys is None and operation == "txn"
        return own_keys is None or key in own_keys or key.startswith(_MEMBER_KEYS)

    # The file is written last and from scratch, so that no free page has an old row.
    with contextlib.closing(sqlite3.connect("", isolation_level=None)) as scratch:
        source.backup(scratch)
        _clear_unlisted(scratch)
        scratch.create_function("is_harmless", 2, is_harmless)
        # Since format 5, ``entries`` is a view, and each entry's contents are in one table.
        is_view = scratch.execute("SELECT 1 FROM sqlite_master WHERE name = 'entries' AND type = 'view'").fetchone()
        table = "distinct_entries" if is_view else "entries"
        scratch.execute(
            f"UPDATE {table} SET key = iif(key != '', ?, key), value = NULL, detail = NULL "
            "WHERE NOT is_harmless(operation, key)",
            (LEFT_OUT,),
        )
        if not with_comments:
            scratch.create_function("keep_steps", 1, _keep_steps)
            scratch.execute("UPDATE messages SET verdict = keep_steps(verdict) WHERE verdict IS NOT NULL")
        scratch.execute("VACUUM INTO ?", (str(target),))


def _keep_steps(verdict: object) -> str:
    steps = parse_treatment(str(verdict)).steps
    return ", ".join(step.text for step in steps if step.effect is not RuleEffect.OTHER) or LEFT_OUT


def _clear_unlisted(database: sqlite3.Connection) -> None:
    """Empty the tables and columns that are not listed. They stay, so that every query of their format works."""
    columns = database.execute(
        "SELECT t.name, c.name, c.\"notnull\" FROM sqlite_master t, pragma_table_info(t.name) c WHERE t.type = 'table'"
    )
    for table, column, is_required in columns.fetchall():
        if table not in MESSAGE_COLUMNS:
            database.execute(f"DELETE FROM {_quote_name(table)}")
        elif column not in MESSAGE_COLUMNS[table].split():
            database.execute(f"UPDATE {table} SET {_quote_name(column)} = ?", (0 if is_required else None,))


def _quote_name(name: str) -> str:
    """The database may come from a stranger."""
    return '"' + name.replace('"', '""') + '"'
