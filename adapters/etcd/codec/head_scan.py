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
_SYN = 2
_MASK = 0xFFFFFFFF
_HALF = 0x80000000
_MAX_FRAME = 64 << 20
_KINDS_OF_LEADERS = frozenset(number for number, kind in enumerate(KINDS) if kind in LEADER_KINDS)
_KINDS_WITHOUT_OWN_TERM = frozenset(
    KINDS.index(kind) for kind in ("MsgPreVote", "MsgPreVoteResp", "MsgProp", "MsgReadIndex")
)
_MSG_APP = KINDS.index("MsgApp")
_KIND_COUNT = len(KINDS)
_IPV4_WITHOUT_OPTIONS = 0x45
_TCP = 6
_IP_HEADER_BYTES = 20
_MIN_HEADER_BYTES = 40  # of IP and TCP
_APP_ENTRIES = 1  # a type of frame in the msgapp stream
_FULL_MESSAGE = 2
_TYPE_TAG = 0x08  # the first byte of a raftpb.Message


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
        """Return what was seen on each link, in the order of the links' ids."""
        return [LinkHeads(link.led_term, link.led_ns, link.term, link.heads) for link in self._links]

    def feed(self, data: bytes) -> None:
        """Scan the packets in the next bytes from the recorder's pipe. An incomplete record is kept for the next call.

        A record has a header, the packet as it arrived, the packet as it was sent on, and a comment.
        """
        buffer = self._rest + data
        offset = 0
        header_size = FRAME_HEAD.size
        while offset + header_size <= len(buffer):
            time_ns, link, size, sent_size, comment_size, _ = FRAME_HEAD.unpack_from(buffer, offset)
            stop = offset + header_size + size + sent_size + comment_size
            if stop > len(buffer):
                break
            if link < len(self._links):  # NO_LINK is larger
                self._scan_packet(time_ns, link, buffer[offset + header_size : offset + header_size + size])
            offset = stop
        self._rest = buffer[offset:]

    def _scan_packet(self, time_ns: int, link: int, packet: bytes) -> None:
        """Scan the HTTP chunks in an IP packet. Other protocols, fragments and retransmissions are skipped."""
        if len(packet) < _MIN_HEADER_BYTES or packet[0] != _IPV4_WITHOUT_OPTIONS or packet[9] != _TCP:
            return
        if packet[6] & 0x3F or packet[7]:  # a fragment
            return
        offset = _IP_HEADER_BYTES + (packet[32] >> 2 & 0x3C)  # plus the size of TCP's header
        total = packet[2] << 8 | packet[3]  # IP's total length
        if not _MIN_HEADER_BYTES <= offset < total <= len(packet):
            return

        # Bytes 20 to 23 are the two ports, and byte 33 has TCP's flags.
        seq = int.from_bytes(packet[24:28], "big")
        flow = self._flows.get((link, packet[20:24]))
        if flow is None or packet[33] & _SYN:
            if len(self._flows) >= _FLOWS:
                self._flows.clear()
            flow = self._flows[link, packet[20:24]] = _Flow()
        elif (seq - flow.next_seq) & _MASK > _HALF:
            return  # the sequence number, which wraps around, is behind the expected one: a retransmission
        flow.next_seq = seq + total - offset

        while offset < total:
            # A chunk begins with its size in hexadecimal: "0" to "9" are 48 to 57, and "a" to "f" are 97 to 102.
            size = 0
            while offset < total and size < _MAX_FRAME:
                digit = packet[offset]
                if not (48 <= digit <= 57 or 97 <= digit <= 102):
                    break
                size = size << 4 | (digit - 48 if digit < 58 else digit - 87)
                offset += 1
            if not 0 < size <= _MAX_FRAME or packet[offset : offset + 2] != b"\r\n":
                return
            offset += 2
            if size > 1 and offset < total:  # a single byte is a link heartbeat
                self._scan_chunk(flow, self._links[link], time_ns, packet, offset, min(offset + size, total))
            offset += size + 2

    def _scan_chunk(self, flow: _Flow, link: _Link, time_ns: int, packet: bytes, offset: int, stop: int) -> None:
        """Record the type and term of each Raft message in the HTTP chunk ``packet[offset:stop]``.

        An AppEntries frame omits its term. It has that of the last full message of the flow.
        """
        frame_type = packet[offset]
        if frame_type == _APP_ENTRIES:
            if flow.term:
                _record_message(link, time_ns, _MSG_APP, flow.term)
            return

        framing = 9 if frame_type == _FULL_MESSAGE else 8  # eight bytes of size; in msgapp, the type precedes them
        while offset + framing + 2 <= stop:
            offset += framing
            if packet[offset - 8 : offset - 4] != b"\0\0\0\0":  # more than any frame has
                return
            size = int.from_bytes(packet[offset - 4 : offset], "big")
            if not 2 <= size <= _MAX_FRAME or packet[offset] != _TYPE_TAG or packet[offset + 1] >= _KIND_COUNT:
                return

            kind = packet[offset + 1]
            target = 0
            term = 0
            field_offset = offset + 2
            for tag in (0x10, 0x18, 0x20):  # to, from, term; ``term`` holds each in turn
                if field_offset < stop and packet[field_offset] == tag:
                    term, field_offset = _read_varint(packet, field_offset + 1, stop)
                else:
                    term = 0
                target = target or term

            if target:  # else it is a link heartbeat
                _record_message(link, time_ns, kind, term)
            if frame_type == _FULL_MESSAGE:
                flow.term = term
                return  # further frames would have the same term
            offset += size


def _record_message(link: _Link, time_ns: int, kind: int, term: int) -> None:
    """Count a message, and update its sender's highest term and the last time at which it acted as a leader."""
    link.heads += 1
    if kind not in _KINDS_WITHOUT_OWN_TERM and term > link.term:
        link.term = term
    if kind in _KINDS_OF_LEADERS and term and term >= link.led_term:
        link.led_term = term
        link.led_ns = time_ns


def _read_varint(data: bytes, offset: int, end: int) -> tuple[int, int]:
    """Return the varint at ``offset``, and the offset after it."""
    value = shift = 0
    while offset < end and shift < 64:
        byte = data[offset]
        offset += 1
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    return value & 0xFFFFFFFFFFFFFFFF, offset


HeadScan: type[HeadScanInPython] = fastest(HeadScanInPython)
"""The compiled one where it was built, else the one in Python."""
