"""Real queues whose sockets are as small as most hosts allow without root."""

import contextlib
import socket
import warnings
from functools import partial
from unittest.mock import Mock

import pytest
from pyroute2 import IPRoute

from raftmon.setup.network.firewall import Firewall
from raftmon.setup.network.namespaces import Network, in_namespace
from raftmon.setup.network.nfqueue import PreviewQueue, QueueInPython, bind_queue, find_socket_limit
from raftmon.setup.topology import Topology
from tests.monitor.live import until
from tests.support.machine import measure_socket_bytes

USUAL_RMEM_MAX = 212_992
HEADER_BYTES = 28
SIZES = [60_000, 100, 511, 512, 513] * 20


def allow_large_packets():
    with IPRoute() as netlink:
        for index, _ in socket.if_nameindex():
            netlink.link("set", index=index, mtu=65_000)


@pytest.fixture
def ends():
    """A sender and a receiver of datagrams, between which queue 0 stands."""
    topology = Topology.star(2, transparent=True)
    with Network(topology), Firewall(topology, 0), contextlib.ExitStack() as opened:
        allow_large_packets()
        sockets = []
        for node in topology.nodes:
            with in_namespace(node.namespace):
                allow_large_packets()
                sockets.append(opened.enter_context(socket.socket(type=socket.SOCK_DGRAM)))
        sender, receiver = sockets
        receiver.bind((topology.host("n2").address, 0))
        receiver.settimeout(30)
        sender.connect(receiver.getsockname())
        yield sender, receiver


@pytest.mark.net
@pytest.mark.parametrize(("make_queue", "has_room"), [(partial(PreviewQueue, 2), True), (QueueInPython, False)])
def test_only_previews_of_a_burst_fit_into_the_socket(ends, make_queue, has_room):
    sender, receiver = ends
    burst = [bytes([number]) * (size - HEADER_BYTES) for number, size in enumerate(SIZES)]
    packets = []
    queue = make_queue()
    queue.bind(0, packets.append, sock_len=USUAL_RMEM_MAX)
    try:
        for data in burst:
            sender.send(data)
        until(lambda: queue.run(False) or len(packets) >= (len(burst) if has_room else 1))

        assert (len(packets) == len(burst)) == has_room
        assert [packet.id for packet in packets] == list(range(1, len(packets) + 1))
        for packet, data in zip(packets, burst, strict=False):
            packet.accept()
            assert packet.get_payload()[HEADER_BYTES:] == receiver.recv(1 << 16) == data
    finally:
        queue.unbind()


@pytest.mark.net
def test_a_buffer_that_the_kernel_limits_is_noticed():
    granted = measure_socket_bytes(64 << 20)
    assert find_socket_limit() == (granted if granted < 64 << 20 else None)


@pytest.mark.filterwarnings("error")
def test_only_the_warning_of_a_small_buffer_is_silenced():
    def warning_reader(text):
        return Mock(bind=lambda *_: warnings.warn(text, RuntimeWarning, stacklevel=1))

    bind_queue(warning_reader("Socket rcvbuf limit is now 425984, requested 2097152."), 0, print)
    with pytest.raises(RuntimeWarning):
        bind_queue(warning_reader("another"), 0, print)
