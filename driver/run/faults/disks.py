"""Faults of disks: lost power, slow, full and failing disks, and damaged files (docs/faults.md).

All but damaged files need raftmon's own filesystem for the nodes' data (``setup/disks``). A run has it if one of its
faults needs it.

A node is restarted on a damaged file immediately. If it dies of the damage, the damage is undone when the fault ends.
An inverted bit is also undone if the node runs without serving. PySyncObj, for example, has no checksums, and retries
an unreadable entry forever, without ever listening to its peers.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath
from random import Random
from typing import Any, NamedTuple

from raftmon.adapters.capabilities import WriteAheadLog
from raftmon.adapters.file_check import DescribedByFile
from raftmon.adapters.hooks import POWER_CUT, hooks
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.quantities import counted
from raftmon.driver.run.cluster.acts import note_act
from raftmon.driver.run.faults.base import Effect, OnNodes, Receipt, Target, Unavailable, select
from raftmon.driver.run.faults.data_evidence import has_data
from raftmon.driver.run.faults.nodes import KillFault, NodeFault, Restart
from raftmon.setup.binaries.libfuse import provide_libfuse
from raftmon.setup.disks.disk import DiskBehaviour, NodeDisk, why_not
from raftmon.setup.disks.pages import CutShare, Disk, Loss
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.waiting import until

REFUSAL_S = 2.0
"""How long a node is observed after its start on a damaged file, to see whether it exits."""
SERVES_S = 15.0
"""How long a running node may take to become ready (a JVM on a busy machine) before the damage counts as the reason."""
_CHUNK = 1 << 20
_MAX_BYTES = 1 << 30
_MAX_KEPT_BYTES = 256 << 20
_FILES_NAMED = 3
NOTHING_LOST = "nothing: all it had written was synced"
_NUMBERS = itertools.count(1)


class Bit(NamedTuple):
    """An inverted bit: the byte at offset ``place`` was ``good`` and became ``bad``."""

    path: Path
    place: int
    good: int
    bad: int

    def __str__(self) -> str:
        bit = (self.good ^ self.bad).bit_length() - 1
        return f"bit {bit} of byte {self.place} of {self.path.name} inverted"

    @property
    def is_damaged(self) -> bool:
        """Whether the file still has the damaged byte."""
        return self.path.exists() and byte_at(self.path, self.place) == self.bad

    def restore(self) -> None:
        """Restore the good byte, unless the node has overwritten the damaged one since."""
        if self.is_damaged:
            with self.path.open("r+b") as file:
                file.seek(self.place)
                file.write(bytes([self.good]))


class FileBackup(NamedTuple):
    """The content of a file before the damage: its written part, and its size including reserved space."""

    path: Path
    content: bytes
    size: int

    @classmethod
    def of(cls, path: Path, end: int) -> FileBackup:
        """Return a copy of the file's first ``end`` bytes."""
        with path.open("rb") as file:
            return cls(path, file.read(end), path.stat().st_size)

    def restore(self) -> None:
        """Restore the file of a node that died of the damage.

        The node may first have repaired the file by truncating it at the damage, as etcd does, and may have died of
        that.
        """
        for file in self.path.parent.glob("*.broken"):  # files that the system's own repair has moved away
            file.unlink()
        with self.path.open("wb") as out:
            out.write(self.content)
            out.truncate(self.size)


def byte_at(path: Path, place: int) -> int:
    """Return the byte at offset ``place``, or -1 if the file is shorter."""
    with path.open("rb") as file:
        file.seek(place)
        content = file.read(1)
    return content[0] if content else -1


def flip(path: Path, end: int, random: Random, count: int) -> Bit:
    """Invert a random bit of the ``count`` bytes before offset ``end``, and return it."""
    place = random.randrange(max(0, end - count), end)
    good = byte_at(path, place)
    with path.open("r+b") as file:
        file.seek(place)
        file.write(bytes([good ^ (1 << random.randrange(8))]))
    return Bit(path, place, good, byte_at(path, place))


def truncate(path: Path, end: int, _random: Random, count: int) -> str:
    """Remove the last ``count`` written bytes, and return a description."""
    os.truncate(path, max(0, end - count))
    return f"the last {min(count, end)} bytes of {path.name} cut off"


_DAMAGE: dict[str, tuple[Callable[[Path, int, Random, int], str | Bit], int]] = {
    "wal-truncate": (truncate, 256),
    "wal-flip": (flip, 4096),
}
"""For each fault on the log, the function that damages it, and on how many of its last bytes by default."""


def written_bytes(path: Path) -> int:
    """Return the offset at which the written part of a file ends. Many logs are preallocated with zero bytes."""
    with path.open("rb") as file:
        end = file.seek(0, os.SEEK_END)
        while end > 0:
            start = max(0, end - _CHUNK)
            file.seek(start)
            written = file.read(end - start).rstrip(b"\0")
            if written:
                return start + len(written)
            end = start
    return 0


def files_of(folder: Path, pattern: str) -> list[Path]:
    """Return the non-empty files of a data folder whose relative path matches (``*.db``, ``member/snap/db``).

    They are sorted by the size of their written part, the largest last. A pattern without a slash is matched with the
    file's name at any depth.
    """
    files = [path for path in folder.rglob("*") if path.is_file() and not path.is_symlink()]
    matching = [path for path in files if PurePosixPath(path.relative_to(folder)).match(pattern)]
    sized = [(written_bytes(path), str(path), path) for path in matching if path.stat().st_size <= _MAX_BYTES]
    return [path for size, _, path in sorted(sized) if size]


def is_held(target: Target, node: str) -> bool:
    """Whether a fault, a rule or a test keeps a node dead or paused."""
    return target.node_processes[node].is_held


def comes_up(target: Target, node: str) -> bool:
    """Start the node. Return whether it has not crashed after ``REFUSAL_S``."""
    target.start(node)
    return not until(lambda: has_crashed(target, node), REFUSAL_S)


def serves(target: Target, node: str) -> bool:
    """Whether the node runs and reports that it is ready. A running node has ``SERVES_S`` to become ready."""
    until(lambda: node not in target.alive() or is_held(target, node) or target.serves(node, 1.0), SERVES_S)
    return node in target.alive() and target.serves(node, 1.0)


def has_crashed(target: Target, node: str) -> bool:
    """Whether a node is dead, and nothing keeps it so."""
    # Another fault may start the node between the first two questions.
    return node not in target.alive() and not is_held(target, node) and node not in target.alive()


def revive(target: Target, nodes: Sequence[str]) -> None:
    """Make nodes serve after calls to their disks failed: start dead nodes, and restart those that do not serve.

    A server may exit some time after a failed call. nats-server keeps running without JetStream. Nodes that another
    fault keeps dead or paused are left to it.
    """
    waiting = list(nodes)
    started = set[str]()

    def all_serve() -> bool:
        """Start each dead node once, and return whether all nodes have served by now."""
        for node in list(waiting):
            if has_crashed(target, node) and node not in started:
                started.add(node)
                target.start(node)
            elif is_held(target, node) or target.serves(node, 1.0):
                waiting.remove(node)
        return not waiting

    if not until(all_serve, SERVES_S):
        for node in waiting:
            if is_held(target, node):
                continue
            if node in target.alive():
                target.kill(node)
            target.start(node)


Harm = Callable[[Path, int, Random], "str | Bit"]


class DamagedFile(OnNodes):
    """Kills a node, damages one of its files, and restarts it.

    ``file`` is a pattern of files in the data folder, of which the largest is damaged, or None for the write-ahead log.
    ``harm(path, end, random)`` damages the written part, which ends at ``end``. It returns the inverted bit, or a
    description of another damage. ``host`` is that of ``KillFault``.
    """

    def __init__(self, name: str, node: str, harm: Harm, file: str | None = None, *, host: bool | None = None) -> None:
        super().__init__(name, node)
        self._kills_host = host
        self._harm = harm
        self._file_pattern = file  # None for the write-ahead log
        self._noun = "log" if file is None else "file"
        self.needs = (WriteAheadLog,) if file is None else ()

        # What the fault did, and how the node took it.
        self._node: str | None = None
        self._backup: FileBackup | None = None
        self._damage: str | Bit = ""
        self._file_changed = False
        self._was_restarted = False
        self._died_at_start = False
        self._serves: bool | None = None  # None until it is checked

    def start(self, target: Target, random: Random) -> Effect:
        """Kill the node, damage its file, and restart it. Raises Unavailable if the node is already dead."""
        (node,) = select(self._selector, target, random)
        if node not in target.alive():
            raise Unavailable(f"{node} is dead already")
        self._node = node
        target.kill(node, host=self._kills_host)

        path, end = self._choose_file(target, node)
        is_log = self._file_pattern is None
        self._backup = FileBackup.of(path, end) if is_log or end <= _MAX_KEPT_BYTES else None
        size = path.stat().st_size
        self._damage = self._harm(path, end, random)
        self._file_changed = isinstance(self._damage, Bit) or path.stat().st_size < size

        target.has_other_data(node)  # tells the checks of Raft that the node may have lost entries
        self._died_at_start = not comes_up(target, node)
        self._was_restarted = True
        outcome = "it died on that" if self._died_at_start else "it came up on that"
        return self._describe_effect((node,), "killed ", f", {self._damage}; {outcome}")

    def _choose_file(self, target: Target, node: str) -> tuple[Path, int]:
        """Return the largest matching file or the last log file, and its written size. Raises Unavailable."""
        folder = target.log_folder(node)
        if self._file_pattern:
            files = files_of(folder, self._file_pattern)
            missing = f"no file that matches {self._file_pattern!r} under {folder.name}"
        else:
            files = target.capability(WriteAheadLog).log_files(folder)
            missing = "nothing to its log"

        end = written_bytes(files[-1]) if files else 0
        if not end:
            raise Unavailable(f"{node} has written {missing}")
        path = files[-1].resolve()
        # The data folder is known to be the node's own, but it may be in memory.
        if not any(path.is_relative_to(home.resolve()) for home in (folder, target.folder.path)):
            raise Unavailable(f"{node} keeps its {self._noun} in {path}, and raftmon damages no file outside the run")
        return files[-1], end

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt that is confirmed if the file had changed when the node started, with the consequence."""
        damage = self._damage
        node = self._node
        if node is None or not damage:
            return Receipt("inconclusive", f"no {self._noun} was damaged")
        if not self._file_changed:
            return Receipt("mismatch", str(damage))

        self._serves = serves(target, node)
        if self._serves:
            outcome = "serves"
        elif is_held(target, node) and not self._died_at_start:
            self._serves = None
            outcome = "is kept from running by another fault"
        elif node in target.alive():
            outcome = "is running but does not serve"
        else:
            outcome = "died of it"

        if not isinstance(damage, Bit):
            return Receipt("confirmed", f"{damage}; {node} {outcome}")
        if self._serves and not damage.is_damaged:
            outcome += ", and has written that place again"
        change = f"byte {damage.place} of {damage.path.name} was {damage.good:#04x} and became {damage.bad:#04x}"
        return Receipt("confirmed", f"{change}; {node} {outcome}")

    def stop(self, target: Target) -> None:
        """Repair the file of a node that died, or that does not serve since a bit was inverted, and restart it.

        If the node died without having served, the complete file is restored. Otherwise only the damaged bit is,
        because the node may have written other data since. Raises RaftmonError if the node does not start on that
        either.
        """
        node = self._node
        bit = self._damage if isinstance(self._damage, Bit) else None
        if node is None:
            return
        if self._was_restarted and is_held(target, node):  # the other fault starts or resumes it
            self._undo_damage()
            return
        if node in target.alive():
            # A running node needs a repair only if an inverted bit keeps it from serving.
            self._serves = self._serves or bit is None or serves(target, node)
            if self._serves:
                return

        if node in target.alive() and bit is not None:
            target.kill(node)
            bit.restore()
        else:
            self._undo_damage()

        if not comes_up(target, node):
            raise RaftmonError(f"{node} does not start on its undamaged {self._noun} either")

    def _undo_damage(self) -> None:
        if self._backup is not None and (self._died_at_start or self._serves is False):
            self._backup.restore()  # it never served, so no promise of its own is lost
        elif isinstance(self._damage, Bit):  # it may have served, so data written since then must be kept
            self._damage.restore()


def wal_damage(name: str, node: str, bytes: int | None = None, peers: bool | None = None) -> DamagedFile:
    """Return the fault that damages the last ``bytes`` bytes of a node's log."""
    damage, default = _DAMAGE[name]
    count = default if bytes is None else bytes
    if count < 1:
        raise InputError(f"--fault {name}: bytes is {count}: give at least 1")
    return DamagedFile(name, node, lambda path, end, random: damage(path, end, random, count), host=peers)


def bit_flip(name: str, node: str, file: str, byte: int | None, peers: bool | None = None) -> DamagedFile:
    """Return the fault that inverts one bit of ``byte`` (an offset), or of any written byte."""
    parts = PurePosixPath(file).parts
    if not parts or file.startswith("/") or ".." in parts:
        raise InputError(f"--fault {name}: file is {file!r}: give a file of the node's data folder, such as *.wal")

    def harm(path: Path, end: int, random: Random) -> Bit:
        if byte is None:
            return flip(path, end, random, count=end)
        if byte >= end:
            raise Unavailable(f"{path.name} has {end} written bytes: there is no byte {byte}")
        return flip(path, end=byte + 1, random=random, count=1)

    return DamagedFile(name, node, harm, file, host=peers)


class _OnDisks(NodeFault):
    def available(self, target: Target) -> str | None:
        """See ``Fault``. The machine must support raftmon's filesystem, and the cluster must have nodes."""
        provide_libfuse()  # the plan of a run asks first, outside the sandbox
        return super().available(target) or why_not()


class PowerCut(_OnDisks, KillFault):
    """Kills nodes, silences their hosts, and removes their unsynced data. They are restarted when the fault ends.

    The cut waits up to ``wait_s`` until each node is inside a sync, because a server has little to lose otherwise.
    """

    def __init__(self, name: str, node: str, surviving: CutShare, wait_s: float = 0.0) -> None:
        super().__init__(name, node)
        self._surviving_share = surviving
        self._wait_s = wait_s
        self._unreached = ""  # why the cut could not reach the server's data

    def start(self, target: Target, random: Random) -> Effect:
        """Cut the power of the selected nodes that are alive. All are killed before the first disk is changed."""
        nodes = self._select_alive(target, random)
        with _inside_syncs([target.disk(node) for node in nodes if self._wait_s], self._wait_s):
            target.silence_hosts(nodes)
            for node in nodes:
                self._affected.append(node)
                target.kill(node, host=True)

        self._unreached = _describe_unreached_data(target, nodes)
        losses = {node: describe_loss(target.disk(node).cut(self._surviving_share)) for node in nodes}
        clauses = [f"{node} lost {loss or NOTHING_LOST}" for node, loss in losses.items()]
        effect = self._describe_effect(nodes, "power cut of ", f": {'; '.join(clauses)}")
        return replace(effect, lost_data=tuple((node, loss) for node, loss in losses.items() if loss))

    def receipt(self, target: Target) -> Receipt:
        """Return the receipt of the kill, which is inconclusive if the server keeps its data elsewhere."""
        return Receipt("inconclusive", self._unreached) if self._unreached else super().receipt(target)


def power_cut(name: str, node: str, keep: float, torn: float, lose: Loss, disk: Disk, wait: float) -> PowerCut:
    """Return the fault ``power-cut`` with these options. Raises InputError if they contradict each other."""
    if lose is not Loss.SCATTERED and (keep or torn):
        raise InputError(f"--fault {name}: lose={lose} says which pages stay: leave out keep and torn")
    return PowerCut(name, node, CutShare(keep, torn, lose, disk), wait)


@contextlib.contextmanager
def _inside_syncs(disks: Sequence[NodeDisk], wait_s: float) -> Iterator[None]:
    """Stall the syncs of some disks during a block. It begins when each has a sync waiting, or after ``wait_s``."""
    key = f"power cut {next(_NUMBERS)}"
    with contextlib.ExitStack() as stalls:
        for disk in disks:
            disk.inject(key, DiskBehaviour(stall=("fsync",)))
            stalls.callback(disk.heal, key)
        until(lambda: all(disk.count_affected(key) for disk in disks), wait_s)
        yield


class BriefPowerCut(Restart, PowerCut):
    """Kills nodes, removes their unsynced data, and restarts them immediately."""

    def receipt(self, target: Target) -> Receipt:
        """Return the receipt of the restart, which is inconclusive if the server keeps its data elsewhere."""
        return Receipt("inconclusive", self._unreached) if self._unreached else super().receipt(target)


def _describe_unreached_data(target: Target, nodes: Sequence[str]) -> str:
    """Return why a power cut of these dead nodes tests nothing of what the system promises, or an empty text."""
    if POWER_CUT not in hooks(target.adapter).survives:
        return ""
    is_described = isinstance(target.adapter, DescribedByFile)
    if any(has_data(target.disk(node).backing, are_values_marked=is_described) for node in nodes):
        return ""

    missing = "no value that was written" if is_described else "no data"
    folder = "{data}" if is_described else "the folder NodeCommand.data"
    return (
        f"it could not reach the server's data, because the data folder of {', '.join(nodes)} has {missing} "
        f"(let the server keep its log in {folder})"
    )


def describe_loss(receipt: dict[str, Any]) -> str:
    """Describe the data that a disk reports as lost in a power cut. Empty if it lost nothing."""
    files = [file for file in receipt["files"] if file["lost_bytes"]]
    largest = sorted(files, key=lambda file: -file["lost_bytes"])[:_FILES_NAMED]

    losses = []
    if largest:
        losses.append(", ".join(f"{file['lost_bytes']:,} B of {file['name']}" for file in largest))
    if len(files) > len(largest):
        losses.append(f"{len(files) - len(largest)} more files")
    if receipt["entries"]:
        changes = list(dict.fromkeys(receipt["entries"]))  # a server replaces one file many times
        latest = ", ".join(changes[-_FILES_NAMED:])
        count = counted(len(receipt["entries"]), "change")
        losses.append(f"{count} of directory entries, for lack of a directory sync ({latest})")
    return " and ".join(losses)


class DiskFault(_OnDisks):
    """Changes the behaviour of the selected nodes' disks while the fault lasts.

    ``room_bytes`` is the free space that remains on each disk when the fault begins, or None for no limit.
    """

    mechanisms = (Mechanism.DISK,)

    def __init__(
        self, name: str, node: str, behaviour: DiskBehaviour, words: str, room_bytes: int | None = None
    ) -> None:
        super().__init__(name, node)
        self._behaviour = behaviour
        self._description = words
        self._room_bytes = room_bytes
        self._key = f"{name} {next(_NUMBERS)}"  # several faults of one kind may act on a disk

    @property
    def disk_wait_ns(self) -> int:
        """How long each affected call waits. It is NEVER if calls stall until the heal."""
        behaviour = self._behaviour
        return NEVER if behaviour.stall else round(max(behaviour.read_ms, behaviour.write_ms, behaviour.fsync_ms) * 1e6)

    def start(self, target: Target, random: Random) -> Effect:
        """Change the behaviour of the selected nodes' disks."""
        nodes = select(self._selector, target, random)
        for node in nodes:
            disk = target.disk(node)
            behaviour = self._behaviour
            if self._room_bytes is not None:
                behaviour = DiskBehaviour(full_bytes=disk.usage()["used_bytes"] + self._room_bytes)
            self._affected.append(node)
            note_act()
            disk.inject(self._key, behaviour)
        return self._describe_effect(nodes, "disk of ", f": {self._description}")

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the number of calls that were slowed, failed, or found no space."""
        calls = {node: target.disk(node).count_affected(self._key) for node in self._affected}
        if not sum(calls.values()):
            why = "no read, write or sync of the chosen kind was called"
            if self._room_bytes is not None:
                why = "no write needed more space than was left"
            return Receipt("inconclusive", why)
        counts = ", ".join(f"{count:,} calls of {node}" for node, count in calls.items() if count)
        return Receipt("confirmed", f"it affected {counts}")

    def stop(self, target: Target) -> None:
        """Restore the disks, and start the nodes that died. Only a node whose calls failed may also be restarted."""
        nodes = self._affected
        self._affected = []
        for node in nodes:
            target.disk(node).heal(self._key)

        fails_calls = bool(self._behaviour.fail) or self._room_bytes is not None
        harmed = [node for node in nodes if fails_calls and target.disk(node).count_affected(self._key)]
        for node in nodes:
            if node not in harmed and has_crashed(target, node):  # some servers exit if their disk stalls
                target.start(node)
        revive(target, harmed)
