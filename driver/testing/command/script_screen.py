"""Prints the lines of ``raftmon test``. A terminal gets them wrapped and coloured, with a line of progress below.

rich's live display is not used, because its thread could hold a lock while this process forks a test.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable

from rich.cells import cell_len, set_cell_size

from raftmon.driver.escaping import neutral
from raftmon.driver.run.interruption import redirect_unread, was_interrupted
from raftmon.driver.testing.outcomes import UNDECIDED, Ending
from raftmon.driver.testing.reporting.script_output import OutputLine
from raftmon.driver.wrapping import terminal_columns, wrap_line

_ERASE_LINE = "\r\x1b[K"
_RESET = "\x1b[0m"
_RED = "\x1b[1;31m"
_COLOURS = {
    Ending.OK: "\x1b[32m",
    Ending.NOT_APPLICABLE: "\x1b[2m",
    **dict.fromkeys((*UNDECIDED, Ending.KNOWN_BUG), "\x1b[1;33m"),
}
_SHORT_INDENT = 6


class ScriptScreen:
    """Standard output. ``shows_progress`` is whether it is a terminal that can rewrite a line."""

    def __init__(self) -> None:
        self.shows_progress = terminal_columns() is not None and os.environ.get("TERM") not in ("dumb", "unknown")
        self._has_colours = self.shows_progress and not os.environ.get("NO_COLOR")
        self._progress = ""

    def print_line(self, text: str) -> None:
        """Print a line that stays."""
        self.print_rows([OutputLine(text)])

    def print_rows(self, rows: Iterable[OutputLine]) -> None:
        """Print rows above the line of progress."""
        lines = [line for row in rows for line in self._format(row)]
        erase = _ERASE_LINE if self._progress else ""
        self._write(erase + "".join(f"{line}\n" for line in lines) + self._progress)

    def _format(self, row: OutputLine) -> list[str]:
        columns = terminal_columns()
        before = _printable(row.before)
        indent = None
        if row.ending is not None and columns is not None:
            indent = cell_len(before + row.result) + len(OutputLine.GAP)
            if indent > columns // 2:
                indent = _SHORT_INDENT

        lines = wrap_line(_printable(row.text), columns, indent)
        start = before + row.result
        if self._has_colours and row.ending is not None and lines[0].startswith(start):
            lines[0] = before + _COLOURS.get(row.ending, _RED) + row.result + _RESET + lines[0].removeprefix(start)
        return lines

    def show_progress(self, text: str) -> None:
        """Replace the line of progress, or remove it if ``text`` is empty."""
        if not self.shows_progress:
            return
        text = _printable(text)
        room = (terminal_columns() or 0) - len("^C") - 1  # the echo of Ctrl-C must not begin another line
        if cell_len(text) > room:
            text = set_cell_size(text, max(0, room - len("..."))) + "..."
        if text != self._progress:
            self._progress = text
            self._write(_ERASE_LINE + text)

    def _write(self, text: str) -> None:
        try:
            sys.stdout.write(text)
            sys.stdout.flush()
        except OSError:
            if not was_interrupted.is_set():
                raise
            redirect_unread(sys.stdout.fileno())
            sys.stdout.flush()


def _printable(text: str) -> str:
    """Escape control characters, and those that standard output cannot encode."""
    encoding = sys.stdout.encoding
    return neutral(text).encode(encoding, "backslashreplace").decode(encoding)
