"""Bounds the runs that ``raftmon test`` keeps: a run in which nothing was found stays until a later invocation.

An invocation marks each of its runs when it starts, and takes the mark away if the test does not pass. The mark names
the run's folder, so it means nothing in a copy or in a moved run. It also names the invocation, which holds a lock in
the store until it ends. A run that the user has added to or changed is never removed.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from raftmon.driver.quantities import counted
from raftmon.driver.storage.node_data import tidy
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import (
    REPLACEABLE,
    RESULTS,
    RunFolder,
    is_own_file,
    list_runs,
)
from raftmon.monitor.raft.database.location import MESSAGES_FILE, SHARED_MEMORY_FILE, WAL_FILE
from raftmon.setup.errors import InputError, is_full
from raftmon.setup.process.sandbox import own_to_caller
from raftmon.setup.util.records import read_whole_record
from raftmon.setup.util.waiting import until

_FORMAT = 1
_NOTE = "the next raftmon test removes this run, unless you delete this file, add one, or move the run"
_LOCK = re.compile(r"\.test-[0-9a-f]{16}\.lock")
_REWRITTEN = (REPLACEABLE, "report.html", MESSAGES_FILE, WAL_FILE, SHARED_MEMORY_FILE)
"""Files that change when a command only reads the run."""
_FOLDERS = ("tls", "nodes", "clients")
_LAST_WRITES_NS = 1_000_000_000
"""How much later than its recording the nodes of a killed test may have written."""
_DYING_S = 1.0


class _Mark(msgspec.Struct, frozen=True):
    """``invocation`` is the name of a lock. ``files`` has each file's size and time, or is None until the test ends."""

    note: str
    format: int
    path: str
    inode: int
    invocation: str
    files: dict[str, list[int]] | None


@dataclass(slots=True)
class Cleaning:
    """The number and the size of the removed runs, and the marked runs that stay because the user has changed them."""

    removed: int = 0
    removed_bytes: int = 0
    changed: list[Path] = field(default_factory=list)

    def describe(self) -> Iterator[str]:
        """Yield the lines for the user. There are none if nothing was done."""
        if self.removed:
            size = f"{self.removed_bytes / 1e6:,.1f} MB"
            yield f"removed {counted(self.removed, 'run')} of an earlier raftmon test that found nothing ({size})"
        yield from (f"kept {path}, because files were added or changed in it" for path in self.changed)


@contextlib.contextmanager
def open_invocation(store: Path) -> Iterator[str]:
    """Yield the name of a new invocation. Nothing removes its runs until the block ends. Raises InputError."""
    name = f".test-{secrets.token_hex(8)}.lock"
    is_new = not store.exists()
    unlocked = store / f"{name}.partial"
    try:
        store.mkdir(parents=True, exist_ok=True)
        lock = unlocked.open("xb")
    except OSError as error:
        if is_full(error):
            raise
        advice = "give --store a folder that you can write"
        raise InputError(f"the store {store} cannot be written ({error.strerror}): {advice}") from error

    with lock:
        with contextlib.suppress(OSError):  # a filesystem without locks, where the file itself counts as one
            fcntl.flock(lock, fcntl.LOCK_EX)
        unlocked.replace(store / name)
        if is_new:
            own_to_caller(store, alone=True)
        try:
            yield name
        finally:
            _close_interrupted_runs(store, name)
            (store / name).unlink(missing_ok=True)
            if is_new:
                with contextlib.suppress(OSError):  # it has runs
                    store.rmdir()


def _close_interrupted_runs(store: Path, invocation: str) -> None:
    for folder in list_runs(store):
        with contextlib.suppress(OSError):
            mark = _read_mark(folder)
            if not mark or mark.invocation != invocation or mark.files is not None:
                continue
            _await_release(folder)
            if _is_unchanged(folder, mark):
                tidy(folder, valid=True, keep=False)
                seal(folder)
                folder.hand_over()


def _await_release(folder: RunFolder) -> None:
    """Wait for the end of a sandbox that was just killed, and may still write."""
    until(lambda: not folder.is_held, _DYING_S)


def _is_running(lock: Path) -> bool:
    try:
        with lock.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except FileNotFoundError:
        return False
    except OSError:  # it is locked, or there is no way to tell
        return True
    return False


def mark_replaceable(folder: RunFolder, invocation: str) -> None:
    """Let a later ``raftmon test`` remove this new run, once ``invocation`` has ended."""
    _write_mark(
        folder, _Mark(_NOTE, _FORMAT, str(folder.path.resolve()), folder.path.stat().st_ino, invocation, files=None)
    )


def seal(folder: RunFolder) -> None:
    """Record the files of a marked run whose test has ended, so that later changes can be recognised."""
    if mark := _read_mark(folder):
        _write_mark(folder, msgspec.structs.replace(mark, files=_list_files(folder)))


def keep_for_good(folder: RunFolder) -> None:
    """Take a run's mark away, if it has one."""
    (folder.path / REPLACEABLE).unlink(missing_ok=True)


def _write_mark(folder: RunFolder, mark: _Mark) -> None:
    folder.save(REPLACEABLE, msgspec.to_builtins(mark))


def _read_mark(folder: RunFolder) -> _Mark | None:
    """Return the mark if it was made for this very folder. Marks without a format do not say who made them."""
    mark = read_whole_record(folder.path / REPLACEABLE, _Mark)
    if mark is None or mark.format != _FORMAT or not _LOCK.fullmatch(mark.invocation):
        return None
    return mark if (mark.path, mark.inode) == (str(folder.path.resolve()), folder.path.stat().st_ino) else None


def _list_files(folder: RunFolder) -> dict[str, list[int]]:
    files = {}
    for path in folder.path.rglob("*"):
        name = str(path.relative_to(folder.path))
        if name not in _REWRITTEN and (path.is_symlink() or not path.is_dir()):
            status = path.lstat()
            files[name] = [status.st_size, status.st_mtime_ns]
    return files


def _is_unchanged(folder: RunFolder, mark: _Mark) -> bool:
    """Whether the run has only what its test has written."""
    if not all(name in _FOLDERS or is_own_file(name) for name in os.listdir(folder.path)):
        return False
    files = _list_files(folder)
    if mark.files is not None:
        return files == mark.files

    # The test was killed. Nodes name their files as they like, so only the time tells them from the user's.
    recording = [time_ns for name, (_, time_ns) in files.items() if "/" not in name or name.endswith("/stdout.log")]
    ended_ns = max(recording, default=0) + _LAST_WRITES_NS
    in_folders = [name for name in files if "/" in name]
    return all((folder.path / name).lstat().st_mtime_ns <= ended_ns for name in in_folders)


def remove_replaceable(store: Path) -> Cleaning:
    """Remove the unchanged runs that were marked by invocations that have ended."""
    cleaning = Cleaning()
    for folder in list_runs(store):
        with contextlib.suppress(OSError):  # another invocation is removing it, too
            mark = _read_mark(folder)
            if mark is None or folder.is_held or _is_running(store / mark.invocation):
                continue
            if not _is_unchanged(folder, mark):
                keep_for_good(folder)
                cleaning.changed.append(folder.path)
                continue
            size_bytes = folder.size_bytes
            folder.remove()
            cleaning.removed += 1
            cleaning.removed_bytes += size_bytes

    for lock in store.glob(".test-*.lock"):
        if _LOCK.fullmatch(lock.name) and not _is_running(lock):
            with contextlib.suppress(OSError):
                lock.unlink()
    return cleaning


def compact_abandoned(store: Path) -> None:
    """Free the space that the nodes of killed tests had preallocated. All their files read as before."""
    for folder in list_runs(store):
        if (folder.path / RESULTS).exists() or folder.is_held:
            continue
        if folder.path.parent.name.startswith("test-") or _is_of_test(folder):
            tidy(folder, valid=False, keep=True)


def _is_of_test(folder: RunFolder) -> bool:
    with contextlib.suppress(InputError):  # a newer raftmon recorded the run
        return Recording(folder).config.test is not None
    return False
