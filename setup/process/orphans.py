"""Adopts orphaned descendants for a while, so that their exit codes can be read.

A start script without ``exec`` dies of SIGTERM before its server does. Pid 1 would then get the server's exit code.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from raftmon.setup.util import syscalls


class _Subreaper:
    """The setting belongs to the whole process, and several threads may stop nodes at once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._user_count = 0

    def count_users(self, change: int) -> None:
        with self._lock:
            self._user_count += change
            syscalls.set_child_subreaper(is_enabled=self._user_count > 0)


_SUBREAPER = _Subreaper()


@contextmanager
def adopting_orphans() -> Iterator[None]:
    """Become the parent of each descendant whose own parent ends during the block. The caller must reap them."""
    _SUBREAPER.count_users(+1)
    try:
        yield
    finally:
        _SUBREAPER.count_users(-1)
