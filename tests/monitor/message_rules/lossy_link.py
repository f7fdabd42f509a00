"""A simulated TCP transfer through the engine, over a network that loses, reorders and duplicates segments.

The ends behave as Linux does where it matters here: a congestion window, recovery by SACK, timestamps that make old
segments invalid, and a timeout that is slow. A segment's fate depends only on the seed, its offset and its attempt, so
two transfers with different rules meet the same network.
"""

import heapq
import itertools
import random
import struct
from collections import Counter
from dataclasses import dataclass

from raftmon.monitor.packets.view import ACK, SYN, PacketView, transport_sum_is_valid
from raftmon.monitor.rules.actions.kinds import Call, Drop
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.splice.segments import MASK, OutgoingSegment, build, distance, parse, sack_option, stamp_option
from raftmon.setup.topology import Link
from tests.monitor.splice.model import template

MS = 1_000_000
TIMEOUT_NS = 200 * MS
FORTH, BACK = 0, 1
LINKS = [Link("n1", "n2"), Link("n2", "n1")]
HEADS = template("10.0.0.1", "10.0.0.2", 1, 2), template("10.0.0.2", "10.0.0.1", 2, 1)


@dataclass(frozen=True)
class Network:
    """Shares of the sender's segments. ``rule_loss`` is a packet rule's, the others happen before the monitor."""

    rule_loss: float = 0
    real_loss: float = 0
    reordering: float = 0
    duplication: float = 0
    loss_behind: float = 0  # of all packets that leave the monitor, in both directions
    mss: int = 1448
    window: int = 1 << 17
    scale: int = 3
    room: int = 100  # for packets that wait in the monitor for the rest of their message


class Transfer:
    """Sends from n1 to n2. ``received`` is what n2 can read. ``attempts`` counts transmissions by offset."""

    def __init__(self, create_stage, network, seed, *rules):
        self.network, self.seed, self.rng = network, seed, random.Random(seed)
        self.stage = create_stage(lambda packet: self._leave(packet, self.now_ns))
        self.stage.room.free = network.room
        self.left = []  # all packets that have left the monitor
        self.arrived = []  # and all that came to it
        self.errors = []
        self.engine = RuleEngine(
            LINKS, str(seed), 0, message_stage=self.stage, on_error=lambda *e: self.errors.append(e)
        )
        self.now_ns = MS
        self.received = b""
        self.attempts = Counter()
        self.losses = 0
        self.needless_timeouts = 0  # although the last transmission was not lost, and should have drawn an answer
        self._last_offset = 0
        self._events = []
        self._serial = itertools.count()
        self._first_seq = self.rng.choice([self.rng.getrandbits(32), MASK - 3000])
        self.in_flight = self.rng.randint(1, 12)  # the congestion window, in segments
        self._data = b""
        self._unsent = []  # segments as (start, end)
        self._sent = {}  # the unacknowledged ones, with the serial number of their last transmission
        self._sacked = set()
        self._window_edge = network.window
        self._progress_ns = 0
        self._early = []
        self._newest_stamp = 0
        self.load(*rules)
        self._shake_hands()

    @property
    def retransmissions(self):
        return self.attempts.total() - len(self.attempts)

    @property
    def receiver_seq(self):
        return (self._first_seq + len(self.received)) & MASK

    def load(self, *rules):
        ruleset = ruleset_from_items(list(rules), ("n1", "n2"))
        if self.network.rule_loss:
            ruleset = ruleset.with_rule(Rule("lossy", ALWAYS, Call(self._lose_by_rule)))
        self.engine.load(ruleset, self.now_ns)

    def write(self, data, sizes=()):
        """Queue bytes, in segments of these sizes and then of random ones."""
        start = len(self._data)
        self._data += data
        sizes = iter(sizes)
        while start < len(self._data):
            size = next(sizes, self.rng.choice([self.network.mss, self.rng.randint(1, self.network.mss)]))
            self._unsent.append((start, min(start + size, len(self._data))))
            start += size
        self._progress_ns = self.now_ns
        self._send_new()
        return self

    def run(self, limit_ms=100_000):
        """Go on until nothing is left to do, or for this time."""
        until_ns = self.now_ns + limit_ms * MS
        while True:
            due = [(self._events[0][0], self._next_event)] if self._events else []
            if self.stage.due_ns is not None:
                due.append((self.stage.due_ns, lambda: self.stage.tick(self.now_ns)))
            if self._sent or self._unsent:
                due.append((self._progress_ns + TIMEOUT_NS, self._time_out))
            due_ns, act = min(due, key=lambda pair: pair[0], default=(until_ns, None))
            if due_ns >= until_ns:
                assert not self.errors
                return self
            self.now_ns = max(self.now_ns, due_ns)
            act()

    # The network.

    def _later(self, due_ns, act, packet):
        heapq.heappush(self._events, (due_ns, next(self._serial), act, packet))

    def _next_event(self):
        _, _, act, packet = heapq.heappop(self._events)
        act(packet)

    def _happens(self, name, offset):
        return random.Random(f"{self.seed} {name} {offset} {self.attempts[offset]}").random() < getattr(
            self.network, name
        )

    def _lose_by_rule(self, view):
        is_lost = view.payload_size > 0 and self._happens("rule_loss", distance(view.seq, self._first_seq))
        self.losses += is_lost
        return Drop() if is_lost else None

    def _monitor(self, packet):
        self.arrived.append(packet)
        chain = self.engine.chain(PacketView(packet).source_port - 1)
        if chain is None:
            self._leave(packet, 0)
            return
        verdict = chain(packet, self.now_ns)

        def finish(passes, _now_ns):
            for copy in verdict.copies if passes else ():
                self._leave(copy.data or packet, copy.due_ns)

        if verdict.waits:
            verdict.waits(finish)
        else:
            finish(True, self.now_ns)
        for copy in verdict.later:
            self._leave(copy.data, copy.due_ns)
        for injected in verdict.inject:
            self._leave(injected, 0)

    def _leave(self, packet, due_ns):
        self.left.append(packet)
        view = PacketView(packet)
        assert view.payload_size <= self.network.mss
        if self.rng.random() >= self.network.loss_behind and transport_sum_is_valid(packet) and not view.syn:
            self._later(
                max(due_ns, self.now_ns) + MS, self._receive if view.source_port == 1 else self._take_ack, packet
            )

    def _shake_hands(self):
        options = struct.pack("!BBHBBBB", 2, 4, self.network.mss + 12, 1, 3, 3, self.network.scale)
        window = min(self.network.window, 0xFFFF)
        for side, seq, ack, flags in (FORTH, self._first_seq - 1, 0, SYN), (BACK, 6, self._first_seq, SYN | ACK):
            packet = build(HEADS[side], OutgoingSegment(seq, ack, flags, window, b"", options))
            self._monitor(packet)
            self.engine.note_syn(side, packet, self.now_ns)

    # The sender.

    def _transmit(self, segment):
        start, end = segment
        self.attempts[start] += 1
        self._last_offset = start
        self._sent[segment] = next(self._serial)
        stamps = stamp_option((self.now_ns // MS, 0))
        packet = build(
            HEADS[FORTH], OutgoingSegment(self._first_seq + start, 7, ACK, 99, self._data[start:end], stamps)
        )
        if self._happens("real_loss", start):
            self.losses += 1
            return
        self._later(self.now_ns + MS + MS // 2 * self._happens("reordering", start), self._monitor, packet)
        if self._happens("duplication", start):
            self._later(self.now_ns + 9 * MS, self._monitor, packet)

    def _send_new(self):
        while self._unsent and len(self._sent.keys() - self._sacked) < self.in_flight:
            if self._unsent[0][1] > self._window_edge:
                return
            self._transmit(self._unsent.pop(0))

    def _time_out(self):
        self.needless_timeouts += not any(self._happens(loss, self._last_offset) for loss in ("rule_loss", "real_loss"))
        self._progress_ns = self.now_ns
        self._transmit(min(self._sent) if self._sent else self._unsent.pop(0))

    def _take_ack(self, packet):
        answer = parse(packet)
        acked = distance(answer.ack, self._first_seq)
        assert acked <= (self._unsent[0][0] if self._unsent else len(self._data)), "it acknowledges unsent bytes"
        self._window_edge = max(self._window_edge, acked + (answer.window << self.network.scale))
        blocks = [[distance(edge, self._first_seq) for edge in block] for block in answer.sack]

        newest_arrival = -1
        for (start, end), serial in list(self._sent.items()):
            if end <= acked:
                del self._sent[start, end]
                self._progress_ns = self.now_ns
            elif any(left <= start and end <= right for left, right in blocks):
                self._sacked.add((start, end))
            else:
                continue
            newest_arrival = max(newest_arrival, serial)

        if self._sent and min(self._sent) in self._sacked:  # the receiver has discarded what it reported
            self._sacked.clear()
        for segment, serial in list(self._sent.items()):
            if serial < newest_arrival and segment not in self._sacked:
                self._transmit(segment)
        self._send_new()

    # The receiver.

    def _receive(self, packet):
        segment = parse(packet)
        if not segment.payload:
            return
        start = distance(segment.seq, self._first_seq)
        end = start + len(segment.payload)
        stamp, _ = segment.stamps
        if len(self.received) <= end <= len(self.received) + self.network.window and stamp >= self._newest_stamp:
            if start <= len(self.received):
                self._newest_stamp = stamp
            self._early = sorted([*self._early, (start, segment.payload)])
        while self._early and self._early[0][0] <= len(self.received):
            offset, payload = self._early.pop(0)
            self.received += payload[len(self.received) - offset :]

        is_early = (start, segment.payload) in self._early
        options = stamp_option((self.now_ns // MS, self._newest_stamp))
        options += sack_option([(segment.seq, segment.seq + len(segment.payload))] if is_early else [])
        window = self.network.window >> self.network.scale
        answer = OutgoingSegment(7, self._first_seq + len(self.received), ACK, window, b"", options)
        self._later(self.now_ns + MS, self._monitor, build(HEADS[BACK], answer))
