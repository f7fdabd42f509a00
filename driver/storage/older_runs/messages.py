"""The ``messages.sqlite`` of earlier releases. ``open_store`` supplies its missing columns; this module fills them."""

from __future__ import annotations

import re
import sqlite3
from pathlib import Path

import orjson

from raftmon.driver.storage.older_runs.fates import supply_fates
from raftmon.monitor.raft.database.reading import supply_columns

_WITNESS = re.compile(r"Msg\w+ (\S+)->\S+ term (\d+)")


def upgrade_messages(connection: sqlite3.Connection, capture: Path | None) -> None:
    """Let a connection to a database before format 3 show the senders of witnesses, and the fates of messages."""
    connection.create_function("add_senders", 2, add_senders, deterministic=True)
    supply_columns(connection, "violations", witnesses="add_senders(witnesses, sentence)")
    if capture is not None:
        supply_fates(connection, capture)


def add_senders(stored_witnesses: str, violation_sentence: str) -> str:
    """Return the JSON of a violation's messages with ``source`` and ``term``, which only their sentences had."""
    witnesses = orjson.loads(stored_witnesses)
    for witness in witnesses:
        if witness.get("source") is None and (match := _WITNESS.match(witness["sentence"])):
            witness |= {"source": match[1], "term": int(match[2])}

    # The offender sent the last message, and the violation's sentence begins with its name.
    if witnesses and witnesses[-1].get("source") is None:
        witnesses[-1]["source"] = violation_sentence.partition(" ")[0].removesuffix("'s")
    return orjson.dumps(witnesses).decode()
