"""Frees the disk space that a run's nodes have taken.

The nodes leave hundreds of megabytes of preallocated files. After a valid verdict, all but their output (``*.log``) is
removed, unless the user wants to keep it. After another verdict, zeros become holes, and all files read as before.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import shutil
from collections.abc import Collection, Iterator
from pathlib import Path

import psutil

from raftmon.driver.storage.run_folder import RunFolder

_CHUNK = 1 << 16
_SMALLEST_SPARSE_BYTES = 1 << 20
_KEEP_SIZE = 1
_PUNCH_HOLE = 2
_libc = ctypes.CDLL(None, use_errno=True)


def tidy(folder: RunFolder, *, valid: bool, keep: bool, hurry: bool = False) -> None:
    """Remove the nodes' data, or replace its zeros by holes. In a ``hurry``, no file is read for that. Never raises."""
    nodes = folder.path / "nodes"
    with contextlib.suppress(OSError):
        if valid and not keep:
            remove_node_data(nodes)
        else:
            mounts = {mount.mountpoint for mount in psutil.disk_partitions(all=True)}
            for path in _list_files(nodes.resolve(), mounts):
                _make_sparse(path, hurry=hurry)


def _list_files(folder: Path, mounts: Collection[str]) -> Iterator[Path]:
    """Yield the regular files below a folder. A mounted disk is not touched, because its process may be stopped."""
    for entry in list(os.scandir(folder)):
        if entry.path in mounts:
            continue
        if entry.is_dir(follow_symlinks=False):
            yield from _list_files(Path(entry.path), mounts)
        elif entry.is_file(follow_symlinks=False):
            yield Path(entry.path)


def remove_node_data(nodes: Path) -> None:
    """Remove everything in the nodes' folders except their logs (``*.log``)."""
    if not nodes.is_dir():
        return
    for node in nodes.iterdir():
        if not node.is_dir() or node.is_symlink():
            continue
        for path in node.iterdir():
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path, ignore_errors=True)
            elif path.suffix != ".log":
                path.unlink(missing_ok=True)


def _make_sparse(path: Path, *, hurry: bool) -> None:
    """Replace zeros by holes. Small files, and filesystems without holes, are left unchanged.

    ``fallocate --dig-holes`` leaves blocks that were allocated and never written, and some systems have many of them.
    """
    status = path.stat()
    if status.st_size < _SMALLEST_SPARSE_BYTES:
        return
    with path.open("r+b") as file:
        for start, stop in _find_zero_regions(file.fileno(), status.st_size, reads=not hurry):
            offset_and_length = ctypes.c_int64(start), ctypes.c_int64(stop - start)
            if _libc.fallocate(file.fileno(), _KEEP_SIZE | _PUNCH_HOLE, *offset_and_length) != 0:
                return
            os.utime(file.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))  # or it counts as the user's change


def _find_zero_regions(descriptor: int, size: int, *, reads: bool) -> Iterator[tuple[int, int]]:
    """Yield (start, stop) of regions that read as zeros: holes of lseek(2), and if it ``reads``, written zeros."""
    offset = 0
    while offset < size:
        try:
            data_start = os.lseek(descriptor, offset, os.SEEK_DATA)
        except OSError:  # nothing but holes from here on
            data_start = size
        if data_start > offset:
            yield offset, data_start

        # Search the data up to the next hole for chunks of zeros.
        offset = data_start
        data_end = os.lseek(descriptor, offset, os.SEEK_HOLE) if offset < size else size
        if not reads:
            offset = data_end
        while offset < data_end:
            chunk = os.pread(descriptor, min(_CHUNK, data_end - offset), offset)
            if not chunk:
                return
            if not chunk.strip(b"\0"):
                yield offset, offset + len(chunk)
            offset += len(chunk)
