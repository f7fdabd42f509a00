"""What a user sees while a run goes on. Reads well in a terminal and in a log file."""

from __future__ import annotations

import threading
import time
from typing import Any

from rich.console import Console
from rich.progress import BarColumn, TextColumn
from rich.progress import Progress as ProgressBar
from rich.text import Text

from raftmon.driver.escaping import neutral
from raftmon.driver.quantities import count_outcomes
from raftmon.driver.run.progress import PHASES, WORKING, Progress, progress_line
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.wrapping import ERASE_ROW, has_progress_row, wrap_text

FIRST_S = 5.0
EVERY_S = 10.0
"""When a phase that lasts is spoken of first, and then again and again."""
_STAMP_WIDTH = 10


class RunScreen(Progress):
    """The progress of one run. On a terminal only its events stay, and each phase replaces the one before it."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._can_redraw = console.is_terminal and not console.is_dumb_terminal
        self._phase_row = ""
        self._drawing = threading.RLock()
        self._began_ns: int | None = None
        self._bar: ProgressBar | None = None
        self._task: Any = None
        self._next_line_s = 0.0
        self._phase_over = threading.Event()

    def announce(self, plan: str) -> None:
        """Print what the run will do."""
        self._console.print(Text(neutral(plan), style="bold"))

    def _draw_phase(self, text: str) -> None:
        """Replace the cursor's row by a phase, or erase the phase that it shows."""
        if not text and not self._phase_row:
            return
        self._phase_row = text
        row = (" " * _STAMP_WIDTH + text)[: self._console.width - 1].rstrip()
        self._console.file.write(ERASE_ROW + row)
        self._console.file.flush()
        if text:
            has_progress_row.set()
        else:
            has_progress_row.clear()

    def _print_line(self, text: str, style: str = "") -> None:
        # Before the clients' first operation is planned nobody knows how long it is until then.
        seconds = None if self._began_ns is None else max(0, time.monotonic_ns() - self._began_ns) / 1e9
        stamp = " " * _STAMP_WIDTH if seconds is None else f"{seconds:7.1f}s  "
        columns = self._console.width if self._console.is_terminal else None
        line = Text(wrap_text(stamp + neutral(text), columns, len(stamp)))
        line.stylize("dim", 0, len(stamp))
        line.stylize(style, len(stamp))
        with self._drawing:
            phase = self._phase_row
            self._draw_phase("")
            self._console.print(line, highlight=False, soft_wrap=columns is not None)
            self._draw_phase(phase)

    def phase(self, text: str) -> None:
        """Close the bar, and show the phase. If it takes long, print its time limit repeatedly."""
        self.close()
        if self._can_redraw and (text in PHASES or text == WORKING):
            with self._drawing:
                self._draw_phase(text)
        else:
            self._print_line(text)
        if text in PHASES:
            self._phase_over = threading.Event()
            arguments = (text, time.monotonic(), self._phase_over)
            threading.Thread(target=self._report_long_phase, args=arguments, name="phase", daemon=True).start()

    def _report_long_phase(self, text: str, began_s: float, over: threading.Event) -> None:
        wait_s = FIRST_S
        while not over.wait(wait_s):
            wait_s = EVERY_S
            self._print_line(f"{progress_line(text, time.monotonic() - began_s, None, None)} ({PHASES[text]})", "dim")

    def event(self, text: str) -> None:
        """Print a line above the bar."""
        self._print_line(text, "cyan")

    def began(self, begin_ns: int) -> None:
        """Let later lines count seconds from this CLOCK_MONOTONIC time, the clients' first operation."""
        self._began_ns = begin_ns

    def work(self, done_s: float, whole_s: float, stats: FleetStats) -> None:
        """Advance the bar. In a log file or on a dumb terminal, print a line for every tenth of the work."""
        counts = count_outcomes(stats.ok, stats.fail, stats.info, stats.conflicts)
        if not self._can_redraw:
            if done_s >= self._next_line_s:
                self._print_line(f"{done_s:5.1f} of {whole_s:g} s  {counts}")
                self._next_line_s += whole_s / 10
            return

        if self._bar is None:
            self.close()
            self._bar = ProgressBar(
                TextColumn(" " * _STAMP_WIDTH + WORKING),
                BarColumn(),
                TextColumn("{task.fields[counts]}"),
                console=self._console,
                transient=True,
                # rich would wrap the streams that escape control characters, and then write its own through them.
                redirect_stdout=False,
                redirect_stderr=False,
            )
            self._task = self._bar.add_task("work", total=whole_s, counts="")
            self._bar.start()
            has_progress_row.set()
        self._bar.update(self._task, completed=done_s, counts=counts)

    def close(self) -> None:
        """Remove the bar or the phase."""
        self._phase_over.set()
        with self._drawing:
            self._draw_phase("")
        if self._bar is not None:
            self._bar.stop()
            has_progress_row.clear()
            self._bar = None
