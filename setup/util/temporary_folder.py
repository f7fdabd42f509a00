"""Temporary folders that are removed even if their process is killed: the next process that needs one removes them."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

_own: set[str] = set()
_YOUNGEST_S = 60.0  # a folder younger than this may be one whose process has not locked it yet


@contextlib.contextmanager
def temporary_folder(prefix: str, parent: Path | None = None) -> Iterator[Path]:
    """Create a folder with mode 0700, and remove it after the block. First remove those that killed processes left.

    All folders of one kind have the same ``prefix``. ``parent`` defaults to the folder for temporary files, and is
    created if it is missing.
    """
    parent = Path(tempfile.gettempdir()) if parent is None else parent
    parent.mkdir(parents=True, exist_ok=True)
    remove_abandoned(parent, prefix, time.time())
    with tempfile.TemporaryDirectory(prefix=prefix, dir=parent, ignore_cleanup_errors=True) as folder:
        lock_fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(lock_fd, fcntl.LOCK_EX)  # released by the kernel, however the process ends
            _own.add(folder)
            yield Path(folder)
        finally:
            _own.discard(folder)
            os.close(lock_fd)


def remove_own() -> None:
    """Remove all temporary folders of this process. Call it before the process exits without leaving their blocks."""
    for folder in tuple(_own):
        shutil.rmtree(folder, ignore_errors=True)


def remove_abandoned(parent: Path, prefix: str, now_s: float) -> None:
    """Remove this user's folders with ``prefix`` in ``parent`` that no running process has locked.

    Symbolic links, other users' folders and folders younger than a minute (by ``now_s``, seconds since the epoch) stay.
    """
    for folder in sorted(parent.glob(f"{prefix}*")):
        try:
            lock_fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except OSError:  # not a folder, a link, another user's, or gone
            continue
        try:
            status = os.fstat(lock_fd)
            if status.st_uid != os.geteuid() or now_s - status.st_mtime < _YOUNGEST_S:
                continue
            fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(folder)
        except OSError:  # locked: its process runs
            continue
        finally:
            os.close(lock_fd)
