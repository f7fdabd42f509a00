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
from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from raftmon.driver.cli.output import keep_lines_whole, neutral
from raftmon.driver.wrapping import print_wrapped


class NeutralConsole(Console):
    """A Console whose text passes ``neutral``. The environment variable COLUMNS takes precedence over ``width``."""

    def __init__(self, **settings: Any) -> None:
        if settings.get("width") is not None and (columns := os.environ.get("COLUMNS", "")).isdecimal():
            settings["width"] = int(columns)
        super().__init__(**{"markup": False, "emoji": False, **settings})

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """The segments of ``renderable``, each with neutral text."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else segment._replace(text=neutral(segment.text))


def show(what: RenderableType, width: int) -> None:
    """Print a table on standard output. Lines have at most ``width`` characters if that is not a terminal."""
    NeutralConsole(highlight=False, width=None if sys.stdout.isatty() else width).print(what)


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
