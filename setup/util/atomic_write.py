"""Writes an output completely or not at all. Only recordings are written as they grow."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path

from raftmon.setup.errors import InputError, is_full
from raftmon.setup.util.private_files import limit_mode


@contextlib.contextmanager
def written_whole(target: Path) -> Iterator[Path]:
    """Yield a path to write to. It replaces ``target`` after the block, and is deleted if the block fails.

    A symbolic link is followed, and a replaced file keeps its owner if possible, and its mode unless the content is
    private. A pipe or a device is yielded itself. Raises an OSError with the name of ``target`` on a full disk, and
    InputError for a wrong place.
    """
    try:
        if _is_stream(target):
            yield target
        else:
            with _staged(Path(os.path.realpath(target)), target.name) as draft:
                yield draft
    except BrokenPipeError:  # the reader has seen enough
        raise
    except Exception as error:
        if is_full(error.__cause__ or error):  # a writer's own message would name the draft
            number = getattr(error, "errno", errno.ENOSPC)  # SQLite's error has none
            raise OSError(number, os.strerror(number), str(target)) from error
        if isinstance(error, OSError):
            reason = error.strerror or error
            raise InputError(f"{target} cannot be written ({reason}): name a file in a folder of yours") from error
        raise


def write_whole(target: Path, content: str | bytes) -> None:
    """Write bytes, or a text as UTF-8, through ``written_whole``."""
    if isinstance(content, str):
        content = content.encode(errors="backslashreplace")  # a file's name may be invalid UTF-8
    with written_whole(target) as draft:
        draft.write_bytes(content)


def _is_stream(target: Path) -> bool:
    """Whether a path is a pipe, a device, or an open descriptor such as /dev/stdout, behind which a file may be.

    Raises InputError if that file has content, because it can be neither replaced nor opened without a loss.
    """
    if not target.is_file():
        return target.exists()
    folder = Path(os.path.realpath(target.parent))
    is_descriptor = folder == Path("/dev") or folder.is_relative_to("/proc")
    if is_descriptor and target.stat().st_size:
        raise InputError(f"{target} leads to a file that has content: name a file, or use a pipe")
    return is_descriptor


@contextlib.contextmanager
def _staged(file: Path, name: str) -> Iterator[Path]:
    """Yield the path of a draft with this name, and move the draft to ``file`` after the block."""
    if file.exists() and not os.access(file, os.W_OK):  # a rename would ignore that the file is write-protected
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))

    if _is_mount_point(file):  # as after docker -v: it cannot be replaced, and its folder may be read-only
        with tempfile.TemporaryDirectory(prefix="raftmon-") as folder:
            yield Path(folder, name)
            with contextlib.suppress(OSError):  # only its owner may change its mode
                file.chmod(limit_mode(stat.S_IMODE(file.stat().st_mode)))
            shutil.copyfile(Path(folder, name), file)
        return

    # In its own folder, the draft is private, meets no user's file, and takes SQLite's journals with it.
    with tempfile.TemporaryDirectory(".partial", ".raftmon-", file.parent) as folder:
        draft = Path(folder, name)
        yield draft
        if file.exists():
            earlier = file.stat()
            with contextlib.suppress(OSError):  # only root may give a file away
                os.chown(draft, earlier.st_uid, earlier.st_gid)
            with contextlib.suppress(OSError):  # FAT has no modes
                draft.chmod(limit_mode(stat.S_IMODE(earlier.st_mode)))
        draft.replace(file)


def _is_mount_point(file: Path) -> bool:
    """Whether a file is mounted by itself. ``os.path.ismount`` misses one from the filesystem of its folder."""
    if not file.exists():
        return False

    import psutil

    return any(mount.mountpoint == str(file) for mount in psutil.disk_partitions(all=True))
