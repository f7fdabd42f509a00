"""What commands read: ``-`` and pipes in place of files, and the progress of long readings on the terminal."""

from __future__ import annotations

import os
import shutil
import signal
import stat
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from pathlib import Path
from typing import BinaryIO

from raftmon.driver.escaping import neutral
from raftmon.driver.run.progress import progress_line
from raftmon.driver.wrapping import ERASE_ROW, has_progress_row, terminal_columns, wrap_line
from raftmon.setup.errors import InputError

STANDARD_INPUT = "-"
_SAID_AFTER_S = 2.0
_CHUNK = 1 << 20


def is_stream(given: str | Path | None) -> bool:
    """Whether this is ``-`` or a named pipe, which can be read only once. Raises InputError for a device."""
    if given is None:
        return False
    if str(given) == STANDARD_INPUT:
        return True
    try:
        mode = Path(given).stat().st_mode
    except OSError:
        return False
    if stat.S_ISCHR(mode) or stat.S_ISBLK(mode):  # it may have no end (/dev/random)
        raise InputError(f"{given} is a device: give a file, a pipe, or - for standard input")
    return stat.S_ISFIFO(mode)


def name_of_input(given: str | Path) -> str:
    """Return the name of an input for messages."""
    return "standard input" if str(given) == STANDARD_INPUT else str(given)


@contextmanager
def _open_pipe(pipe: Path) -> Iterator[BinaryIO]:
    """Open a named pipe, which blocks until another process writes to it. After a while, a message says so."""
    notice = f"raftmon: waiting until a program opens the pipe {pipe} for writing (Ctrl-C ends it)"
    timer = threading.Timer(_SAID_AFTER_S, print, (notice,), {"file": sys.stderr, "flush": True})
    timer.daemon = True
    timer.start()
    try:
        stream = pipe.open("rb")
    finally:
        timer.cancel()
    with stream:
        yield stream


def _copy_while_room(stream: BinaryIO, file: BinaryIO, folder: str, name: str) -> None:
    """Copy a possibly endless stream to a file in ``folder``. Raises InputError once it fills half the free space."""
    room = shutil.disk_usage(folder).free // 2
    while chunk := stream.read(_CHUNK):
        room -= len(chunk)
        if room < 0:
            raise InputError(
                f"{name} filled half of the room that {folder} had, and went on: give "
                "less, a file, or set TMPDIR to a folder with more room"
            )
        file.write(chunk)


@contextmanager
def spooled_input(given: str | Path = STANDARD_INPUT) -> Iterator[Path]:
    """Yield the path of an input. Standard input is copied to a file, because readers detect the format first.

    A stream is copied into a file that is removed at the end; its folder holds nothing else, so no run is taken to be
    beside it. Raises InputError if the stream cannot be read, or leaves too little room.
    """
    if not is_stream(given):
        yield Path(given)
        return

    with tempfile.TemporaryDirectory(prefix="raftmon-stdin-") as folder:
        path = Path(folder) / "standard-input"
        try:
            with path.open("wb") as file:
                if str(given) == STANDARD_INPUT:
                    _copy_while_room(sys.stdin.buffer, file, folder, name_of_input(given))
                else:
                    with _open_pipe(Path(given)) as pipe:
                        _copy_while_room(pipe, file, folder, name_of_input(given))
        except OSError as error:
            what = f"{name_of_input(given)} cannot be copied to {folder}"
            raise InputError(f"{what}: {error.strerror or error}; set TMPDIR to a folder with room") from error
        yield path


_FIRST_S = 2.0
_EVERY_S = 0.5
_LOG_EVERY_S = 15.0


@contextmanager
def progress(
    what: str, share: Callable[[], float | None] | None = None, limit_s: float | None = None, *, in_log: bool = False
) -> Iterator[None]:
    """Show a progress line on the terminal while a ``with`` block takes longer than 2 s.

    ``share`` returns the fraction that is done. A timer's signal updates the line instead of a thread, because checkers
    fork. With ``in_log``, a standard error that is no terminal gets a line every 15 s.
    """
    is_terminal = sys.stderr.isatty() and os.isatty(2) and os.environ.get("TERM") != "dumb"
    if not (is_terminal or in_log) or threading.current_thread() is not threading.main_thread():
        yield
        return

    if is_terminal:  # ``wrap_line`` needs it, and a signal's handler would find it half imported if it interrupted that
        import_module("rich.cells")

    begin = time.monotonic()
    shown = False

    def show(*_: object) -> None:
        nonlocal shown
        line = progress_line(what, time.monotonic() - begin, share() if share is not None else None, limit_s)
        if not is_terminal:
            with suppress(OSError):  # the work goes on without its log
                os.write(2, f"raftmon: {neutral(line)}\n".encode())
            return
        shown = True
        columns = (terminal_columns(sys.stderr) or 0) - 1
        row = wrap_line(" ".join(neutral(line).split()), columns)[0][:columns]
        has_progress_row.set()
        os.write(2, f"\r{row}\x1b[K".encode())  # overwrites the line, and erases its rest

    previous_handler = signal.signal(signal.SIGALRM, show)
    first_s, every_s = (_FIRST_S, _EVERY_S) if is_terminal else (_LOG_EVERY_S, _LOG_EVERY_S)
    previous_timer = signal.setitimer(signal.ITIMER_REAL, first_s, every_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous_handler)
        signal.setitimer(signal.ITIMER_REAL, *previous_timer)  # of a program that calls the command as a function
        if shown:
            has_progress_row.clear()
            os.write(2, ERASE_ROW.encode())
