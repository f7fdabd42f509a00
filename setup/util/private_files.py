"""Creates files that only their owner can read, for the packets and the values of a cluster."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from contextvars import ContextVar

_IS_PRIVATE = ContextVar("is_private", default=False)


@contextlib.contextmanager
def creating_private_files(is_wanted: bool = True) -> Iterator[None]:
    """Give new files the mode 0600 and new folders 0700, in all threads and in the processes that the block starts.

    Unlike a ``chmod``, this leaves no moment in which a file is readable, and covers SQLite's journals.
    """
    if not is_wanted:
        yield
        return
    usual = os.umask(0o077)
    token = _IS_PRIVATE.set(True)
    try:
        yield
    finally:
        _IS_PRIVATE.reset(token)
        os.umask(usual)


def limit_mode(mode: int) -> int:
    """Return the mode for a file that had ``mode``, and gets new content. Private content is only for the owner."""
    return mode & 0o700 if _IS_PRIVATE.get() else mode
