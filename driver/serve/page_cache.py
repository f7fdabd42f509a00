"""Keeps the pages that take seconds to make, for as long as their runs' files stay the same."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable

from raftmon.driver.storage.derived import describe_files
from raftmon.driver.storage.recording import Recording

_MOST_PAGES = 8  # that of a long run has a few MB

PageMaker = Callable[[Recording], str]


class PageCache:
    """The pages that were visited last. Any thread may use it."""

    def __init__(self) -> None:
        self._pages: OrderedDict[tuple[PageMaker, str], str] = OrderedDict()
        self._lock = threading.Lock()

    def recall(self, make: PageMaker, recording: Recording) -> str:
        """Return ``make(recording)``. The page of a live run is made each time."""
        files = None if recording.folder.is_live else describe_files(recording.folder.path)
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
            if len(self._pages) > _MOST_PAGES:
                self._pages.popitem(last=False)
        return page
