"""The driver's handle of a node's disk: mount it, cut its power, change its behaviour, unmount it.

``DiskBehaviour`` says which calls are slow, fail, or find the disk full. ``Injector`` applies it in the disk's process.
Use the handle inside the sandbox. The mount is in the sandbox's mount namespace, and disappears with it.
"""

from __future__ import annotations

import contextlib
import errno
import math
import os
import select
import shutil
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import orjson

from raftmon.setup.disks.journal import GRAVEYARD
from raftmon.setup.disks.libfuse import load_libfuse
from raftmon.setup.disks.pages import CutShare
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.forking import start_program

OPERATIONS = ("read", "write", "fsync")


@dataclass(frozen=True, slots=True)
class DiskBehaviour:
    """Settings of a disk. Times are in ms, sizes in bytes, chances from 0 to 1.

    ``read_ms``, ``write_ms``, ``fsync_ms`` delay such calls. Delayed calls take up to ``jitter_ms`` more at random.
    ``stall`` names calls that wait until the disk is healed.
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
    stall: Sequence[str] = ()


_KILL_POLL_S = 0.05
_OWN = ""  # the name under which ``Injector.set`` keeps its behaviour


@dataclass(slots=True)
class _Fault:
    """A behaviour that is in force, and the number of calls that it has failed."""

    name: str
    behaviour: DiskBehaviour
    failures: int = 0
    healed: threading.Event = field(default_factory=threading.Event)


class Injector:
    """Applies the behaviours in force to each call, and counts delayed, failed and refused calls.

    Their delays add up. ``affected`` counts the calls by the name of the fault.
    """

    def __init__(self, random: Random) -> None:
        self._random = random
        self._faults: tuple[_Fault, ...] = ()  # replaced and never changed, because several threads read it
        self.affected = Counter[str]()
        self.failed = 0
        self.delayed = 0
        self.refused = 0

    def set(self, behaviour: DiskBehaviour) -> None:
        """See ``NodeDisk.behave``. The counters continue."""
        ended, self._faults = self._faults, (_Fault(_OWN, behaviour),)
        for fault in ended:
            if fault.name != _OWN or fault.behaviour.stall:
                fault.healed.set()

    def inject(self, name: str, behaviour: DiskBehaviour) -> None:
        """See ``NodeDisk.inject``."""
        self._faults += (_Fault(name, behaviour),)

    def heal(self, name: str) -> None:
        """See ``NodeDisk.heal``."""
        ended = [fault for fault in self._faults if fault.name == name]
        self._faults = tuple(fault for fault in self._faults if fault.name != name)
        for fault in ended:
            fault.healed.set()

    @property
    def full_bytes(self) -> int | None:
        """The simulated size of the disk, or None if it has none."""
        sizes = (fault.behaviour.full_bytes for fault in self._faults)
        return min((size for size in sizes if size is not None), default=None)

    def delay(self, operation: str, is_killed: Callable[[], bool]) -> bool:
        """Keep a call waiting for as long as the faults demand. Return whether it is then to be carried out.

        The wait ends when the caller ``is_killed``, because a process cannot die while a FUSE filesystem works on its
        call. A delayed call is then carried out, and a stalled one is not.
        """
        pauses = [(fault, pause_s) for fault in self._faults if (pause_s := self._draw_pause_s(fault, operation))]
        self.delayed += bool(pauses)
        self.affected.update(fault.name for fault, _ in pauses)
        for fault, pause_s in pauses:
            deadline = time.monotonic() + pause_s
            while (left_s := deadline - time.monotonic()) > 0 and not fault.healed.wait(min(left_s, _KILL_POLL_S)):
                if left_s > _KILL_POLL_S and is_killed():
                    return not any(operation in other.behaviour.stall for other in self._faults)
        return True

    def _draw_pause_s(self, fault: _Fault, operation: str) -> float:
        behaviour = fault.behaviour
        if operation in behaviour.stall:
            return math.inf
        base_ms: float = getattr(behaviour, f"{operation}_ms")
        return (base_ms + self._random.random() * behaviour.jitter_ms) / 1000 if base_ms > 0 else 0.0

    def error(self, operation: str) -> int | None:
        """Return the errno with which the call fails, or None."""
        for fault in self._faults:
            behaviour = fault.behaviour
            is_exhausted = 0 < behaviour.fail_count <= fault.failures  # a count of 0 means no limit
            if operation not in behaviour.fail or is_exhausted:
                continue
            if behaviour.fail_chance >= 1 or self._random.random() < behaviour.fail_chance:
                fault.failures += 1
                self.failed += 1
                self.affected[fault.name] += 1
                return errno.EIO
        return None

    def has_room(self, used_bytes: int, more_bytes: int) -> bool:
        """Whether ``more_bytes`` fit on the disk in addition to ``used_bytes``."""
        refusing = [
            fault.name
            for fault in self._faults
            if (size := fault.behaviour.full_bytes) is not None and more_bytes > 0 and used_bytes + more_bytes > size
        ]
        self.refused += bool(refusing)
        self.affected.update(refusing)
        return not refusing


_MOUNT_S = 15.0
_ANSWER_S = 30.0
_NOISE = "Ignoring invalid max threads value"  # libfuse 3.14 prints this about its own default


def has_fuse_device() -> bool:
    """Whether this process can open /dev/fuse. A container may have the device's file on a kernel without FUSE."""
    try:
        os.close(os.open("/dev/fuse", os.O_RDWR))
    except OSError:
        return False
    return True


def why_not() -> str | None:
    """Return what is missing to serve a disk on this machine, or None."""
    if not has_fuse_device():
        return "/dev/fuse cannot be opened (load the kernel module fuse, or give the container --device /dev/fuse)"
    try:
        load_libfuse()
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
        return self._request({"op": "cut", **asdict(how or CutShare())})

    def behave(self, behaviour: DiskBehaviour) -> None:
        """Replace the disk's behaviour, and heal its faults. Calls that an earlier ``behave`` delays go on waiting."""
        self._request({"op": "behave", **asdict(behaviour)})

    def inject(self, fault: str, behaviour: DiskBehaviour) -> None:
        """Add a behaviour to those in force, until ``heal`` is called with the same name."""
        self._request({"op": "inject", "fault": fault, **asdict(behaviour)})

    def heal(self, fault: str) -> None:
        """End one fault, and wake the calls that it keeps waiting."""
        self._request({"op": "heal", "fault": fault})

    def count_affected(self, fault: str) -> int:
        """Return how many calls a fault has delayed, failed or refused."""
        return int(self._request({"op": "affected", "fault": fault})["calls"])

    def usage(self) -> dict[str, Any]:
        """Return the counters of ``DiskFilesystem.usage``."""
        return self._request({"op": "usage"})

    def close(self) -> None:
        """Unmount the disk, and move the files back to ``mount``."""
        if self._process is not None:
            if self._process.stdin is not None and self._process.stdin.closed:
                self._process.stdin = None  # after a request that timed out; communicate would try to flush it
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
