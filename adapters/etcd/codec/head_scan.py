"""Who leads, from the heads of etcd's messages alone, packet by packet as they reach the recorder.

Decoding may wait until there is time (``raftmon.monitor.recorder.recorder``); this cannot. etcd sends each message at
once, so a segment begins with one of HTTP's chunks (RFC 9112, section 7.1), and that with a frame of the message or
msgapp stream (``bodies.py``). The type and the term of such frames are read. Other segments, which continue a large
message, are skipped.

This file is also compiled where that can be done, with the types in ``_head_scan.pxd``.
"""

from __future__ import annotations

from raftmon.monitor.raft.message import KINDS, LEADER_KINDS
from raftmon.monitor.recorder.leader_board import LinkHeads
from raftmon.monitor.recorder.pipe import FRAME_HEAD
from raftmon.setup.speedups.loader import fastest

_FLOWS = 4096
_SYN, _MASK, _HALF = 2, 0xFFFFFFFF, 0x80000000
_MAX_FRAME = 64 << 20
_LEADING = frozenset(number for number, kind in enumerate(KINDS) if kind in LEADER_KINDS)
_NOT_OWN = frozenset(KINDS.index(kind) for kind in ("MsgPreVote", "MsgPreVoteResp", "MsgProp", "MsgReadIndex"))
_MSG_APP = KINDS.index("MsgApp")
_KIND_COUNT = len(KINDS)


class _Flow:
    """One direction of a connection. ``term`` is that of the last complete message on a msgapp stream, or 0."""

    def __init__(self) -> None:
        self.next_seq = self.term = 0


class _Link:
    def __init__(self) -> None:
        self.led_term = self.led_ns = self.term = self.heads = 0


class HeadScanInPython:
    """Feed it the pipe's stream in any pieces; ``links()`` tells what was seen on each of ``count`` links."""

    def __init__(self, count: int) -> None:
        self._links = [_Link() for _ in range(count)]
        self._flows: dict[tuple[int, bytes], _Flow] = {}
        self._rest = b""

    def links(self) -> list[LinkHeads]:
        """By link id."""
        return [LinkHeads(link.led_term, link.led_ns, link.term, link.heads) for link in self._links]

    def feed(self, data: bytes) -> None:
        """Take a piece of the pipe's stream."""
        buffer = self._rest + data
        place, head = 0, FRAME_HEAD.size
        while place + head <= len(buffer):
            time_ns, link, size, sent, comment, _ = FRAME_HEAD.unpack_from(buffer, place)
            stop = place + head + size + sent + comment
            if stop > len(buffer):
                break
            if link < len(self._links):  # NO_LINK is larger
                self._packet(time_ns, link, buffer[place + head : place + head + size])
            place = stop
        self._rest = buffer[place:]

    def _packet(self, time_ns: int, link: int, packet: bytes) -> None:
        if len(packet) < 40 or packet[0] != 0x45 or packet[9] != 6 or packet[6] & 0x3F or packet[7]:
            return
        place = 20 + (packet[32] >> 2 & 0x3C)
        total = packet[2] << 8 | packet[3]
        if not 40 <= place < total <= len(packet):
            return
        seq = int.from_bytes(packet[24:28], "big")
        flow = self._flows.get((link, packet[20:24]))
        if flow is None or packet[33] & _SYN:
            if len(self._flows) >= _FLOWS:
                self._flows.clear()
            flow = self._flows[link, packet[20:24]] = _Flow()
        elif (seq - flow.next_seq) & _MASK > _HALF:
            return  # sent again
        flow.next_seq = seq + total - place
        while place < total:
            size = 0
            while place < total and size < _MAX_FRAME:
                digit = packet[place]
                if not (48 <= digit <= 57 or 97 <= digit <= 102):
                    break
                size = size << 4 | (digit - 48 if digit < 58 else digit - 87)
                place += 1
            if not 0 < size <= _MAX_FRAME or packet[place : place + 2] != b"\r\n":
                return
            place += 2
            if size > 1 and place < total:  # a single byte is a link heartbeat
                self._chunk(flow, self._links[link], time_ns, packet, place, min(place + size, total))
            place += size + 2

    def _chunk(self, flow: _Flow, link: _Link, time_ns: int, packet: bytes, place: int, stop: int) -> None:
        """Read the frames in a chunk, up to AppEntries, whose term is that of the last complete message."""
        first = packet[place]
        if first == 1:
            if flow.term:
                _note(link, time_ns, _MSG_APP, flow.term)
            return
        framing = 9 if first == 2 else 8
        while place + framing + 2 <= stop:
            place += framing
            if packet[place - 8 : place - 4] != b"\0\0\0\0":  # more than any frame has
                return
            size = int.from_bytes(packet[place - 4 : place], "big")
            if not 2 <= size <= _MAX_FRAME or packet[place] != 8 or packet[place + 1] >= _KIND_COUNT:
                return
            kind, target, term = packet[place + 1], 0, 0
            at = place + 2
            for tag in (0x10, 0x18, 0x20):  # to, from, term
                if at < stop and packet[at] == tag:
                    term, at = _varint(packet, at + 1, stop)
                else:
                    term = 0
                target = target or term
            if target:  # else it is a link heartbeat
                _note(link, time_ns, kind, term)
            if first == 2:
                flow.term = term
                return  # further frames would have the same term
            place += size


def _note(link: _Link, time_ns: int, kind: int, term: int) -> None:
    link.heads += 1
    if kind not in _NOT_OWN and term > link.term:
        link.term = term
    if kind in _LEADING and term and term >= link.led_term:
        link.led_term, link.led_ns = term, time_ns


def _varint(data: bytes, place: int, end: int) -> tuple[int, int]:
    """The number at ``place``, and the place after it."""
    value = shift = 0
    while place < end and shift < 64:
        byte = data[place]
        place += 1
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    return value & 0xFFFFFFFFFFFFFFFF, place


HeadScan: type[HeadScanInPython] = fastest(HeadScanInPython)
"""The compiled one where it was built, else the one in Python."""
