"""Sends output that does not fit the terminal to a pager, as git does.

The pager is $RAFTMON_PAGER, $PAGER or less. An empty value or ``cat`` turns paging off.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from types import FrameType
from typing import Any, TextIO, cast

from raftmon.driver.cli.output import NeutralStream
from raftmon.driver.run.interruption import EXIT_INTERRUPTED
from raftmon.driver.wrapping import terminal_columns

_DEFAULT_OPTIONS = {"LESS": "FRX", "LV": "-c"}  # quit if it fits, pass colours, leave the text on the screen
_SHELL_SYNTAX = re.compile(r"""[|&;<>()$`\\"'*?\[#~=\n]""")
_DEFAULT_ROWS = 24


def find_pager() -> str | None:
    """Return the pager's command line, or None if the user wants no pager or the default one cannot work."""
    command = os.environ.get("RAFTMON_PAGER", os.environ.get("PAGER"))
    if command is not None:
        return None if command.strip() in ("", "cat") else command
    if os.environ.get("TERM", "dumb") == "dumb" or shutil.which("less") is None:
        return None
    return "less -R"


@contextlib.contextmanager
def paged(*, stop_on_quit: bool = False) -> Iterator[None]:
    """Page what the block prints if standard output is a terminal, and wait until the user quits the pager.

    Standard error goes along if it is a terminal, too. Output after the user has quit is discarded, so that the command
    reaches its exit status. With ``stop_on_quit`` it raises BrokenPipeError instead, as in ``raftmon … | head``.
    """
    command = find_pager()
    stdout: object = sys.stdout
    is_main_thread = threading.current_thread() is threading.main_thread()
    if command is None or not isinstance(stdout, NeutralStream) or terminal_columns() is None or not is_main_thread:
        yield
        return

    pager = _Pager(command, stdout.rich_proxied_file, stop_on_quit=stop_on_quit)
    with contextlib.ExitStack() as stack:
        stack.enter_context(pager)
        for stream in (stdout, sys.stderr):
            if isinstance(stream, NeutralStream) and stream.isatty():
                pager_input = _PagerInput(pager, stream.rich_proxied_file, is_stderr=stream is not stdout)
                stack.enter_context(stream.redirected(cast("TextIO", pager_input)))
        yield


class _Pager:
    """Holds output until it fills the screen, and then starts the pager. Shorter output goes to the terminal."""

    def __init__(self, command: str, terminal: TextIO, *, stop_on_quit: bool) -> None:
        self.has_results = False
        """Whether standard output was written to."""
        self._command = command
        self._terminal = terminal
        self._stop_on_quit = stop_on_quit
        self._owner_pid = os.getpid()
        self._free_rows = os.get_terminal_size(terminal.fileno()).lines or _DEFAULT_ROWS
        self._held: list[str] = []
        self._process: subprocess.Popen[bytes] | None = None
        self._has_failed = False
        self._previous_handler: Any = None

    def __enter__(self) -> _Pager:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if self._process is None:
            self.release()
            return

        assert self._process.stdin is not None
        try:
            if error_type is not KeyboardInterrupt:
                self._process.stdin.close()
                self._process.wait()
        finally:
            # Only SIGTERM or SIGHUP leave it running. Unlike SIGKILL, SIGTERM lets it restore the terminal.
            self._process.terminate()
            self._process.wait()
            signal.signal(signal.SIGINT, self._previous_handler)
        if self._process.returncode in (-signal.SIGINT, EXIT_INTERRUPTED):
            raise KeyboardInterrupt

    def write(self, text: str) -> None:
        """Hold a text, or pass it on. Forked children, such as checkers, write to the terminal."""
        if self._has_failed or os.getpid() != self._owner_pid:
            self._terminal.write(text)
        elif self._process is not None:
            self._send(text)
        else:
            self._held.append(text)
            self._free_rows -= text.count("\n")
            if self._free_rows <= 0 and threading.current_thread() is threading.main_thread():
                self._start()

    def release(self) -> None:
        """Write what is held to the terminal."""
        if os.getpid() == self._owner_pid:
            self._terminal.write("".join(self._held))
            self._held.clear()
        self._terminal.flush()

    def _start(self) -> None:
        # The trap keeps the shell alive while the pager handles Ctrl-C.
        needs_shell = _SHELL_SYNTAX.search(self._command)
        words = ["/bin/sh", "-c", f"trap : INT; {self._command}"] if needs_shell else self._command.split()
        program = self._command.split()[0]
        self._terminal.flush()
        try:
            if not _SHELL_SYNTAX.search(program) and shutil.which(program) is None:
                raise FileNotFoundError(0, "no such program")
            environment = _DEFAULT_OPTIONS | dict(os.environ)
            self._process = subprocess.Popen(words, stdin=subprocess.PIPE, bufsize=0, env=environment)
        except OSError as error:
            self._has_failed = True
            print(f"raftmon: cannot start the pager {program!r}: {error.strerror}; check $PAGER", file=sys.stderr)
            self.release()
            return

        self._previous_handler = signal.signal(signal.SIGINT, self._on_ctrl_c)
        text = "".join(self._held)
        self._held.clear()
        self._send(text)

    def _send(self, text: str) -> None:
        assert self._process is not None
        assert self._process.stdin is not None
        data = text.encode(self._terminal.encoding, self._terminal.errors or "strict")
        try:
            while data:
                data = data[self._process.stdin.write(data) :]
        except BrokenPipeError:
            if self._stop_on_quit:
                raise

    def _on_ctrl_c(self, number: int, frame: FrameType | None) -> None:
        """Leave Ctrl-C to the pager while it runs: in less it cancels a search."""
        if self._process is not None and self._process.poll() is not None and callable(self._previous_handler):
            self._previous_handler(number, frame)


class _PagerInput:
    """Stands in for a terminal's stream, and writes to the pager."""

    def __init__(self, pager: _Pager, terminal: TextIO, *, is_stderr: bool) -> None:
        self._pager = pager
        self._terminal = terminal
        self._is_stderr = is_stderr

    def write(self, text: str) -> int:
        self._pager.has_results |= not self._is_stderr
        self._pager.write(text)
        return len(text)

    def flush(self) -> None:
        """Show a notice at once if there are no results yet: it says what the command is waiting for."""
        if self._is_stderr and not self._pager.has_results:
            self._pager.release()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._terminal, name)
