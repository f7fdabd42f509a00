"""Keeps the files that were removed or replaced while a process has them open.

libfuse finds a file by its path, even for fstat(2). So it renames such a file to ``.fuse_hiddenN``, and removes that
name at the last close. ext4 has no such names, so neither the node nor the journal may see them.
Limit: once the file's folder is removed too, libfuse passes on only reads, writes and syncs, and fstat(2) fails.
"""

from __future__ import annotations

import errno
import os
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from raftmon.setup.disks.journal import EntryJournal, TreeChange

_PREFIX = ".fuse_hidden"
_REMEMBERED_NAMES = 256


def is_hidden(path: str) -> bool:
    """Whether libfuse has made up the last name of this path."""
    return os.path.basename(path).startswith(_PREFIX)


@dataclass(frozen=True, slots=True)
class _Hiding:
    """The file at ``path`` was moved to ``hidden``, which the journal has recorded as ``removal``."""

    path: Path
    hidden: Path
    removal: TreeChange


class HiddenFiles:
    """Turns libfuse's renames back into the calls that the node made. Not thread-safe: the caller holds a lock.

    A rename over an open file arrives in two halves, and the first looks like an unlink(2). But the kernel looks up
    the names of each new call, so a thread that renames without a lookup is still in the call that hid the file.
    The files are kept in ``folder``. ``get_caller`` returns the id of the thread whose call is being served.
    """

    def __init__(self, folder: Path, journal: EntryJournal, get_caller: Callable[[], int]) -> None:
        self._folder = folder
        self._journal = journal
        self._get_caller = get_caller
        self._last_by_caller: dict[int, _Hiding] = {}
        self._former_folders: dict[Path, int] = {}  # hidden file -> the inode of the folder that it was in
        self._removed_names = deque[str](maxlen=_REMEMBERED_NAMES)

    def locate(self, path: str) -> Path:
        """Return where the file with a hidden name is kept. Needs no lock. Raises OSError if it has been removed."""
        name = os.path.basename(path)
        # A call has looked up the file just before it was replaced. At ESTALE, the kernel repeats the lookup.
        if name in self._removed_names:
            raise OSError(errno.ESTALE, os.strerror(errno.ESTALE))
        return self._folder / name

    def hide(self, path: Path, hidden: Path) -> None:
        """Move an open file out of the tree, and record that as its removal."""
        removal = self._journal.removing(path)
        os.rename(path, hidden)
        self._former_folders[hidden] = removal.folder
        self._last_by_caller[self._get_caller()] = _Hiding(path, hidden, removal)

    def note_lookup(self) -> None:
        """Record that the caller has begun a new call. Needs no lock, because only the caller adds its own entry."""
        if self._last_by_caller:
            self._last_by_caller.pop(self._get_caller(), None)

    def restore_replaced(self, target: Path) -> None:
        """Put back the file that this very rename has hidden, so that the journal gets one atomic change."""
        hiding = self._last_by_caller.pop(self._get_caller(), None)
        if hiding is not None and hiding.path == target:
            os.link(hiding.hidden, target)
            self._journal.cancel(hiding.removal)

    def remove(self, hidden: Path) -> None:
        """Remove a hidden file after its last close."""
        self._removed_names.append(hidden.name)
        del self._former_folders[hidden]
        hidden.unlink()
        for caller, hiding in self._last_by_caller.copy().items():
            if hiding.hidden == hidden:
                self._last_by_caller.pop(caller, None)

    def remove_from_folder(self, inode: int) -> None:
        """Remove the hidden files of a removed folder, which libfuse would leave. Their descriptors keep the data."""
        for hidden in [hidden for hidden, folder in self._former_folders.items() if folder == inode]:
            self.remove(hidden)
