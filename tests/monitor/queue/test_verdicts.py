"""Verdicts leave together, in their order, and never wait for an empty queue."""

import socket
import struct

import pytest

from raftmon.monitor.rules.verdict import ACCEPT, Copy, PlainWait, Verdict
from raftmon.setup.network.netlink import REQUEST, attribute, message
from tests.monitor.queue.bench import PEER, Bench, Packet

QUEUE = 7


def encode(packet_id, *, accepts, content=None, queue=QUEUE):
    payload = b"" if content is None else attribute(10, content)
    return message(0x301, REQUEST, queue, attribute(2, struct.pack(">II", accepts, packet_id)) + payload)


@pytest.fixture
def bench():
    bench = Bench("all drop every 2", queue=QUEUE)
    bench.kernel, bench.queue = socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    with bench.kernel, bench.queue:
        bench.handler.verdicts.connect(QUEUE, bench.queue.fileno())
        bench.kernel.send(b"a queued packet")
        yield bench


def test_the_verdicts_on_a_burst_leave_with_its_last_packet(bench):
    bench.callback(Packet(PEER, 1))
    bench.queue.recv(99)
    bench.callback(Packet(PEER, 2))

    presented = bench.book.present(PEER)
    assert bench.kernel.recv(9999) == encode(1, accepts=True, content=presented) + encode(2, accepts=False)


def test_slow_work_ends_a_batch(bench):
    verdicts = bench.handler.verdicts
    verdicts.wrap(QUEUE, 1, PEER).accept()

    verdicts.end_packet(1, 400_000)
    assert verdicts.pending
    verdicts.end_packet(400_000, 800_000)
    assert bench.kernel.recv(9999) == encode(1, accepts=True)


def test_verdicts_for_two_queues_keep_their_order(bench):
    verdicts = bench.handler.verdicts
    other_kernel, other_queue = socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    with other_kernel, other_queue:
        verdicts.connect(QUEUE - 1, other_queue.fileno())
        verdicts.wrap(QUEUE, 1, PEER).accept()
        verdicts.wrap(QUEUE - 1, 1, PEER).drop()
        assert bench.kernel.recv(9999) == encode(1, accepts=True)

        verdicts.flush()
        assert other_kernel.recv(9999) == encode(1, accepts=False, queue=QUEUE - 1)


def test_a_batch_fits_into_the_sockets_buffer(bench):
    content = bytes(40_001)
    for _ in range(3):
        packet = bench.handler.verdicts.wrap(QUEUE, 1, PEER)
        packet.set_payload(content)
        packet.accept()

    assert bench.kernel.recv(1 << 20) == 2 * encode(1, accepts=True, content=content)
    with pytest.raises(RuntimeError):
        packet.drop()


@pytest.mark.parametrize("kind", [PlainWait, Verdict])
@pytest.mark.parametrize(("passes", "given"), [(True, "accept"), (False, "drop")])
def test_a_packet_that_waits_for_its_message_gets_its_verdict_later(kind, passes, given):
    bench, packet, finishes = Bench("all drop"), Packet(PEER, 1), []
    bench.handler._chains[bench.link_id("n1", "n2")] = lambda *_: kind(ACCEPT.copies, waits=finishes.append)

    bench.callback(packet)
    assert packet.verdict is None
    finishes.pop()(passes, 0)

    assert packet.verdict == given
    assert not passes or packet.data == bench.book.present(PEER)


@pytest.mark.parametrize(("is_lifted", "given"), [(False, None), (True, "accept")])
def test_a_packet_that_has_waited_keeps_its_delay_unless_that_was_lifted(is_lifted, given):
    bench, packet, finishes = Bench("all drop"), Packet(PEER, 1), []
    bench.handler._chains[bench.link_id("n1", "n2")] = lambda *_: Verdict((Copy(1 << 60),), waits=finishes.append)
    bench.callback(packet)

    if is_lifted:
        bench.delivery.flush()
    finishes.pop()(True, 0)

    assert packet.verdict == given
