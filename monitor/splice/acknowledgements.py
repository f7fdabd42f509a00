"""Translates what the receiver of an edited stream acknowledges into the numbers of its sender."""

from __future__ import annotations

from raftmon.monitor.packets.view import FIN, RST
from raftmon.monitor.splice.direction import Direction
from raftmon.monitor.splice.segments import OutgoingSegment, options_with

_USUAL_SCALE = 7
"""Linux's window scale, if the handshake was not seen. What the receiver drops is sent again."""


def translate_ack(
    direction: Direction,
    reverse: Direction,
    segment: OutgoingSegment,
    translated: OutgoingSegment,
    now_ns: int,
    *,
    is_edited: bool,
) -> bool:
    """Convert the segment's ACK, window and SACK from the edited stream to the original, into ``translated``.

    They refer to the bytes of the ``reverse`` direction. Returns whether the segment only acknowledges inserted
    bytes, and so has nothing new for the other end.
    """
    if reverse.first_seq is None:
        return False
    acked_offset = reverse.offset(segment.ack, reverse.acked_by_receiver)
    if acked_offset > reverse.edit_map.edited_end:  # of bytes that never passed here, so nothing was edited
        translated.ack = reverse.number(reverse.to_original(acked_offset))
        reverse.window_to_sender = segment.window
        return False

    advanced = acked_offset > reverse.acked_by_receiver
    if acked_offset < 0 and not reverse.receiver_has_acked:  # it lacks bytes from before the splicer joined
        reverse.acked_to_sender = acked_offset
        reverse.window_to_sender = segment.window
        return False
    if acked_offset >= reverse.acked_by_receiver:
        reverse.note_acknowledged(acked_offset, segment, now_ns)
        scale = _USUAL_SCALE if direction.window_scale is None else direction.window_scale
        reverse.window_edge = max(reverse.window_edge, acked_offset + (segment.window << scale))

    # The other end counts in the original stream, both its acknowledged bytes and its window.
    last_reported = reverse.acked_to_sender, reverse.window_to_sender
    reverse.acked_to_sender = max(reverse.acked_to_sender, reverse.to_original(reverse.acked_by_receiver))
    window = segment.window
    has_edits = reverse.edit_map.edits or reverse.edit_map.original_acked != reverse.edit_map.edited_acked
    if direction.window_scale is not None and has_edits:
        span = max(0, reverse.to_original(reverse.window_edge, least=True) - reverse.acked_to_sender)
        window = min(0xFFFF, span >> direction.window_scale)
    reverse.window_to_sender = window

    sack = _translate_sack(reverse, segment) if is_edited and segment.sack else segment.sack
    reverse.edit_map.acknowledge(reverse.acked_by_receiver)
    translated.ack = reverse.number(reverse.acked_to_sender)
    translated.window = window
    if sack != segment.sack:
        translated.options = options_with(segment.options, sack)

    is_bare_ack = not segment.payload and not segment.flags & (FIN | RST)
    return (
        is_bare_ack and advanced and not sack and last_reported == (reverse.acked_to_sender, reverse.window_to_sender)
    )


def _translate_sack(reverse: Direction, segment: OutgoingSegment) -> tuple[tuple[int, int], ...]:
    """Return the SACK blocks in the sender's numbers, without bytes that are missing or already acknowledged."""
    waits_at = reverse.acked_by_receiver
    insertion = reverse.edit_map.find_insertion(waits_at)
    if insertion is not None and insertion.edited <= waits_at:
        return ()  # the receiver lacks inserted bytes, which the sender must not take for a loss of its own
    blocks = []
    for left, right in segment.sack:
        # Sequence numbers become offsets of the edited stream, then of the original, then numbers again.
        first = reverse.offset(left, reverse.acked_by_receiver)
        last = reverse.offset(right, reverse.acked_by_receiver)
        if reverse.acked_by_receiver < first < last <= reverse.edit_map.edited_end:
            start = reverse.to_original(first)
            stop = reverse.to_original(last, least=True)
            if start < stop:
                blocks.append((reverse.number(start), reverse.number(stop)))
    return tuple(blocks)
