"""Reads a recording as the input of a dry run: messages from its database, packets from its capture."""

from __future__ import annotations

import itertools
import sqlite3
import tempfile
from collections import Counter, OrderedDict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import orjson

from raftmon.monitor.config import MONITOR_CONFIG_FILE
from raftmon.monitor.dry_run.samples import MessageSample, Sample, add_operations
from raftmon.monitor.packets.capture_reader import is_capture, read_capture
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.queue.whole_segments import cut_segment
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.codecs.table import BUILT_IN
from raftmon.monitor.raft.database.contents import list_message_nodes, read_wall_offset_ns
from raftmon.monitor.raft.database.location import MESSAGES_FILE, locate_messages
from raftmon.monitor.raft.database.query import Filter, first_time, read_meta, select_messages
from raftmon.monitor.raft.database.reading import open_messages, parse_head
from raftmon.monitor.raft.database.store import KEPT_VALUE, text_of
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.filters.fields import CONTEXT_BYTES
from raftmon.monitor.raft.message import Entry, LoggedOperation
from raftmon.monitor.recorder.message_sink import decode_capture
from raftmon.monitor.splice.segments import parse
from raftmon.setup.errors import InputError
from raftmon.setup.topology import MTU, Link
from raftmon.setup.util.numeric_order import sort_numerically

_MOST_DECODED = 256  # packets whose messages wait for their rows
_LEAST_MTU = 576  # RFC 791. It leaves room for a payload, whatever a SYN claims


class RecordedTraffic:
    """The messages of a database, and the packets of its ``capture`` if there is one.

    The times of samples count from ``start_ns`` on the database's clock. ``codec`` is that of the recorded system, None
    if it is unknown. ``gaps`` counts what rules did not see in full, by a description.
    """

    def __init__(self, database: sqlite3.Connection, capture: Path | None, codecs: Sequence[Codec] = BUILT_IN) -> None:
        self._database = database
        self._capture = capture
        self._codecs = codecs
        self._meta = read_meta(database)
        self._decoded: OrderedDict[int, list[tuple[Entry, ...]]] = OrderedDict()  # by the messages' last packet
        self.gaps: Counter[str] = Counter()

        self.names = sort_numerically(list_message_nodes(database))
        self.links = [Link(source, target) for source, target in itertools.permutations(self.names, 2)]
        self._hosts = self._map_addresses()
        self._monitors_mtu = _read_mtu(capture)
        self._announced_mtus: dict[Link, int] = {}  # by the latest SYN on each link

        # A recording can have several codecs: ZooKeeper has another one for its elections.
        busiest = database.execute(
            "SELECT system FROM messages m JOIN channels c ON c.id = m.channel GROUP BY 1 ORDER BY COUNT(*) DESC"
        ).fetchone()
        self.codec = next((codec for codec in codecs if busiest and codec.name == busiest["system"]), None)

        # A capture has wall-clock times, and a run's database monotonic ones.
        self._wall_offset_ns = read_wall_offset_ns(database)
        self.start_ns = first_time(database)
        if capture is not None and (first_packet := next(iter(read_capture(capture)), None)):
            self.start_ns = min(self.start_ns, first_packet.time_ns - self._wall_offset_ns)

    def _map_addresses(self) -> dict[str, str]:
        """Return the node at each ``address:port`` and at each address, except those that several nodes use."""
        ends = "SELECT source, source_address FROM channels UNION SELECT target, target_address FROM channels"
        users: dict[str, set[str]] = {}
        for name, endpoint in self._database.execute(ends):
            if name in self.names:
                users.setdefault(endpoint, set()).add(name)
                users.setdefault(endpoint.rpartition(":")[0], set()).add(name)
        return {address: names.pop() for address, names in users.items() if len(names) == 1}

    def read_samples(self, *, with_packets: bool) -> Iterator[Sample | MessageSample]:
        """Yield the messages in their order, each after its packets. Raises InputError if packets are not recorded."""
        if with_packets and self._capture is None:
            raise InputError("a packet rule needs the packets: give a run's folder or a capture")

        # The packets are decoded again only if the database lacks parts of log entries.
        decoder = Decoder(codecs=self._codecs, forgiving=True) if self._lacks_entries() else None
        rows = select_messages(self._database, Filter())
        row = next(rows, None)

        if self._capture is not None and (with_packets or decoder is not None):
            for packet in read_capture(self._capture):
                if decoder is not None:
                    self._decode(decoder, packet)
                if with_packets:
                    yield from self._read_packet(packet)
                while row is not None and row["last_packet"] <= packet.number:
                    yield from self._read_message(row)
                    row = next(rows, None)

        while row is not None:
            yield from self._read_message(row)
            row = next(rows, None)

    def _lacks_entries(self) -> bool:
        """Whether the database has cut a long value, or has left out an entry that was sent many times."""
        long_value = self._database.execute("SELECT 1 FROM entries WHERE value_size > ? LIMIT 1", (KEPT_VALUE,))
        return bool(long_value.fetchone() or self._meta.get("counters", {}).get("entries_left_out"))

    def _decode(self, decoder: Decoder, packet: CapturedPacket) -> None:
        """Decode a packet, and keep the complete log entries of its messages until their rows are read."""
        for message in decoder.add_captured(packet):
            if message.entries:
                self._decoded.setdefault(message.last_packet, []).append(message.entries)
        while len(self._decoded) > _MOST_DECODED:
            self._decoded.popitem(last=False)

    def _find_host(self, address: str | None, port: int | None) -> str | None:
        return self._hosts.get(f"{address}:{port}") or self._hosts.get(address or "")

    def _read_packet(self, packet: CapturedPacket) -> Iterator[Sample]:
        """Yield the packets that a live rule would get of a recorded one, unless it is not between two known nodes."""
        view = PacketView(packet.data)
        source = self._find_host(view.source_address, view.source_port)
        target = self._find_host(view.target_address, view.target_port)
        if source is None or target is None or source == target:
            self.gaps["packets that were skipped, because they are not between two known nodes"] += 1
            return

        link = Link(source, target)
        if view.syn and (syn := parse(packet.data)) is not None and syn.mss:
            self._announced_mtus[link] = syn.mss + view.payload_offset - len(syn.options)
        mtu = min(self._announced_mtus.get(end, self._monitors_mtu) for end in (link, link.reverse))
        time_ns = packet.time_ns - self._wall_offset_ns - self.start_ns
        for data in cut_segment(packet.data, max(mtu, _LEAST_MTU)):
            yield Sample(link, time_ns, data, packet.number)

    def _read_message(self, row: sqlite3.Row) -> Iterator[MessageSample]:
        """Yield a row of the table ``messages`` as a sample, unless its sender or receiver is unknown."""
        head = parse_head(
            row,
            row["channel"],
            reject_hint=row["reject_hint"],
            snapshot_index=row["snapshot_index"],
            first_index=row["first_index"],
            last_index=row["last_index"],
            system=row["system"],
        )
        if head.entries:
            add_operations(head, self._read_operations(row))
        if head.operations == ["read_id"]:  # a live rule sees the id of a read as its context, too
            head.context = head.logged[0].request_id.to_bytes(CONTEXT_BYTES, "big")

        if row["source"] is None or row["target"] is None:
            self.gaps["messages that were skipped, because their sender or receiver is unknown"] += 1
            return
        yield MessageSample(Link(row["source"], row["target"]), row["time_ns"] - self.start_ns, head, row["id"])

    def _read_operations(self, row: sqlite3.Row) -> list[LoggedOperation]:
        """Return the operations of a message: from the database if they are complete there, else from its packets."""
        # The messages that end in one packet were decoded in the order of their rows.
        waiting = self._decoded.get(row["last_packet"])
        decoded = waiting.pop(0) if waiting else ()

        query = "SELECT * FROM entries WHERE message = ? ORDER BY position, part"
        stored = self._database.execute(query, (row["id"],)).fetchall()
        is_cut = any(entry["value_size"] > KEPT_VALUE for entry in stored)
        lacks_entries = len({entry["position"] for entry in stored}) < row["entries"]
        if is_cut or lacks_entries:
            if decoded:
                return [operation for entry in decoded for operation in entry.operations]
            self.gaps["messages whose entries are incomplete without their packets"] += 1

        return [
            LoggedOperation(
                name=entry["operation"],
                key=_restore_key(entry["key"] or ""),
                value=entry["value"] or b"",
                request_id=int(entry["request_id"] or "0", 16),
                detail=entry["detail"] or "",
            )
            for entry in stored
        ]


def _read_mtu(capture: Path | None) -> int:
    """Return the MTU of the monitor that recorded a capture, or that of raftmon's links if it is unknown."""
    if capture is not None:
        with suppress(OSError, ValueError, TypeError, KeyError):
            return int(orjson.loads(capture.with_name(MONITOR_CONFIG_FILE).read_bytes())["mtu"])
    return MTU


def _restore_key(text: str) -> bytes:
    """Return the key that ``text_of`` stored as this text."""
    with suppress(ValueError):
        key = bytes.fromhex(text.removeprefix("0x"))
        if text_of(key) == text:
            return key
    return text.encode()


@contextmanager
def open_recording(path: Path) -> Iterator[RecordedTraffic]:
    """Open a run's folder, a messages.sqlite or a capture. Raises InputError if it is none of these."""
    if not path.exists():
        raise InputError(f"there is no recording {path}: give a run's folder, a messages.sqlite or a capture")

    with ExitStack() as stack:
        database = path
        capture = None
        if path.is_dir():
            database = locate_messages(path)
            capture = next(path.glob("packets.pcapng"), None)
        elif is_capture(path):
            database = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftmon-"))) / MESSAGES_FILE
            capture = path
            decode_capture(capture, database)
        yield RecordedTraffic(stack.enter_context(open_messages(database)), capture)
