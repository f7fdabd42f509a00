"""The rules of a link that only delay its connections, as a latency does.

They treat all bytes of a connection alike, so they need no single packets. Their result is a time and a comment, which
is much cheaper than a ``Verdict``.
"""

from __future__ import annotations

from collections.abc import Iterable

from raftmon.monitor.packets.view import TCP, PacketView
from raftmon.monitor.raft.treatment import WAITS_ITS_TURN, describe_delay, name_packet_rules
from raftmon.monitor.rules.actions.decision import Order
from raftmon.monitor.rules.actions.effects import draw_delay_ns
from raftmon.monitor.rules.actions.kinds import Delay
from raftmon.monitor.rules.conditions import Address, Always, Family, Port, ProtocolIs, Test, leaves
from raftmon.monitor.rules.resequencer import Resequencer
from raftmon.monitor.rules.rule import Rule, RuleGate
from raftmon.setup.topology import Link

_DO_NOT_FRAGMENT = b"\x40\0"  # the flags and the offset of almost all segments
_TCP_BYTE = bytes([TCP])


def only_delays(rule: Rule) -> bool:
    """Whether a rule, specialised for a link, delays all packets of some connections in their order."""
    selects_connections = all(
        isinstance(leaf, Always | Port | Address | ProtocolIs | Family) for leaf in leaves(rule.match)
    )
    return isinstance(rule.action, Delay) and rule.action.keep_order and selects_connections and not rule.skips_some


class LinkDelay:
    """Has the effect of a link's chain, and shares its state. ``rules`` are those that ``only_delays`` accepts."""

    def __init__(
        self, link: Link, rules: Iterable[tuple[RuleGate, Test | None]], order: Order, resequencer: Resequencer
    ) -> None:
        self._link = link
        self._order = order
        self._resequencer = resequencer
        self._rules = []
        for gate, test in rules:
            action = gate.rule.action
            assert isinstance(action, Delay)
            mean_ns = round(action.ms * 1e6)
            step = name_packet_rules(describe_delay(mean_ns), gate.recorded_name)
            self._rules.append((gate, test, action, mean_ns, step))

    def schedule(self, data: bytes, now_ns: int) -> tuple[int, str]:
        """Return when an IPv4 packet without options leaves (0: immediately), and its comment."""
        due_ns = now_ns
        comment = ""
        for gate, test, action, delay_ns, step in self._rules:
            if gate.windowed and not gate.in_window(now_ns):
                continue
            if test is not None and not test(PacketView(data, self._link, now_ns)):
                continue
            if action.jitter_ms:
                delay_ns = draw_delay_ns(action, gate.rng, gate.drawn)
                step = name_packet_rules(describe_delay(delay_ns), gate.recorded_name)
            due_ns += delay_ns
            comment = f"{comment}, {step}" if comment else step
            gate.counters.packets += 1
            gate.counters.footprint.links.add(self._link)
            gate.acted(len(data), now_ns)

        if self._resequencer.passed_until:
            self._resequencer.follow(PacketView(data, self._link, now_ns), passes=True)
        if data[9] == TCP and data[6:8] == _DO_NOT_FRAGMENT:
            flow = data[12:20] + _TCP_BYTE + data[20:24]  # the addresses and the ports, as in PacketView
        else:
            flow = PacketView(data).flow
        due_ns = self._order.clamp(flow, now_ns, due_ns)
        if due_ns and not comment:
            comment = WAITS_ITS_TURN
        return due_ns, comment
