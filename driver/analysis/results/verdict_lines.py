"""Lays out the labelled lines of a verdict for the terminal."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

from rich.console import Console, ConsoleOptions, Group, RenderableType
from rich.table import Table
from rich.text import Text

from raftmon.driver.analysis.results.conclusions import AVAILABILITY, CRASH, Conclusion
from raftmon.driver.checkers.base import Valid
from raftmon.driver.escaping import neutral
from raftmon.driver.storage.results import Explanation
from raftmon.driver.wrapping import wrap_line

COLOURS = {"valid": "bold green", "invalid": "bold red", "unknown": "bold yellow"}
_PATH_PART = re.compile(r"[^/]*/|[^/]+")

Row = tuple[str, Iterable[RenderableType]]
"""A label and its lines."""


class _Wrapped:
    """A line that breaks between words. A path that is wider than the column breaks after a slash."""

    def __init__(self, line: Text) -> None:
        self._line = line

    def __rich_console__(self, _console: Console, options: ConsoleOptions) -> Iterator[Text]:
        for paragraph in neutral(self._line.plain).split("\n"):
            # A line that begins with a time, or with an indent, goes on below its last column.
            indent = None if paragraph[:1] == " " else 0
            for row in wrap_line(paragraph, options.max_width, indent):
                for piece in _break_at_slashes(row, options.max_width):
                    yield Text(piece, style=self._line.style, overflow="fold")


def _break_at_slashes(row: str, width: int) -> list[str]:
    pieces = [""]
    for part in _PATH_PART.findall(row):
        if pieces[-1] and len(pieces[-1] + part) > width:
            pieces.append("")
        pieces[-1] += part
    return pieces


def make_table(rows: Iterable[Row]) -> Table:
    """Return rows as two columns. Rows without lines are left out."""
    table = Table.grid(padding=(0, 2), expand=True)
    table.add_column(style="dim", no_wrap=True)
    table.add_column(overflow="fold", ratio=1)
    for label, lines in rows:
        if content := list(lines):
            table.add_row(label, Group(*(_Wrapped(line) if isinstance(line, Text) else line for line in content)))
    return table


def conclusion_rows(conclusions: Sequence[Conclusion]) -> Iterator[tuple[str, list[Text]]]:
    """Yield (label, lines) for each conclusion and its explanation. A label that repeats the one above is empty."""
    label_above = ""
    for conclusion in conclusions:
        style = COLOURS[conclusion.verdict] if conclusion.verdict in (Valid.NO, Valid.UNKNOWN) else ""
        if conclusion.label == CRASH:
            style = "red"
        texts = conclusion.text.split("\n") if conclusion.label == AVAILABILITY else [conclusion.text]
        lines = [Text(text, style="dim" if conclusion.is_doubtful else style) for text in texts]
        if conclusion.explanation is not None:
            lines += _describe_cause(conclusion.explanation)
        yield "" if conclusion.label == label_above else conclusion.label, lines
        label_above = conclusion.label


def _describe_cause(explanation: Explanation) -> Iterator[Text]:
    """Yield an anomaly's cause and the similar known bugs. A mere broken property is shown by its messages."""
    if explanation.rule_only:
        yield from (Text(f"  {message}") for message in explanation.messages)
    else:
        yield Text(f"why: {explanation.blame}")
    if explanation.known:
        yield Text(explanation.known, style="bold")


def format_conclusions(conclusions: Sequence[Conclusion]) -> list[str]:
    """Return the labelled lines as plain text, for commands that print no box."""
    width = max((len(conclusion.label) for conclusion in conclusions), default=0)
    lines = []
    for label, (first, *further) in conclusion_rows(conclusions):
        lines.append(f"{label:<{width}}  {first.plain}")
        lines += [f"{'':<{width}}  {line.plain}" for line in further]
    return lines
