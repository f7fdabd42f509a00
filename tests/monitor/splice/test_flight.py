"""Inserted bytes cross a slow, lossy or narrow path in about as many round trips as TCP needs."""

import heapq
import itertools
import random

import pytest

from raftmon.monitor.packets.view import ACK, SYN
from raftmon.monitor.splice.flight import Flight, PathEstimate
from raftmon.monitor.splice.segments import OutgoingSegment, build, parse, sack_option
from raftmon.monitor.splice.splicer import Splicer
from tests.monitor.splice.model import Pass, template

MS = 1_000_000
MSS = 1448
FORTH, BACK = template("10.0.0.1", "10.0.0.2", 1, 2), template("10.0.0.2", "10.0.0.1", 2, 1)
MSS_AND_SCALE = b"\2\4\5\xb4\1\3\3\7"


class Path:
    """Leads from a splicer to a receiver. ``lost`` are numbers of packets, and ``queue`` is that of a bottleneck."""

    def __init__(self, round_trip_ms, *, lost=(), largest=MSS, sack=True, packet_ms=0, queue=1):
        self.round_trip_ns, self.packet_ns = round_trip_ms * MS, packet_ms * MS
        self.lost, self.largest, self.sack, self.queue = lost, largest, sack, queue
        self.now_ns = self.free_ns = self.packets = 0
        self.received = bytearray()
        self.early, self.under_way = [], []
        self.splicer = Splicer(Pass(), Pass())
        options = MSS_AND_SCALE + b"\1\1\4\2" * sack
        for forth, head in (True, FORTH), (False, BACK):
            self.splicer.packet(forth, build(head, OutgoingSegment(-1, 0, SYN, 0xFFFF, b"", options)), 0)

    def transfer(self, size):
        """Insert so many bytes, and return the ms until all are acknowledged."""
        data, began_ns = random.Random(size).randbytes(size), self.now_ns
        self.send(self.splicer.insert(True, data, began_ns))
        while self.splicer.owned:
            assert self.now_ns - began_ns < 20_000 * MS
            if self.under_way and self.under_way[0][0] <= self.splicer.due_ns:
                self.now_ns, segment = self.under_way.pop(0)
                self.send(self.splicer.packet(False, self.answer(segment), self.now_ns).extra)
            else:
                self.now_ns = self.splicer.due_ns
                self.send(self.splicer.tick(self.now_ns))
        assert self.received.endswith(data)
        return (self.now_ns - began_ns) / MS

    def send(self, packets):
        for segment in map(parse, packets):
            self.packets += 1
            is_full = self.free_ns - self.now_ns > self.queue * self.packet_ns
            if self.packets not in self.lost and len(segment.payload) <= self.largest and not is_full:
                self.free_ns = max(self.free_ns, self.now_ns) + self.packet_ns
                self.under_way.append((self.free_ns + self.round_trip_ns, segment))

    def answer(self, segment):
        heapq.heappush(self.early, (segment.seq, segment.payload))
        while self.early and self.early[0][0] <= len(self.received):
            start, payload = heapq.heappop(self.early)
            self.received += payload[len(self.received) - start :]
        is_early = self.sack and segment.seq > len(self.received)
        blocks = [(segment.seq, segment.seq + len(segment.payload))] if is_early else []
        return build(BACK, OutgoingSegment(0, len(self.received), ACK, 0xFFFF, b"", sack_option(blocks)))


def test_the_window_grows_until_a_large_message_takes_one_round_trip():
    path = Path(100)

    assert [path.transfer(200 * MSS) // 100 for _ in range(3)][::2] == [3, 1]
    assert path.packets <= 602


@pytest.mark.parametrize(("lost", "sack"), [*itertools.product([{1}, {2, 4}], [True, False]), ({6, 7, 8}, True)])
def test_a_loss_is_repaired_without_a_timeout_and_nothing_else_is_repeated(lost, sack):
    path = Path(1, lost=lost, sack=sack)
    path.splicer._directions[True].flight.path.largest_arrived = MSS

    assert path.transfer(8 * MSS) < 20
    assert path.packets == 8 + len(lost)


@pytest.mark.parametrize("largest", [1348, 1228, 600])
def test_a_path_with_a_smaller_mtu_is_found_once(largest):
    path = Path(1, largest=largest)

    assert path.transfer(6000) < 50
    assert path.transfer(6000) == 1


def test_a_bottleneck_with_a_short_queue_is_kept_busy():
    path = Path(2, packet_ms=1, queue=20)

    assert path.transfer(200 * MSS) < 240
    assert path.packets < 280


def test_old_answers_that_a_busy_monitor_reads_late_are_no_loss():
    path = Path(1)
    path.transfer(2 * MSS)
    path.round_trip_ns = 50 * MS
    path.under_way = [(path.now_ns + 20 * MS, OutgoingSegment(0, 0, ACK, 0, b"\0", b""))] * 10

    assert path.transfer(100 * MSS) < 110
    assert path.packets <= 104


def test_nothing_is_repeated_while_its_answer_may_wait_in_the_queue():
    path = Path(500)
    path.splicer.has_read_until = lambda time_ns: time_ns < path.now_ns - 500 * MS

    assert (path.transfer(5 * MSS), path.packets) == (500, 5)


def test_only_the_early_acknowledgements_of_a_burst_are_skipped_and_no_duplicate():
    flight = Flight(PathEstimate())
    for start in range(0, 1000, 100):
        flight.add(start, start + 100, 0)

    assert not flight.skip_ack(100, 100, now_ns=9_000_000)
    assert [acked for acked in (100, 200, 200, 300, 900, 1000) if flight.skip_ack(acked, 100, 0)] == [100, 200, 300]
