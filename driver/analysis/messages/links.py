"""Finds in packets what needs no decoding: when a node's process connected, and what the rules kept from a receiver."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass, replace
from typing import NamedTuple

from raftmon.driver.histories.operation import NEVER
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.tcp_table import Segment, reverse_key
from raftmon.monitor.packets.view import ACK, SYN
from raftmon.monitor.raft.treatment import REMOVALS, RuleEffect, TreatmentStep, parse_treatment

HARMLESS_NS = 60_000_000  # a read behind another takes eight trips, which then stay below the shortest outage
SEVERE_NS = 250_000_000  # one such wait in each direction is an outage
_REPEAT_NS = 600_000_000  # acts that follow each other this closely are one hold
_REDIAL_NS = 100_000_000
_MIN_IN_A_ROW = 6  # fewer drops in a row may be random loss
_CHANGES = (RuleEffect.REWRITE, RuleEffect.REWRITE_PACKET, RuleEffect.FORGE, RuleEffect.REPLAY)
_HALF_SPACE = 1 << 31


class Contact(NamedTuple):
    """A process dialled a peer, or it first wrote on a connection that it had accepted (``is_answer``)."""

    sender: str  # a node, or an address if tcpdump made the capture
    time_ns: int
    packet: int
    is_answer: bool


@dataclass(slots=True)
class LinkHold:
    """A time in which the monitor kept data on a ``link`` from their receiver. ``packet`` is the first.

    It lasts until the receiver had the data, or else until ``last_ns``, the last act. In a hold that ``is_total``,
    every packet of the link was dropped, and it lasts until the next one passed.
    """

    link: str
    effect: RuleEffect
    packet: int
    start_ns: int
    last_ns: int
    stop_ns: int
    longest_ns: int = 0  # of the waits of single packets, if they can be measured
    kind: str = ""  # of the message, for a rule on messages
    acts: int = 1
    is_total: bool = False
    is_of_rate: bool = False  # a rate limit made it, and no other rule
    rules: frozenset[str] = frozenset()  # that acted on its packets or messages; older recordings name none

    @property
    def is_stray_loss(self) -> bool:
        """Whether the first retransmission passed. If the wait was long all the same, another delay made it so."""
        return self.effect is RuleEffect.DROP_PACKET and self.longest_ns > 0 and self.acts == 1

    def shift(self, by_ns: int) -> LinkHold:
        """Return the hold on another clock."""
        return replace(self, start_ns=self.start_ns + by_ns, last_ns=self.last_ns + by_ns, stop_ns=self.stop_ns + by_ns)


def _name_rules(*steps: TreatmentStep) -> frozenset[str]:
    return frozenset(name for step in steps if step.rule for name in step.rule.split("+"))


class LinkFollower:
    """Takes the packets of a capture in their order."""

    def __init__(self) -> None:
        self.contacts: list[Contact] = []
        self._holds: list[LinkHold] = []
        self._newest: dict[tuple[str, RuleEffect, str, bool, bool, frozenset[str]], LinkHold] = {}
        self._drops_in_a_row: dict[str, LinkHold] = {}
        # The first dropped byte, by the key of its acknowledgement.
        self._missing: dict[bytes, tuple[int, LinkHold]] = {}
        self._accepted: set[bytes] = set()
        self._contacts_ns: dict[tuple[bytes, bool], int] = {}

    def add(self, packet: CapturedPacket, segment: Segment | None) -> None:
        """Take a packet. ``segment`` is None unless it is one of TCP."""
        if segment is not None and (segment.flags & SYN or segment.key in self._accepted):
            self._add_contact(packet, segment)
        if packet.comment and self._add_acts(packet, segment):
            return
        if self._drops_in_a_row and (drops := self._drops_in_a_row.pop(packet.interface, None)):
            self._add_total(drops, packet.time_ns)
        if segment is not None and segment.key in self._missing:
            seq, hold = self._missing[segment.key]
            if segment.flags & ACK and 0 < (segment.ack - seq) % (2 * _HALF_SPACE) < _HALF_SPACE:
                del self._missing[segment.key]
                self._add_wait(hold, packet.time_ns)

    def finish(self) -> list[LinkHold]:
        """Return the holds, after the last packet."""
        for drops in self._drops_in_a_row.values():
            self._add_total(drops, NEVER // 2)
        for _, hold in self._missing.values():
            self._add_wait(hold, hold.last_ns)
        return self._holds

    def _add_contact(self, packet: CapturedPacket, segment: Segment) -> None:
        is_answer = bool(segment.flags & ACK)
        if segment.flags & SYN and is_answer:  # the kernel accepts connections before the process serves them
            self._accepted.add(segment.key)
        elif segment.payload or segment.flags & SYN:
            self._accepted.discard(segment.key)
            address = segment.key[: len(segment.key) // 2 - 2]
            if packet.time_ns - self._contacts_ns.get((address, is_answer), 0) > _REDIAL_NS:
                self._contacts_ns[address, is_answer] = packet.time_ns
                node, is_named, _ = packet.interface.partition("->")
                sender = node if is_named else str(ipaddress.ip_address(address))
                self.contacts.append(Contact(sender, packet.time_ns, packet.number, is_answer))

    def _add_acts(self, packet: CapturedPacket, segment: Segment | None) -> bool:
        """Take what the rules did to a packet, and return whether they dropped it."""
        treatment = parse_treatment(packet.comment)
        time_ns = packet.time_ns

        def begin(step: TreatmentStep) -> LinkHold:
            hold = LinkHold(packet.interface, step.effect, packet.number, time_ns, time_ns, time_ns, kind=step.kind)
            hold.is_of_rate, hold.rules = step.is_of_rate, _name_rules(step)
            return hold

        has_data = segment is None or bool(segment.payload or segment.flags & SYN)
        if drop := next((step for step in treatment.steps if step.effect is RuleEffect.DROP_PACKET), None):
            if drops := self._drops_in_a_row.get(packet.interface):
                drops.last_ns, drops.acts = time_ns, drops.acts + 1
                drops.rules |= _name_rules(drop)
            else:
                self._drops_in_a_row[packet.interface] = begin(drop)
            if segment is None or treatment.steps[-1].rejects:  # nothing retransmits it
                self._merge(begin(drop))
            elif has_data:
                seq, hold = self._missing.setdefault(reverse_key(segment.key), (segment.seq, begin(drop)))
                hold.last_ns = time_ns
                hold.rules |= _name_rules(drop)
                if segment.seq == seq and packet.number != hold.packet:
                    hold.acts += 1
            return True

        for is_of_rate in (False, True):  # a rate limit gets only the wait in its own queue
            delays = [step for step in treatment.steps if step.delay_ms and step.is_of_rate == is_of_rate]
            if has_data and delays:
                hold = replace(begin(delays[0]), rules=_name_rules(*delays))
                self._add_wait(hold, time_ns + round(sum(step.delay_ms for step in delays) * 1e6))
        for step in treatment.steps:
            if step.effect in REMOVALS or step.effect in _CHANGES or step.is_custom:
                self._merge(begin(step))
        return False

    def _add_total(self, drops: LinkHold, passed_ns: int) -> None:
        if drops.acts >= _MIN_IN_A_ROW and drops.last_ns - drops.start_ns >= 2 * SEVERE_NS:
            drops.stop_ns, drops.is_total = passed_ns, True
            self._holds.append(drops)

    def _add_wait(self, hold: LinkHold, stop_ns: int) -> None:
        if stop_ns - hold.start_ns > HARMLESS_NS:
            hold.stop_ns, hold.longest_ns = stop_ns, stop_ns - hold.start_ns
            self._merge(hold)

    def _merge(self, hold: LinkHold) -> None:
        """Add a hold, or extend the one before it. A long wait does not make the short ones around it long."""
        is_severe = hold.longest_ns >= SEVERE_NS and not hold.is_stray_loss
        custom_rules = hold.rules if hold.effect is RuleEffect.OTHER else frozenset()  # their effects may differ
        key = (hold.link, hold.effect, hold.kind, hold.is_of_rate, is_severe, custom_rules)
        before = self._newest.get(key)
        if before is None or hold.start_ns > before.stop_ns + _REPEAT_NS or hold.start_ns < before.start_ns:
            self._newest[key] = hold
            self._holds.append(hold)
            return
        before.last_ns, before.stop_ns = max(before.last_ns, hold.last_ns), max(before.stop_ns, hold.stop_ns)
        before.longest_ns = max(before.longest_ns, hold.longest_ns)
        before.rules |= hold.rules
