"""The queue in Python on a fake socket, for the answers that a real kernel rarely gives."""

import errno
import socket
import struct
from types import SimpleNamespace

import pytest

from raftmon.setup.network import nfqueue
from raftmon.setup.network.netlink import (
    attribute,
    message,
)
from raftmon.setup.network.nfqueue import QueueInPython, content_can_be_replaced, open_queue
from tests.setup.network.fake_netlink import FakeNetlink, acknowledgement


@pytest.fixture
def kernel(monkeypatch):
    netlink = FakeNetlink()
    monkeypatch.setattr(nfqueue, "netfilter", lambda: netlink)
    return netlink


def queued(number, data=b"odd"):
    return message(3 << 8, 0, 5, attribute(1, struct.pack(">I3x", number)) + attribute(10, data))


def receive(kernel, *answers):
    """Bind a queue, and return the packets that it finds in these answers."""
    kernel.answers += answers
    packets = []
    queue = QueueInPython()
    queue.bind(5, packets.append)
    queue.run(False)
    return packets


def test_packets_that_overtake_the_confirmation_keep_their_order(kernel):
    packets = receive(kernel, queued(1, b"a"), queued(2, b"b"), acknowledgement(), queued(1 << 31, b"c"))
    assert [(packet.id, packet.get_payload()) for packet in packets] == [(1, b"a"), (2, b"b"), (1 << 31, b"c")]


def test_a_refusal_behind_a_packet_is_raised(kernel):
    with pytest.raises(PermissionError, match="queue 5"):
        receive(kernel, queued(1), acknowledgement(errno.EPERM))


@pytest.mark.parametrize(
    "answer", [OSError(errno.ENOBUFS, "full"), acknowledgement(errno.ENOENT)], ids=["lost", "late"]
)
def test_reading_continues_after_lost_packets_and_late_verdicts(kernel, answer):
    assert [packet.id for packet in receive(kernel, acknowledgement(), answer, queued(7))] == [7]


def test_any_other_error_of_the_socket_is_raised(kernel):
    with pytest.raises(OSError, match="broken"):
        receive(kernel, acknowledgement(), OSError(errno.EBADF, "broken"))


def test_a_verdict_carries_the_packet_only_if_it_was_changed(kernel):
    dropped, accepted, changed = receive(kernel, acknowledgement(), queued(1), queued(2), queued(3))

    dropped.drop()
    accepted.accept()
    changed.set_payload(b"new")
    changed.accept()

    verdicts = [(*struct.unpack_from(">II", sent, 24), sent[32:]) for sent in kernel.sent[1:]]
    assert verdicts == [(0, 1, b""), (1, 2, b""), (1, 3, attribute(10, b"new"))]


def test_an_unprivileged_queue_asks_for_its_buffer_and_closes_its_socket(kernel):
    kernel.answers.append(acknowledgement())
    queue = QueueInPython()

    queue.bind(5, print, sock_len=12345)
    assert kernel.options == {socket.SO_RCVBUF: 12345}

    queue.unbind()
    assert kernel.is_closed


def test_packets_that_the_compiled_queue_would_truncate_get_the_one_in_python(kernel, monkeypatch):
    monkeypatch.setattr(nfqueue, "NetfilterQueue", lambda: "compiled")
    assert open_queue(4016) == "compiled"
    assert isinstance(open_queue(4017), QueueInPython)


@pytest.mark.parametrize(("namespace", "can_replace"), [("user:[4026531837]", True), ("user:[4026532200]", False)])
def test_content_is_replaced_only_in_the_first_user_namespace(monkeypatch, namespace, can_replace):
    monkeypatch.setattr(nfqueue, "os", SimpleNamespace(readlink=lambda _path: namespace))
    assert content_can_be_replaced() == can_replace
