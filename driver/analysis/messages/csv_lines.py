"""Writes many messages as CSV. Wording a message takes much longer than reading it, so each content is worded once."""

from __future__ import annotations

import csv
import sqlite3
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import islice
from operator import itemgetter
from types import SimpleNamespace
from typing import Any

from raftmon.driver.analysis.messages.formatting import CSV_COLUMNS, format_row
from raftmon.driver.analysis.messages.reader import MessageReader
from raftmon.monitor.raft.fields import RECORDED_FIELDS

_VARYING = (
    "id", "at_s", "from", "to", "term", "index", "commit", "entries", "channel", "first_packet", "last_packet", "size",
    "time_ns",
)  # fmt: skip
"""The columns in which messages of the same content differ, in their order. They change no other column."""
_NAMES = [field.name for field in RECORDED_FIELDS]
_read_varying = itemgetter(*(_NAMES.index(name) for name in _VARYING if name != "at_s"))
_read_content = itemgetter(*(position for position, name in enumerate(_NAMES) if name not in _VARYING))
_ID, _ENTRIES, _SNAPSHOT = map(_NAMES.index, ("id", "entries", "snapshot_index"))
_VARYING_CELLS = [CSV_COLUMNS.index(name) for name in _VARYING]
_NUMBERS = {field.name for field in RECORDED_FIELDS if field.definition.startswith("INTEGER")}
_TEXT_CELLS = [position for position, name in enumerate(CSV_COLUMNS) if name not in (*_VARYING, *_NUMBERS)]
_BATCH_ROWS = 1000
_MAX_TEMPLATES = 5000

_format_line = csv.writer(SimpleNamespace(write=str)).writerow  # returns what ``write`` returns


def format_csv_lines(rows: Iterable[sqlite3.Row], reader: MessageReader) -> Iterator[str]:
    """Yield what ``csv`` writes for ``format_row`` of each row of ``select_messages``, many lines at a time."""
    templates: dict[object, str] = {}
    remaining = iter(rows)
    while batch := list(islice(remaining, _BATCH_ROWS)):
        if len(templates) > _MAX_TEMPLATES:
            templates.clear()
        contents = _list_contents(batch, reader)
        unknown: dict[object, sqlite3.Row] = {}  # the first row of each
        for content, row in zip(contents, batch, strict=True):
            if content not in templates:
                unknown.setdefault(content, row)
        operations = reader.select_operations([row[_ID] for row in unknown.values() if row[_ENTRIES]])

        lines = []
        for content, row in zip(contents, batch, strict=True):
            if content not in templates:  # in this order, as the reader may take a row's time for second 0
                templates[content] = _make_template(reader.read(row, operations.get(row[_ID], ())))
            number, source, target, *position, channel, first, last, size, time_ns = _read_varying(row[:])
            at_s = round((time_ns - reader.zero_ns) / 1e9, 6)
            link = _quote(source), _quote(target)
            cells = (number, at_s, *link, *position, _quote(channel), first, last, size, time_ns)
            lines.append(templates[content] % cells)
        yield "".join(lines)


def _list_contents(rows: list[sqlite3.Row], reader: MessageReader) -> list[object]:
    """Return equal keys for messages of the same content. A snapshot's description also has the end of its transfer."""
    runs = reader.select_entry_runs([row[_ID] for row in rows if row[_ENTRIES]])
    return [row[_ID] if row[_SNAPSHOT] else (_read_content(row[:]), runs.get(row[_ID])) for row in rows]


def _make_template(message: dict[str, Any]) -> str:
    """Return the line of a message, with ``%s`` in place of the ``_VARYING`` cells."""
    cells = format_row(message)
    for position in _TEXT_CELLS:
        if isinstance(cells[position], str):
            cells[position] = cells[position].replace("%", "%%")
    for position in _VARYING_CELLS:
        cells[position] = "%s"
    return str(_format_line(cells))


@lru_cache(maxsize=4096)
def _quote(name: str | None) -> str:
    return str(_format_line([name])).removesuffix("\r\n") if name else ""
