"""Builds the packets that the receiver of an edited stream gets: parts of the sender's segments, and own segments."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace

from raftmon.monitor.packets.view import ACK, FIN, PSH
from raftmon.monitor.splice.direction import AppliedEdit, Departure, Direction
from raftmon.monitor.splice.segments import OutgoingSegment, build, build_probe, parse, stamp_option

_MAX_PACKETS_AT_ONCE = 32
_BURST_GAP_NS = 200_000  # lets the loop take queued packets in between


class SegmentSender:
    """Makes the monitor's own segments in one direction. They acknowledge the ``reverse`` one."""

    def __init__(self, direction: Direction, reverse: Direction) -> None:
        self._direction = direction
        self._reverse = reverse
        self._is_closed = False

    def close(self) -> None:
        """Stop all timers, and send no more inserted bytes."""
        self._is_closed = True
        direction = self._direction
        direction.flight.due_ns = direction.resume_ns = direction.answer_ns = None

    def build_segment(self, offset: int, data: bytes, flags: int) -> bytes:
        """Return an own segment, as its sender would have sent it, with the current acknowledgement."""
        direction = self._direction
        reverse = self._reverse
        assert direction.last_packet is not None
        stamps = None if direction.timestamp is None else (direction.timestamp, reverse.timestamp or 0)
        segment = OutgoingSegment(
            seq=direction.number(offset),
            ack=reverse.number(reverse.acked_to_sender),
            flags=flags,
            window=reverse.window_to_sender,
            payload=data,
            options=stamp_option(stamps),
        )
        return build(direction.last_packet, segment)

    def send_pending(self, now_ns: int, *, probe: bool = False) -> list[bytes]:
        """Return packets with inserted bytes, as far as the receiver's window and the limits allow."""
        direction = self._direction
        direction.resume_ns = None
        if not direction.edit_map.unacked_inserted_bytes or self._is_closed or direction.last_packet is None:
            return []

        direction.update_timestamp(now_ns)
        packets = list(itertools.islice(self._send_inserted(now_ns), _MAX_PACKETS_AT_ONCE))
        if len(packets) == _MAX_PACKETS_AT_ONCE:
            direction.resume_ns = now_ns + _BURST_GAP_NS
        acked = direction.acked_by_receiver
        oldest = direction.edit_map.find_insertion(acked)
        if oldest is None or oldest.departure.wait_until_ns(now_ns) is not None:
            return packets  # nothing was sent, so nothing needs a probe or a timer

        # If the window is closed, the receiver's next byte makes it report whether the window is open again.
        if probe and not packets and oldest.edited <= acked:
            packets.append(self._make_inserted(oldest, acked, acked + 1))
        direction.flight.start_timer(now_ns)
        return packets

    def _send_inserted(self, now_ns: int) -> Iterator[bytes]:
        """Yield packets with the inserted bytes that were lost, and then with those that were never sent."""
        direction = self._direction
        flight = direction.flight
        while (lost := flight.take_lost(direction.segment_size)) is not None:
            start, end = lost
            edit = direction.edit_map.find_insertion(start)
            assert edit is not None
            flight.add(start, end, now_ns)
            yield self._make_inserted(edit, start, end)

        while flight.room > 0 and (edit := direction.edit_map.find_insertion(flight.sent_end)) is not None:
            direction.resume_ns = edit.departure.wait_until_ns(now_ns)
            start = max(edit.edited, flight.sent_end)
            end = min(edit.edited_end, direction.window_edge, start + direction.segment_size)
            if direction.resume_ns is not None or end <= start:
                return
            flight.add(start, end, now_ns)
            yield self._make_inserted(edit, start, end)

    def _make_inserted(self, edit: AppliedEdit, start: int, end: int) -> bytes:
        """Return a segment with the part of an insertion between two offsets of the edited stream."""
        return self.build_segment(start, edit.inserted[start - edit.edited : end - edit.edited], ACK | PSH)

    def draw_answer(self) -> list[bytes]:
        """Return the packets that make the receiver acknowledge the removed bytes."""
        direction = self._direction
        direction.unanswered = 0
        direction.answer_ns = None
        packet = self.build_segment(0, b"", ACK)
        header = parse(packet)
        assert header is not None
        return build_stand_ins(direction, packet, header)

    def send_beside(self, departure: Departure, now_ns: int) -> list[bytes]:
        """Return the inserted bytes to send with a packet. They must not share its delay, as they had their own."""
        direction = self._direction
        if departure.wait_until_ns(now_ns) is None:
            return self.send_pending(now_ns)
        oldest = direction.edit_map.find_insertion(direction.acked_by_receiver)
        if oldest is not None and not self._is_closed:
            direction.resume_ns = oldest.departure.wait_until_ns(now_ns) or now_ns
        return []


def build_passing_parts(
    direction: Direction,
    packet: bytes,
    segment: OutgoingSegment,
    translated: OutgoingSegment,
    start: int,
    fin: bool,
    now_ns: int,
) -> list[bytes]:
    """Return the packets for the parts of the segment that pass. ``start`` is its offset in the original stream."""
    packets = []
    end = start + len(segment.payload)
    payload = direction.edit_map.apply_overwrites(start, segment.payload)
    pieces = _fit_to_path(direction, direction.edit_map.pieces(start, end), now_ns)
    fin_offset = direction.translate(end)
    fin = fin and end >= direction.edit_map.original_acked  # an acknowledged FIN is not sent again

    for first, last, edited_offset in pieces:
        # The FIN goes with the last part if it follows that directly, and otherwise in a packet of its own.
        flags = translated.flags & ~FIN
        if fin and edited_offset + last - first == fin_offset and last == pieces[-1][1]:
            flags = flags | FIN
            fin = False
        piece = replace(
            translated,
            seq=direction.number(edited_offset),
            flags=flags,
            payload=payload[first - start : last - start],
        )
        packets.append(packet if piece == segment else build(packet, piece))
    if fin:
        packets.append(build(packet, replace(translated, seq=direction.number(fin_offset))))
    return packets


def _fit_to_path(direction: Direction, pieces: list[tuple[int, int, int]], now_ns: int) -> list[tuple[int, int, int]]:
    """Split those of ``EditMap.pieces`` that are shifted, and seem too large for the path."""
    fitting = []
    for first, last, edited in pieces:
        size = last - first
        if first != edited:
            direction.note_passing(edited, edited + size, now_ns)
            size = direction.flight.path.size_limit
        for start in range(first, last, size):
            fitting.append((start, min(start + size, last), edited + start - first))
    return fitting


def build_stand_ins(direction: Direction, packet: bytes, translated: OutgoingSegment) -> list[bytes]:
    """Return the packets for a segment of which nothing passes. They carry its acknowledgement, and draw an answer.

    If the receiver has everything, one keepalive does both (RFC 9293, 3.8.4). It repeats the last byte, with any value.
    Otherwise its timestamp would make the receiver discard the segments that it overtakes.
    """
    end = direction.edit_map.edited_end
    header = OutgoingSegment(direction.number(end), translated.ack, ACK, translated.window, b"", translated.options)
    if direction.receiver_has_acked and direction.acked_by_receiver == end:
        header.seq = direction.number(end - 1)
        header.payload = b"\0"
        return [build(packet, header)]

    acknowledgement = build(packet, header)
    stand_ins = [acknowledgement, build_probe(acknowledgement)]
    if not end:  # no other answer is to come, and a firewall may drop the probe
        stand_ins.append(build(packet, replace(header, seq=direction.number(-1))))
    return stand_ins
