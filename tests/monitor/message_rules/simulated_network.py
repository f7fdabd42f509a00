"""TCP connections between simulated nodes through the engine, on a clock that only the test advances.

Packets take no time, receivers acknowledge at once, and senders never retransmit. ``lossy_link`` simulates recovery.
"""

import contextlib
import itertools
import json
from collections import deque

from raftmon.monitor.message_rules.reach import reach_of
from raftmon.monitor.message_rules.recognition import RecognizingStage
from raftmon.monitor.message_rules.spliced import message_rules
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN, PacketView
from raftmon.monitor.raft.treatment import parse_treatment
from raftmon.monitor.rules.actions.kinds import MessageCall
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.rules.verdict import ACCEPT
from raftmon.monitor.splice.segments import OutgoingSegment, build, parse
from raftmon.setup.topology import Link
from tests.monitor.splice.model import template
from tests.support.counters import make_counters

MS = 1_000_000
START_NS = 1000 * MS
ADDRESSES = {"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3"}
LINKS = list(itertools.starmap(Link, itertools.permutations(ADDRESSES, 2)))
_MAX_TICKS = 5000


class Socket:
    """One end of a connection. While it ``is_deaf``, the packets that the monitor sends to it are lost."""

    def __init__(self, network, link, ports, first_seq):
        self.link = link
        self.header = template(ADDRESSES[link.source], ADDRESSES[link.target], *ports)
        self.window = 60_000
        self.is_deaf = False
        self.got_fin = False
        self.got_reset = False
        self.segment_sizes = []
        self._network = network
        self._next_seq = first_seq - 1
        self._expected_seq = 0
        self._early = []
        self._unread = b""

    def make_packet(self, data=b"", flags=ACK, options=b""):
        """Return the next packet without sending it."""
        segment = OutgoingSegment(self._next_seq, self._expected_seq, flags, self.window, data, options)
        self._next_seq += len(data) + bool(flags & (SYN | FIN))
        return build(self.header, segment)

    def send_packet(self, packet):
        """Return the packet's verdict, after everything that it causes at once has happened."""
        verdict = self._network.forward(self.link, packet)
        self._network.wait()
        return verdict

    def send(self, data=b"", flags=ACK):
        return self.send_packet(self.make_packet(data, flags))

    def close(self):
        self.send(flags=FIN | ACK)

    def reset(self):
        self.send(flags=RST)

    def read(self):
        """Return the bytes that have arrived since the last call."""
        self._network.wait()
        data, self._unread = self._unread, b""
        return data

    def receive(self, segment):
        if self.is_deaf:
            return
        if segment.flags & RST:
            self.got_reset = True
        elif segment.flags & SYN:
            self._expected_seq = self._expected_seq or segment.seq + 1
        elif segment.payload or segment.flags & FIN:
            self.segment_sizes.append(len(segment.payload))
            self._early = sorted([*self._early, segment], key=lambda early: early.seq)
            while self._early and self._early[0].seq <= self._expected_seq:
                self._consume(self._early.pop(0))
            self._network.forward(self.link, self.make_packet())

    def _consume(self, segment):
        self._unread += segment.payload[self._expected_seq - segment.seq :]
        self.got_fin |= bool(segment.flags & FIN)
        self._expected_seq = max(self._expected_seq, segment.seq + len(segment.payload) + bool(segment.flags & FIN))


class Network:
    """Drives the rules on messages as the monitor's loop does. ``libraries`` are codecs that may be recognized.

    ``codec_errors`` has the exceptions that the stage has reported. Any other exception fails the test.
    While the monitor ``is_busy``, it does no idle work.
    """

    def __init__(self, codec, *rules, libraries=(), **options):
        self.now_ns = START_NS
        self.codec_errors = []
        self.is_busy = False
        self.is_paused = False
        self._is_bypassed = False
        self._options = options
        self._under_way = deque()
        self._receivers = {}  # by flow
        self._ports = itertools.count(1000)

        self.stage = self._create_stage(codec)
        if libraries:
            self.stage = RecognizingStage(self.stage, libraries, self._create_stage)
        self.engine = RuleEngine(LINKS, "seed", 0, message_stage=self.stage, strict=True)
        self.load(*rules)

    def _create_stage(self, codec):
        self.messages = message_rules(codec, present=bytes, send=self._under_way.append, **self._options)
        self.messages.failed = self.codec_errors.append
        return self.messages

    def load(self, *rules):
        """Replace the rules. Each is a line, a ``Rule``, or a function ``message(view)``, which is named "mine"."""
        ruleset = ruleset_from_items([rule for rule in rules if isinstance(rule, str)], tuple(ADDRESSES))
        for rule in rules:
            if not isinstance(rule, str):
                ruleset = ruleset.with_rule(Rule("mine", ALWAYS, MessageCall(rule)) if callable(rule) else rule)
        self.engine.load(ruleset, self.now_ns)
        if self.stage.must_catch_up:
            self.stage.catch_up()

    def connect(self, source="n1", target="n2", *, port=None, server_port=9, first_seq=100, options=b""):
        """Return the caller's and the server's socket of a new connection. ``options`` are those of both SYNs."""
        port = port or next(self._ports)
        caller = Socket(self, Link(source, target), (port, server_port), first_seq)
        server = Socket(self, Link(target, source), (server_port, port), first_seq + 400)
        self._receivers[PacketView(caller.header).flow] = server
        self._receivers[PacketView(server.header).flow] = caller

        caller.syn = caller.make_packet(flags=SYN, options=options)
        caller.send_packet(caller.syn)
        server.send_packet(server.make_packet(flags=SYN | ACK, options=options))
        caller.send()
        return caller, server

    @contextlib.contextmanager
    def bypassed(self):
        """Let packets pass without the monitor seeing them."""
        self._is_bypassed = True
        yield
        self._is_bypassed = False

    def forward(self, link, packet):
        if self._is_bypassed:
            self._under_way.append(packet)
            return ACCEPT

        link_id = LINKS.index(link)
        view = PacketView(packet, link, self.now_ns)
        if view.flags & SYN:
            self.engine.note_syn(link_id, packet, self.now_ns)
        chain = self.engine.paused_chain(link_id) if self.is_paused else self.engine.chain(link_id)
        verdict = chain(packet, self.now_ns) if chain else ACCEPT
        self._under_way.extend([*(copy.data or packet for copy in verdict.copies), *verdict.inject])

        self.stage.observe(iter([view]), len(packet))
        while self.stage.has_idle_work and not self.is_busy:
            self.stage.do_idle_work()
        return verdict

    def wait(self, duration_ms=0):
        """Deliver the packets that are under way, and let time pass. The stage gets a tick only when it asks."""
        until_ns = self.now_ns + duration_ms * MS
        for _ in range(_MAX_TICKS):
            while self._under_way:
                packet = self._under_way.popleft()
                self._receivers[PacketView(packet).flow].receive(parse(packet))

            due_ns = self.stage.due_ns
            if due_ns is None or due_ns > until_ns:
                self.now_ns = until_ns
                return
            self.now_ns = max(self.now_ns, due_ns)
            self.stage.tick(self.now_ns)
        raise AssertionError("the stage keeps asking for ticks")

    def take_messages(self, **options):
        """Take messages off the wire as a program does. Return the list to which their descriptions are added."""
        taken = []

        def receive(line):
            taken.extend(map(json.loads, line.splitlines()))
            return len(line)

        self.messages.table.begin(receive, b"", **options)
        self.engine.load(self.engine.ruleset, self.now_ns)
        return taken

    def take_reports(self):
        """Return (message, whether it arrived, ms since the start) of the deliveries for the recorder."""
        self.wait()
        reports = parse_treatment(self.messages.deliveries.take_comment(self.now_ns)).reports
        elapsed_ns = self.now_ns - START_NS
        return [(str(report.message), report.has_arrived, (elapsed_ns - report.ago_ns) / MS) for report in reports]

    def counters(self, rule="r1"):
        return self.engine.stats()[rule]

    @property
    def undeliverable(self):
        self.wait()
        return self.messages.stats()["undeliverable"]

    @property
    def reach(self):
        return reach_of(make_counters({"messages": self.messages.stats()}))


def transmit(sender, receiver, *segments):
    """Send segments, and return what the receiver can read then."""
    for segment in segments:
        sender.send(segment)
    return receiver.read()
