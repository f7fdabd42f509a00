"""Keeps the pages that take seconds to make, for as long as their runs' files stay the same."""

from __future__ import annotations

import os
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterator
from pathlib import Path

from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.location import SHARED_MEMORY_FILE

_MAX_PAGES = 8  # that of a long run has a few MB
_IGNORED = frozenset({"report.html", SHARED_MEMORY_FILE})

PageMaker = Callable[[Recording], str]


class PageCache:
    """The pages that were visited last. Any thread may use it."""

    def __init__(self) -> None:
        self._pages: OrderedDict[tuple[PageMaker, str], str] = OrderedDict()
        self._lock = threading.Lock()

    def recall(self, make: PageMaker, recording: Recording) -> str:
        """Return ``make(recording)``. The page of a live run is made each time."""
        files = None if recording.folder.is_live else _describe_files(recording.folder.path)
        if files is None:
            return make(recording)

        key = make, files
        with self._lock:
            page = self._pages.get(key)
        if page is None:
            page = make(recording)

        with self._lock:
            self._pages[key] = page
            self._pages.move_to_end(key)
            if len(self._pages) > _MAX_PAGES:
                self._pages.popitem(last=False)
        return page


def _describe_files(folder: Path) -> str | None:
    """Return a text that changes with any recorded file of a run. None if they cannot be listed."""
    try:
        files = list(_list_files(folder.resolve()))
    except OSError:
        return None
    # Readers of the database create its empty write-ahead log.
    return repr(sorted((path, stat.st_ino, stat.st_size, stat.st_mtime_ns) for path, stat in files if stat.st_size))


def _list_files(folder: Path | str) -> Iterator[tuple[str, os.stat_result]]:
    with os.scandir(folder) as entries:
        for entry in entries:
            if entry.name in _IGNORED:
                continue
            if entry.is_dir(follow_symlinks=False):
                yield from _list_files(entry.path)
            elif entry.is_file():
                yield entry.path, entry.stat()
