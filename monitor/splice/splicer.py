"""Edits the streams of one TCP connection: bytes are removed, inserted, or delivered later. Sans-I/O.

Each direction has a *policy*, which gets the bytes in order and decides about them. From the first edit on, sequence
and acknowledgement numbers, SACK blocks and windows of both directions are translated:

- A retransmission gets the same edits, because the position of a decided byte never changes (``EditMap``).
- Removed bytes are acknowledged to their sender as soon as the receiver has acknowledged everything before them.
- Inserted bytes are sent within the receiver's window, and repeated until they are acknowledged.
- A segment that leaves a gap is dropped. It is retransmitted when the gap has been filled.
- Nothing can be inserted after a FIN. After a RST nothing is sent any more, but numbers are still translated.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from raftmon.monitor.packets.view import ACK, FIN, PSH, RST, SYN
from raftmon.monitor.splice.direction import (
    DEFAULT_MSS,
    FIRST_RTO_NS,
    HALF,
    MASK,
    AppliedEdit,
    Direction,
    Edit,
    EditPolicy,
    Insert,
    OutgoingSegment,
    Overwrite,
    Remove,
    SplicedPackets,
    build,
    options_with,
    parse,
    stamp_option,
)

MAX_OWNED = 96 << 20
"""The maximum number of inserted and unacknowledged bytes in one direction."""
MAX_EDITS = 10_000
_LAST_RTO_NS = 2_000_000_000
_USUAL_SCALE = 7
"""Linux's window scale, if the handshake was not seen. What the receiver drops is sent again."""
_BURST = 32
_MAX_IN_FLIGHT = 64 << 10
"""Each segment causes an acknowledgement that the monitor must handle. Without a limit, retransmissions swamp it."""


class Splicer:
    """Edits one connection. ``forth`` decides about the first end's bytes, ``back`` about the other's.

    ``dropped`` counts segments that left a gap, ``refused`` edits that the limits or a FIN did not allow.
    While ``delays_end(forth)`` is true, a FIN is withheld, so that bytes can still be inserted before it.
    """

    def __init__(self, forth: EditPolicy, back: EditPolicy) -> None:
        self._ways = (Direction(back), Direction(forth))
        self.delays_end: Callable[[bool], bool] = lambda _forth: False
        self._withheld_ends: dict[bool, bytes] = {}
        self.closed = False
        self.edited = False
        self.dropped = self.refused = 0

    @property
    def due_ns(self) -> int | None:
        """The time at which ``tick`` should be called, or None."""
        due = [direction.due_ns for direction in self._ways if direction.due_ns is not None]
        return min(due, default=None)

    @property
    def owned(self) -> int:
        """The number of inserted bytes that are not acknowledged yet."""
        return sum(direction.map.owned for direction in self._ways)

    def through(self, forth: bool) -> tuple[int, int]:
        """Return the end of the edited stream, with all inserted bytes, and the end of its acknowledged part."""
        return self._ways[forth].map.edited_next, self._ways[forth].acked

    def followed_by(self, forth: bool, seq: int) -> bool:
        """Whether a SYN with this sequence number opens a new connection. ``forth``: the first end sent it."""
        return self.closed or self._ways[forth].first != (seq + 1) & MASK

    def has_ended(self, forth: bool) -> bool:
        """Whether nothing can be inserted into a direction any more, after a reset or its FIN."""
        return self.closed or self._ways[forth].finished

    def insert(self, forth: bool, data: bytes, now_ns: int) -> list[bytes] | None:
        """Insert bytes at the frontier, between two calls of the policy. Returns the packets to send, or None."""
        direction = self._ways[forth]
        if self.closed or direction.finished or direction.template is None or not self._insert(direction, data):
            return None
        return self._pump(forth, now_ns)

    def is_ending(self, forth: bool) -> bool:
        """Whether a direction's FIN is withheld."""
        return forth in self._withheld_ends

    def resume_end(self, forth: bool, now_ns: int) -> list[bytes]:
        """Return the packets that deliver a withheld FIN, if it need not wait any longer."""
        if self.closed or not self.is_ending(forth) or self.delays_end(forth):
            return []
        outcome = self.packet(forth, self._withheld_ends.pop(forth), now_ns)
        return [packet for packet in (outcome.packet, *outcome.extra) if packet is not None]

    def reset(self) -> list[bytes]:
        """End the connection, and return a RST for each end."""
        if self.closed:
            return []
        self.closed = True
        return [self._make(forth, self._ways[forth].map.edited_next, b"", RST | ACK) for forth in (False, True)]

    def tick(self, now_ns: int) -> list[bytes]:
        """Return packets that repeat inserted bytes whose acknowledgement is overdue."""
        out: list[bytes] = []
        for forth in (False, True):
            direction = self._ways[forth]
            if direction.due_ns is not None and now_ns >= direction.due_ns:
                direction.due_ns = None
                direction.repeated = direction.acked
                direction.overdue = direction.sent
                direction.rto_ns = min(direction.rto_ns * 2, _LAST_RTO_NS)
                out += self._pump(forth, now_ns, probe=True)
        return out

    def packet(self, forth: bool, packet: bytes, now_ns: int) -> SplicedPackets:
        """Edit and translate a packet of the connection. Anything but a complete TCP segment passes unchanged."""
        segment = parse(packet)
        if segment is None:
            return SplicedPackets(packet)
        direction, other = self._ways[forth], self._ways[not forth]
        self._learn(direction, other, packet, segment)
        if segment.flags & SYN:
            return SplicedPackets(packet)
        new = OutgoingSegment(segment.seq, segment.ack, segment.flags, segment.window, b"", segment.options)
        needless = self._acknowledgement(direction, other, segment, new, now_ns) if segment.flags & ACK else False
        if segment.flags & RST:
            self.closed = True
            self._ways[0].due_ns = self._ways[1].due_ns = None
            # A reset counts only with the number that the receiver expects: inserted bytes may never reach it.
            place = direction.offset(segment.seq, direction.map.next)
            new.seq = direction.number(direction.acked if direction.map.owned else direction.translate(place))
            return SplicedPackets(packet if not self.edited else build(packet, new))
        outcome = self._content(forth, packet, segment, new, needless, now_ns)
        if self.edited:
            outcome.extra += self._pump(forth, now_ns) + self._pump(not forth, now_ns)
        return outcome

    def _learn(self, direction: Direction, other: Direction, packet: bytes, segment: OutgoingSegment) -> None:
        direction.template = packet
        if segment.stamps is not None and (
            direction.stamp is None or (segment.stamps[0] - direction.stamp) & MASK < HALF
        ):
            direction.stamp = segment.stamps[0]
        if segment.flags & SYN:
            if direction.first is None:
                direction.first = (segment.seq + 1) & MASK
                direction.scale = segment.scale or 0
                other.mss = max(64, min(segment.mss or DEFAULT_MSS, 1460) - 12)
                if segment.scale is None:
                    other.scale = 0
                other.right = max(other.right, segment.window)
            return
        if direction.first is None:  # joined in the middle of the connection: the scale is unknown
            direction.first = segment.seq
            direction.scale = None
        if other.first is None and segment.flags & ACK:
            other.first = segment.ack
            other.scale = None

    def _acknowledgement(
        self, direction: Direction, other: Direction, segment: OutgoingSegment, new: OutgoingSegment, now_ns: int
    ) -> bool:
        """Translate what the segment acknowledges. Return whether that has nothing new for the other end."""
        if other.first is None:
            return False
        edited = other.offset(segment.ack, other.acked)
        if edited > other.map.edited_next:  # of bytes that never passed here, which only happens if nothing was edited
            new.ack = other.number(other.back(edited))
            return False
        advanced = edited > other.acked
        if edited < other.acked and not other.confirmed:  # of bytes from before raftmon joined
            return False
        if edited >= other.acked:
            other.confirmed = True
            scale = _USUAL_SCALE if direction.scale is None else direction.scale
            other.right = max(other.right, edited + (segment.window << scale))
            if advanced:
                other.acked = edited
                other.rto_ns, other.due_ns = FIRST_RTO_NS, None
                other.sent = max(other.sent, edited)
        had = other.sender_acked, other.sender_window
        other.sender_acked = max(other.sender_acked, other.back(other.acked))
        window = segment.window
        if direction.scale is not None and (other.map.edits or other.map.base != other.map.edited_base):
            span = max(0, other.back(other.right, least=True) - other.sender_acked)
            window = min(0xFFFF, span >> direction.scale)
        other.sender_window = window
        sack = self._blocks(other, segment)
        other.map.acknowledge(other.acked)
        new.ack, new.window = other.number(other.sender_acked), window
        if sack != segment.sack:
            new.options = options_with(segment.options, sack)
        bare = not segment.payload and not segment.flags & (FIN | RST)
        return bare and advanced and not sack and had == (other.sender_acked, other.sender_window)

    def _blocks(self, other: Direction, segment: OutgoingSegment) -> tuple[tuple[int, int], ...]:
        """Return the SACK blocks in the sender's numbers, without bytes that are missing or already acknowledged."""
        if not segment.sack or not self.edited:
            return segment.sack
        out = []
        for left, right in segment.sack:
            first, last = other.offset(left, other.acked), other.offset(right, other.acked)
            if other.acked < first < last <= other.map.edited_next:
                start, stop = other.back(first), other.back(last, least=True)
                if start < stop:
                    out.append((other.number(start), other.number(stop)))
        return tuple(out)

    def _content(
        self, forth: bool, packet: bytes, segment: OutgoingSegment, new: OutgoingSegment, needless: bool, now_ns: int
    ) -> SplicedPackets:
        """Edit the segment's payload. The policy decides about new bytes, and old ones get the same edits again."""
        direction = self._ways[forth]
        start = direction.offset(segment.seq, direction.map.next)
        end = start + len(segment.payload)
        fin = bool(segment.flags & FIN)
        if not segment.payload and not fin:
            new.seq = direction.number(direction.translate(start))
            if needless:
                return SplicedPackets(None)
            same = (new.seq, new.ack, new.window, new.options) == (
                segment.seq,
                segment.ack,
                segment.window,
                segment.options,
            )
            return SplicedPackets(packet if same else build(packet, new))
        if start > direction.map.next:
            self.dropped += 1
            return SplicedPackets(None)
        old = end < direction.map.next + fin
        if end > direction.map.next and not direction.finished:
            direction.mss = max(direction.mss, len(segment.payload))
            self._apply(direction, direction.policy.feed(segment.payload[direction.map.next - start :]), end)
        if fin and not direction.finished and self.delays_end(forth):
            self._withheld_ends[forth] = packet
            self.edited = True
            fin = False
        if fin and end == direction.map.next and not direction.finished:
            self._apply(direction, direction.policy.finish(), end)
            direction.finished = True
            direction.map.keep(1)
        if not self.edited:
            return SplicedPackets(packet)
        if start < 0 and not direction.confirmed:  # bytes from before the connection was joined were lost
            earlier = replace(new, flags=new.flags & ~FIN, payload=segment.payload[:-start])
            return SplicedPackets(build(packet, earlier))
        edge = None if self._ways[not forth].scale is None else direction.right
        packets = self._edited_segment(direction, packet, segment, new, start, end, fin, edge)
        answer = self._own_acknowledgement(forth, emptied=old and not packets)
        if not packets and segment.flags & ACK and not needless:  # its acknowledgement must not be lost with it
            new.seq, new.flags = direction.number(direction.map.edited_next), new.flags & ~(PSH | FIN)
            packets = [build(packet, new)]
        return SplicedPackets(packets[0] if packets else None, packets[1:] + answer)

    def _edited_segment(
        self,
        direction: Direction,
        packet: bytes,
        segment: OutgoingSegment,
        new: OutgoingSegment,
        start: int,
        end: int,
        fin: bool,
        edge: int | None,
    ) -> list[bytes]:
        """Return the packets for the parts of the segment that pass. Inserted bytes may have used up the window."""
        out = []
        payload = direction.map.apply_overwrites(start, segment.payload)
        pieces = direction.map.pieces(start, end)
        fin_place = direction.translate(end)
        fin = fin and end >= direction.map.base
        for first, last, place in pieces:
            if edge is not None and place + last - first > edge and last - first > 1:  # one byte may be a probe
                last, fin = first + max(0, edge - place), False
                if last == first:
                    break
            flags = new.flags & ~FIN
            if fin and place + last - first == fin_place and last == pieces[-1][1]:
                flags, fin = flags | FIN, False
            piece = replace(
                new, seq=direction.number(place), flags=flags, payload=payload[first - start : last - start]
            )
            out.append(packet if piece == segment else build(packet, piece))
        if fin:
            out.append(build(packet, replace(new, seq=direction.number(fin_place))))
        return out

    def _apply(self, direction: Direction, operations: Sequence[Edit], end: int) -> None:
        for operation in operations:
            if isinstance(operation, Insert):
                self._insert(direction, operation.data)
                continue
            if isinstance(operation, Overwrite):
                self.edited = True
                direction.map.overwrite(operation.data)
                continue
            size = min(operation.size, end - direction.map.next)
            if isinstance(operation, Remove) and size and len(direction.map.edits) < MAX_EDITS:
                self.edited = True
                direction.map.remove(size)
            else:
                self.refused += isinstance(operation, Remove) and size > 0
                direction.map.keep(size)
        direction.map.keep(end - direction.map.next)

    def _insert(self, direction: Direction, data: bytes) -> bool:
        if direction.map.owned + len(data) > MAX_OWNED or len(direction.map.edits) >= MAX_EDITS:
            self.refused += 1
            return False
        if data:
            self.edited = True
            direction.map.insert(data)
        return True

    def _own_acknowledgement(self, forth: bool, *, emptied: bool) -> list[bytes]:
        """Acknowledge removed bytes to the sender, if the receiver has everything before them."""
        direction, other = self._ways[forth], self._ways[not forth]
        through = direction.back(direction.acked)
        if other.template is None or not direction.confirmed:
            # The connection was joined, and its receiver has not been heard. It gets nothing to acknowledge while
            # bytes are withheld, so a keepalive probe requests its position and window (RFC 9293, 3.8.4).
            return [self._make(forth, -1, b"", ACK)] if not direction.map.edited_next or direction.map.owned else []
        if not (through > direction.sender_acked or emptied):
            return []
        direction.sender_acked = max(direction.sender_acked, through)
        direction.map.acknowledge(direction.acked)
        return [self._make(not forth, other.map.edited_next, b"", ACK)]

    def _make(self, forth: bool, place: int, data: bytes, flags: int) -> bytes:
        """Return an own segment, as its sender would have sent it, with the current acknowledgement."""
        direction, other = self._ways[forth], self._ways[not forth]
        assert direction.template is not None
        stamps = None if direction.stamp is None else (direction.stamp, other.stamp or 0)
        segment = OutgoingSegment(
            direction.number(place),
            other.number(other.sender_acked),
            flags,
            other.sender_window,
            data,
            stamp_option(stamps),
        )
        return build(direction.template, segment)

    def _pump(self, forth: bool, now_ns: int, *, probe: bool = False) -> list[bytes]:
        """Return packets with inserted bytes, as far as the receiver's window and the limits allow."""
        direction = self._ways[forth]
        if not direction.map.owned or self.closed or direction.template is None:
            return []

        out = self._repeat_inserted(forth) + self._send_inserted(forth)
        if probe and not out:  # the window is closed: one byte makes the receiver report whether it is open again
            edit = next(edit for edit in direction.map.edits if edit.inserted)
            at = max(0, direction.acked - edit.edited)
            if edit.edited <= direction.acked:
                out.append(self._make(forth, edit.edited + at, edit.inserted[at : at + 1], ACK | PSH))
        if direction.due_ns is None:
            direction.due_ns = now_ns + direction.rto_ns
        return out

    def _send_inserted(self, forth: bool) -> list[bytes]:
        """Return packets with inserted bytes that were never sent."""
        direction = self._ways[forth]
        packets: list[bytes] = []
        # Only inserted bytes count: the sender's own pass anyway, and would wait behind a withheld insertion.
        allowance = _MAX_IN_FLIGHT

        for edit in direction.map.edits:
            if not edit.inserted:
                continue
            start = max(edit.edited, direction.acked)
            end = min(edit.edited_end, direction.right, start + allowance)
            allowance -= end - start

            for offset in range(max(start, direction.sent), end, direction.mss):
                if len(packets) == _BURST:
                    return packets
                direction.sent = min(offset + direction.mss, end)
                packets.append(self._make_inserted(forth, edit, offset, direction.sent))
            if end < edit.edited_end:
                break
        return packets

    def _repeat_inserted(self, forth: bool) -> list[bytes]:
        """Return packets with the overdue inserted bytes that the receiver needs next.

        Insertions behind bytes of the sender have probably arrived. Each is repeated only when the acknowledgements
        stop at it, as after a partial acknowledgement in RFC 6582.
        """
        direction = self._ways[forth]
        packets: list[bytes] = []
        start = direction.acked

        for edit in direction.map.edits:
            if edit.edited > start or start >= direction.overdue:
                break
            end = min(edit.edited_end, direction.overdue)

            for offset in range(max(start, direction.repeated), end, direction.mss):
                if len(packets) == _BURST:
                    return packets
                direction.repeated = min(offset + direction.mss, end)
                packets.append(self._make_inserted(forth, edit, offset, direction.repeated))
            start = max(start, end)
        return packets

    def _make_inserted(self, forth: bool, edit: AppliedEdit, start: int, end: int) -> bytes:
        """Return a segment with the part of an insertion between two offsets of the edited stream."""
        return self._make(forth, start, edit.inserted[start - edit.edited : end - edit.edited], ACK | PSH)
