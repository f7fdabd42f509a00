"""The driver's handle of a node's disk: mount it, cut its power, change its behaviour, unmount it.

``Behaviour`` says which calls are slow, fail, or find the disk full, and ``Injector`` applies it in the disk's process.
Use the handle inside the sandbox. The mount is in the sandbox's mount namespace, and disappears with it.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import shutil
import subprocess
import threading
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random
from typing import Any

import orjson

from raftmon.setup.disks.pages import GRAVEYARD, CutShare
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.forking import start_program

OPERATIONS = ("read", "write", "fsync")


@dataclass(frozen=True, slots=True)
class Behaviour:
    """Settings of a disk. Times are in ms, sizes in bytes, chances from 0 to 1.

    ``read_ms``, ``write_ms``, ``fsync_ms`` delay such calls. Delayed calls take up to ``jitter_ms`` more at random.
    ``fail`` names calls that fail with EIO, with chance ``fail_chance``, at most ``fail_count`` times (0: no limit).
    ``full_bytes``: a write fails with ENOSPC if the sum of all file sizes would exceed this (None: no limit).
    """

    read_ms: float = 0.0
    write_ms: float = 0.0
    fsync_ms: float = 0.0
    jitter_ms: float = 0.0
    fail: Sequence[str] = ()
    fail_chance: float = 1.0
    fail_count: int = 0
    full_bytes: int | None = None


class Injector:
    """Applies the current ``Behaviour`` to each call, and counts delayed, failed and refused calls."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self.behaviour = Behaviour()
        self.failed = 0
        self.delayed = 0
        self.refused = 0
        self._failures_left = 0

    def set(self, behaviour: Behaviour) -> None:
        """Replace the behaviour. The counters continue."""
        self.behaviour = behaviour
        self._failures_left = behaviour.fail_count

    def pause_s(self, operation: str) -> float:
        """Return how long to delay the call, in seconds. 0 if it is not slowed."""
        base_ms: float = getattr(self.behaviour, f"{operation}_ms")
        if base_ms <= 0:
            return 0.0
        self.delayed += 1
        return (base_ms + self._random.random() * self.behaviour.jitter_ms) / 1000

    def error(self, operation: str) -> int | None:
        """Return the errno with which the call fails, or None."""
        behaviour = self.behaviour
        is_exhausted = behaviour.fail_count != 0 and self._failures_left <= 0  # a count of 0 means no limit
        if operation not in behaviour.fail or is_exhausted:
            return None
        if behaviour.fail_chance < 1 and self._random.random() >= behaviour.fail_chance:
            return None
        self._failures_left -= 1
        self.failed += 1
        return errno.EIO

    def has_room(self, used_bytes: int, more_bytes: int) -> bool:
        """Whether ``more_bytes`` fit on the disk in addition to ``used_bytes``."""
        limit = self.behaviour.full_bytes
        if limit is None or more_bytes <= 0 or used_bytes + more_bytes <= limit:
            return True
        self.refused += 1
        return False


_MOUNT_S = 15.0
_ANSWER_S = 30.0
_NOISE = "Ignoring invalid max threads value"  # libfuse 3.14 prints this about its own default


def why_not() -> str | None:
    """Return what is missing to serve a disk on this machine, or None."""
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        return "/dev/fuse cannot be opened (load the kernel module fuse, or give the container the device)"
    try:
        import mfusepy  # noqa: F401
    except ImportError:
        return "the Python package mfusepy is missing"
    except OSError as error:
        return f"libfuse 3 is missing (install the package fuse3): {error}"
    return None


class NodeDisk:
    """The disk mounted at ``mount``. Until ``close``, its files are in the folder ``backing``. Thread-safe."""

    def __init__(self, mount: Path, seed: str) -> None:
        self.mount = mount = mount.absolute()  # libfuse goes to the root folder
        self.backing = mount.with_name(f"{mount.name}.disk")
        self._log = mount.with_name(f"{mount.name}.disk.log")
        self._config = {"backing": str(self.backing), "mount": str(mount), "seed": seed}
        self._process: subprocess.Popen[bytes] | None = None
        self._lock = threading.Lock()

    def open(self) -> None:
        """Mount the disk, with the files that are already at ``mount``. Raises RaftmonError if that fails."""
        if (reason := why_not()) is not None:
            raise RaftmonError(f"no disk of our own for {self.mount.name}: {reason}")

        self.mount.mkdir(parents=True, exist_ok=True)
        os.rename(self.mount, self.backing)
        self.mount.mkdir()
        with self._log.open("ab") as log:
            self._process = start_program(
                "raftmon.setup.disks",
                [orjson.dumps(self._config).decode()],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
            )

        deadline = time.monotonic() + _MOUNT_S
        while not os.path.ismount(self.mount):
            if self._process.poll() is not None or time.monotonic() > deadline:
                lines = self._log.read_text(errors="replace").strip().splitlines()
                self.close()
                raise RaftmonError(
                    f"the disk of {self.mount.name} did not come up: {lines[-1] if lines else 'no word'}"
                )
            time.sleep(0.01)

    def cut(self, how: CutShare | None = None) -> dict[str, Any]:
        """Discard everything that was not synced. The node must be dead. Return the lost ``files`` and ``entries``."""
        chosen = how or CutShare()
        return self._request({"op": "cut", "keep": chosen.keep, "torn": chosen.torn})

    def behave(self, behaviour: Behaviour) -> None:
        """Change the disk's behaviour. It is in force on return."""
        self._request({"op": "behave", **asdict(behaviour)})

    def usage(self) -> dict[str, Any]:
        """Return the counters of ``DiskFilesystem.usage``."""
        return self._request({"op": "usage"})

    def close(self) -> None:
        """Unmount the disk, and move the files back to ``mount``."""
        if self._process is not None:
            self._process.terminate()
            try:
                self._process.communicate(timeout=10)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.communicate()
        self._process = None

        if os.path.ismount(self.mount):
            subprocess.run(["umount", "--lazy", str(self.mount)], check=False, stderr=subprocess.DEVNULL)
        if self.backing.exists():
            with contextlib.suppress(OSError):
                shutil.rmtree(self.backing / GRAVEYARD, ignore_errors=True)
                self.mount.rmdir()
                os.rename(self.backing, self.mount)

        # The log is kept only if it has more than libfuse's usual warning.
        with contextlib.suppress(FileNotFoundError):
            if all(line.startswith(_NOISE) for line in self._log.read_text(errors="replace").splitlines()):
                self._log.unlink()

    def _request(self, request: dict[str, Any]) -> dict[str, Any]:
        """Send a request to the disk's process, and return its result. Raises RaftmonError."""
        with self._lock:
            try:
                if self._process is None or self._process.stdin is None or self._process.stdout is None:
                    raise OSError("it is not mounted")
                self._process.stdin.write(orjson.dumps(request) + b"\n")
                self._process.stdin.flush()
                if not select.select([self._process.stdout], [], [], _ANSWER_S)[0]:
                    self._process.stdin.close()  # a late answer must not be taken for that of the next request
                    raise TimeoutError("timed out")
                answer = orjson.loads(self._process.stdout.readline() or b"null")
            except (OSError, ValueError) as error:
                raise RaftmonError(f"the disk of {self.mount.name} does not answer: {error}") from error

        if not answer or not answer["ok"]:
            raise RaftmonError(f"the disk of {self.mount.name}: {answer['error'] if answer else 'it ended'}")
        result: dict[str, Any] = answer["result"]
        return result
