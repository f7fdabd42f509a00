"""The filesystem of one node's disk: it forwards all calls to a backing folder, and records what was synced.

mfusepy (libfuse 3) calls it from several threads. The kernel does not cache writes, so the record has all data that a
process has written, even if the process has died since. Calls on the same file are serialized, as by a file system's
inode lock. Slow calls do not delay calls on other files. Lock order: a file's lock, then the disk's.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import signal
import stat
import threading
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import mfusepy

from raftmon.setup.disks.disk import Injector
from raftmon.setup.disks.hidden import HiddenFiles, is_hidden
from raftmon.setup.disks.journal import GRAVEYARD, EntryJournal
from raftmon.setup.disks.pages import CutShare, DirtyFile
from raftmon.setup.process.signals import is_pending

MAX_HELD_BYTES = 512 << 20
"""Maximum memory for overwritten, unsynced data. Beyond it, the largest file is synced, as a kernel would do."""
_FALLOC_FL_KEEP_SIZE = 1
_STAT = ("st_atime_ns", "st_ctime_ns", "st_gid", "st_mode", "st_mtime_ns", "st_nlink", "st_size", "st_uid", "st_ino")
_STATFS = ("f_bavail", "f_bfree", "f_blocks", "f_bsize", "f_favail", "f_ffree", "f_files", "f_frsize", "f_namemax")


class OpenFile:
    """One inode that was opened for writing, with its record of unsynced data and a separate descriptor."""

    def __init__(self, name: str, descriptor: int) -> None:
        self.name = name
        self.descriptor = descriptor
        self.inode = os.fstat(descriptor).st_ino
        self.lock = threading.RLock()
        self.dirty = DirtyFile(os.fstat(descriptor).st_size)
        self.users = 0
        self.emptied = False  # by truncation: what is written from then on is sent to the disk as it is closed
        self.failures = 0  # failed syncs; each descriptor that was open then reports one once (errseq_t)

    def read(self, offset: int, count: int) -> bytes:
        """Return up to ``count`` bytes of the current content."""
        return os.pread(self.descriptor, count, offset)

    def find_end_of_data(self) -> int:
        """Return the offset from which the file is a hole, or preallocated and never written."""
        end = 0
        try:
            while True:
                end = os.lseek(self.descriptor, os.lseek(self.descriptor, end, os.SEEK_DATA), os.SEEK_HOLE)
        except OSError as error:
            return end if error.errno == errno.ENXIO else self.size

    def discard_unsynced(self, how: CutShare, random: Random) -> dict[str, Any]:
        """Rewrite the file to what a power cut leaves of it. Return its lost bytes, and its size before and after."""
        size_before = self.size
        restored = self.dirty.cut(self.read, how, random)
        for offset, content in restored.writes:
            os.pwrite(self.descriptor, content, offset)
        os.ftruncate(self.descriptor, restored.size)
        self.dirty = DirtyFile(restored.size)
        return {"name": self.name, "lost_bytes": restored.lost_bytes, "before": size_before, "after": restored.size}

    @property
    def size(self) -> int:
        """The current size in bytes."""
        return os.fstat(self.descriptor).st_size


class DiskFilesystem(mfusepy.Operations):  # type: ignore[misc]
    """Stores files in ``backing``. A sync makes as much durable as on ext4 with its defaults (ordered, auto_da_alloc):

    - fsync(2) of a changed file commits the journal's transaction: all names and sizes so far.
    - fdatasync(2) commits only the file's own names, and only if the file is new or has another size. ext4 then commits
      the rest too, but not if a file is overwritten in place, so programs cannot rely on it.
    - A file that replaces another by a rename, or that is truncated to 0 and rewritten, is sent to the disk without a
      sync. It is durable after the next commit.

    A failed sync saves nothing, and the next one does not save these pages either, because Linux marks them clean.
    Linux passes neither sync(2) nor syncfs(2) on to such a file system.
    """

    use_ns = True

    def __init__(
        self,
        backing: Path,
        injector: Injector,
        *,
        get_caller: Callable[[], int] = threading.get_native_id,
    ) -> None:
        self._backing = backing
        self._lock = threading.RLock()  # the tree, the tables
        self._journal = EntryJournal(backing / GRAVEYARD)
        self._injector = injector
        self._get_caller = get_caller  # the id of the thread whose call is being served
        self._hidden = HiddenFiles(backing / GRAVEYARD, self._journal, get_caller)
        self._files: dict[int, OpenFile] = {}  # by inode number; a removed file's inode lives on in the graveyard
        self._handles: dict[int, OpenFile] = {}  # by descriptor, if open for writing
        self._reported_failures: dict[int, int] = {}  # descriptor -> number of its file's failures that it reported
        self._changed_inodes: set[int] = set()  # inode numbers: contents or attributes, since the last commit
        self.synced = 0
        self._used_bytes = self._count_used()  # later at least what is used: removed files count until the next count
        self.written_back = 0

    def cut(self, how: CutShare, random: Random) -> dict[str, Any]:
        """Simulate a power cut: discard everything that was not synced. The node must be dead.

        Return the losses of the ``files``, the undone changes of the tree as texts (``entries``), and the number of
        extra syncs that limited memory (``written_back``).
        """
        with self._lock:
            open_files = list(self._files.values())
            for file in open_files:
                file.users += 1  # keeps its descriptor open

        # A last write of the dead node may hold a file's lock and wait for the disk's.
        files = []
        for file in open_files:
            with file.lock:
                if file.dirty.dirty:
                    files.append(file.discard_unsynced(how, random))

        with self._lock:
            for file in open_files:
                file.users -= 1
            entries = self._journal.cut(how.disk)
            self._changed_inodes.clear()
            self._forget_unused()
            return {"files": files, "entries": entries, "written_back": self.written_back}

    def usage(self) -> dict[str, int]:
        """Return the sum of all file sizes, the memory in use, the most unsynced bytes of one file, and counters."""
        with self._lock:
            held = sum(file.dirty.held_bytes for file in self._files.values())
            self._used_bytes = self._count_used()
            return {
                "used_bytes": self._used_bytes,
                "held_bytes": held,
                "unsynced_bytes": max((file.dirty.dirty_bytes for file in self._files.values()), default=0),
                "uncommitted": len(self._journal),
                "synced": self.synced,
                "failed": self._injector.failed,
                "delayed": self._injector.delayed,
                "refused": self._injector.refused,
            }

    def create(self, path: str, mode: int, flags: int) -> int:
        """Make a file and open it."""
        real = self._backing_path(path)
        with self._lock:
            new = not os.path.lexists(real)
            # FUSE passes the offset of every write, which O_APPEND would override.
            descriptor = os.open(real, (flags & ~os.O_APPEND) | os.O_CREAT, mode)
            if new:
                self._journal.created(real)
            self._register_descriptor(real, descriptor, flags)
            return descriptor

    def open(self, path: str, flags: int) -> int:
        """Open a file. The kernel leaves O_TRUNC to this call, and sends no ``truncate``."""
        real = self._backing_path(path)
        with self._lock:
            descriptor = os.open(real, flags & ~(os.O_APPEND | os.O_DIRECT | os.O_TRUNC))
            self._register_descriptor(real, descriptor, flags)
        if flags & os.O_TRUNC:
            self.truncate(path, 0, descriptor)
        return descriptor

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        """Read at an offset."""
        self._inject_delay_and_error("read")
        return os.pread(fh, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        """Write at an offset, and return the number of bytes written. The overwritten pages are recorded first."""
        self._inject_delay_and_error("write")
        file = self._writable_file(fh)
        with file.lock:
            self._reserve_space(offset + len(data) - file.size)
            file.dirty.writing(offset, len(data), file.read)
            written = os.pwrite(fh, data, offset)
        self._changed_inodes.add(file.inode)
        # The kernel follows most writes under O_DSYNC with a sync, but not asynchronous direct ones.
        if fcntl.fcntl(fh, fcntl.F_GETFL) & os.O_DSYNC:
            self.fsync(path, datasync=1, fh=fh)
        # The total memory for overwritten pages is checked only if this file has a large share of the limit.
        if file.dirty.held_bytes > MAX_HELD_BYTES // 4:
            self._write_back()
        return written

    def truncate(self, path: str, length: int, fh: int | None = None) -> None:
        """Change a file's size."""
        if fh is not None and fh in self._handles:
            self._resize(self._handles[fh], length)
            return

        with self._lock:
            real = self._backing_path(path)
            descriptor = os.open(real, os.O_RDWR)
            self._register_descriptor(real, descriptor, os.O_RDWR)
        try:
            self._resize(self._writable_file(descriptor), length)
        finally:
            self.release(path, descriptor)

    def fallocate(self, path: str, mode: int, offset: int, length: int, fh: int) -> int:
        """Reserve room: plain (the size grows) or FALLOC_FL_KEEP_SIZE; other modes are not supported."""
        if mode == _FALLOC_FL_KEEP_SIZE:
            return 0
        if mode != 0:
            raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
        file = self._writable_file(fh)
        with file.lock:
            if offset + length > file.size:
                self._resize(file, offset + length)
                os.posix_fallocate(fh, offset, length)
        return 0

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        """Return the attributes of the backing file, as of lstat(2)."""
        self._hidden.note_lookup()
        status = os.lstat(self._backing_path(path)) if fh is None else os.fstat(fh)
        values: dict[str, Any] = {name: getattr(status, name) for name in _STAT}
        # With ``use_ns``, mfusepy expects nanoseconds under the plain names.
        for name in ("st_atime", "st_ctime", "st_mtime"):
            values[name] = values.pop(f"{name}_ns")
        return values

    def readdir(self, path: str, fh: int) -> list[str]:
        """The names in a folder."""
        return [".", "..", *(name for name in os.listdir(self._backing_path(path)) if name != GRAVEYARD)]

    def mkdir(self, path: str, mode: int) -> None:
        """Make a folder."""
        with self._lock:
            os.mkdir(self._backing_path(path), mode)
            self._journal.made_folder(self._backing_path(path))

    def rmdir(self, path: str) -> None:
        """Remove an empty folder."""
        with self._lock:
            removal = self._journal.removing(self._backing_path(path))
            self._hidden.remove_from_folder(removal.inode)

    def unlink(self, path: str) -> None:
        """Remove a file's name."""
        real = self._backing_path(path)
        with self._lock:
            if is_hidden(path):
                self._hidden.remove(real)
            else:
                self._journal.removing(real)
                os.unlink(real)

    def rename(self, old: str, new: str) -> None:
        """Rename, replacing an existing target. The class describes when the data become durable."""
        source = self._backing_path(old)
        target = self._backing_path(new)
        with self._lock:
            os.lstat(source)  # raises if it is missing, before anything is recorded
            if is_hidden(new):
                self._hidden.hide(source, target)
                return

            self._hidden.restore_replaced(target)
            replaces = target.is_file()
            change = self._journal.renaming(source, target)
            try:
                os.rename(source, target)
            except OSError:
                self._journal.cancel(change)
                raise
            for file in self._files.values():
                if file.name == source.name:
                    file.name = target.name
        # Like ext4, write out a file that replaces another one, even without a sync.
        if replaces:
            self._send_to_disk(self._files.get(target.lstat().st_ino))

    def link(self, target: str, source: str) -> None:
        """Make the hard link ``target`` to ``source``."""
        with self._lock:
            os.link(self._backing_path(source), self._backing_path(target))
            self._journal.created(self._backing_path(target))

    def symlink(self, target: str, source: str) -> None:
        """Make the symbolic link ``target``."""
        with self._lock:
            os.symlink(source, self._backing_path(target))
            self._journal.created(self._backing_path(target))

    def readlink(self, path: str) -> str:
        """Return the target of a symbolic link."""
        return os.readlink(self._backing_path(path))

    def chmod(self, path: str, mode: int) -> None:
        """Change the mode."""
        os.chmod(self._backing_path(path), stat.S_IMODE(mode))
        self._mark_changed(path)

    def chown(self, path: str, uid: int, gid: int) -> None:
        """Change the owner."""
        os.chown(self._backing_path(path), uid, gid, follow_symlinks=False)
        self._mark_changed(path)

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> None:
        """Change the times, in nanoseconds."""
        if times:
            os.utime(self._backing_path(path), ns=times)
        else:
            os.utime(self._backing_path(path))
        self._mark_changed(path)

    def statfs(self, path: str) -> dict[str, int]:
        """Return the backing file system's numbers, with the size and free space that ``full_bytes`` allows."""
        status = os.statvfs(self._backing_path(path))
        values = {name: getattr(status, name) for name in _STATFS}
        size = self._injector.full_bytes
        if size is not None:
            with self._lock:
                self._used_bytes = self._count_used()
            free = max(0, size - self._used_bytes) // status.f_frsize
            values |= {"f_bfree": free, "f_bavail": free, "f_blocks": size // status.f_frsize}
        return values

    def release(self, path: str, fh: int) -> int:
        """Close a descriptor of an open file."""
        file = self._handles.get(fh)
        # Like ext4, write out a file that was truncated to 0 and rewritten, even without a sync.
        if file is not None and file.emptied:
            self._send_to_disk(file)
        with self._lock:
            self._reported_failures.pop(fh, None)
            self._handles.pop(fh, None)
            os.close(fh)
            if file is not None:
                file.users -= 1
                self._forget_unused(file)
        return 0

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        """Make a file's data durable, whichever descriptor wrote it. ``fh`` may be open for reading only."""
        inode = os.fstat(fh).st_ino
        with self._lock:
            file = self._files.get(inode)
            resized = file is not None and file.dirty.resized
            if file is not None:
                # Counting this call as a user keeps the file's descriptor open while the lock is released.
                file.users += 1

        try:
            self._sync(file, fh)
        finally:
            if file is not None:
                with self._lock:
                    file.users -= 1
                    self._forget_unused(file)

        # fdatasync commits only the names of a new or resized file. fsync of a changed file commits the whole journal.
        with self._lock:
            self.synced += 1
            changed = inode in self._changed_inodes or self._journal.concern(inode)
            if datasync and (resized or self._journal.concern(inode, new=True)):
                self._journal.commit_names(inode)
        if changed and not datasync:
            self.commit()
        return 0

    def fsyncdir(self, path: str | None, datasync: int, fh: int) -> int:
        """Commit the tree's changes. ``path`` is None if the folder has been removed."""
        self._inject_delay_and_error("fsync")
        with self._lock:
            self.synced += 1
        self.commit()
        if path is not None:
            with self._lock:
                self._journal.settle(self._backing_path(path))
        return 0

    def settle(self) -> None:
        """Commit the journal, and write back all folders, as a kernel does now and then without a sync."""
        self.commit()
        with self._lock:
            self._journal.settle()

    def commit(self) -> None:
        """Commit the journal: all names and sizes, and data that was already sent to the disk, become durable."""
        with self._lock:
            self._journal.commit()
            self._changed_inodes.clear()
            files = [file for file in self._files.values() if file.dirty.uncommitted]
        for file in files:
            with file.lock:
                file.dirty.committed()

    def _backing_path(self, path: str) -> Path:
        if is_hidden(path):
            return self._hidden.locate(path)
        return self._backing / path.lstrip("/")

    def _is_caller_killed(self) -> bool:
        return is_pending(self._get_caller(), signal.SIGKILL)

    def _sync(self, file: OpenFile | None, fh: int) -> None:
        """Sync a file's data. ``file`` is None if it is not open for writing. Raises OSError if the sync fails."""
        try:
            self._inject_delay_and_error("fsync")
        except InterruptedError:  # it never reached the disk, so the pages stay dirty
            raise
        except OSError:
            if file is not None:
                with file.lock:
                    file.dirty.sending(works=False)
                    file.failures += 1
                    self._reported_failures[fh] = file.failures
            raise

        if file is None:
            os.fsync(fh)
            return
        with file.lock:
            # As in Linux, each descriptor reports once that a sync through another one has failed.
            if file.failures > self._reported_failures.get(fh, 0):
                self._reported_failures[fh] = file.failures
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            os.fdatasync(file.descriptor)
            file.dirty.synced()

    def _send_to_disk(self, file: OpenFile | None) -> None:
        if file is not None:
            with file.lock:
                file.dirty.sending()
                file.emptied = False

    def _inject_delay_and_error(self, operation: str) -> None:
        """Delay a read, write or fsync, and raise OSError for it, as the disk's current faults require."""
        if not self._injector.delay(operation, self._is_caller_killed):
            raise InterruptedError(errno.EINTR, os.strerror(errno.EINTR))
        number = self._injector.error(operation)
        if number is not None:
            raise OSError(number, os.strerror(number))

    def _resize(self, file: OpenFile, size: int) -> None:
        """Truncate or extend a file, after recording what a power cut must restore."""
        with file.lock:
            self._reserve_space(size - file.size)
            file.dirty.resizing(size, file.read, file.find_end_of_data())
            os.ftruncate(file.descriptor, size)
            file.emptied = file.emptied or size == 0
        self._changed_inodes.add(file.inode)

    def _mark_changed(self, path: str) -> None:
        self._changed_inodes.add(self._backing_path(path).lstat().st_ino)

    def _register_descriptor(self, real: Path, descriptor: int, flags: int) -> None:
        """Track a new descriptor. It reports no earlier failures of syncs, and gets an OpenFile if it can write."""
        inode = os.fstat(descriptor).st_ino
        if inode in self._files:
            self._reported_failures[descriptor] = self._files[inode].failures
        if flags & os.O_ACCMODE == os.O_RDONLY:
            return

        if inode not in self._files:
            self._files[inode] = OpenFile(real.name, os.open(real, os.O_RDWR))
        self._files[inode].users += 1
        self._handles[descriptor] = self._files[inode]

    def _writable_file(self, fh: int) -> OpenFile:
        if fh not in self._handles:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return self._handles[fh]

    def _forget_unused(self, *files: OpenFile) -> None:
        """Stop tracking those of ``files`` (by default all) that no process has open and that have nothing unsynced."""
        for file in files or tuple(self._files.values()):
            if file.users <= 0 and not file.dirty.dirty:
                os.close(file.descriptor)
                del self._files[file.inode]

    def _reserve_space(self, more_bytes: int) -> None:
        """Count ``more_bytes`` as used. Raises OSError (ENOSPC) if they exceed the disk's simulated size."""
        if more_bytes <= 0:
            return
        with self._lock:
            size = self._injector.full_bytes
            if size is not None and self._used_bytes + more_bytes > size:
                # The running total still includes removed files, so count again before refusing.
                self._used_bytes = self._count_used()
            if not self._injector.has_room(self._used_bytes, more_bytes):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            self._used_bytes += more_bytes

    def _count_used(self) -> int:
        """Return the sum of the sizes of all files, including removed ones that are still open."""
        sizes = {file.inode: file.size for file in self._files.values() if file.users > 0}
        for folder, folders, names in os.walk(self._backing):
            folders[:] = [name for name in folders if name != GRAVEYARD]
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    status = os.lstat(os.path.join(folder, name))
                    if stat.S_ISREG(status.st_mode):
                        sizes[status.st_ino] = status.st_size
        return sum(sizes.values())

    def _write_back(self) -> None:
        """Keep memory bounded: the file with the most overwritten bytes is synced, as the kernel's flusher would."""
        with self._lock:
            if sum(file.dirty.held_bytes for file in self._files.values()) <= MAX_HELD_BYTES:
                return
            file = max(self._files.values(), key=lambda candidate: candidate.dirty.held_bytes)
        with file.lock:
            os.fdatasync(file.descriptor)
            file.dirty.synced()
        self.written_back += 1
