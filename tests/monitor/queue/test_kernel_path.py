"""Which links are left to the kernel, and how their copies join the queued packets. All times are simulated."""

import dataclasses

import pytest

from raftmon.monitor.queue import kernel_path
from raftmon.monitor.queue.kernel_path import KernelPath
from raftmon.monitor.recorder.pipe import FrameBatch, FrameDecoder
from tests.monitor.queue.simulated_kernel import MS, SimulatedKernel
from tests.monitor.queue.test_copies import PAIRS
from tests.monitor.queue.test_delivery import BOOK

FORTH, BACK = PAIRS
TO_CLIENT = bytes([10, 77, 1, 2, 10, 79, 1, 2])
PORTS = b"\x09\x4c\xa1\x12"


@pytest.fixture
def kernel(monkeypatch):
    return SimulatedKernel(monkeypatch)


@pytest.fixture
def path(kernel):
    return KernelPath(BOOK.by_pair)


def queued(*times_ms):
    return FrameBatch.of([(time_ms * MS, 2, b"queued") for time_ms in times_ms])


def list_times_ms(batch):
    times_ms = [time_ns / MS for time_ns, *_ in FrameDecoder().feed(batch.chunk)]
    assert len(times_ms) == batch.packets
    return times_ms


def test_only_free_ipv4_links_between_nodes_are_forwarded(kernel, path):
    assert kernel.links.networks == kernel.flows.networks == (bytes([10, 77]), bytes([10, 78]))

    for free, forwarded in ((BOOK.by_pair, {FORTH, BACK}), ([BACK], {BACK}), ([], set())):
        path.let_pass(free)
        assert kernel.links.entries == forwarded


def test_addresses_that_the_kernel_cannot_translate_are_refused(kernel):
    route = dataclasses.replace(BOOK.by_pair[FORTH], delivery=bytes([10, 78, 9, 2, 10, 77, 2, 2]))
    with pytest.raises(OSError, match="cannot let these links pass"):
        KernelPath({FORTH: route})


def test_an_old_kernel_is_refused(kernel, monkeypatch):
    monkeypatch.setattr(kernel_path, "kernel_can", lambda: False)
    with pytest.raises(OSError, match="cannot let these links pass"):
        KernelPath(BOOK.by_pair)


def test_small_sockets_are_refused_before_anything_is_forwarded(kernel, monkeypatch):
    monkeypatch.setattr(kernel_path, "has_room_for_bursts", lambda: False)
    with pytest.raises(OSError, match=r"net\.core\.rmem_max"):
        KernelPath(BOOK.by_pair)
    assert not hasattr(kernel.links, "networks")


def test_a_refused_table_leaves_no_socket_open(kernel):
    kernel.links.refuses = True
    with pytest.raises(OSError, match="refused"):
        KernelPath(BOOK.by_pair)

    assert kernel.log.is_closed
    assert kernel.flush_socket.is_closed


def test_a_connection_between_nodes_bypasses_the_queue_until_the_rules_change(kernel, path):
    path.bypass(FORTH, PORTS)
    path.bypass(TO_CLIENT, PORTS)
    assert kernel.flows.entries == {(FORTH, PORTS)}

    path.let_pass([])
    assert kernel.flows.entries == set()


def test_links_are_forwarded_although_the_kernel_refuses_bypasses(kernel):
    kernel.flows.refuses = True
    path = KernelPath({BACK: BOOK.by_pair[BACK]})

    path.let_pass([BACK])
    path.bypass(BACK, PORTS)

    assert (kernel.links.entries, kernel.flows.entries) == ({BACK}, set())


def test_bypasses_that_cannot_be_cleared_end_for_good(kernel, path):
    path.bypass(FORTH, PORTS)
    kernel.flows.refuses = True

    path.end_bypasses()
    path.bypass(BACK, PORTS)

    assert kernel.flows.entries == set()


@pytest.mark.parametrize("refuses", [False, True])
def test_after_the_end_nothing_is_forwarded_and_every_copy_is_recorded(kernel, path, refuses):
    path.let_pass([FORTH])
    kernel.forward(1001, 1002, 1003)
    kernel.read_ms = 50
    kernel.links.refuses = refuses

    path.end()
    path.let_pass([BACK])
    path.bypass(FORTH, PORTS)

    assert kernel.links.entries == kernel.flows.entries == set()
    assert list_times_ms(path.with_copies(None)) == [1001, 1002, 1003]


def test_a_queued_packet_is_recorded_among_the_copies_that_the_kernel_still_kept(kernel, path):
    kernel.forward(1001, 1003)
    assert path.with_copies(None) is None

    assert list_times_ms(path.with_copies(queued(1002))) == [1001, 1002, 1003]
    assert list_times_ms(path.with_copies(queued(1004))) == [1004]
    assert path.counters() == {"passed": 2, "clock_sets": 0, "copies_lost": 0, "copies_cut": 0}


def test_waking_reads_the_copies_and_keeps_forwarding(kernel, path):
    path.let_pass([FORTH])
    kernel.forward(1001)
    kernel.flush()
    assert not path.waiting

    path.wake(1000 * MS, has_copies=True)

    assert path.waiting
    assert kernel.links.entries == {FORTH}


@pytest.mark.parametrize(("whole", "ends_ms"), [(False, 1021), (True, 1002)])
def test_gathering_ends_although_more_copies_come(kernel, path, whole, ends_ms):
    kernel.forward(1000)
    kernel.flush()
    kernel.is_flooded = True
    kernel.read_ms = 1

    assert path.gather(whole=whole) == whole
    assert kernel.now_ms == ends_ms
    assert path.waiting


def test_queued_packets_wait_for_older_copies_that_are_slow_to_read(kernel, path):
    kernel.forward(1002, 1004, 1006)
    kernel.read_ms = 50

    assert list_times_ms(path.with_copies(queued(1001, 1005))) == [1001, 1002]
    assert path.waiting
    assert list_times_ms(path.with_copies(queued(1007))) == [1004]
    assert list_times_ms(path.with_copies(None)) == [1005, 1006]
    assert list_times_ms(path.with_copies(None)) == [1007]
    assert not path.waiting


def test_too_many_queued_bytes_are_not_deferred(kernel, path):
    kernel.forward(1002, 1004, 1006)
    kernel.read_ms = 50
    huge = queued(1005)._replace(size=1 << 30)

    assert list_times_ms(path.with_copies(huge)) == [1002, 1004, 1005, 1006]


@pytest.mark.parametrize("step_ms", [5000, -5000])
def test_a_step_of_the_wall_clock_ends_forwarding_and_misdates_no_copy(kernel, path, step_ms):
    path.let_pass([FORTH])
    kernel.forward(60_001)
    kernel.wall_ahead_ms += step_ms
    kernel.forward(60_002)
    kernel.now_ms = 60_005

    path.wake(60_004 * MS, has_copies=False)

    assert kernel.links.entries == set()
    assert list_times_ms(path.with_copies(None)) == [60_001, 60_002]
    assert path.counters()["clock_sets"] == 1


@pytest.mark.parametrize(("whole", "step_ms"), [(True, -10), (False, -100)])
def test_after_a_step_back_no_copy_is_dated_into_a_time_that_was_already_read(kernel, path, whole, step_ms):
    kernel.now_ms = 2000
    path.gather(whole=whole)
    kernel.wall_ahead_ms += step_ms
    kernel.forward(2001)
    kernel.now_ms = 2005

    assert list_times_ms(path.with_copies(queued(2003))) == [2001, 2003]


def test_after_a_step_back_a_copy_is_not_dated_before_the_previous_one(kernel, path):
    kernel.forward(2000)
    kernel.flush()
    path.gather()
    kernel.wall_ahead_ms -= 10
    kernel.forward(2001)

    assert list_times_ms(path.with_copies(queued(2003))) == [2000, 2001, 2003]
