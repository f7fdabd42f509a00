"""Ends a command that searches or compares for long once the disk of its store is full."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType

from raftmon.driver.cli.console import say
from raftmon.driver.run.interruption import end_as_by_ctrl_c
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, RaftmonError, is_full
from raftmon.setup.shipped_files import locate

_FULL_BYTES = 1 << 20
_LITTLE_BYTES = 256 << 20
"""With less than this free, the disk may be why a run failed: etcd takes 64 MB per node for its log at once."""
_LOOK_S = 1.0


@contextlib.contextmanager
def until_full(store: Path) -> Iterator[None]:
    """End the block with RaftmonError once the disk of ``store`` is full."""
    with StoreRoom(store) as room:
        yield
    if room.full:
        raise RaftmonError(room.sentence)


class StoreRoom:
    """A context manager inside which a full disk interrupts the main thread, as SIGTERM does.

    Whatever the full disk raises inside ends the block without an exception, and ``full`` is true: the command then
    reports what it has, and ``sentence``. Raises RaftmonError if the disk is full from the start.

    A thread watches the disk, unless the room ``is_polled``: then the block must call ``poll``.
    """

    def __init__(self, store: Path, *, is_polled: bool = False) -> None:
        self._is_polled = is_polled
        self.full = False
        self.sentence = (
            f"the disk that holds {store} is full, and the command ended there: make room, or give --store a folder on "
            f"another disk ({locate('docs/troubleshooting.md')})"
        )
        self._store = store.absolute()
        self._block_ended = threading.Event()
        self._watcher: threading.Thread | None = None

    def __enter__(self) -> StoreRoom:
        """Start a thread that interrupts the main thread once the disk is full. Raises RaftmonError if it is now."""
        if self._free_bytes() < _FULL_BYTES:
            raise RaftmonError(self.sentence)
        if threading.current_thread() is threading.main_thread():
            end_as_by_ctrl_c()
            if not self._is_polled:
                self._watcher = threading.Thread(target=self._watch, args=(threading.get_ident(),), daemon=True)
                self._watcher.start()
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> bool:
        """Stop watching the disk. Suppress the block's exception if a full disk explains it."""
        self._block_ended.set()
        try:
            if self._watcher is not None:
                self._watcher.join()
        except KeyboardInterrupt:  # from the watcher at the last moment, or from the user
            if not self.full:
                raise

        # An OSError without a file name may concern standard output instead of the store.
        if error is not None and is_full(error) and getattr(error, "filename", self._store) is not None:
            self.full = True  # also if only this user's share of the disk is used up
        if isinstance(error, RaftmonError) and self._free_bytes() < _FULL_BYTES:
            self.full = True  # another process reported it, before the watcher saw it

        if error is None or not self.full:
            return False
        return is_full(error) or isinstance(error, KeyboardInterrupt | RaftmonError | OSError)

    def poll(self) -> None:
        """Raise KeyboardInterrupt if the disk is full."""
        if self._free_bytes() < _FULL_BYTES:
            self.full = True
            raise KeyboardInterrupt

    def check(self) -> None:
        """After a run that failed: raise RaftmonError if the disk has so little room that this may be the reason."""
        free_bytes = self._free_bytes()
        if not self.full and free_bytes < _LITTLE_BYTES:
            self.full = True
            self.sentence = (
                f"a run failed, and only {free_bytes / 1e6:.0f} MB are free on the disk that holds {self._store}: make "
                f"room, or give --store a folder on another disk ({locate('docs/troubleshooting.md')})"
            )
        if self.full:
            raise RaftmonError(self.sentence)

    def status(self, command: str, known: int) -> int:
        """Return the exit status of a command that has reported what it knows. If the disk is full, say so."""
        if not self.full:
            return known
        say(f"raftmon {command}: {self.sentence}")
        return known if known == EXIT_INVALID else EXIT_INTERNAL

    def _watch(self, main_thread: int) -> None:
        while not self._block_ended.wait(_LOOK_S):
            if self._free_bytes() < _FULL_BYTES:
                self.full = True
                signal.pthread_kill(main_thread, signal.SIGTERM)
                return

    def _free_bytes(self) -> int:
        existing_path = next(path for path in (self._store, *self._store.parents) if path.exists())
        disk = os.statvfs(existing_path)
        return disk.f_frsize * (disk.f_bavail if os.geteuid() else disk.f_bfree)  # root may use what is reserved
