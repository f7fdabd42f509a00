"""Reads a recording as the input of a dry run: messages from its database, packets from its capture."""

from __future__ import annotations

import itertools
import sqlite3
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path

import orjson

from raftmon.monitor.config import MONITOR_CONFIG_FILE
from raftmon.monitor.dry_run.entries import RecordedEntries
from raftmon.monitor.dry_run.samples import MessageSample, Sample, add_operations
from raftmon.monitor.packets.capture_reader import is_capture, read_capture
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.codecs.base import Codec, load_built_in
from raftmon.monitor.raft.database.contents import list_message_nodes, read_wall_offset_ns
from raftmon.monitor.raft.database.location import MESSAGES_FILE, locate_messages
from raftmon.monitor.raft.database.query import Filter, first_time, parse_head, select_messages
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.fields import CONTEXT_BYTES
from raftmon.monitor.splice.segments import parse
from raftmon.setup.errors import InputError
from raftmon.setup.topology import MTU, Link
from raftmon.setup.util.numeric_order import sort_numerically

_MAX_FLOWS = 4096
_MIN_MTU = 576  # RFC 791. It leaves room for a payload, whatever a SYN claims


class RecordedTraffic:
    """The messages of a database, and the packets of its ``capture`` if there is one.

    The times of samples count from ``start_ns`` on the database's clock. ``codec`` is that of the recorded system, None
    if it is unknown. ``gaps`` counts what rules did not see in full, by a description.
    """

    def __init__(
        self, database: sqlite3.Connection, capture: Path | None, codecs: Sequence[Codec] | None = None
    ) -> None:
        self._database = database
        self._capture = capture
        self._codecs = load_built_in() if codecs is None else codecs
        self.gaps: Counter[str] = Counter()

        self.names = sort_numerically(list_message_nodes(database))
        self.links = [Link(source, target) for source, target in itertools.permutations(self.names, 2)]
        self._hosts = self._map_addresses()
        self._links_of_flows: dict[bytes, Link] = {}
        self._make_link = cache(Link)
        self._monitors_mtu = _read_mtu(capture)
        self._announced_mtus: dict[Link, int] = {}  # by the latest SYN on each link

        # A recording can have several codecs: ZooKeeper has another one for its elections.
        busiest = database.execute(
            "SELECT system FROM messages m JOIN channels c ON c.id = m.channel GROUP BY 1 ORDER BY COUNT(*) DESC"
        ).fetchone()
        self.codec = next((codec for codec in self._codecs if busiest and codec.name == busiest["system"]), None)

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

    def read_samples(self, *, with_packets: bool, with_messages: bool = True) -> Iterator[Sample | MessageSample]:
        """Yield the messages in their order, each after its packets. Raises InputError if packets are not recorded."""
        if with_packets and self._capture is None:
            raise InputError("a packet rule needs the packets: give a run's folder or a capture")

        entries = RecordedEntries(self._database, self._capture, self._codecs)
        rows = select_messages(self._database, Filter()) if with_messages else iter(())
        row = next(rows, None)

        if self._capture is not None and with_packets:
            for packet in read_capture(self._capture):
                yield from self._read_packet(packet)
                while row is not None and row["last_packet"] <= packet.number:
                    yield from self._read_message(row, entries)
                    row = next(rows, None)

        while row is not None:
            yield from self._read_message(row, entries)
            row = next(rows, None)
        if entries.incomplete:
            self.gaps["messages whose entries are incomplete without their packets"] += entries.incomplete

    def _find_host(self, address: str | None, port: int | None) -> str | None:
        return self._hosts.get(f"{address}:{port}") or self._hosts.get(address or "")

    def _read_packet(self, packet: CapturedPacket) -> Iterator[Sample]:
        """Yield the packets that a live rule would get of a recorded one, unless it is not between two known nodes."""
        view = PacketView(packet.data)
        link = self._links_of_flows.get(view.flow) or self._find_link(view)
        if link is None:
            self.gaps["packets that were skipped, because they are not between two known nodes"] += 1
            return

        from raftmon.monitor.queue.whole_segments import cut_segment

        if view.syn and (syn := parse(packet.data)) is not None and syn.mss:
            self._announced_mtus[link] = syn.mss + view.payload_offset - len(syn.options)
        mtu = _MIN_MTU if len(packet.data) <= _MIN_MTU else self._find_mtu(link)
        time_ns = packet.time_ns - self._wall_offset_ns - self.start_ns
        for data in cut_segment(packet.data, mtu):
            yield Sample(link, time_ns, data, packet.number)

    def _find_link(self, view: PacketView) -> Link | None:
        source = self._find_host(view.source_address, view.source_port)
        target = self._find_host(view.target_address, view.target_port)
        if source is None or target is None or source == target:
            return None
        if len(self._links_of_flows) >= _MAX_FLOWS:
            self._links_of_flows.clear()
        link = self._links_of_flows[view.flow] = Link(source, target)
        return link

    def _find_mtu(self, link: Link) -> int:
        mtu = min(self._announced_mtus.get(end, self._monitors_mtu) for end in (link, link.reverse))
        return max(mtu, _MIN_MTU)

    def _read_message(self, row: sqlite3.Row, entries: RecordedEntries) -> Iterator[MessageSample]:
        """Yield a row of the table ``messages`` as a sample, unless its sender or receiver is unknown."""
        head = parse_head(row)
        if head.entries:
            add_operations(head, entries.read_operations(row))
        if head.operations == ["read_id"]:  # a live rule sees the id of a read as its context, too
            head.context = head.logged[0].request_id.to_bytes(CONTEXT_BYTES, "big")

        if row["source"] is None or row["target"] is None:
            self.gaps["messages that were skipped, because their sender or receiver is unknown"] += 1
            return
        link = self._make_link(row["source"], row["target"])
        yield MessageSample(link, row["time_ns"] - self.start_ns, head, row["id"])


def _read_mtu(capture: Path | None) -> int:
    """Return the MTU of the monitor that recorded a capture, or that of raftmon's links if it is unknown."""
    if capture is not None:
        with suppress(OSError, ValueError, TypeError, KeyError):
            return int(orjson.loads(capture.with_name(MONITOR_CONFIG_FILE).read_bytes())["mtu"])
    return MTU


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
            from raftmon.monitor.recorder.message_sink import decode_capture

            database = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftmon-"))) / MESSAGES_FILE
            capture = path
            decode_capture(capture, database)
        yield RecordedTraffic(stack.enter_context(open_messages(database)), capture)
