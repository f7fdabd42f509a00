"""The process that serves one node's disk: ``python -m raftmon.setup.disks CONFIG`` with the configuration as JSON.

It mounts the disk, serves it until SIGTERM, and carries out JSON lines from its standard input before it responds:
the requests of ``NodeDisk``, such as ``{"op": "cut", "keep": 0, "torn": 0}``.
"""

from __future__ import annotations

import errno
import io
import logging
import sys
import threading
import time
from pathlib import Path
from random import Random
from typing import Any

import mfusepy
import msgspec
import orjson

from raftmon.setup.disks.disk import DiskBehaviour, Injector
from raftmon.setup.disks.filesystem import DiskFilesystem
from raftmon.setup.disks.pages import CutShare
from raftmon.setup.errors import EXIT_INTERNAL, RaftmonError

_COMMIT_S = 30.0
_ENDED_BY_SIGNAL = 8  # what fuse_main returns when SIGTERM ended its loop (fuse.h, "fuse_main_real")
_RENAME_NOREPLACE = 1


class _Mount(mfusepy.FUSE):  # type: ignore[misc]
    """Takes account of two arguments of libfuse 3 that mfusepy drops."""

    def truncate_fuse_3(self, path: bytes | None, length: int, file_info: Any) -> None:
        """Pass on the descriptor of ftruncate(2), whose close sends an emptied file to the disk."""
        name = None if path is None else path.decode(self.encoding, self.errors)
        self.operations.truncate(name, length, file_info.contents.fh if file_info else None)

    def rename_fuse_3(self, old: bytes, new: bytes, flags: int) -> Any:
        """Refuse an exchange of two names, as a file system without it does. The kernel has checked NOREPLACE."""
        if flags & ~_RENAME_NOREPLACE:
            return -errno.EINVAL
        return super().rename_fuse_3(old, new, flags)


def _answer(filesystem: DiskFilesystem, injector: Injector, random: Random, request: dict[str, Any]) -> Any:
    """Execute a request of the driver: cut the power, change the disk's delays and errors, or report its usage."""
    match request.pop("op", None):
        case "cut":
            return filesystem.cut(msgspec.convert(request, CutShare), random)
        case "behave":
            return injector.set(DiskBehaviour(**request))
        case "inject":
            return injector.inject(request.pop("fault"), DiskBehaviour(**request))
        case "heal":
            return injector.heal(request["fault"])
        case "affected":
            return {"calls": injector.affected[request["fault"]]}
        case "usage":
            return filesystem.usage()
        case other:
            raise RaftmonError(f"a disk has no operation {other!r}")


def _serve(filesystem: DiskFilesystem, injector: Injector, random: Random) -> None:
    """Answer each line of JSON on standard input with one on standard output."""
    # Python aborts at its exit if this thread holds the lock of a buffered stdin.
    for line in io.FileIO(sys.stdin.fileno(), closefd=False):
        try:
            answer = {"ok": True, "result": _answer(filesystem, injector, random, orjson.loads(line))}
        except Exception as error:  # report it to the driver, and keep the disk running
            answer = {"ok": False, "error": f"{type(error).__name__}: {error}"}
        sys.stdout.buffer.write(orjson.dumps(answer) + b"\n")
        sys.stdout.flush()


def _get_caller() -> int:
    """Return the id of the thread whose call this thread serves."""
    _, _, thread_id = mfusepy.fuse_get_context()
    return int(thread_id)


def _commit(filesystem: DiskFilesystem) -> None:
    """A journal is committed now and then without a sync, on ext4 every 5 s; what was removed takes room until then."""
    while True:
        time.sleep(_COMMIT_S)
        filesystem.settle()


def main(argv: list[str]) -> int:
    """Serve the disk until it is unmounted or terminated. Return 70 if it cannot be mounted."""
    config = orjson.loads(argv[0])
    logging.basicConfig(level=logging.ERROR)
    random = Random(config["seed"])
    injector = Injector(Random(f"{config['seed']} behaviour"))
    filesystem = DiskFilesystem(Path(config["backing"]), injector, get_caller=_get_caller)
    mount = config["mount"]
    threading.Thread(target=_serve, args=(filesystem, injector, random), daemon=True).start()
    threading.Thread(target=_commit, args=(filesystem,), daemon=True).start()
    options = {"attr_timeout": 0, "entry_timeout": 0, "negative_timeout": 0, "max_threads": 8}
    try:
        _Mount(filesystem, mount, foreground=True, fsname="raftmon-disk", **options)
    except RuntimeError as error:
        if str(error) == str(_ENDED_BY_SIGNAL):
            return 0
        print(f"raftmon disk: cannot mount {mount}: libfuse says {error}", file=sys.stderr)
        return EXIT_INTERNAL
    return 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
