"""Runs a command on a pseudo-terminal, and shows what its user would see. pyte emulates the terminal.

    with Terminal(command_line("top"), columns=80) as terminal:
        terminal.wait_for("leader")
        terminal.send(CTRL_C)
        assert terminal.wait() == 0
        assert terminal.is_restored

``on_terminal("runs")`` runs a raftmon command to its end, without a pager.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import signal
import struct
import subprocess
import termios
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import pyte

from tests.support.command_line import command_line

CTRL_C = "\x03"
_TIMEOUT_S = 120.0
_ALTERNATE_SCREEN = 1049
_SETTINGS_OF_THE_CALLER = (
    "COLUMNS", "LINES", "NO_COLOR", "FORCE_COLOR", "COLORTERM", "TTY_COMPATIBLE", "TTY_INTERACTIVE", "PY_COLORS",
    "PAGER", "RAFTMON_PAGER", "LESS", "CI",
)  # fmt: skip


class _Screen(pyte.Screen):
    """Adds what pyte lacks: the scrollback, the alternate screen, and a record of the lines that were too long."""

    def __init__(self, columns: int, rows: int) -> None:
        self.scrollback: list[str] = []
        self.overflows: list[str] = []
        self.has_shown_colour = False
        self.main_screen: tuple[dict[int, Any], int, int] | None = None
        self._is_drawing = False
        super().__init__(columns, rows)

    def row(self, number: int) -> str:
        return "".join(self.buffer[number][column].data for column in range(self.columns)).rstrip()

    def draw(self, data: str) -> None:
        self.has_shown_colour |= (self.cursor.attrs.fg, self.cursor.attrs.bg) != ("default", "default")
        self._is_drawing = True
        super().draw(data)
        self._is_drawing = False

    def index(self) -> None:
        if self._is_drawing:
            self.overflows.append(self.row(self.cursor.y))
        if self.cursor.y == self.lines - 1 and self.main_screen is None:
            self.scrollback.append(self.row(0))
        super().index()

    def set_mode(self, *modes: int, **options: Any) -> None:
        if options.get("private") and _ALTERNATE_SCREEN in modes and self.main_screen is None:
            self.main_screen = dict(self.buffer), self.cursor.x, self.cursor.y
            self.buffer.clear()
        super().set_mode(*modes, **options)

    def reset_mode(self, *modes: int, **options: Any) -> None:
        if options.get("private") and _ALTERNATE_SCREEN in modes and self.main_screen is not None:
            rows, self.cursor.x, self.cursor.y = self.main_screen
            self.buffer.clear()
            self.buffer.update(rows)
            self.main_screen = None
        super().reset_mode(*modes, **options)


def _enter_foreground() -> None:
    """Make standard input the controlling terminal, and undo the ignoring of Ctrl-C that ``pytest &`` passes on."""
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    signal.signal(signal.SIGINT, signal.SIG_DFL)


class Terminal:
    """A command that runs in the foreground of its own terminal. Leaving the ``with`` block kills what is left of it.

    ``env`` is added to this process's environment, less the variables that describe the caller's terminal.
    """

    def __init__(
        self,
        command: Sequence[object],
        *,
        columns: int = 80,
        rows: int = 24,
        env: Mapping[str, str] | None = None,
        cwd: os.PathLike[str] | None = None,
    ) -> None:
        self.received = b""
        """Every byte that the command has written so far."""
        self._screen = _Screen(columns, rows)
        self._emulator = pyte.ByteStream(self._screen)
        self._master, slave = os.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        self._local_modes = termios.tcgetattr(self._master)[3]

        inherited = {name: value for name, value in os.environ.items() if name not in _SETTINGS_OF_THE_CALLER}
        environment = {**inherited, "TERM": "xterm-256color", "LC_ALL": "C.UTF-8", **(env or {})}
        self.process = subprocess.Popen(
            list(map(str, command)),
            stdin=slave,
            stdout=slave,
            stderr=slave,
            env=environment,
            cwd=cwd,
            start_new_session=True,
            preexec_fn=_enter_foreground,
        )
        os.close(slave)

    def __enter__(self) -> Terminal:
        return self

    def __exit__(self, *_: object) -> None:
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.kill()
            self.process.wait()
        os.close(self._master)

    @property
    def screen(self) -> list[str]:
        """The visible rows, without the blanks at their ends and the empty rows at the bottom."""
        rows = [self._screen.row(number) for number in range(self._screen.lines)]
        while rows and not rows[-1]:
            rows.pop()
        return rows

    @property
    def lines(self) -> list[str]:
        """The rows that have scrolled off the top, and then the visible ones."""
        return self._screen.scrollback + self.screen

    @property
    def text(self) -> str:
        """``lines`` as one text."""
        return "\n".join(self.lines)

    @property
    def words(self) -> str:
        """``lines`` with single spaces between all words, to look for a sentence wherever it was wrapped."""
        return " ".join(self.text.split())

    @property
    def overflows(self) -> list[str]:
        """The rows that the terminal itself had to break at its right edge, usually in the middle of a word."""
        return self._screen.overflows

    @property
    def title(self) -> str:
        """The window's title, which only an escape sequence can set."""
        return self._screen.title

    @property
    def has_shown_colour(self) -> bool:
        """Whether any text was drawn in a colour. Bold and dim are no colours."""
        return self._screen.has_shown_colour

    @property
    def is_on_alternate_screen(self) -> bool:
        return self._screen.main_screen is not None

    @property
    def is_restored(self) -> bool:
        """Whether a shell could go on: the main screen, a visible cursor, and echo and line editing as they were."""
        has_its_modes = termios.tcgetattr(self._master)[3] == self._local_modes
        return has_its_modes and not self.is_on_alternate_screen and not self._screen.cursor.hidden

    def send(self, keys: str) -> None:
        """Type these keys."""
        os.write(self._master, keys.encode())

    def wait_for(self, condition: str | Callable[[Terminal], object], timeout_s: float = _TIMEOUT_S) -> None:
        """Read until a text is in ``words``, or a function of this terminal is true. Fails if the command ends."""

        def is_met() -> object:
            return condition in self.words if isinstance(condition, str) else condition(self)

        deadline = time.monotonic() + timeout_s
        while not is_met():
            has_ended = self.process.poll() is not None
            if not self._read() and has_ended:
                raise AssertionError(f"status {self.process.returncode} came before {condition!r}:\n{self.text}")
            assert time.monotonic() < deadline, f"waited {timeout_s:g} s for {condition!r}:\n{self.text}"

    def wait(self, timeout_s: float = _TIMEOUT_S) -> int:
        """Read until the command has ended, and return its exit status."""
        deadline = time.monotonic() + timeout_s
        while True:
            has_ended = self.process.poll() is not None
            if not self._read() and has_ended:
                return self.process.returncode
            assert time.monotonic() < deadline, f"the command still runs after {timeout_s:g} s:\n{self.text}"

    def _read(self) -> bool:
        """Pass pending output to the emulator. Returns False after a moment in which there was none."""
        if not select.select([self._master], [], [], 0.05)[0]:
            return False
        try:
            data = os.read(self._master, 1 << 16)
        except OSError:  # no process has the terminal open any longer
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(0.05)
            return False
        self.received += data
        self._emulator.feed(data)
        return bool(data)


def on_terminal(*words: object, status: int = 0, env: Mapping[str, str] | None = None, **options: Any) -> Terminal:
    """Run ``raftmon WORDS`` to its end without a pager, and assert its status and that it restored the terminal."""
    with Terminal(command_line(*words), env={"PAGER": "cat", **(env or {})}, **options) as terminal:
        assert terminal.wait() == status, terminal.text
        assert terminal.is_restored, terminal.text
    return terminal
