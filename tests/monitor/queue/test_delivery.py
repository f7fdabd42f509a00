import functools
import threading
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from scapy.layers.inet import IP, TCP
from scapy.packet import Raw

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.fidelity import MonitorCounters
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.queue.delivery import Delivery, TaskPool
from raftmon.monitor.rules.verdict import DROP, Copy, Task, Verdict
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually

BOOK = AddressBook(MonitorConfig.of_topology(Topology.star(2), Path("/x"), monotonic_ns=1, wall_ns=2))


@functools.cache
def tcp(payload, source="10.77.1.2", target="10.78.2.2"):
    return bytes(IP(src=source, dst=target) / TCP(dport=2380) / Raw(payload))


def delivered(payload):
    return tcp(payload, "10.78.1.2", "10.77.2.2")


DATA = tcp(b"hello")
ROUTE = BOOK.find(DATA, DATA[12:20])


class Packet:
    """A queued packet that remembers what became of it."""

    def __init__(self, log, data=DATA):
        self.id = 1
        self.data = data
        self.log = log

    def get_payload(self):
        return self.data

    def set_payload(self, payload):
        self.data = payload

    def accept(self):
        self.log.append(("accept", self.data))

    def drop(self):
        self.log.append(("drop", None))


class Bench:
    def __init__(self, hold_max=10, leaves=True):
        self.log = []
        self.counters = MonitorCounters()
        self.ended = []
        self.tasks = TaskPool(self.ended.append, 10.0)
        self.delivery = Delivery(hold_max, self._send, self.tasks, self.counters)
        self._leaves = leaves

    def _send(self, packet):
        self.log.append(("raw", packet))
        return self._leaves

    def perform(self, verdict, now_ns=100):
        return self.delivery.perform(Packet(self.log), DATA, ROUTE, verdict, now_ns)


@pytest.fixture
def bench():
    return Bench()


def test_a_dropped_packet_is_recorded_as_not_delivered(bench):
    frame = bench.perform(DROP)
    assert bench.log == [("drop", None)]
    assert (frame.delivered, frame.comment, frame.data) == (False, "drop", DATA)
    assert bench.counters.dropped == 1


def test_a_rewritten_packet_leaves_in_delivery_addresses_and_both_versions_are_recorded(bench):
    frame = bench.perform(Verdict((Copy(0, tcp(b"jello")),), "r", "rewrite"))
    assert bench.log == [("accept", delivered(b"jello"))]
    assert (frame.data, frame.sent) == (DATA, tcp(b"jello"))
    assert bench.counters.modified == 1


def test_a_delayed_packet_leaves_when_due_in_delivery_addresses(bench):
    bench.perform(Verdict((Copy(500),), "r", "delay"))
    assert bench.log == []
    assert (bench.delivery.next_due_ns, bench.delivery.held) == (500, 1)
    bench.delivery.release_due(499)
    assert bench.log == []
    bench.delivery.release_due(650)
    assert bench.log == [("accept", delivered(b"hello"))]
    assert bench.counters.hold_lateness_ns.largest == 150


def test_duplicates_go_through_the_raw_socket_and_late_ones_wait(bench):
    bench.perform(Verdict((Copy(), Copy(), Copy(900)), "r", "duplicate"))
    assert bench.log == [("accept", delivered(b"hello")), ("raw", delivered(b"hello"))]
    bench.delivery.release_due(900)
    assert bench.log[2:] == [("raw", delivered(b"hello"))]
    assert bench.counters.copied == 2


def test_injected_packets_leave_as_they_are(bench):
    bench.perform(Verdict((), "r", "reject", (b"reset", b"icmp")))
    assert bench.log == [("drop", None), ("raw", b"reset"), ("raw", b"icmp")]
    assert bench.counters.injected == 2


def test_what_cannot_be_sent_is_counted():
    bench = Bench(leaves=False)
    bench.perform(Verdict((Copy(), Copy()), "r", "x", (b"y",)))
    assert bench.counters.inject_failed == 2


def test_a_full_hold_lets_packets_go_at_once_and_counts_them():
    bench = Bench(hold_max=1)
    bench.perform(Verdict((Copy(500),), "r", "delay"))
    bench.perform(Verdict((Copy(500),), "r", "delay"))
    assert bench.log == [("accept", delivered(b"hello"))]
    assert (bench.counters.hold_overflow, bench.counters.delayed) == (1, 1)


def test_packets_of_a_task_wait_for_its_end_in_order(bench):
    task = Task("work", lambda: None)
    bench.perform(Verdict((Copy(0, tcp(b"one")),), "r", "held", task=task))
    bench.perform(Verdict((Copy(0, tcp(b"two")),), "r", "held", task=task))
    assert bench.log == []
    assert bench.delivery.held == bench.counters.delayed == 2
    bench.tasks.close()
    bench.delivery.task_ended(task, 200)
    assert bench.log == [("accept", delivered(b"one")), ("accept", delivered(b"two"))]
    bench.perform(Verdict((Copy(),), "r", "", task=task), 300)
    assert len(bench.log) == 3


def test_packets_of_a_task_that_hangs_go_at_its_limit(bench):
    go = threading.Event()
    task = Task("hangs", lambda: go.wait(30), limit_s=1e-6)
    bench.perform(Verdict((Copy(),), "r", "held", task=task), now_ns=100)
    assert bench.delivery.next_due_ns == 1100
    bench.delivery.release_due(1100)
    assert bench.log == [("accept", delivered(b"hello"))]
    assert bench.tasks.timed_out == 1
    go.set()


@pytest.mark.parametrize("hung", [1, 70])
def test_tasks_that_hang_do_not_block_a_later_one(bench, hung):
    go = threading.Event()
    begun = threading.Semaphore(0)

    def hang():
        begun.release()
        go.wait(60)

    try:
        for _ in range(hung):
            task = Task("hangs", hang, limit_s=1e-6)
            bench.tasks.start(task, 0)
            assert begun.acquire(timeout=10)
            assert bench.tasks.give_up(10**9) == [task]
        later = Task("later", lambda: "ran")
        bench.tasks.start(later, 0)
        eventually(lambda: later.result == "ran", "the later task's result", 10)
    finally:
        go.set()
        bench.tasks.close()


def test_a_task_without_copies_starts_and_the_packet_is_dropped(bench):
    task = Task("kill", lambda: None)
    bench.perform(Verdict((), "r", "drop", task=task))
    assert bench.log == [("drop", None)]
    assert task.started
    bench.tasks.close()


def test_at_the_end_everything_held_leaves(bench):
    task = Task("work", lambda: None)
    bench.perform(Verdict((Copy(10**15),), "r", "delay"))
    bench.perform(Verdict((Copy(),), "r", "held", task=task))
    bench.delivery.drain()
    assert bench.log == [("accept", delivered(b"hello"))] * 2
    assert bench.delivery.held == 0
    bench.tasks.close()


@pytest.mark.slow
@given(st.lists(st.integers(0, 20)))
def test_items_leave_by_time_and_among_equals_as_they_came(times):
    bench = Bench(hold_max=100)
    packets = [tcp(b"%d" % number) for number in range(len(times))]
    for due_ns, packet in zip(times, packets, strict=True):
        bench.perform(Verdict((Copy(due_ns + 101, packet),), "r", "delay"))
    assert bench.delivery.most_held == len(times)
    in_order = sorted((due_ns, number) for number, due_ns in enumerate(times))
    for until_ns in (10, 20):
        bench.delivery.release_due(until_ns + 101)
        left = [delivered(b"%d" % number) for due_ns, number in in_order if due_ns <= until_ns]
        assert [data for _, data in bench.log] == left
    assert (bench.delivery.held, bench.delivery.next_due_ns) == (0, None)


@pytest.mark.parametrize(("messages", "cut"), [(500, 0), (2000, 1)])
def test_a_comment_that_may_not_fit_into_the_recording_is_counted(messages, cut):
    counters = MonitorCounters()
    verdict = Verdict((Copy(),), comment="drop MsgApp term 2 index 17 at 2380>41234:77, " * messages)

    Delivery(1, bool, TaskPool(print, 1), counters).perform(Packet([]), DATA, ROUTE, verdict, 0)

    assert counters.comments_cut == cut


def test_a_packet_that_was_meant_for_the_monitor_does_not_count_as_dropped(bench):
    bench.perform(Verdict((), absorbed=True))
    assert bench.log == [("drop", None)]
    assert (bench.counters.absorbed, bench.counters.dropped) == (1, 0)


def test_a_copy_with_the_same_bytes_does_not_count_as_modified(bench):
    frame = bench.perform(Verdict((Copy(0, DATA),)))
    assert (frame.sent, bench.counters.modified) == (None, 0)


def test_an_unchanged_packet_with_real_addresses_is_not_handed_back_to_the_kernel(bench):
    data = tcp(b"hello", "10.79.1.2", "10.77.2.2")
    packet = Packet(bench.log, b"the kernel's bytes")

    bench.delivery.perform(packet, data, BOOK.find(data, data[12:20]), Verdict((Copy(),)), 0)

    assert bench.log == [("accept", b"the kernel's bytes")]


def test_packets_that_derive_from_a_held_one_are_injected_when_due(bench):
    bench.perform(Verdict((), later=(Copy(500, b"derived"),)))
    assert bench.log == [("drop", None)]

    bench.delivery.release_due(500)
    assert bench.log[1:] == [("raw", b"derived")]
    assert bench.counters.injected == 1


def test_a_flush_releases_packets_by_time_and_then_what_waited_for_them(bench):
    bench.delivery.on_flush = lambda: bench.log.append("messages")
    bench.perform(Verdict((Copy(900, tcp(b"late")),)))
    bench.perform(Verdict((Copy(500, tcp(b"early")),)))

    assert bench.delivery.flush() == 2
    assert bench.log == [("accept", delivered(b"early")), ("accept", delivered(b"late")), "messages"]


@pytest.mark.parametrize(("due_ns", "next_ns"), [(500, 500), (5000, 1100)])
def test_the_earlier_of_a_delay_and_a_tasks_limit_is_due_next(bench, due_ns, next_ns):
    bench.perform(Verdict((Copy(due_ns),)))
    bench.perform(Verdict((Copy(),), task=Task("work", lambda: None, limit_s=1e-6)))
    bench.tasks.close()

    assert bench.delivery.next_due_ns == next_ns


def test_a_full_hold_lets_the_packets_of_a_task_go_at_once():
    bench = Bench(hold_max=1)
    task = Task("work", lambda: None)
    for payload in (b"held", b"too many"):
        bench.perform(Verdict((Copy(0, tcp(payload)),), task=task))
    bench.tasks.close()

    assert bench.log == [("accept", delivered(b"too many"))]
    assert (bench.counters.hold_overflow, bench.counters.delayed) == (1, 1)


def test_the_packet_of_a_refused_task_leaves_at_once(bench, monkeypatch):
    monkeypatch.setattr(bench.tasks, "start", lambda *_: False)

    bench.perform(Verdict((Copy(),), task=Task("work", lambda: None)))

    assert bench.log == [("accept", delivered(b"hello"))]
    assert bench.counters.task_refused == 1


def test_a_delay_that_outlasts_its_task_is_kept_and_counts_once(bench):
    task = Task("work", lambda: None)
    bench.perform(Verdict((Copy(500),), task=task))
    bench.tasks.close()

    bench.delivery.task_ended(task, 200)
    assert bench.log == []

    bench.delivery.release_due(500)
    assert bench.log == [("accept", delivered(b"hello"))]
    assert bench.counters.delayed == 1
