"""Looks for evidence that a server keeps its data on its node's disk, where a power cut can reach it.

A server that writes its log elsewhere survives every power cut, even without fsync. Its data folder need not be empty:
it may have a pid file, or the server's output.
"""

from __future__ import annotations

import os
from pathlib import Path

from raftmon.setup.util.marked_values import find_marked

_READ_BYTES = 1 << 18


def has_data(folder: Path, *, are_values_marked: bool) -> bool:
    """Whether a file below a folder may have the server's data.

    If the clients' values are marked, as for a TOML file, a text file must show one. A binary file may hide them by
    compression or encryption.
    """
    for path in folder.rglob("*"):
        content = _read_ends(path)
        if not content.strip() or content.strip().isdigit():  # a lock or a pid file
            continue
        if not are_values_marked or not _is_text(content) or find_marked(content):
            return True
    return False


def _read_ends(path: Path) -> bytes:
    """Return the beginning and the end of a regular file, and nothing for any other path."""
    if path.is_symlink() or not path.is_file():
        return b""
    with path.open("rb") as file:
        content = file.read(_READ_BYTES)
        file.seek(max(file.tell(), os.fstat(file.fileno()).st_size - _READ_BYTES))
        return content + file.read(_READ_BYTES)


def _is_text(content: bytes) -> bool:
    """Whether bytes lack the control characters of binary formats. A log may have escapes for its colours."""
    return content.translate(None, bytes(range(7))) == content
