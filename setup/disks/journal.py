"""Which changes of names a power cut would undo: a record of the file system's journal.

A journal commits in order (ext4, XFS and btrfs all do): one commit makes everything before it durable. What is removed
is kept in a graveyard until then. ``commit_names`` is less than a commit: the names of one file, which is all that a
program may count on after fdatasync(2). POSIX promises less again: a name is durable only after a sync of its folder.
The journal remembers those changes too, so that each cut can choose its ``Disk``.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from raftmon.setup.disks.pages import Disk

RENAMED = "renamed to"
"""Marks a rename in the description of what a power cut has undone."""
GRAVEYARD = ".raftmon-removed"
"""Folder in the backing folder for removed files and folders until the removal is durable. Hidden from the node."""
_CHANGE_NUMBERS = itertools.count()


@dataclass(frozen=True, slots=True)
class TreeChange:
    """One uncommitted change of the directory tree, and how to undo it. Paths are those of the backing folder.

    ``inode`` is the changed file or folder. ``parents`` has the inodes of the folders that held its names, by their
    paths at that time, with that of the new name last. ``makes``: the file is new. ``undo`` raises FileExistsError or
    FileNotFoundError if a later change of its names was committed by itself.
    """

    sentence: str
    undo: Callable[[], None]
    inode: int
    parents: tuple[tuple[Path, int], ...]
    grave: Path | None = None
    makes: bool = False
    number: int = field(default_factory=_CHANGE_NUMBERS.__next__)

    @property
    def folder(self) -> int:
        """The inode of the folder whose sync makes the change durable."""
        _, inode = self.parents[-1]
        return inode

    def is_in_place(self) -> bool:
        """Whether its folders are where they were. Otherwise, an undo would change others that took their names."""
        return all(_inode(path) == inode for path, inode in self.parents)


class EntryJournal:
    """The uncommitted changes of one disk's directory tree, oldest first. Not thread-safe: the caller holds a lock.

    ``graveyard`` is a folder on the same file system as the tree.
    """

    def __init__(self, graveyard: Path) -> None:
        self._graveyard = graveyard
        self._changes: list[TreeChange] = []
        self._in_unsynced_folders: list[TreeChange] = []  # committed, so that only a weaker disk than ext4 loses them
        self._count = 0
        graveyard.mkdir(parents=True, exist_ok=True)

    def __len__(self) -> int:
        return len(self._changes)

    def created(self, path: Path) -> None:
        """Record that a file, symbolic link or hard link was created at ``path``."""
        inode = _inode(path)

        def undo() -> None:
            _require_inode(path, inode)
            path.unlink()

        self._changes.append(TreeChange(f"{path.name} created", undo, inode, _find_parents(path), makes=True))

    def made_folder(self, path: Path) -> None:
        """Record that a folder was created at ``path``."""
        inode = _inode(path)

        def undo() -> None:
            _require_inode(path, inode)
            if os.listdir(path):  # it has a file whose rename could not be undone
                raise FileExistsError(path)
            path.rmdir()

        self._changes.append(TreeChange(f"{path.name}/ created", undo, inode, _find_parents(path), makes=True))

    def removing(self, path: Path) -> TreeChange:
        """Record the removal of a file, which the caller then unlinks, or remove an empty folder and record that."""
        name = f"{path.name}/" if _is_folder(path) else path.name
        grave = self._bury(path)
        undo = partial(_move_back, grave, path)
        self._changes.append(TreeChange(f"{name} removed", undo, _inode(grave), _find_parents(path), grave))
        return self._changes[-1]

    def renaming(self, old: Path, new: Path) -> TreeChange:
        """Record a rename, which may replace a file or an empty folder. Call it before the rename."""
        inode = _inode(old)
        grave = self._bury(new) if os.path.lexists(new) else None

        def undo() -> None:
            """Rename back, and restore the file or folder that the rename has replaced."""
            _require_inode(new, inode)
            _move_back(new, old)
            if grave is not None:
                _move_back(grave, new)

        what = f"{old.name} {RENAMED} {new.name}"
        self._changes.append(TreeChange(what, undo, inode, _find_parents(old, new), grave))
        return self._changes[-1]

    def cancel(self, change: TreeChange) -> None:
        """Forget a recorded change that did not take place."""
        self._changes = [other for other in self._changes if other.number != change.number]
        self._in_unsynced_folders = [other for other in self._in_unsynced_folders if other.number != change.number]
        self._discard_grave(change)

    def concern(self, inode: int, *, new: bool = False) -> bool:
        """Whether an uncommitted change affects this file or folder. ``new``: count only its creation."""
        return any(change.inode == inode and (change.makes or not new) for change in self._changes)

    def commit(self) -> None:
        """Record a commit: all changes so far are durable."""
        self._in_unsynced_folders += self._changes
        self._changes.clear()

    def settle(self, folder: Path | None = None) -> None:
        """Make the committed changes in one folder, by default in all, durable on every ``Disk``."""
        synced = folder and _inode(folder)
        gone: set[int] = set()  # a folder that is gone for good takes its changes along: a new one may get its inode
        changes, self._in_unsynced_folders = self._in_unsynced_folders, []
        for change in _sort_newest_first(changes):
            is_orphan = any(inode in gone for _, inode in change.parents)
            if folder is not None and change.folder != synced and not is_orphan:
                self._in_unsynced_folders.append(change)
            elif change.grave is not None:
                gone.add(_inode(change.grave))
                self._discard_grave(change)

    def commit_names(self, inode: int) -> None:
        """Make the names of one file durable, and those of the folders above it. Other changes stay uncommitted."""
        inodes = {inode}
        previous_count = 0
        # Add parent folders until no new one appears.
        while len(inodes) > previous_count:
            previous_count = len(inodes)
            inodes |= {change.folder for change in self._changes if change.inode in inodes}

        self._in_unsynced_folders += [change for change in self._changes if change.inode in inodes]
        self._changes = [change for change in self._changes if change.inode not in inodes]

    def cut(self, disk: Disk) -> list[str]:
        """Undo the changes that this disk loses, newest first. Return their descriptions, oldest first."""
        lost = list(self._changes)
        if disk is not Disk.EXT4:
            lost += [change for change in self._in_unsynced_folders if disk is Disk.POSIX or not change.makes]
        undone = []
        for change in _sort_newest_first(lost):
            if change.is_in_place():
                with contextlib.suppress(FileNotFoundError, FileExistsError):
                    change.undo()
                    undone.append(change.sentence)
        self.commit()
        self.settle()
        return undone[::-1]

    def _bury(self, path: Path) -> Path:
        """Keep the inode at ``path`` in the graveyard. A file gets a hard link there, and an empty folder is moved."""
        self._count += 1
        grave = self._graveyard / str(self._count)
        if not _is_folder(path):
            os.link(path, grave, follow_symlinks=False)
        elif os.listdir(path):
            raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY))
        else:
            os.rename(path, grave)
        return grave

    @staticmethod
    def _discard_grave(change: TreeChange) -> None:
        if change.grave is None:
            return
        if _is_folder(change.grave):
            change.grave.rmdir()
        else:
            change.grave.unlink(missing_ok=True)


def _require_inode(path: Path, inode: int) -> None:
    if _inode(path) != inode:
        raise FileNotFoundError(path)


def _move_back(path: Path, former: Path) -> None:
    if os.path.lexists(former):
        raise FileExistsError(former)
    os.rename(path, former)


def _sort_newest_first(changes: list[TreeChange]) -> list[TreeChange]:
    return sorted(changes, key=lambda change: change.number, reverse=True)


def _find_parents(*paths: Path) -> tuple[tuple[Path, int], ...]:
    return tuple((path.parent, _inode(path.parent)) for path in paths)


def _is_folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()


def _inode(path: Path) -> int:
    """The number of what stands at a path, 0 if nothing does."""
    try:
        return path.lstat().st_ino
    except (FileNotFoundError, NotADirectoryError):
        return 0
