"""Says whether the disk and the memory suffice for a run, and when the disk may be why a process failed."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

from rich.filesize import decimal

from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.raft.database.location import MESSAGES_FILE
from raftmon.monitor.raft.database.reading import want
from raftmon.setup.process.limits import free_memory
from raftmon.setup.shipped_files import locate

_LOW_DISK_MB = 256.0
_MIN_FREE_BYTES = 8_000_000  # for the results and the report
_LAST_WRITES_S = 2.0  # for which the files may still grow when the work ends
_MEASURING_S = 15.0  # before the first estimate
_GROWING_FILES = ("*.jsonl", "*.pcapng", "nodes/*/*.log")
_MEMORY_PER_HISTORY_BYTE = 5
_MEMORY_PER_RECORDED_S = 60_000  # messages are judged in bursts, so their number hardly counts


def describe_shortage(folder: RunFolder) -> str:
    """Return a sentence with advice if little room is left, else an empty text. Ask before nodes' data is removed."""
    free_mb = folder.free_bytes / 1e6
    if free_mb > _LOW_DISK_MB:
        return ""
    return (
        f"only {free_mb:.1f} MB are free on the disk that holds {folder.path} (etcd takes 64 MB per node for its "
        f"log at once): make room, or give --store a folder on another disk ({locate('docs/troubleshooting.md')})"
    )


class RunGrowth:
    """Measures the files of a run whose work begins now, and is planned for ``duration_s``."""

    def __init__(self, folder: RunFolder, duration_s: float) -> None:
        self._folder = folder
        self._duration_s = duration_s
        self._began_s = time.monotonic()
        self._first_bytes = self._measure_bytes(*_GROWING_FILES)
        self._warned: set[str] = set()

    def is_disk_nearly_full(self) -> bool:
        """Whether the free space only suffices to complete the run's files. The database still needs its indexes."""
        elapsed_s = max(time.monotonic() - self._began_s, _LAST_WRITES_S)
        grown_bytes = self._measure_bytes(*_GROWING_FILES) - self._first_bytes
        spare_bytes = self._folder.free_bytes - _MIN_FREE_BYTES - grown_bytes * _LAST_WRITES_S / elapsed_s
        if spare_bytes < 2 * grown_bytes:
            want(self._folder.path)  # postponed messages must take their room while there is some
        return spare_bytes < self._measure_bytes(MESSAGES_FILE)

    def forecast(self) -> Iterator[str]:
        """Yield a warning for the disk and for the memory, once each, if the growth so far would exceed them."""
        elapsed_s = time.monotonic() - self._began_s
        if elapsed_s < _MEASURING_S:
            return

        # The recorder may have postponed the decoding. The database then ends with half the size of the capture.
        capture_bytes = self._measure_bytes("packets.pcapng")
        database_bytes = max(2 * self._measure_bytes(MESSAGES_FILE), capture_bytes / 2)
        disk_bytes = self._measure_bytes(*_GROWING_FILES) - self._first_bytes + database_bytes
        memory_bytes = min(_MEMORY_PER_RECORDED_S * elapsed_s, capture_bytes)
        memory_bytes += _MEMORY_PER_HISTORY_BYTE * self._measure_bytes("history.jsonl")
        for need, used_bytes, room_bytes in (
            ("of disk space", disk_bytes, disk_bytes + self._folder.free_bytes),
            ("of memory to be judged", memory_bytes, free_memory()),
        ):
            needed_bytes = used_bytes * self._duration_s / elapsed_s
            if room_bytes is not None and needed_bytes > room_bytes and need not in self._warned:
                self._warned.add(need)
                minutes = self._duration_s * room_bytes / needed_bytes / 60
                yield (
                    f"warning: this run will need about {decimal(int(needed_bytes))} {need}. The free "
                    f"{decimal(int(room_bytes))} suffice for {minutes:,.1f} minutes: lower --duration or --rate"
                )

    def _measure_bytes(self, *patterns: str) -> int:
        total = 0
        for pattern in patterns:
            for path in self._folder.path.glob(pattern):
                with contextlib.suppress(OSError):  # a server has rotated its log
                    total += path.stat().st_size
        return total
