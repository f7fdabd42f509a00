"""Consoles of a session, which read its commands and display its output: a terminal, a script or a web page.

``raftmon serve`` writes the page's commands into the run's folder. The sandbox has its own network, but shares the
user's files.
"""

from __future__ import annotations

import contextlib
import signal
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any

import orjson

from raftmon.driver.storage.run_folder import SCENE, TYPED
from raftmon.setup.util.atomic_write import write_whole

PROMPT = "(cluster) "
_SAY = partial(print, flush=True)  # a program may wait for the answer


class Console:
    """The console of a session."""

    patient = False
    """Whether the user can stop a running cluster."""
    is_page = False
    """Whether commands come from a web page. Some commands are restricted there."""

    def __init__(self, say: Callable[[str], None] = _SAY) -> None:
        self._say = say

    def ask(self) -> str | None:
        """Wait for the next command and return it. None at the end of the session."""
        raise NotImplementedError

    def say(self, text: str) -> None:
        """Display one or more lines of output."""
        self._say(text)

    def show(self, scene: Callable[[], dict[str, Any]]) -> None:
        """Display the current state of the cluster (``Session.scene``) if there is room for it."""

    def stop_asked(self) -> bool:
        """Whether the user has requested since the last call that the cluster stops."""
        return False


class Script(Console):
    """A list of commands, one per line. ``#`` begins a comment. Commands are displayed as if they had been typed."""

    def __init__(self, lines: Iterable[str], say: Callable[[str], None] = _SAY) -> None:
        super().__init__(say)
        self._lines: Iterator[str] = (line.partition("#")[0].strip() for line in lines)

    def ask(self) -> str | None:
        line = next(filter(None, self._lines), None)
        if line is not None:
            self._say(PROMPT + line)
        return line


class Terminal(Console):
    """A prompt with a command history. Ctrl-C stops a running cluster. Otherwise it clears the line."""

    patient = True

    def __init__(self) -> None:
        super().__init__()
        import readline  # noqa: F401 - gives ``input`` its arrow keys

        self._reading = False
        self._stop_requested = False

    def open(self) -> None:
        """Handle Ctrl-C from now on."""
        signal.signal(signal.SIGINT, self._on_interrupt)

    def ask(self) -> str | None:
        while True:
            self._reading = True
            try:
                return input(PROMPT)
            except KeyboardInterrupt:
                self.say("\n(quit ends the session)")
            except EOFError:
                self.say("")
                return None
            finally:
                self._reading = False

    def stop_asked(self) -> bool:
        asked = self._stop_requested
        self._stop_requested = False
        return asked

    def _on_interrupt(self, _scene_number: int, _frame: FrameType | None) -> None:
        if self._reading:
            raise KeyboardInterrupt
        self._stop_requested = True


STOP = "stop"
"""The command that stops a running cluster."""
_LOOK_S = 0.05
_MAX_LINES = 300


class PageConsole(Console):
    """The console of a web page. Call ``open`` before all other methods. Ctrl-C in the terminal ends the session.

    With ``patience_s``, the session also ends if no page is opened within this time.
    """

    patient = True
    is_page = True

    def __init__(self, say: Callable[[str], None] = _SAY, patience_s: float | None = None) -> None:
        super().__init__(say)
        self._open_timeout_s = patience_s
        self._initial_mtime_ns = 0
        self._folder: Path
        self._output: deque[str] = deque(maxlen=_MAX_LINES)
        self._commands: deque[str] = deque()
        self._read_offset = 0  # bytes
        self._scene_number = 0
        self._scene: dict[str, Any] = {}
        self._ended = False

    def open(self, folder: Path) -> None:
        """Read commands from the folder of this run from now on."""
        self._folder = folder
        (folder / TYPED).touch()
        self._initial_mtime_ns = (folder / TYPED).stat().st_mtime_ns
        with contextlib.suppress(ValueError):  # only the main thread receives Ctrl-C
            signal.signal(signal.SIGINT, lambda _scene_number, _frame: self.end())

    def end(self) -> None:
        """End the session, even in the middle of a command. Can be called from any thread."""
        self._ended = True

    def close(self) -> None:
        """Remove the file with the displayed state."""
        (self._folder / SCENE).unlink(missing_ok=True)

    def ask(self) -> str | None:
        """Wait for the next command from the web page. Return None if the session ends, or no page opens in time."""
        self._write_scene(waits=True)
        began_s = time.monotonic()
        while not self._ended:
            self._read_commands()
            if self._open_timeout_s is not None and time.monotonic() - began_s > self._open_timeout_s:
                # The page's server touches the file of commands when a page is opened.
                was_page_opened = (self._folder / TYPED).stat().st_mtime_ns != self._initial_mtime_ns
                if not was_page_opened:
                    self.say(f"the session ends: no page was opened within {self._open_timeout_s:g} s")
                    return None
                self._open_timeout_s = None

            while self._commands:
                line = self._commands.popleft()
                if line != STOP:  # the cluster is stopped already
                    self.say(PROMPT + line)
                    self._write_scene(waits=False)
                    return line
            time.sleep(_LOOK_S)
        return None

    def say(self, text: str) -> None:
        self._output += text.splitlines()
        self._say(text)

    def show(self, scene: Callable[[], dict[str, Any]]) -> None:
        self._scene = scene()

    def stop_asked(self) -> bool:
        self._read_commands()
        asked = STOP in self._commands
        self._commands = deque(line for line in self._commands if line != STOP)
        return asked or self._ended

    def _read_commands(self) -> None:
        """Queue the complete lines that the page has appended to the file of commands since the last call."""
        with (self._folder / TYPED).open("rb") as typed:
            typed.seek(self._read_offset)
            complete_lines, newline, _ = typed.read().rpartition(b"\n")
        self._read_offset += len(complete_lines) + len(newline)
        self._commands += [line for line in complete_lines.decode(errors="replace").splitlines() if line.strip()]

    def _write_scene(self, *, waits: bool) -> None:
        self._scene_number += 1
        scene = {**self._scene, "number": self._scene_number, "waits": waits, "said": list(self._output)}
        write_whole(self._folder / SCENE, orjson.dumps(scene))
