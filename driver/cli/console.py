"""rich's console with neutral text: its own colours and cursor pass, escapes inside what it prints do not.

``say`` is for whoever waits for a command: standard output has its results alone.
"""

from __future__ import annotations

import contextlib
import os
import platform
import re
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import orjson
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from raftmon.driver.cli.output import keep_lines_whole, neutral
from raftmon.driver.wrapping import print_wrapped, terminal_columns

_COLUMN_GAP = 2
_FEWEST_FIGURES = 3


class NeutralConsole(Console):
    """A Console whose text passes ``neutral``. The environment variable COLUMNS takes precedence over ``width``."""

    def __init__(self, **settings: Any) -> None:
        if settings.get("width") is not None and (columns := os.environ.get("COLUMNS", "")).isdecimal():
            settings["width"] = int(columns)
        super().__init__(**{"markup": False, "emoji": False, **settings})

    def on_broken_pipe(self) -> None:
        """Raise the error as ``print`` does. rich would exit with status 1, which means *invalid*."""
        raise BrokenPipeError

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """The segments of ``renderable``, each with neutral text."""
        if isinstance(renderable, Text) and (spelled := neutral(renderable.plain)) != renderable.plain:
            renderable = renderable.copy()
            renderable.plain = spelled  # escapes take room, so the line must be broken with them, or its end is cropped
        for segment in super().render(renderable, options):
            yield segment if segment.control else segment._replace(text=neutral(segment.text))


def show(table: Table, width: int | None = None) -> None:
    """Print a table without borders. Lines have at most ``width`` characters if standard output is not a terminal.

    On a terminal no word is cut or split. If the columns do not fit even so, a row's labels get a line above its
    figures, which are the columns that are justified to the right. If those do not fit either, it becomes a paragraph.
    """
    columns = terminal_columns()
    if columns is None:
        NeutralConsole(highlight=False, width=width).print(table)
    elif widths := _fit_columns(table, columns):
        for column, column_width in zip(table.columns, widths, strict=True):
            column.width = column_width
        NeutralConsole(highlight=False, width=columns).print(table)
    else:
        for column in table.columns:
            column.header = str(column.header).replace("\n", " ")  # both layouts give a heading one line
        if table.title:
            print_wrapped(str(table.title))
        if not _print_labels_above(table, columns):
            _print_paragraphs(table)
        if table.caption:
            print_wrapped(str(table.caption))


def _fit_columns(table: Table, columns: int) -> list[int] | None:
    """Return a width for each column that holds its longest word or figure. None if the terminal is too narrow."""
    texts = [neutral("\n".join(map(str, (column.header, *column.cells)))) for column in table.columns]
    widths = [max(map(cell_len, text.split()), default=1) for text in texts]
    for index, column in enumerate(table.columns):
        if column.justify == "right":  # a figure stays on one line with its unit
            widths[index] = max([widths[index], *(cell_len(str(cell)) for cell in column.cells)])
    wanted = [max(map(cell_len, text.split("\n"))) for text in texts]
    spare = columns - sum(widths) - _COLUMN_GAP * (len(widths) - 1)
    if spare < 0:
        return None

    # The narrowest column grows first, so that only sentences wrap.
    for _ in range(spare):
        if narrow := [index for index, width in enumerate(widths) if width < wanted[index]]:
            widths[min(narrow, key=lambda index: widths[index])] += 1
    return widths


def _print_labels_above(table: Table, columns: int) -> bool:
    """Print each row's labels on one line, and its figures in columns on the next. Return False if they do not fit."""
    labels = [list(map(str, column.cells)) for column in table.columns if column.justify != "right"]
    figures = [[str(column.header), *map(str, column.cells)] for column in table.columns if column.justify == "right"]
    widths = [max(map(cell_len, texts)) + _COLUMN_GAP for texts in figures]
    if len(figures) < _FEWEST_FIGURES or sum(widths) > columns:
        return False

    heading, *rows = ("".join(map(str.rjust, texts, widths)) for texts in zip(*figures, strict=True))
    print(heading)
    for row, *names in zip(rows, *labels, strict=True):
        print_wrapped("  ".join(filter(None, names)))
        print(row)
    return True


def _print_paragraphs(table: Table) -> None:
    """Print each row's first cell, and below it the other cells with their headings."""
    headings = [str(column.header) for column in table.columns[1:]]
    width = max(map(len, headings), default=0)
    for first, *cells in zip(*(column.cells for column in table.columns), strict=True):
        print(first)
        for heading, cell in zip(headings, cells, strict=True):
            label = f"  {heading:<{width}}  " if width else "  "
            for line in str(cell).splitlines():
                print_wrapped(label + line, indent=len(label))
                label = " " * len(label)


def print_json(value: Any) -> None:
    """Print what ``--json`` asks for."""
    keep_lines_whole()
    print(orjson.dumps(value, option=orjson.OPT_INDENT_2).decode())


def say(text: str) -> None:
    """Print a text on standard error at once. Its lines are wrapped only on a terminal."""
    print_wrapped(text, file=sys.stderr, flush=True)


def machine() -> str:
    """``Linux 6.18.44, 2 processors (AMD EPYC), 24 GB of memory``. The kernel may not give the processors' name."""
    cpu_model = ""
    with contextlib.suppress(OSError):
        match = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
        cpu_model = f" ({match[1].strip()})" if match else ""
    memory_gb = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 1e9
    return f"Linux {platform.release()}, {os.cpu_count()} processors{cpu_model}, {memory_gb:.0f} GB of memory"
