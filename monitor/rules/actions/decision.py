"""Collects what the rules decide about one packet, and carries it out in a fixed order."""

from __future__ import annotations

import random
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, Protocol

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.treatment import describe_delay
from raftmon.monitor.rules.actions import kinds
from raftmon.monitor.rules.actions.changed_packets import apply_payload, changes_payload
from raftmon.monitor.rules.verdict import Copy, Task, Verdict
from raftmon.setup.topology import Link
from raftmon.setup.util.mechanisms import Mechanism

_FLOW_LIMIT = 4096


class Order:
    """Keeps the packets of each connection in order on one link, or likewise the messages that one rule delays.

    ``horizon_ns`` is the latest time at which a packet of this link is still held. Until then, no packet leaves before
    an earlier one of its connection. Afterwards nothing is held and nothing is remembered.
    """

    __slots__ = ("_last_ns", "horizon_ns")

    def __init__(self) -> None:
        self.horizon_ns = 0
        self._last_ns: dict[Hashable, int] = {}

    def clear(self) -> None:
        """Let no packet wait for earlier ones, because those have been released."""
        self.horizon_ns = 0

    def clamp(self, flow: Hashable, now_ns: int, due_ns: int) -> int:
        """Return when a packet that is due at ``due_ns`` may leave without overtaking its connection's earlier ones.

        0 means immediately.
        """
        last_due_ns = self._last_ns
        if now_ns >= self.horizon_ns:  # no packet of this link is held any more
            if last_due_ns:
                last_due_ns.clear()
            if due_ns <= now_ns:
                return 0

        # If there are too many connections to remember, all others are kept in order as if they were one.
        if len(last_due_ns) >= _FLOW_LIMIT and flow not in last_due_ns:
            flow = b""

        if due_ns < self.horizon_ns:
            due_ns = max(due_ns, last_due_ns.get(flow, 0))
        else:
            self.horizon_ns = due_ns
        if due_ns <= now_ns:
            return 0
        last_due_ns[flow] = due_ns
        return due_ns


class Decision:
    """The decision about one packet. The actions of matching rules fill it, and ``finish`` returns the verdict.

    The stages are fixed, so that shaping rules mean the same in any order. Rewrites are applied at once, in rule order.
    ``shape`` applies corrupt, rate, delay and order, in this sequence, to the packet as it arrived. A dropped packet
    takes no tokens. The message rules follow, and may edit or withhold the packet. ``finish`` duplicates it.
    """

    absorbed = False
    further: tuple[bytes, ...] = ()  # if a rule has returned several packets: those that follow ``data``
    is_queued = True  # whether the kernel has the packet, which a rule's own packets are not
    longest_delay_ns: int | None = None  # limits ``delay_ns`` while a rule acts on bytes that it has delayed before
    may_wait = False  # whether the packet is in the queue, and may stay there until its message is complete
    waits: Callable[[Callable[[bool, int], None]], None] | None = None  # see ``Verdict``

    # For the ``Resequencer``. All three are sequence numbers of the packet's flow.
    join_seq: int | None = None  # where message rules have to begin, if they do not follow the flow yet
    received_seq: int | None = None  # the receiver has all bytes before it, so the message rules must not wait for them
    missing_seq: int | None = None  # set by the message rules if they have ignored the packet for lack of this byte

    def __init__(self, view: PacketView) -> None:
        self.view = view
        self.now_ns = view.now_ns
        self.data: bytes | None = None  # None: unchanged
        self.ended = False  # whether later rules are skipped
        self.lost = False  # whether the packet is dropped
        self.keep_order = True
        self._delay_ns = 0
        self.rules: list[str] = []  # the names of those that acted
        self.packet_rules = ""  # the recorded names of the packet rules among them, joined by "+"
        self.comments: list[str] = []
        self.duplicates: list[tuple[int, int]] = []  # copies, gap_ns
        self.corrupts: list[Callable[[Decision], None]] = []
        self.rates: list[Callable[[int, int], int | None]] = []  # token buckets: (time, size) -> departure time
        self.inject: tuple[bytes, ...] = ()  # further packets to send, such as resets
        self.record: bool | None = None  # None: as configured for the run
        self.verdict: Verdict | None = None  # returned by a user's function, and applied on top of earlier rules
        self.due_ns: int | None = None  # set by ``shape``: when the packet leaves, 0 for immediately
        self.damaged = False  # whether its checksum is wrong, so that its receiver discards it
        self.spliced: tuple[bytes, ...] = ()  # further packets that the message rules made of it, to leave with it

    def add_packet_rule(self, name: str, recorded_name: str) -> None:
        """Note that a packet rule has acted."""
        self.rules.append(name)
        self.packet_rules = f"{self.packet_rules}+{recorded_name}" if self.packet_rules else recorded_name

    def lose(self, comment: str) -> Literal[True]:
        """Drop the packet, for the reason in ``comment``. Returns True, as an effect that applied does."""
        self.lost = self.ended = True
        self.comments = [comment]
        return True

    def absorb(self, comment: str) -> Literal[True]:
        """End a packet that answers only the monitor. Unlike with ``lose``, the packet rules have acted."""
        self.lost = self.ended = self.absorbed = True
        self.comments.append(comment)
        return True

    def delay(self, delay_ns: int, *, keep_order: bool = True, cause: str = "") -> Literal[True]:
        """Add to the packet's delay, and record that. ``cause`` is the keyword of an action other than ``delay``."""
        if self.longest_delay_ns is not None:
            delay_ns = min(delay_ns, self.longest_delay_ns - self._delay_ns)
        self._delay_ns += delay_ns
        if not keep_order:
            self.keep_order = False
        self.comments.append(describe_delay(delay_ns, cause))
        return True

    @property
    def delay_ns(self) -> int:
        """The sum of all delays so far."""
        return self._delay_ns

    @property
    def task(self) -> Task | None:
        """The task for which the packet waits, if any."""
        task = None if self.verdict is None else self.verdict.task
        return None if task is None or task.ended else task

    @property
    def packet(self) -> bytes:
        """The IP packet with all changes so far."""
        return self.view.data if self.data is None else self.data

    @property
    def packets(self) -> tuple[bytes, ...]:
        """The IP packets that leave in place of this one, in their order."""
        return (self.packet, *self.further)

    def payload(self) -> bytes:
        """Return the payload with all rewrites so far. Those of several different packets are joined."""
        if self.further:
            return b"".join(PacketView(packet).payload for packet in dict.fromkeys(self.packets))
        return self.view.payload if self.data is None else PacketView(self.data).payload

    def set_payload(self, payload: bytes) -> bool:
        """Replace the payload, and return whether that changed anything. See ``apply_payload``."""
        return self.set_packets([apply_payload(self.view.data if self.further else self.packet, payload)])

    def edit_payloads(self, edit: Callable[[bytes], bytes]) -> bool:
        """Replace the payload of each packet by ``edit(payload)``, and return whether that changed anything."""
        return self.set_packets([apply_payload(packet, edit(PacketView(packet).payload)) for packet in self.packets])

    def set_packets(self, packets: Sequence[bytes]) -> bool:
        """Send these IP packets instead, and return whether that changed anything."""
        before = self.packets
        if tuple(packets) == before:
            return False

        self.data = packets[0]
        self.further = tuple(packets[1:])
        if len(packets) > len(before):
            self.comments.append(f"send as {len(packets)} packets")
        if not self.further or changes_payload(packets, self.view):
            self.comments.append(f"rewrite {sum(map(len, before))} B to {sum(map(len, packets))} B")
        return True

    def shape(self, order: Order) -> None:
        """Complete the packet rules. ``order`` keeps the packet behind earlier ones of its connection."""
        self.due_ns = 0
        if self.verdict is not None:
            self._adopt_verdict(self.verdict)
        if not self.lost:
            for corrupt in self.corrupts:
                corrupt(self)
            due_ns = self._compute_departure_ns()
        if self.lost:  # by a rule, or just now by a full queue of a rate limit
            return
        if self.keep_order:
            due_ns = order.clamp(self.view.flow, self.now_ns, due_ns)

        # The delays of the rules are added to the one that a user's verdict asks for.
        wanted_ns = 0 if self.verdict is None else self.verdict.copies[0].due_ns
        self.due_ns = wanted_ns if due_ns <= self.now_ns else due_ns + max(0, wanted_ns - self.now_ns)

    def _adopt_verdict(self, own: Verdict) -> None:
        """Continue with the first copy of a user's verdict as the packet."""
        steps = list(_describe_verdict(own, self.view))
        if not own.copies:
            self.lose(", ".join(steps))
            return
        self.comments += steps
        if own.copies[0].data is not None:
            self.data = own.copies[0].data
            self.further = ()
        if not self.rates and not self.delay_ns:
            self.keep_order = False  # the verdict alone says when the packet leaves

    def finish(self, order: Order) -> Verdict:
        """Return the verdict. Calls ``shape`` unless that was done."""
        if self.due_ns is None:
            self.shape(order)
        due_ns = self.due_ns or 0

        copies: tuple[Copy, ...] = () if self.lost else (Copy(due_ns, self.data),)
        if copies and self.further:
            copies += tuple(Copy(due_ns, packet) for packet in self.further)
        if copies and self.duplicates:
            copies += tuple(self._make_duplicates(due_ns))
        comment = ", ".join(self.comments)
        rules = "+".join(self.rules)
        verdict = Verdict(
            copies, rules, comment, self.inject, self.record, waits=self.waits, packet_rules=self.packet_rules
        )

        if self.verdict is not None:
            verdict = self._complete_users_verdict(self.verdict, verdict)
        if self.absorbed:
            verdict = replace(verdict, absorbed=True)
        return self._add_spliced(verdict, due_ns) if self.spliced else verdict

    def _make_duplicates(self, due_ns: int) -> Iterator[Copy]:
        for count, gap_ns in self.duplicates:
            for _ in range(count):
                if gap_ns:
                    due_ns = (due_ns or self.now_ns) + gap_ns  # a due time of 0 means now
                yield from (Copy(due_ns, packet) for packet in (self.data, *self.further))

    def _complete_users_verdict(self, own: Verdict, computed: Verdict) -> Verdict:
        """Return a user's verdict with the effects of the other rules, which ``computed`` has for its first copy."""
        copies = computed.copies
        if copies:
            first, *others = own.copies
            added_ns = max(copies[0].due_ns, self.now_ns) - max(first.due_ns, self.now_ns)
            for copy in others:
                due_ns = max(copy.due_ns, self.now_ns) + added_ns if added_ns else copy.due_ns
                copies += (Copy(due_ns, self.data if copy.data == first.data else copy.data),)

        rule = own.rule or computed.rule
        comment = own.comment or "user verdict"
        record = computed.record if own.record is None else own.record
        return replace(
            own,
            copies=copies,
            rule=rule,
            comment=comment,
            record=record,
            steps=computed.comment,
            later=(),
            packet_rules=self.packet_rules,
            waits=self.waits,
        )

    def _add_spliced(self, verdict: Verdict, due_ns: int) -> Verdict:
        """Add the packets that the message rules made. They are delayed and duplicated like the packet itself."""
        packets = self.spliced
        if self.duplicates:
            with_payload_only = tuple(packet for packet in packets if PacketView(packet).payload_size)
            packets += with_payload_only * sum(count for count, _ in self.duplicates)
        if due_ns <= self.now_ns and self.task is None:
            return replace(verdict, inject=(*verdict.inject, *packets))
        return replace(verdict, later=tuple(Copy(due_ns, packet) for packet in packets))

    def _compute_departure_ns(self) -> int:
        """Return when the packet has passed all token buckets and delays. Sets ``lost`` if a bucket's queue is full."""
        due_ns = self.now_ns
        size = self.view.size if self.data is None else sum(map(len, self.packets))
        for rate in self.rates:
            # Each bucket is charged now. Charged at a later time, it would hold up the packets that skip the others.
            departure_ns = rate(self.now_ns, size)
            if departure_ns is None:
                self.lose("rate: queue full")
                return 0
            due_ns = max(due_ns, departure_ns)

        if due_ns > self.now_ns:
            self.delay(due_ns - self.now_ns, cause="rate")
        return self.now_ns + self._delay_ns


def _describe_verdict(verdict: Verdict, view: PacketView) -> Iterator[str]:
    """Yield what a user's verdict does to a packet, in the words of the actions that do the same."""
    copies = verdict.copies
    if not copies:
        yield "drop"
    else:
        changed = [bytes(copy.data) for copy in copies if copy.data is not None and copy.data != view.data]
        if rewritten := [data for data in changed if PacketView(data).payload != view.payload]:
            yield f"rewrite {view.size} B to {len(rewritten[0])} B"
        elif changed:
            yield "headers changed"
        if (delay_ns := copies[0].due_ns - view.now_ns) > 0:
            yield describe_delay(delay_ns)
        if len(copies) > 1:
            yield f"duplicate x{len(copies) - 1}"

    # A packet without a payload, such as a reset, brings its receiver no message.
    if injected_bytes := sum(PacketView(bytes(packet)).payload_size for packet in verdict.inject):
        yield f"inject {injected_bytes} B"


ActionEffect = Callable[[Decision], bool]
"""Applies an action to a decision. Returns False if the action did not apply to this packet."""


def node_of(action: kinds.Kill | kinds.Pause, link: Link) -> str:
    """Return the name of the node that the action affects on this link."""
    return {"source": link.source, "target": link.target}.get(action.node, action.node)


class NodeActor(Protocol):
    """Kills and pauses nodes. ``NodeSignals`` implements it."""

    def act(self, action: kinds.Kill | kinds.Pause, node: str, rule: str, packet_ns: int) -> bool:
        """Carry out the action. Return False if that was impossible."""


@dataclass(frozen=True, slots=True)
class ActionContext:
    """A link to which an action is bound, and what the action may use there.

    ``rng`` is the link's own random stream, ``rule`` the rule's name. ``nodes`` kills and pauses nodes.
    ``mechanisms`` collects those of the actions that a user's function returns. These may name ``hosts``, or any if
    that is empty. ``warn`` is ``Guard.warn``, and ``drawn`` is ``RuleGate.drawn``. ``shared_effects`` are those that
    all links of the rule have in common.
    """

    link: Link
    rng: random.Random
    present: Callable[[bytes], bytes] | None = None
    nodes: NodeActor | None = None
    rule: str = ""
    mechanisms: set[Mechanism | None] = field(default_factory=set)
    hosts: tuple[str, ...] = ()
    warn: Callable[[str], None] = lambda _sentence: None
    drawn: list[float] = field(default_factory=list)
    shared_effects: dict[kinds.Action, ActionEffect] = field(default_factory=dict)
