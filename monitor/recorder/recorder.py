"""The recorder: takes frames from the queue loop, writes them to ``packets.pcapng``, and gives them to its sink.

It is a process of its own, so that no packet waits for the disk or for decoding. ``feed`` only writes, in whole blocks
and at least every 100 ms. ``work`` reads the packets back and decodes them, which can wait while the CPUs are busy.
"""

from __future__ import annotations

import ipaddress
import os
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftmon.monitor.config import MonitorConfig, find_client_hosts, names_by_address
from raftmon.monitor.fidelity import Histogram
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.raft.codecs.base import asked_first
from raftmon.monitor.raft.codecs.table import codecs_for
from raftmon.monitor.raft.database.location import locate_messages
from raftmon.monitor.recorder.leader_board import BoardWriter, HeadScan
from raftmon.monitor.recorder.message_sink import MessageSink
from raftmon.monitor.recorder.pipe import BATCH_NS, NOBODY
from raftmon.monitor.recorder.record_path import RecordPath
from raftmon.monitor.recorder.undecoded import UndecodedPackets
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import short_place
from raftmon.setup.speedups.loader import fastest

_WRITE_BYTES = 1 << 18
_BOARD_NS = 10_000_000  # half of the pipe's batch: each batch is published immediately
_MAX_ERRORS = 20
# The names of both outputs in the report.
_FILE = "pcapng"
_SINK = "messages"
# Beyond these bounds, packets are decoded even if the machine is busy, so that a reader waits only a few seconds.
_MAX_WAITING_BYTES = 512 << 20
_MAX_WAITING_PACKETS = 200_000


class PcapngFile:
    """The run's ``packets.pcapng``, with one interface per directed link in the order of ``links``, then ``?->?``.

    ``writer`` encodes the blocks. Raises InputError if the file cannot be written.
    """

    def __init__(self, config: MonitorConfig) -> None:
        path = Path(config.folder) / "packets.pcapng"
        versions = {ipaddress.ip_address(host.address).version for host in config.hosts}
        ip_version = versions.pop() if len(versions) == 1 else 0
        interfaces = map(str, (*config.links(), NOBODY))
        self.writer = fastest(PcapngWriter)(interfaces, config.wall_offset_ns, "raftmon", ip_version)
        try:
            self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
        except OSError as error:
            raise InputError(f"cannot write {path}: {error.strerror}; choose another folder") from error
        self._bytes = 0
        self.write(self.writer.header)
        self._read_bytes = self._bytes

    def write(self, blocks: bytes) -> None:
        """Write complete blocks, so that the file can be read at any time."""
        self._bytes += len(blocks)
        data = memoryview(blocks)
        while data:
            data = data[os.write(self._descriptor, data) :]

    def read(self, size: int) -> bytes:
        """Return the next bytes of the packets' blocks."""
        data = os.pread(self._descriptor, size, self._read_bytes)
        self._read_bytes += len(data)
        return data

    def close(self) -> int:
        """Close the file, and return its size in bytes."""
        os.close(self._descriptor)
        return self._bytes


def default_sink(config: MonitorConfig) -> MessageSink | None:
    """Return what decodes the messages of a run, or None if no codec is configured."""
    if config.decode is None:
        return None
    return MessageSink(
        locate_messages(Path(config.folder)),
        names_by_address(config.hosts),
        wall_offset_ns=config.wall_offset_ns,
        # Clients send no Raft messages. Their TLS and the gaps in their packets would count as those of nodes.
        skipped_hosts=find_client_hosts(config),
        codecs=asked_first(config.decode, codecs_for(config.only_system, config.codecs)),
        is_foreign=config.mode == "attach",
    )


class Recorder:
    """Numbers frames, restores real addresses, and writes the packets. ``work`` then passes them to the ``sink``.

    If over ``most_waiting`` bytes wait, ``work`` must be called. A sink that raises is removed, and the run's
    verdict is then unknown. ``scan`` finds the leader for ``board``.
    """

    def __init__(
        self,
        book: AddressBook,
        file: PcapngFile,
        sink: MessageSink | None,
        clock_ns: Callable[[], int] = time.monotonic_ns,
        *,
        most_waiting: int = _MAX_WAITING_BYTES,
        board: BoardWriter | None = None,
        scan: HeadScan | None = None,
    ) -> None:
        self._file: PcapngFile | None = file
        self._file_reader = fastest(RecordPath)(book, file.writer)
        self._undecoded = UndecodedPackets(book.links, file.writer.wall_offset_ns, file.read, self._file_reader.dropped)
        self._sink = sink
        self._clock_ns = clock_ns
        self._most_waiting = most_waiting
        self._board = board  # publishes the leader in a file
        self._scan = scan  # finds the leader from the headers of messages
        self._oldest_unpublished_ns = self._board_due_ns = self._decoded_ns = 0

        self.lag_ns = Histogram()  # from a packet's arrival at the monitor until it is read here
        self.heads_lag_ns = Histogram()  # and until the published leader reflects it
        self.last_lag_ns = 0
        self.packets = 0
        self.bytes = 0
        self.most_waiting_bytes = 0
        self.errors: list[str] = []
        self._final_reports: dict[str, Any] = {}

    @property
    def waiting_bytes(self) -> int:
        """Return the number of bytes that wait for ``work``."""
        if self._sink is None:
            return 0
        return self._undecoded.bytes_in_file + len(self._undecoded.unwritten) + self._file_reader.waiting_bytes

    @property
    def must_work(self) -> bool:
        """Whether so much waits that ``work`` must be called even if the CPUs are busy."""
        if not self.waiting_bytes:
            return False
        has_too_many = self.packets - self._undecoded.taken > _MAX_WAITING_PACKETS
        return has_too_many or self.waiting_bytes > self._most_waiting or self._file is None

    def feed(self, data: bytes) -> None:
        """Take bytes from the pipe: write their packets to the file, queue them for decoding, and update the leader.

        The bytes may end inside a frame.
        """
        progress = self._file_reader.feed(data, self.packets)
        self.packets += progress.packets
        self.bytes += progress.size
        if self._file_reader.waiting_bytes >= _WRITE_BYTES:
            self._write()

        if self._sink is None:
            self._undecoded.dropped.clear()
        self.most_waiting_bytes = max(self.most_waiting_bytes, self.waiting_bytes)
        if self._scan is not None:
            self._scan.feed(data)

        if progress.packets:
            now_ns = self._clock_ns()
            self.last_lag_ns = now_ns - progress.oldest_ns
            self.lag_ns.add(self.last_lag_ns)
            self._oldest_unpublished_ns = self._oldest_unpublished_ns or progress.oldest_ns
            if now_ns >= self._board_due_ns:
                self._publish_leader(now_ns)

    def work(self, most_bytes: int) -> None:
        """Pass the next waiting packets to the sink: at most ``most_bytes`` of their blocks."""
        if self._undecoded.bytes_in_file < most_bytes:
            self._write()
        self._call_sink(lambda sink: self._decode(sink, most_bytes))

    def _decode(self, sink: MessageSink, most_bytes: int) -> None:
        packets = self._undecoded.take(most_bytes)
        deque(map(sink.packet, packets), maxlen=0)  # a deque without room consumes the iterator faster than a loop
        if packets:
            self._decoded_ns = packets[-1].time_ns

    def _publish_leader(self, now_ns: int) -> None:
        """Write the leader and the progress of decoding to the status file, and measure how late that is."""
        if self._board is None:
            return
        try:
            self._board.write(self._scan.links() if self._scan is not None else (), self._decoded_ns, now_ns)
        except OSError as error:
            self._record_error("heads", error)
            self._board = None

        self._board_due_ns = now_ns + _BOARD_NS
        if self._oldest_unpublished_ns:
            self.heads_lag_ns.add(self._clock_ns() - self._oldest_unpublished_ns)
            self._oldest_unpublished_ns = 0

    def _write(self) -> None:
        """Write the collected pcapng blocks. After an error, nothing more is written."""
        blocks = self._file_reader.take()
        if self._file is not None and blocks:
            try:
                self._file.write(blocks)
            except Exception as error:
                self._record_error(_FILE, error)
                self._file = None  # the rest of the file would have a hole

        if self._file is not None:
            self._undecoded.bytes_in_file += len(blocks)
        elif self._sink is not None:
            self._undecoded.unwritten += blocks

    def tick(self, *, drained: bool = False) -> None:
        """Write what waits, and have the sink flush. ``drained`` is whether the pipe is empty."""
        self._write()
        now_ns = self._clock_ns()
        if drained and not self.waiting_bytes:
            self._decoded_ns = now_ns - 2 * BATCH_NS  # what came before that was read
        self._call_sink(lambda sink: sink.tick(now_ns))
        self._publish_leader(now_ns)

    def close(self) -> None:
        """Process all waiting packets, then close the file and the sink."""
        self._write()
        while self.waiting_bytes:
            self.work(_WRITE_BYTES)

        if self._file is not None:  # it has every packet so far: a failure would have ended it
            try:
                self._final_reports[_FILE] = {"packets": self.packets, "bytes": self._file.close()}
            except Exception as error:
                self._record_error(_FILE, error)
            self._file = None

        self._call_sink(lambda sink: self._final_reports.update({_SINK: sink.close()}))
        self._sink = None
        if self._board is not None:
            self._board.close()
            self._board = None

    def report(self) -> dict[str, Any]:
        """Return the recorder's part of ``monitor.json``."""
        return {
            "packets": self.packets,
            "bytes": self.bytes,
            "lag_ms": self.lag_ns.summary(1e6),
            "heads_lag_ms": self.heads_lag_ns.summary(1e6),
            "waiting_bytes": self.waiting_bytes,
            "most_waiting_bytes": self.most_waiting_bytes,
            "incomplete_bytes": self._file_reader.pending_bytes,
            "errors": self.errors,
            "sinks": self._final_reports,
        }

    def _call_sink(self, call: Callable[[MessageSink], object]) -> None:
        """Call the sink. If it fails, remove it, so that the file still gets all packets."""
        if self._sink is not None:
            try:
                call(self._sink)
            except Exception as error:
                self._sink = None
                self._record_error(_SINK, error)

    def _record_error(self, name: str, error: Exception) -> None:
        if len(self.errors) < _MAX_ERRORS:
            self.errors.append(f"{name}: {type(error).__name__}: {error} ({short_place(error)})")
