"""Which pages of a file a power cut would take: a record of the page cache.

A write makes pages dirty. What the disk holds of such a page is kept, so that a cut can bring it back. The model is the
one of Pillai et al., "All File Systems Are Not Created Equal" (OSDI 2014): between two syncs every dirty page may have
reached the disk or not, in any order, and a page may be torn at a sector.

A sync sends the dirty pages to the disk, and a commit of the file system's journal makes durable what was sent, and the
file's size. If a sync fails, the pages count as clean all the same, as in Linux (Rebello et al., "Can Applications
Recover from fsync Failures?", USENIX ATC 2020): only another write to them makes the next sync save them.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

PAGE_BYTES = 4096
SECTOR_BYTES = 512

Reader = Callable[[int, int], bytes]
"""``read(offset, count)`` returns the file's current content, and fewer bytes at its end."""


class Loss(enum.StrEnum):
    """Which dirty pages of each file a power cut loses."""

    SCATTERED = "scattered"  # each page by chance
    FIRST = "first"  # only the first one, because the disk wrote the later ones before it
    TAIL = "tail"  # all from a random sector on


class Disk(enum.StrEnum):
    """Which changes of names a power cut undoes. Each disk undoes at least as much as the one before it."""

    EXT4 = "ext4"  # those since the journal's last commit
    RENAMES = "renames"  # also each rename and removal in a folder that has not been synced since
    POSIX = "posix"  # also each creation in such a folder


@dataclass(frozen=True, slots=True)
class CutShare:
    """How much unsynced data a power cut discards.

    ``keep`` is the chance that a dirty page had reached the disk, drawn for each page (0: all unsynced data is lost).
    ``torn`` is the chance that only the first sectors of such a page were written. Both count only if the ``loss`` is
    scattered.
    """

    keep: float = 0.0
    torn: float = 0.0
    loss: Loss = Loss.SCATTERED
    disk: Disk = Disk.EXT4

    def draw_surviving_bytes(self, pages: int, random: Random) -> list[int]:
        """Draw how much of each of a file's dirty pages reached the disk: nothing, its first sectors, or all of it."""
        if self.loss is Loss.SCATTERED or not pages:
            return [self._draw_page(random) for _ in range(pages)]
        if self.loss is Loss.FIRST:
            return [0, *[PAGE_BYTES] * (pages - 1)]
        # The last page is lost whole, because the new data may end in its first sector.
        written = SECTOR_BYTES * random.randint(0, (pages - 1) * PAGE_BYTES // SECTOR_BYTES)
        return [min(PAGE_BYTES, max(0, written - number * PAGE_BYTES)) for number in range(pages)]

    def _draw_page(self, random: Random) -> int:
        if self.keep <= 0 or random.random() >= self.keep:
            return 0
        if self.torn > 0 and random.random() < self.torn:
            return SECTOR_BYTES * random.randrange(1, PAGE_BYTES // SECTOR_BYTES)
        return PAGE_BYTES


@dataclass(slots=True)
class RestoredFile:
    """The state of one file after a power cut: the bytes to write by offset, then the new size."""

    writes: list[tuple[int, bytes]] = field(default_factory=list)
    size: int = 0
    lost_bytes: int = 0


@dataclass(slots=True)
class ChangedPage:
    """A page that the disk holds with another content. Content shorter than a page is followed by zeros.

    ``disk`` is what the disk has now, and ``after_commit`` what the next commit leaves: None if that is the current
    content. ``dirty``: the next sync sends the current content.
    """

    disk: bytes
    after_commit: bytes | None
    dirty: bool = True


class DirtyFile:
    """The changes of one file since its last sync. ``size`` is the durable size in bytes."""

    def __init__(self, size: int) -> None:
        self.size = self._size_after_commit = self._current_size = size
        self._pages: dict[int, ChangedPage] = {}
        self._saved_bytes = 0
        self.uncommitted = False
        """Whether ``committed`` would change anything."""

    @property
    def resized(self) -> bool:
        """Whether the file has another size than on the disk."""
        return self.size != self._current_size

    @property
    def dirty(self) -> bool:
        """Whether a cut would change anything."""
        return bool(self._pages) or self.resized

    @property
    def dirty_bytes(self) -> int:
        """The size of the pages that the disk holds with another content."""
        return len(self._pages) * PAGE_BYTES

    @property
    def held_bytes(self) -> int:
        """The approximate memory of this record, in bytes."""
        return self._saved_bytes + len(self._pages) * 64

    def writing(self, offset: int, count: int, read: Reader) -> None:
        """Record a write of ``count`` bytes at ``offset``, before it is made. ``read`` returns the current content."""
        if count <= 0:
            return
        for number in range(offset // PAGE_BYTES, (offset + count - 1) // PAGE_BYTES + 1):
            start = number * PAGE_BYTES
            page = self._pages.get(number)
            if page is None:
                # The first change of a page: save what the disk has, so that a power cut can restore it.
                durable = read(start, min(PAGE_BYTES, self.size - start)) if start < self.size else b""
                self._pages[number] = ChangedPage(disk=durable, after_commit=durable)
                self._saved_bytes += len(durable)
            else:
                if page.after_commit is None:  # its content was sent, and the next commit makes that durable
                    page.after_commit = read(start, PAGE_BYTES)
                page.dirty = True
        self._current_size = max(self._current_size, offset + count)

    def resizing(self, size: int, read: Reader, zeros_from: int | None = None) -> None:
        """Record a change of the size to ``size`` bytes, before it is made.

        From the offset ``zeros_from`` on, the file has only zeros, which a cut restores together with the size.
        """
        if size == self._current_size:
            return

        # Durable bytes that are cut off are saved like overwritten ones.
        cut_off_bytes = min(self._current_size if zeros_from is None else zeros_from, self.size) - size
        self.writing(size, cut_off_bytes, read)

        # The next commit makes the new size durable, so it leaves nothing beyond that.
        for number, page in self._pages.items():
            if page.after_commit is not None:
                start = number * PAGE_BYTES
                page.after_commit = page.after_commit[: max(0, size - start)]
                if size < min(self._current_size, start + PAGE_BYTES):  # a shortened page is written again
                    page.dirty = True
        self._size_after_commit = self._current_size = size
        self.uncommitted = True

    def sending(self, *, works: bool = True) -> None:
        """Record that all dirty pages are sent to the disk. If that fails, they are lost, but count as clean."""
        for page in self._pages.values():
            if page.dirty and works:
                page.after_commit = None  # the next commit makes the current content durable
            page.dirty = False
        self._size_after_commit = self._current_size
        self.uncommitted = True

    def committed(self) -> None:
        """Record a commit of the file system's journal: the file's size and the sent pages are durable."""
        self.size = self._size_after_commit
        self.uncommitted = False

        # Only pages within the file whose current content was not sent still differ from the disk.
        unsent = {number: page for number, page in self._pages.items() if page.after_commit is not None}
        self._pages = {number: page for number, page in unsent.items() if number * PAGE_BYTES < self._current_size}
        for page in self._pages.values():
            page.disk = page.after_commit or b""
        self._saved_bytes = sum(len(page.disk) for page in self._pages.values())

    def synced(self) -> None:
        """Record a successful sync of the file."""
        self.sending()
        self.committed()

    def cut(self, read: Reader, how: CutShare, random: Random) -> RestoredFile:
        """Return what a power cut leaves of the file. The record itself is not changed."""
        restored = RestoredFile(size=self.size)
        pages = sorted(self._pages.items())
        # Some of the new content may have reached the disk, unless a failed sync has marked the page clean.
        pending = [number for number, page in pages if page.dirty or page.after_commit is None]
        surviving_bytes = dict(zip(pending, how.draw_surviving_bytes(len(pending), random), strict=True))
        for number, page in pages:
            start = number * PAGE_BYTES
            current = read(start, PAGE_BYTES)
            durable = page.disk.ljust(min(PAGE_BYTES, self.size - start), b"\0")

            surviving = current[: surviving_bytes.get(number, 0)]
            content = surviving + durable[len(surviving) :]
            if content:
                restored.writes.append((start, content))
            if surviving:
                restored.size = max(restored.size, start + len(surviving))

            if content == current:  # comparing each byte of a large file would take seconds
                continue
            reverted_bytes = sum(old != new for old, new in zip(current, content, strict=False))
            truncated_bytes = max(0, len(current) - len(content))
            restored.lost_bytes += reverted_bytes + truncated_bytes
        return restored
