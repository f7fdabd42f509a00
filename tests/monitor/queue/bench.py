"""A packet handler with real rules, and without a kernel."""

from pathlib import Path

from scapy.layers.inet import IP, TCP
from scapy.packet import Raw

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.fidelity import MonitorCounters
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.queue.delivery import Delivery, TaskPool
from raftmon.monitor.queue.handler import PacketHandler
from raftmon.monitor.recorder.pipe import FrameBatch, FrameDecoder
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.setup.topology import Topology
from tests.monitor.playbook import Playbook
from tests.support.run_logs import MemoryLog

NAMES = ("n1", "n2", "c1")


class Packet:
    def __init__(self, data, number):
        self.id = number
        self.data = data
        self.verdict = None

    def get_payload(self):
        return self.data

    def set_payload(self, payload):
        self.data = payload

    def accept(self):
        assert self.verdict is None
        self.verdict = "accept"

    def drop(self):
        assert self.verdict is None
        self.verdict = "drop"


class Bench(Playbook):
    """A packet handler with a clock of its own. Plays packets, of which it gives the verdicts."""

    def __init__(self, *rules, strict=False, kernel_path=None, dialers=None, segment_path=None, **options):
        self.config = config = MonitorConfig.of_topology(
            Topology.star(2), Path("/x"), monotonic_ns=1, wall_ns=2, **options
        )
        self.book = book = AddressBook(config)
        self.now_ns = 1_000
        self.log = MemoryLog()
        self.counters = MonitorCounters()
        self.engine = RuleEngine(book.links, "seed", 0, present=book.present, strict=strict)
        self.engine.load(ruleset_from_items(list(rules), NAMES), 0)
        self.sent_raw = []
        self.delivery = delivery = Delivery(10, self._send, TaskPool(lambda _: None, 1.0), self.counters)
        self.handler = PacketHandler(
            config,
            book,
            self.engine,
            delivery,
            self.counters,
            self.log,
            lambda: self.now_ns,
            kernel_path,
            dialers,
            segment_path,
        )
        self.flushes = 0
        self.periodic_work = []
        self.posted = []
        self.callback = self.handler.callback(self._flush, self.periodic_work.append, self.posted, delivery)
        self.numbers = 0

    def _send(self, packet):
        self.sent_raw.append(packet)
        return True

    def _flush(self):
        self.flushes += 1
        self.handler.take_batch()

    def link_id(self, source, target):
        return [(link.source, link.target) for link in self.book.links].index((source, target))

    def load(self, *rules):
        self.engine.load(ruleset_from_items(list(rules), NAMES), self.now_ns)
        self.handler.refresh()

    def kept(self):
        """What the recorder would get."""
        return list(FrameDecoder().feed(self.handler.take_batch().chunk))

    def play(self, event):
        return self.feed(event).verdict

    def feed(self, data, number=None):
        self.numbers = self.numbers + 1 if number is None else number
        packet = Packet(data, self.numbers)
        self.callback(packet)
        return packet


def tcp(source, target, payload=b"hello"):
    return bytes(IP(src=source, dst=target) / TCP(dport=2380) / Raw(payload))


PEER = tcp("10.77.1.2", "10.78.2.2")
REPLY = tcp("10.77.2.2", "10.78.1.2")
STRANGER = tcp("10.0.0.1", "10.0.0.2")
PRESENTED = tcp("10.78.1.2", "10.77.2.2")


class FakeKernelPath:
    """Has copies in three stages: ``unflushed`` in the kernel, ``readable`` on its socket, and gathered."""

    descriptor = -1
    passing = frozenset()

    def __init__(self, refused=False):
        self.refused = refused
        self.free = None
        self.ended = False
        self.unflushed = []
        self.readable = []
        self._gathered = []

    @property
    def waiting(self):
        return bool(self._gathered)

    def let_pass(self, free):
        if self.refused:
            raise OSError("no more")
        self.free = set(free)

    def wake(self, _slept_ns, *, has_copies):
        if has_copies:
            self.gather()

    def gather(self, *, whole=False):
        self._gathered += self.readable
        self.readable.clear()
        if whole:
            self._gathered += self.unflushed
            self.unflushed.clear()

    def with_copies(self, judged):
        frames = self._gathered + (list(FrameDecoder().feed(judged.chunk)) if judged else [])
        self._gathered = []
        return FrameBatch.of(frames) if frames else None

    def counters(self):
        return {"copies_lost": 7}

    def end(self):
        self.ended = True
        self.gather(whole=True)


class FakeDialers:
    """Holds every packet until ``answer``."""

    def __init__(self):
        self._held = []
        self._has_answered = False

    def holds(self, packet, _data):
        if not self._has_answered:
            self._held.append(packet)
        return not self._has_answered

    def answer(self):
        self._has_answered = True
        for packet in self.let_go():
            self.judge(packet, packet.data)

    def let_go(self):
        held, self._held = self._held, []
        return held
