r"""Everything the command prints passes here: what could steer a terminal is shown instead of obeyed.

File names, errors of servers and values of histories come from outside. See ``raftmon.driver.escaping``. Characters
that the stream's encoding does not have (a terminal that is not UTF-8) are written as ``\uXXXX``, too.
"""

from __future__ import annotations

import codecs
import io
import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from raftmon.driver.escaping import neutral

__all__ = ["NeutralStream", "neutral", "neutral_output"]

_ESCAPES = "raftmon-escapes"


def _escape_unencodable(error: UnicodeError) -> tuple[str, int]:
    """Return JSON escapes for characters that cannot be encoded. A handler for ``codecs.register_error``."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end


codecs.register_error(_ESCAPES, _escape_unencodable)


class NeutralStream:
    """A text stream that writes ``neutral`` text to ``stream``; everything else is that stream's own."""

    def __init__(self, stream: TextIO) -> None:
        self.rich_proxied_file = stream  # rich styles its text with escapes: driver.cli.console neutralises that text

    def write(self, text: str) -> int:
        """Write ``text``, neutralised; returns how long it was."""
        self.rich_proxied_file.write(neutral(text))
        return len(text)

    def writelines(self, lines: Iterator[str]) -> None:
        """Write each of ``lines``."""
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.rich_proxied_file, name)


@contextmanager
def neutral_output() -> Iterator[None]:
    """Escape control characters on ``sys.stdout`` and ``sys.stderr`` inside the block."""
    originals = sys.stdout, sys.stderr
    for stream in originals:
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=_ESCAPES)
    sys.stdout = NeutralStream(originals[0])
    sys.stderr = NeutralStream(originals[1])
    try:
        yield
    finally:
        sys.stdout, sys.stderr = originals
