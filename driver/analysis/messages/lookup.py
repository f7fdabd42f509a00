"""Finds the write in the log that a user names."""

from __future__ import annotations

import re
from collections.abc import Callable

from raftmon.driver.analysis.messages import writes
from raftmon.driver.analysis.messages.source import MessageSource
from raftmon.monitor.raft.database.query import Filter
from raftmon.setup.errors import InputError

_INDEX = re.compile(r"index:(\d{1,18})")


def find_write(source: MessageSource, text: str, wanted: Filter, note: Callable[[str], None]) -> writes.LoggedWrite:
    """Return the first write that ``text`` names within the times and term of ``wanted``. Raises InputError if none."""
    matches = [
        write
        for write in _find_candidates(source, text)
        if (wanted.since_ns is None or write.time_ns >= wanted.since_ns)
        and (wanted.until_ns is None or write.time_ns <= wanted.until_ns)
        and wanted.term in (None, write.term)
    ]
    if not matches:
        raise InputError(
            f"--trace {text}: no recorded message carries such a write. Give KEY, KEY=VALUE, index:N of the log, "
            "op:N of the history or op:slowest; --where 'entries > 0' lists the writes that were sent"
        )
    if len(matches) > 1:
        advice = "select another one with KEY=VALUE, --since or --term"
        note(f"this is the first of {len(matches):,} such writes; {advice}")
    return matches[0]


def _find_candidates(source: MessageSource, text: str) -> list[writes.LoggedWrite]:
    connection = source.connection
    if index := _INDEX.fullmatch(text):
        return writes.find_by_index(connection, int(index[1]))

    # A key may contain "=" itself, so each one is tried as the separator.
    readings: list[tuple[str, str | None]] = [(text, None)]
    readings += [(text[: sign.start()], text[sign.end() :]) for sign in re.finditer("=", text)]
    for key, value in readings:
        matches = writes.find_by_key(connection, key, value) + writes.find_proposals(connection, key, value)
        if key and matches:
            return sorted(matches)
    return []
