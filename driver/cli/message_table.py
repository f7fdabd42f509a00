"""Prints messages as a table whose columns are as narrow as their values allow."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, islice
from typing import Any, NamedTuple

from raftmon.driver.analysis.messages.formatting import format_detail
from raftmon.driver.wrapping import print_wrapped, terminal_columns

_Message = dict[str, Any]
_MEASURED_ROWS = 200
_DETAIL_WIDTH = 26  # enough for the context of a heartbeat, the most frequent long detail
_MIN_DETAIL_WIDTH = 22  # with less room, long details continue below the other columns


class _Column(NamedTuple):
    """A column's heading, a function that returns its cell, and its width while no message is known."""

    heading: str
    format_cell: Callable[[_Message], str]
    expected_width: int
    is_text: bool = False


def _format_link(message: _Message, arrow: str) -> str:
    return f"{message['from'] or '?'}{arrow}{message['to'] or '?'}"


_SECONDS = _Column("seconds", lambda message: f"{message['at_s']:.6f}", 9)
_PACKET = _Column("packet", lambda message: str(message["packets"][1]), 6)
_KIND = _Column("kind", lambda message: message["kind"], 16, is_text=True)
_POSITION = (
    _Column("term", lambda message: str(message["term"]), 4),
    _Column("index", lambda message: str(message["index"]), 5),
    _Column("commit", lambda message: str(message["commit"]), 6),
)
_WIDE_COLUMNS = (
    _SECONDS,
    _PACKET,
    _KIND,
    _Column("link", lambda message: _format_link(message, " -> "), 8, is_text=True),
    *_POSITION,
    _Column("entries", lambda message: str(message["entries"] or ""), 7),
)
_SIZE = _Column("bytes", lambda message: f"{message.get('size') or 0:,}", 6)
_NARROW_COLUMNS = (
    _SECONDS,
    _KIND,
    _Column("link", lambda message: _format_link(message, "->"), 6, is_text=True),
    *_POSITION,
)


class _Layout:
    """The widths of columns, which grow when a later cell needs more room."""

    def __init__(self, columns: Sequence[_Column], gap: str, sample: Sequence[_Message]) -> None:
        self._columns = columns
        self._gap = gap
        self._widths = []
        for column in columns:
            widest = max((len(column.format_cell(message)) for message in sample), default=column.expected_width)
            self._widths.append(max(widest, len(column.heading)))
        self._make_template()

    def format_heading(self) -> str:
        return self._join([column.heading for column in self._columns])

    def format_row(self, message: _Message) -> str:
        cells = [column.format_cell(message) for column in self._columns]
        if "operation" in message:  # a client's call or response has no packet, and no place in the log
            cells = ["" if cell == "0" else cell for cell in cells]
        return self._join(cells)

    def _join(self, cells: Sequence[str]) -> str:
        """Return the aligned cells, and the gap before the details."""
        row = self._template % tuple(cells)
        if len(row) > self._row_width:
            self._widths = list(map(max, self._widths, map(len, cells)))
            self._make_template()
        return row

    def _make_template(self) -> None:
        fields = [
            f"%-{width}s" if column.is_text else f"%{width}s"
            for column, width in zip(self._columns, self._widths, strict=True)
        ]
        self._template = self._gap.join(fields) + "  "
        self._row_width = len(self._template % (("",) * len(fields)))


def print_table(messages: Iterable[_Message], *, verbose: bool, is_live: bool, is_capture: bool = False) -> None:
    """Print a heading and a row per message. If ``is_live``, no message is held back to measure the columns.

    A narrow terminal has no columns for the packet and the number of entries, unless ``verbose``. A capture keeps
    its packets, because only their numbers lead from a finding to its messages and to Wireshark.
    """
    remaining = iter(messages)
    sample = [] if is_live else list(islice(remaining, _MEASURED_ROWS))
    columns = terminal_columns()

    wide = (*_WIDE_COLUMNS, _SIZE) if verbose else _WIDE_COLUMNS
    layout = _Layout(wide, "  ", sample)
    is_narrow = False
    if columns is not None and len(layout.format_heading()) + _DETAIL_WIDTH > columns:
        is_narrow = not verbose
        narrow = (_SECONDS, _PACKET, *_NARROW_COLUMNS[1:]) if is_capture else _NARROW_COLUMNS
        layout = _Layout(narrow if is_narrow else wide, " ", sample)

    def print_row(cells: str, detail: str) -> None:
        if columns is None:
            sys.stdout.write((cells + detail).rstrip() + "\n")  # the stream escapes control characters
            return
        has_room = len(cells) + _MIN_DETAIL_WIDTH <= columns
        print_wrapped((cells + detail).rstrip(), indent=len(cells) if has_room else _SECONDS.expected_width + 1)

    print_row(layout.format_heading(), "details")
    for message in chain(sample, remaining):
        detail = format_detail(message, complete=verbose)
        if is_narrow and message["entries"] > 1:
            detail = f"{message['entries']} entries: {detail}".removesuffix(": ")
        if message["kind"] == "MsgApp" and message["log_term"] and (verbose or "step" not in message):
            detail = f"prev {message['log_term']}/{message['index']}, {detail}".removesuffix(", ")
        print_row(layout.format_row(message), detail)
