r"""Everything the command prints passes here: what could steer a terminal is shown instead of obeyed.

File names, errors of servers and values of histories come from outside. See ``raftmon.driver.escaping``. Characters
that the stream's encoding does not have (a terminal that is not UTF-8) are written as ``\uXXXX``, too. On a terminal,
long lines are wrapped between words (``raftmon.driver.wrapping``).
"""

from __future__ import annotations

import codecs
import errno
import io
import json
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import IO, Any, TextIO, cast

from raftmon.driver.escaping import neutral
from raftmon.driver.run.interruption import has_room, redirect_unread
from raftmon.driver.wrapping import ERASE_ROW, has_progress_row, terminal_columns, wrap_text

__all__ = ["NeutralStream", "NonBlockingOutput", "go_on_unread", "keep_lines_whole", "neutral", "neutral_output"]

_ESCAPES = "raftmon-escapes"
_READER_GONE = (errno.EPIPE, errno.ECONNRESET, errno.EIO)  # a pipe, a socket, a terminal
_MAX_HELD_TEXTS = 100_000


def _escape_unencodable(error: UnicodeError) -> tuple[str, int]:
    """Return JSON escapes for characters that cannot be encoded. A handler for ``codecs.register_error``."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end


codecs.register_error(_ESCAPES, _escape_unencodable)


class _UnfinishedLine(threading.local):
    """What a thread has written since its last line ended. ``print`` writes a line in several pieces."""

    text = ""


class NeutralStream:
    """A text stream that writes ``neutral`` text to ``stream``; everything else is that stream's own.

    If ``wraps``, as on a terminal, lines are fitted to its width. They are written when they end or are flushed.
    """

    def __init__(self, stream: TextIO) -> None:
        self.rich_proxied_file = stream  # rich styles its text with escapes: driver.cli.console neutralises that text
        self.wraps = terminal_columns(stream) is not None
        self._unfinished = _UnfinishedLine()

    def write(self, text: str) -> int:
        """Write ``text``, neutralised; returns how long it was."""
        if not self.wraps:
            self.rich_proxied_file.write(neutral(text))
            return len(text)
        self._unfinished.text += text
        if text.endswith("\n"):
            self._write_wrapped()
        return len(text)

    def flush(self) -> None:
        """Write an unfinished line, such as a prompt, and flush the stream."""
        self._write_wrapped()
        self.rich_proxied_file.flush()

    def _write_wrapped(self) -> None:
        text, self._unfinished.text = self._unfinished.text, ""
        if text:
            stream = self.rich_proxied_file
            shown = neutral(text).encode(stream.encoding, _ESCAPES).decode(stream.encoding)  # escapes take room
            erase = ERASE_ROW if has_progress_row.is_set() else ""
            stream.write(erase + wrap_text(shown, terminal_columns(stream)))

    @contextmanager
    def redirected(self, stream: TextIO) -> Iterator[None]:
        """Write to another stream inside the block. A line that an exception leaves unfinished is discarded."""
        original = self.rich_proxied_file
        self.rich_proxied_file = stream
        try:
            yield
            self._write_wrapped()
        finally:
            self._unfinished.text = ""
            self.rich_proxied_file = original

    def writelines(self, lines: Iterator[str]) -> None:
        """Write each of ``lines``."""
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.rich_proxied_file, name)


class _OptionalOutput:
    """A stream whose reader may go away, as in ``raftmon run | head``."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        self._attempt(partial(self._stream.write, text))
        return len(text)

    def flush(self) -> None:
        self._attempt(self._stream.flush)

    def _attempt(self, step: Callable[[], object]) -> None:
        try:
            step()
        except OSError as error:
            if error.errno not in _READER_GONE:
                raise
            redirect_unread(self._stream.fileno())
            with suppress(OSError):
                step()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def go_on_unread(stream: object) -> None:
    """Let the command continue to its result and its exit status if the reader of a standard stream goes away."""
    if isinstance(stream, NeutralStream):
        stream.rich_proxied_file = cast("TextIO", _OptionalOutput(stream.rich_proxied_file))


class NonBlockingOutput:
    """Holds texts back while a stream's reader does not read, as ``less`` or a terminal after Ctrl-S."""

    def __init__(self, stream: IO[str]) -> None:
        self._stream = stream
        self._descriptor = stream.fileno()
        self._held: deque[str] = deque(maxlen=_MAX_HELD_TEXTS)
        self._lock = threading.Lock()

    def write(self, text: str) -> int:
        """Write the held texts and this one, as far as the stream has room."""
        self._held.append(text)
        with self._lock:
            while self._held and has_room(self._descriptor):
                self._stream.write(self._held.popleft())
                self._stream.flush()
        return len(text)

    def close(self) -> None:
        """Write the held texts, however long that takes."""
        self._stream.write("".join(self._held))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def keep_lines_whole(stream: object = None) -> None:
    """Stop wrapping a stream (default: standard output), because JSON, CSV or a traceback follows."""
    stream = stream or sys.stdout
    if isinstance(stream, NeutralStream) and stream.wraps:
        stream.flush()
        stream.wraps = False


@contextmanager
def neutral_output() -> Iterator[None]:
    """Escape control characters on ``sys.stdout`` and ``sys.stderr`` inside the block."""
    originals = sys.stdout, sys.stderr
    for stream in originals:
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=_ESCAPES)
    streams = NeutralStream(originals[0]), NeutralStream(originals[1])
    sys.stdout, sys.stderr = streams
    go_on_unread(sys.stderr)
    try:
        yield
    finally:
        sys.stdout, sys.stderr = originals
        for neutral_stream in streams:
            if neutral_stream.wraps:
                with suppress(OSError):  # the terminal was closed
                    neutral_stream.flush()
