"""The socket on which the copies of forwarded packets arrive."""

import errno
import select
import socket

import pytest

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.queue import kernel_path
from raftmon.monitor.queue.kernel_path import KernelPath, PacketLog
from raftmon.monitor.recorder.pipe import FrameDecoder
from raftmon.setup.network.firewall import Firewall
from raftmon.setup.network.namespaces import Network, in_namespace
from raftmon.setup.topology import Topology
from tests.setup.network.fake_netlink import FakeNetlink, acknowledgement
from tests.support.machine import skip_without_kernel_path


@pytest.fixture
def kernel(monkeypatch):
    netlink = FakeNetlink(*[acknowledgement()] * 10)
    monkeypatch.setattr(kernel_path, "netfilter", lambda: netlink)
    return netlink


def test_a_refused_group_gives_the_reason_and_closes_its_socket(kernel):
    kernel.answers = [acknowledgement(errno.EPERM)]
    with pytest.raises(PermissionError, match="packet log: Operation not permitted"):
        PacketLog(7)

    assert kernel.is_closed


def test_the_socket_has_room_for_a_burst_until_it_is_closed(kernel):
    log = PacketLog(7)
    assert kernel.options[socket.SO_RCVBUF] >= 1 << 20
    assert not kernel.is_closed

    log.close()
    assert kernel.is_closed


def test_reading_continues_after_lost_copies_but_not_after_other_errors(kernel):
    log = PacketLog(7)

    kernel.answers = [b"before", OSError(errno.ENOBUFS, "full"), b"after"]
    assert list(map(bytes, log.read())) == [b"before", b"after"]

    kernel.answers = [OSError(errno.EBADF, "broken")]
    with pytest.raises(OSError, match="broken"):
        list(log.read())


@pytest.mark.net
@pytest.mark.root
def test_a_free_link_passes_a_real_firewall_and_its_copy_wakes_the_loop(tmp_path):
    skip_without_kernel_path()
    topology = Topology.star(2, transparent=True)
    book = AddressBook(MonitorConfig.of_topology(topology, tmp_path, monotonic_ns=0, wall_ns=0))
    path = KernelPath(book.by_pair)
    path.let_pass(book.by_pair)

    with Network(topology), Firewall(topology, 0):
        with in_namespace("n1"):
            sender = socket.socket(type=socket.SOCK_DGRAM)
        with in_namespace("n2"), sender, socket.socket(type=socket.SOCK_DGRAM) as receiver:
            receiver.bind((topology.host("n2").address, 2380))
            receiver.settimeout(10)
            sender.sendto(b"hello", receiver.getsockname())
            assert receiver.recv(99) == b"hello"
        assert select.select([path.descriptor], [], [], 10)[0]
        path.end()

    ((_, link_id, data, *_),) = FrameDecoder().feed(path.with_copies(None).chunk)
    assert (str(book.links[link_id]), data[28:]) == ("n1->n2", b"hello")
