"""Appends the events of a client host to the history, in complete lines, from many threads.

Worker threads put finished lines into a bounded queue. ``flush`` appends all of them with one write(2) on a descriptor
that was opened with O_APPEND, so that the lines of different hosts are never interleaved. The host flushes every 40 ms,
so an invocation is in the file long before its timeout.
"""

from __future__ import annotations

import itertools
import math
import os
import threading
from collections import deque
from pathlib import Path
from typing import Any

import orjson

from raftmon.setup.errors import RaftmonError
from raftmon.setup.redaction import redact

MAX_BYTES = 1 << 20
"""The largest value that a history takes, as JSON."""
_MAX_ERROR_CHARACTERS = 10_000
_NO_TEXT: Any = object.__str__  # what it gives is <object at 0x…>, or a set as {1, 2}


def describe_error(error: BaseException) -> str:
    """Return the error's text without secrets, or else the name of its type. A history can always record that."""
    try:
        text = redact(str(error))
    except Exception:
        text = ""
    return (text or type(error).__name__)[:_MAX_ERROR_CHARACTERS].encode(errors="replace").decode()


def why_not_recordable(value: Any) -> str | None:
    """Return why a history cannot record a value, or None if it can.

    Texts, numbers, containers of them, and objects with their own text, such as Decimal, can be recorded. Bytes and
    sets cannot, because their text would be a value that no client wrote. Neither can NaN and infinity, which JSON
    lacks, integers beyond 64 bits, lone surrogates, recursive or deeply nested containers, and values of more than
    MAX_BYTES.
    """
    kind = type(value)
    if value is None or kind is bool:
        return None
    if kind is int:
        return None if -(1 << 63) <= value < 1 << 64 else "an integer beyond 64 bits"
    if kind is str and len(value) <= MAX_BYTES // 4 and value.isascii():
        # The usual case, which needs no trial encoding.
        return None

    try:
        size = len(orjson.dumps(value, default=_to_json_text, option=orjson.OPT_NON_STR_KEYS))
        non_finite = _describe_non_finite(value)
    except Exception as error:  # recursive, too deep, not UTF-8, an object whose own text fails: then the cause says it
        cause = error.__cause__ or error
        return f"no JSON value ({str(cause)[:200] or type(cause).__name__})"

    if size > MAX_BYTES:
        return f"{size:,} bytes long, more than {MAX_BYTES:,}"
    return non_finite


def _to_json_text(value: Any) -> str:
    """Return the text of an object that JSON lacks. Raises TypeError for bytes and objects without their own text."""
    if isinstance(value, bytes | bytearray | memoryview) or type(value).__str__ is _NO_TEXT:
        raise TypeError(
            f"{type(value).__name__}, which JSON does not have: give what was written, by json.loads or list"
        )
    return str(value)


def _describe_non_finite(value: Any) -> str | None:
    """Return a description of the first NaN or infinity in a value, or None."""
    if isinstance(value, float):
        return None if math.isfinite(value) else f"{value}, which JSON does not have"
    if isinstance(value, dict):
        value = [*value, *value.values()]
    if isinstance(value, list | tuple):
        for item in value:
            problem = _describe_non_finite(item)
            if problem is not None:
                return problem
    return None


MAX_LINES = 50_000  # in memory; with more, ``put`` flushes
_OPTIONS = orjson.OPT_APPEND_NEWLINE | orjson.OPT_NON_STR_KEYS


class EventWriter:
    """Appends events, with the indexes first, first + step, … Raises RaftmonError if ``path`` cannot be opened."""

    def __init__(self, path: Path, first: int = 0, step: int = 1) -> None:
        try:
            self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
        except OSError as error:
            raise RaftmonError(f"the history {path} cannot be written: {error.strerror}") from error

        self._path = path
        self._index = itertools.count(first, step)
        self._lines: deque[bytes] = deque()
        self._lock = threading.Lock()

    def put(self, time_ns: int, process: int, kind: str, f: str, key: Any, value: Any, more: dict[str, Any]) -> None:
        """Queue one event (see driver/histories/operation.py). ``more`` are further fields."""
        event = {
            "index": next(self._index),
            "time_ns": time_ns,
            "process": process,
            "type": kind,
            "f": f,
            "key": key,
            "value": value,
            **more,
        }
        self._lines.append(orjson.dumps(event, default=str, option=_OPTIONS))
        if len(self._lines) > MAX_LINES:
            self.flush()

    def flush(self) -> None:
        """Append all queued events. Raises RaftmonError if the disk rejects them."""
        with self._lock:
            lines = self._lines
            chunk = b"".join([lines.popleft() for _ in range(len(lines))])
            if not chunk:
                return

            try:
                written = os.write(self._descriptor, chunk)
            except OSError as error:
                raise RaftmonError(f"the history {self._path} cannot be written: {error.strerror}") from error
            if written != len(chunk):  # the rest would follow another host's lines
                raise RaftmonError(f"the history {self._path} took {written} of {len(chunk)} bytes: is the disk full?")

    def close(self) -> None:
        """Flush and close."""
        self.flush()
        with self._lock:
            os.close(self._descriptor)
            self._descriptor = -1  # a late thread must not write to the file that gets this number next
