"""Converts the frames from the queue loop to the blocks of ``packets.pcapng``.

This file is also compiled where that can be done, with the types in ``_record_path.pxd``.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.packets.checksums import completed, internet_checksum
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.recorder.pipe import NO_LINK, FrameDecoder

_LARGE_BYTES = 4096


class Fed(NamedTuple):
    """The packets that a piece of the stream completed: number, bytes, and arrival of the first (0 if none)."""

    packets: int
    size: int
    oldest_ns: int


def _compute_checksum(data: bytes) -> int:
    """Return ``internet_checksum(data)``. Whole segments are first shortened to the sum of their words."""
    if len(data) < _LARGE_BYTES:
        return internet_checksum(data)

    import numpy as np  # only a run with large segments pays for the import

    # Words may be added in any width and byte order, if the sum is written in the same order (RFC 1071, section 2).
    count = len(data) // 4
    total = int(np.add.reduce(np.frombuffer(data, "<u4", count), dtype=np.uint64))
    return internet_checksum(total.to_bytes(8, "little") + data[4 * count :])


class RecordPath:
    """Reads the pipe's stream, which may be split anywhere.

    The capture's interfaces are the links in order, then NOBODY. ``dropped`` gets the numbers of the packets that were
    not delivered. Checksums that senders left to the network card are completed.
    """

    def __init__(self, book: AddressBook, writer: PcapngWriter) -> None:
        self._book = book
        self._decoder = FrameDecoder()
        self._writer = writer
        self.dropped: deque[int] = deque()
        self._blocks: list[bytes] = []
        self.waiting_bytes = 0

    @property
    def pending_bytes(self) -> int:
        """Return the number of bytes of an incomplete frame."""
        return self._decoder.pending_bytes

    def feed(self, data: bytes, number: int) -> Fed:
        """Read the packets in a piece of the stream, restore their real addresses, and encode them as pcapng blocks.

        They are numbered from ``number`` + 1.
        """
        first_number = number
        size = 0
        oldest_ns = 0
        nobody = len(self._book.links)
        for time_ns, link_id, arrived, comment, delivered, _sent in self._decoder.feed(data):
            number += 1
            size += len(arrived)
            oldest_ns = oldest_ns or time_ns
            if not delivered:
                self.dropped.append(number)

            recorded = self._book.recorded(link_id, completed(arrived, _compute_checksum))
            block = self._writer.packet(nobody if link_id == NO_LINK else link_id, time_ns, recorded, comment)
            self._blocks.append(block)
            self.waiting_bytes += len(block)
        return Fed(number - first_number, size, oldest_ns)

    def take(self) -> bytes:
        """Return the blocks since the last call."""
        blocks = b"".join(self._blocks)
        self._blocks.clear()
        self.waiting_bytes = 0
        return blocks
