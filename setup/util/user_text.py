"""Decodes the text that users save. It is UTF-8, with or without a byte order mark, and with any line ends.

No other encoding is guessed and no byte is replaced, because two keys or values could become one.
"""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from raftmon.setup.errors import InputError

_EARLY_NUL = re.compile(r"[^\n\0]*+\n?\0")  # in the first line, or as the other half of its end


class CutCharacter(InputError):
    """A file ends inside a character, as a truncated one may."""


def _advise(source: Path | str, line: int) -> str:
    return f"{source} is not UTF-8 text (line {line}): save it as UTF-8"


def decode_blocks(blocks: Iterable[bytes], source: Path | str) -> Iterator[str]:
    """Yield the text of a file in parts that are not empty, with newlines as line ends. Raises InputError."""
    decoder = io.IncrementalNewlineDecoder(codecs.getincrementaldecoder("utf-8-sig")(), translate=True)
    line = 1
    for block in blocks:
        try:
            text = decoder.decode(block)
        except UnicodeDecodeError as error:
            raise InputError(_advise(source, line + error.object.count(b"\n", 0, error.start))) from error
        # UTF-16 without a byte order mark may be valid UTF-8, with NULs. Later NULs may be damage, or part of a key.
        if line == 1 and _EARLY_NUL.match(text):
            raise InputError(_advise(source, line))
        line += text.count("\n")
        if text:
            yield text

    try:
        text = decoder.decode(b"", final=True)
    except UnicodeDecodeError as error:
        raise CutCharacter(_advise(source, line)) from error
    if text:
        yield text


def read_user_text(path: Path) -> str:
    """Return the text of a file that has no use for NULs, such as settings or code. Raises OSError and InputError."""
    text = "".join(decode_blocks([path.read_bytes()], path))
    before, nul, _ = text.partition("\0")
    if nul:
        raise InputError(_advise(path, before.count("\n") + 1))
    return text
