"""The sockets on which the monitor sends packets of its own. They are fakes."""

import socket
from types import SimpleNamespace

import pytest
from scapy.layers.inet6 import IPv6

from raftmon.monitor.config import INJECT_MARK
from raftmon.monitor.queue import delivery
from raftmon.monitor.queue.delivery import RawSender
from raftmon.setup.errors import RaftmonError
from tests.monitor.queue.bench import PRESENTED

PRESENTED6 = bytes(IPv6(src="fd78::1", dst="fd77::2") / b"hello")


class FakeSocket:
    def __init__(self):
        self.blocks = True
        self.is_closed = False
        self.options = {}
        self.sent = []

    def setblocking(self, blocks):
        self.blocks = blocks

    def setsockopt(self, _level, option, value):
        self.options[option] = value

    def sendto(self, packet, address):
        if self.is_closed:
            raise OSError("closed")
        self.sent.append((packet, address))

    def close(self):
        self.is_closed = True


@pytest.fixture
def sockets(monkeypatch):
    """The socket of each address family that the kernel allows."""
    allowed = {socket.AF_INET: FakeSocket(), socket.AF_INET6: FakeSocket()}

    def open_socket(family, *_):
        if family not in allowed:
            raise PermissionError
        return allowed[family]

    monkeypatch.setattr(delivery, "socket", SimpleNamespace(**vars(socket) | {"socket": open_socket}))
    return allowed


@pytest.mark.parametrize(
    ("family", "packet", "target"),
    [(socket.AF_INET, PRESENTED, "10.77.2.2"), (socket.AF_INET6, PRESENTED6, "fd77::2")],
    ids=["IPv4", "IPv6"],
)
def test_a_packet_goes_marked_to_its_destination_without_blocking(sockets, family, packet, target):
    sender = RawSender()
    used = sockets[family]

    assert sender.send(packet)
    assert used.sent == [(packet, (target, 0))]
    assert used.options[socket.SO_MARK] == INJECT_MARK
    assert used.options[socket.SO_SNDBUF] >= 1 << 20
    assert not used.blocks

    sender.close()
    assert not sender.send(packet)


@pytest.mark.parametrize("size", [0, 18])
def test_a_packet_without_a_destination_is_not_sent(sockets, size):
    assert not RawSender().send(PRESENTED[:size])


def test_a_kernel_without_ipv6_still_sends_ipv4(sockets):
    del sockets[socket.AF_INET6]
    sender = RawSender()
    assert sender.send(PRESENTED)
    assert not sender.send(PRESENTED6)


def test_the_missing_capability_is_named(sockets):
    sockets.clear()
    with pytest.raises(RaftmonError, match="needs CAP_NET_RAW"):
        RawSender()
