"""What rules in Python print or log. They only queue it, and a thread writes it, so that no packet waits for a disk.

All of it goes to the monitor's standard streams, which are ``monitor.log`` in a run. A terminal, and the pipe to the
driver, get it at a limited rate.
"""

from __future__ import annotations

import contextlib
import logging
import queue
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, NoReturn, TextIO

from raftmon.monitor.rules.guard import BREAKPOINT_ADVICE
from raftmon.setup.errors import InputError

PREFIX = "rules| "
_LINES_PER_PERIOD = 50
_PERIOD_S = 5.0
_MAX_SHOWN_CHARS = 1000
_MAX_QUEUED_CHARS = 4 << 20
_OVERHEAD_CHARS = 64  # of each piece, so that the number of pieces has a bound too
_PAUSE_S = 0.05  # between two turns of the thread, which takes the interpreter's lock from the packets
_FLUSH_S = 2.0


class _DivertedStream:
    """Stands in for ``sys.stdout`` or ``sys.stderr``. raftmon's own messages still go to the ``original`` at once."""

    def __init__(self, original: TextIO, put: Callable[[TextIO, str], None]) -> None:
        self._original = original
        self._put = put

    def write(self, text: str) -> int:
        if _is_called_by_raftmon():
            return self._original.write(text)
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        self._put(self._original, text)
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        self._put(self._original, "".join(lines))

    def flush(self) -> None:
        if _is_called_by_raftmon():
            self._original.flush()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._original, name)


def _is_called_by_raftmon() -> bool:
    caller = sys._getframe(1).f_back
    return caller is not None and str(caller.f_globals.get("__name__")).startswith("raftmon.")


def _refuse_breakpoint(*_arguments: object, **_keywords: object) -> NoReturn:
    raise InputError(BREAKPOINT_ADVICE)


class RuleOutput:
    """Takes the output of rules on any thread. ``shown`` is the pipe to the driver, if there is one."""

    def __init__(self, shown: TextIO | None = None, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._shown = shown
        self._clock_s = clock_s
        self._stderr = sys.stderr
        self._streams = _DivertedStream(sys.stdout, self.put), _DivertedStream(sys.stderr, self.put)
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._chars_put = self._chars_taken = 0
        self._pieces_lost = self._losses_told = 0
        self._is_running = False
        self._diversion = contextlib.ExitStack()

        # Only the writing thread uses these.
        self._unfinished: dict[TextIO, str] = {}  # the beginning of each stream's next line
        self._period_end_s = 0.0
        self._lines_in_period = 0

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        """Run the writing thread during the block. At its end, write the rest, and undo ``divert``."""
        writer = threading.Thread(target=self._write_jobs, name="rule-output", daemon=True)
        writer.start()
        self._is_running = True
        try:
            with self._diversion:
                yield
        finally:
            self._jobs.put(self._finish_lines)
            self._jobs.put(None)
            writer.join(_FLUSH_S)
            self._is_running = False

    def divert(self) -> None:
        """Take over the standard streams, ``logging`` from the level INFO on, and ``breakpoint``."""
        stdout, stderr = self._streams
        if sys.stdout is stdout:
            return
        for name, value in (("stdout", stdout), ("stderr", stderr), ("breakpointhook", _refuse_breakpoint)):
            self._diversion.callback(setattr, sys, name, getattr(sys, name))
            setattr(sys, name, value)
        for logger in (logging.root, logging.lastResort):
            if logger is not None and logger.level == logging.WARNING:
                self._diversion.callback(logger.setLevel, logging.WARNING)
                logger.setLevel(logging.INFO)

    def put(self, stream: TextIO, text: str) -> None:
        """Queue text that a rule wrote to a stream. Never waits: if too much is queued, the text is lost."""
        self._put_bounded(partial(self._write_text, stream, text), len(text))

    def note(self, text: str, record: Callable[[], object]) -> None:
        """Queue a rule's note, which is shown like its output, and the call that puts it into the event log."""
        self._put_bounded(record, 0)
        self.put(self._stderr, f"{text}\n")

    def announce(self, text: str, record: Callable[[], object]) -> None:
        """Queue a rare message about a rule, which is always shown, and the call that puts it into the event log."""
        self._jobs.put(record)
        self._jobs.put(partial(self._write_announcement, text))

    def flush(self) -> None:
        """Wait briefly until all that is queued has been written. Not for the packet path."""
        if self._is_running:
            written = threading.Event()
            self._jobs.put(self._finish_lines)
            self._jobs.put(written.set)
            written.wait(_FLUSH_S)

    def _put_bounded(self, job: Callable[[], object], chars: int) -> None:
        if self._chars_put - self._chars_taken > _MAX_QUEUED_CHARS:
            self._pieces_lost += 1
        else:
            self._chars_put += chars + _OVERHEAD_CHARS
            self._jobs.put(job)

    def _write_jobs(self) -> None:
        while (job := self._await_job()) is not None:
            with contextlib.suppress(OSError, ValueError):  # the reader is gone, or the disk is full
                job()
            if self._jobs.empty():
                self._chars_taken = self._chars_put
                self._flush_streams()
                time.sleep(_PAUSE_S)

    def _await_job(self) -> Callable[[], object] | None:
        """Return the next job. If lines were omitted, that is reported at the end of their period at the latest."""
        has_omitted = self._lines_in_period > _LINES_PER_PERIOD
        try:
            return self._jobs.get(timeout=max(0.0, self._period_end_s - self._clock_s()) if has_omitted else None)
        except queue.Empty:
            return self._tell_omissions

    def _flush_streams(self) -> None:
        for stream in filter(None, (*self._unfinished, self._stderr, self._shown)):
            with contextlib.suppress(OSError, ValueError):
                stream.flush()

    def _write_text(self, stream: TextIO, text: str) -> None:
        *lines, rest = (self._unfinished.get(stream, "") + text).split("\n")
        if len(rest) > _MAX_QUEUED_CHARS:
            lines.append(rest)
            rest = ""
        self._unfinished[stream] = rest
        for line in lines:
            self._write_line(stream, line)

    def _write_line(self, stream: TextIO, line: str) -> None:
        if (now_s := self._clock_s()) >= self._period_end_s:
            self._tell_omissions()
            self._period_end_s = now_s + _PERIOD_S
            self._lines_in_period = 0

        self._lines_in_period += 1
        is_shown = self._lines_in_period <= _LINES_PER_PERIOD
        if is_shown or not stream.isatty():
            stream.write(f"{line}\n")
        if is_shown and self._shown is not None:
            self._shown.write(f"{PREFIX}{line[:_MAX_SHOWN_CHARS]}\n")

    def _finish_lines(self) -> None:
        for stream, rest in list(self._unfinished.items()):
            if rest:
                self._write_text(stream, "\n")
        self._tell_omissions()
        self._flush_streams()

    def _tell_omissions(self) -> None:
        if (omitted := self._lines_in_period - _LINES_PER_PERIOD) > 0:
            self._lines_in_period = _LINES_PER_PERIOD
            if self._shown is not None:
                self._shown.write(f"{PREFIX}... and {omitted:,} more, which are in monitor.log\n")
            elif any(stream.isatty() for stream in self._unfinished):
                self._stderr.write(f"... and {omitted:,} more; redirect the output to get all lines\n")
        if (lost := self._pieces_lost - self._losses_told) > 0:
            self._losses_told += lost
            self._write_announcement(f"rules wrote faster than the monitor could save it, so {lost:,} writes are lost")

    def _write_announcement(self, text: str) -> None:
        self._stderr.write(f"raftmon monitor: {text}\n")
        if self._shown is not None:
            self._shown.write(f"{text}\n")
