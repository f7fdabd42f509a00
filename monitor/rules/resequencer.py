"""Gives the message rules each TCP stream in order, and lets its sender recover from a loss as it would without them.

A segment behind a gap cannot be decoded, so it must not pass. It waits here, as it would wait in the receiver's kernel,
and follows the segment that fills the gap. So the rules meet a message when all bytes up to it have passed, no
matter where the gap came from, and nothing that a packet rule has dropped has any effect.

The sender has to learn of the gap. In place of the segment, the receiver gets a probe, and the monitor adds the waiting
bytes to the answer as SACK blocks (RFC 2018). The probe and its answer meet the delays, losses and cuts of their links.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from raftmon.monitor.packets.view import ACK, FIN, RST, SYN, PacketView
from raftmon.monitor.raft.treatment import BEHIND_GAP
from raftmon.monitor.rules.actions.decision import ActionEffect, Decision
from raftmon.monitor.splice.segments import (
    MASK,
    OutgoingSegment,
    build,
    build_probe,
    distance,
    parse,
    ports_of,
    reverse_ports,
    sack_option,
    stamp_option,
)

MAX_WAITING_BYTES = 16 << 20
"""The bound on the segments that wait on one link. Linux lets a connection have 6 MiB in flight."""
_MAX_IN_FLIGHT = 16 << 20
_MAX_FLOWS = 1024
_MAX_SACK_BLOCKS = 3  # beside a timestamp
_SILENCE_NS = 130_000_000_000  # a sender that is alive retransmits after at most 120 s


@dataclass(slots=True)
class GapCounters:
    """The number of segments behind a gap that ``waited``, and that were ``dropped`` because too many waited."""

    waited: int = 0
    dropped: int = 0


class _Arrival(NamedTuple):
    """A waiting segment would reach its receiver at ``due_ns``, and after the bytes before ``behind``.

    If a SACK reported it earlier, its sender would take those bytes for lost.
    """

    due_ns: int
    behind: int
    start: int
    end: int


@dataclass(slots=True)
class _Gap:
    """A flow that lacks the byte ``missing``. Positions are sequence numbers that do not wrap around."""

    missing: int
    newest: PacketView  # the sender's latest segment
    waiting: list[tuple[int, bytes, int]] = field(default_factory=list)  # a heap of (position, payload, flags)
    under_way: list[_Arrival] = field(default_factory=list)  # a heap
    blocks: list[tuple[int, int]] = field(default_factory=list)  # what is reported to the sender, the newest first

    def locate(self, seq: int) -> int:
        """Return the position of a sequence number."""
        return self.missing + distance(seq, self.missing)

    def update_blocks(self, acked: int, now_ns: int) -> None:
        """Add the segments that would have reached the receiver by now, and remove those that it has acknowledged."""
        while self.under_way and self.under_way[0].due_ns <= now_ns and self.under_way[0].behind <= acked:
            _, _, start, end = heapq.heappop(self.under_way)
            apart = []
            for left, right in self.blocks:
                if right < start or end < left:
                    apart.append((left, right))
                else:
                    start, end = min(start, left), max(end, right)
            self.blocks = [(start, end), *apart]
        self.blocks = [(left, right) for left, right in self.blocks if right > acked]


def pass_unread(_decision: Decision) -> bool:
    """The effect of a link without message rules."""
    return False


class Resequencer:
    """Stands between the packet rules and the message rules of one link. ``reverse`` is that of the opposite link.

    ``present`` gives a packet its delivery addresses. Flows are known by their ports.
    """

    def __init__(self, present: Callable[[bytes], bytes] | None) -> None:
        self.reverse = self
        self.effect: ActionEffect = pass_unread  # that of the message rules
        self.counters = GapCounters()
        self.gaps: dict[bytes, _Gap] = {}
        self.passed_until: dict[bytes, int] = {}  # see ``follow``
        self._present = present or bytes
        self._waiting_bytes = 0
        self._last_loss_ns = 0

    @property
    def is_needed(self) -> bool:
        """Whether a gap is open in either direction, so that ``apply`` must get the link's packets."""
        return bool(self.gaps or self.reverse.gaps)

    def follow(self, view: PacketView, *, passes: bool) -> None:
        """Note how far a flow has got through the packet rules, because message rules may begin on it later.

        They must not begin at a retransmission, whose successors the receiver may have, nor behind a lost segment.
        """
        if view.seq is None:
            return
        ports = ports_of(view)
        if not passes:
            self._last_loss_ns = self.reverse._last_loss_ns = view.now_ns
            if view.ack is not None and view.is_ack:  # the other end will repeat bytes that have arrived
                self.reverse._note_passed(reverse_ports(ports), view.ack)
        if view.payload_size and (passes or ports not in self.passed_until):
            self._note_passed(ports, view.seq + view.payload_size if passes else view.seq)

    def _note_passed(self, ports: bytes, seq: int) -> None:
        known = self.passed_until.pop(ports, seq)
        is_repeated = -_MAX_IN_FLIGHT < distance(seq, known) < 0
        self.passed_until[ports] = known if is_repeated else seq & MASK
        if len(self.passed_until) > _MAX_FLOWS:
            del self.passed_until[next(iter(self.passed_until))]

    def note_syn(self, view: PacketView) -> None:
        """Forget an earlier flow with the same ports."""
        self.passed_until.pop(ports_of(view), None)

    def apply(self, decision: Decision) -> bool:
        """Apply the message rules' ``effect`` to a packet, and to the segments that waited for it."""
        view = decision.view
        passed_seq = self.passed_until.get(ports_of(view)) if self.passed_until else None
        if passed_seq is not None and abs(distance(passed_seq, view.seq or 0)) < _MAX_IN_FLIGHT:  # else it is outdated
            decision.join_seq = passed_seq
        decision.may_wait = decision.is_queued and not (self.is_needed and self._has_gap(ports_of(view)))
        acted = self.effect(decision)
        if view.flags is None or (decision.missing_seq is None and not self.is_needed):
            return acted

        ports = ports_of(view)
        opposite = reverse_ports(ports)
        if view.flags & (SYN | RST):
            self._close(ports)
            self.reverse._close(opposite)
            return acted

        if decision.missing_seq is not None:
            self._keep(decision, decision.missing_seq)
            acted = True
        elif view.payload_size and ports in self.gaps:
            acted |= self._fill(self.gaps[ports], decision)
        if view.flags & ACK and not decision.lost and opposite in self.reverse.gaps:
            acted |= self.reverse._acknowledge(opposite, decision)
        return acted

    def _has_gap(self, ports: bytes) -> bool:
        return ports in self.gaps or reverse_ports(ports) in self.reverse.gaps

    def expire(self, now_ns: int) -> None:
        """Forget old losses, and the gaps of connections that have ended without a packet that showed it."""
        if now_ns - self._last_loss_ns > _SILENCE_NS:
            self.passed_until.clear()
        for ports, gap in list(self.gaps.items()):
            if now_ns - gap.newest.now_ns > _SILENCE_NS:
                self._close(ports)

    def _close(self, ports: bytes) -> None:
        if (gap := self.gaps.pop(ports, None)) is not None:
            self._waiting_bytes -= sum(len(payload) for _, payload, _ in gap.waiting)

    def _keep(self, decision: Decision, missing_seq: int) -> None:
        """Keep the payload of a segment behind a gap. Its acknowledgement goes on, with a probe."""
        view = decision.view
        ports = ports_of(view)
        segment = parse(decision.packet)
        has_room = self._waiting_bytes < MAX_WAITING_BYTES and (ports in self.gaps or len(self.gaps) < _MAX_FLOWS)
        if segment is None or not has_room:
            self.counters.dropped += 1
            decision.lose("drop")
            decision.comments.append("too many segments wait behind gaps")
            return

        gap = self.gaps.setdefault(ports, _Gap(missing_seq, view))
        gap.missing = gap.locate(missing_seq)
        gap.newest = view
        start = gap.locate(segment.seq)
        end = start + len(segment.payload) + view.fin
        heapq.heappush(gap.waiting, (start, segment.payload, segment.flags))
        heapq.heappush(gap.under_way, _Arrival(decision.due_ns or 0, gap.missing, start, end))
        self._waiting_bytes += len(segment.payload)
        self.counters.waited += 1

        bare = _derive_decision(decision, view, replace(segment, flags=ACK, payload=b""))
        self.effect(bare)
        probe = build_probe(bare.packet)
        decision.comments.append(BEHIND_GAP)
        decision.spliced += bare.spliced
        if bare.lost:
            decision.data = probe
        else:
            decision.data = bare.packet
            decision.spliced += (self._present(probe),)

    def _fill(self, gap: _Gap, decision: Decision) -> bool:
        """Continue with the segments that waited for this one. Return whether there were any."""
        view = gap.newest = decision.view
        end = gap.locate((view.seq or 0) + view.payload_size)
        if end <= gap.missing:
            # The sender repeats what has passed. Released segments may be lost as well, and only it can repeat them.
            gap.blocks = [(left, right) for left, right in gap.blocks if left > gap.missing]
        gap.missing = max(gap.missing, end)
        return self._release(gap, decision)

    def _release(self, gap: _Gap, decision: Decision, received_seq: int | None = None) -> bool:
        """Pass the waiting segments through the rules, up to the next gap, and send them with the decision's packet."""
        newest = parse(gap.newest.data) if gap.waiting else None
        if newest is None:
            return False

        # With its own timestamp, the receiver would discard a segment as an old duplicate (RFC 7323, section 5).
        header = replace(newest, options=stamp_option(newest.stamps))
        last_packet = None
        while gap.waiting:
            start, payload, flags = gap.waiting[0]
            released = _derive_decision(decision, gap.newest, replace(header, seq=start, flags=flags, payload=payload))
            released.received_seq = received_seq
            self.effect(released)
            if released.missing_seq is not None:
                gap.missing = gap.locate(released.missing_seq)
                break

            heapq.heappop(gap.waiting)
            self._waiting_bytes -= len(payload)
            gap.missing = max(gap.missing, start + len(payload) + bool(flags & FIN))
            last_packet = released.packet
            decision.rules += released.rules
            decision.comments += released.comments
            if not released.lost:
                decision.spliced += (self._present(last_packet),)
            decision.spliced += released.spliced

        if last_packet is None:
            return False
        # A receiver acknowledges a filled gap at once. This one has seen none.
        decision.spliced += (self._present(build_probe(last_packet)),)
        return True

    def _acknowledge(self, ports: bytes, decision: Decision) -> bool:
        """Add the waiting bytes to an acknowledgement of their receiver. Return whether anything happened."""
        gap = self.gaps[ports]
        segment = parse(decision.packet)
        if segment is None:
            return False

        acked = gap.locate(segment.ack)
        # If the receiver has the missing bytes, they passed before the rules began, and will not come again.
        has_released = acked > gap.missing and self._release(gap, decision, segment.ack)
        gap.update_blocks(acked, decision.now_ns)
        if not gap.blocks:
            if not gap.waiting and not gap.under_way:
                self._close(ports)
            return has_released

        # Released segments are acknowledged one by one. If an acknowledgement ends at bytes that a SACK has reported,
        # the sender concludes that the receiver has discarded them (RFC 2018, section 8).
        first_reported = min(left for left, _ in gap.blocks)
        segment.ack = min(acked, first_reported - 1)
        if not segment.payload:  # a full segment has no room for more options
            blocks = [block for block in segment.sack if gap.locate(block[1]) < first_reported][:1] + gap.blocks
            segment.options = stamp_option(segment.stamps) + sack_option(blocks[:_MAX_SACK_BLOCKS])
        decision.data = build(decision.packet, segment)
        return True


def _derive_decision(cause: Decision, template: PacketView, segment: OutgoingSegment) -> Decision:
    """Return the decision about a segment of the flow of ``template``, which leaves with the packet of ``cause``."""
    decision = Decision(PacketView(build(template.data, segment), template.link, cause.now_ns))
    decision.due_ns = cause.due_ns
    decision.verdict = cause.verdict
    return decision
