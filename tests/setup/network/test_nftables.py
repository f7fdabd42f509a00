"""Which packets a real kernel forwards for each table. All of 127/8 is local, so one sandbox plays every node."""

import contextlib
import errno
import socket
import struct
from types import SimpleNamespace

import pytest

from raftmon.monitor.packets.view import ACK, FIN, SYN
from raftmon.monitor.queue.kernel_path import PacketLog
from raftmon.setup.network import nftables
from raftmon.setup.network.nftables import HTTP_STARTS, LinkTable, PassingFlows, PassingLinks, TableChain, kernel_can
from tests.setup.network.fake_netlink import FakeNetlink, acknowledgement
from tests.support.machine import is_in_user_namespace, skip_without_kernel_path

GROUP = 7
REAL = bytes([127, 77])
FLUSH_ADDRESS = "127.77.0.1"
LINK = bytes([*REAL, 1, 2, *REAL, 2, 2])
OTHER_LINK = bytes([*REAL, 3, 2, *REAL, 2, 2])
PORTS = struct.pack(">HH", 41234, 2380)
OTHER_PORTS = struct.pack(">HH", 41235, 2380)


def segment(payload=b"", *, link=LINK, ports=PORTS, flags=ACK, header_size=32, protocol=socket.IPPROTO_TCP):
    """Return an IP packet. The kernel fills in its length."""
    header = struct.pack(">4s8xBB", ports, header_size << 2, flags).ljust(header_size, b"\0")
    return struct.pack(">B7xBB2x", 0x45, 64, protocol) + link + header + payload


def transmit(packet):
    """Send a packet to 127.77.2.2, and return it as it arrived."""
    with socket.socket(type=socket.SOCK_RAW, proto=packet[9]) as raw:
        raw.setsockopt(socket.IPPROTO_IP, socket.IP_HDRINCL, 1)
        raw.settimeout(10)
        raw.bind(("127.77.2.2", 0))
        raw.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))
        return raw.recv(2000)


@pytest.fixture
def log():
    skip_without_kernel_path()
    with contextlib.closing(PacketLog(GROUP)) as opened:
        yield opened


def count_copies(log, packet):
    return sum(bytes(messages).count(packet[12:]) for messages in log.read())


@pytest.fixture
def is_forwarded(log):
    def probe(packet):
        transmit(packet)
        copies = count_copies(log, packet)
        assert copies <= 1
        return copies == 1

    return probe


@pytest.fixture
def flows(log):
    with contextlib.closing(PassingFlows(REAL, REAL, GROUP, 1)) as table:
        yield table


@pytest.mark.net
def test_only_the_links_in_the_set_are_forwarded_and_none_after_closing(is_forwarded):
    more_than_one_message = {b"\xff" + number.to_bytes(7) for number in range(3300)}

    with contextlib.closing(PassingLinks(REAL, REAL, GROUP, 1, FLUSH_ADDRESS)) as table:
        for links in (set(), {LINK}, {LINK, OTHER_LINK}, {OTHER_LINK}, {LINK, *more_than_one_message}):
            table.set(links)
            for link in (LINK, OTHER_LINK):
                assert is_forwarded(segment(link=link)) == (link in links)

    assert not is_forwarded(segment())


@pytest.mark.net
def test_a_forwarded_packet_is_translated_and_a_flush_hands_over_its_original(log):
    presented = REAL if is_in_user_namespace() else bytes([127, 78])  # some kernels let only the host's root translate
    link = bytes([*REAL, 1, 2, *presented, 2, 2])

    with contextlib.closing(PassingLinks(REAL, presented, GROUP, 100, FLUSH_ADDRESS)) as table:
        table.set([link])
        arrived = transmit(segment(link=link))
        with socket.socket(type=socket.SOCK_DGRAM) as flusher, pytest.raises(PermissionError):
            flusher.sendto(b"", (FLUSH_ADDRESS, 9))

        assert count_copies(log, segment(link=link)) == 1
    assert arrived[12:20] == bytes([*presented, 1, 2, *REAL, 2, 2])


@pytest.mark.net
def test_one_tcp_connection_is_forwarded_until_the_set_is_cleared(flows, is_forwarded):
    flows.clear()
    flows.add(LINK, PORTS)
    assert is_forwarded(segment(b"append"))
    assert not is_forwarded(segment(b"append", ports=OTHER_PORTS))
    assert not is_forwarded(segment(b"append", link=OTHER_LINK))
    assert not is_forwarded(segment(b"append", protocol=socket.IPPROTO_UDP))

    flows.clear()
    assert not is_forwarded(segment(b"append"))


@pytest.mark.net
def test_without_ports_only_bare_acknowledgements_are_forwarded(flows, is_forwarded):
    flows.add(LINK, None)
    assert is_forwarded(segment())
    assert not is_forwarded(segment(link=OTHER_LINK))
    assert not is_forwarded(segment(b"x"))
    assert not is_forwarded(segment(flags=ACK | FIN))
    assert not is_forwarded(segment(bytes(12), header_size=20))

    flows.add(LINK, PORTS)
    assert is_forwarded(segment())


@pytest.mark.net
def test_a_new_connection_or_http_exchange_returns_to_the_queue_with_all_that_follows(flows, is_forwarded):
    beginnings = [segment(flags=SYN), segment(flags=SYN | ACK)]
    beginnings += [segment(start, header_size=size) for start in HTTP_STARTS for size in (20, 32, 44)]

    for beginning in beginnings:
        flows.add(LINK, PORTS)
        assert is_forwarded(segment(b"an append"))
        assert not is_forwarded(beginning)
        assert not is_forwarded(segment(b"a vote"))


def test_a_refused_table_gives_the_first_reason_and_closes_its_socket(monkeypatch):
    kernel = FakeNetlink(acknowledgement() + acknowledgement(errno.EPERM) + acknowledgement(errno.ENOENT))
    monkeypatch.setattr(nftables, "netfilter", lambda: kernel)

    with pytest.raises(PermissionError, match="nftables: "):
        LinkTable("refused", ())

    assert kernel.is_closed


def test_the_socket_has_room_for_all_links_of_the_largest_cluster(monkeypatch):
    kernel = FakeNetlink(acknowledgement(serial=2), acknowledgement(serial=3))
    monkeypatch.setattr(nftables, "netfilter", lambda: kernel)

    LinkTable("large", ())

    (send_buffer_bytes,) = kernel.options.values()
    assert send_buffer_bytes > 250 * 250 * 20


@pytest.mark.net
def test_a_refusal_of_the_last_step_is_noticed():
    skip_without_kernel_path()
    no_such_hook = 99
    with pytest.raises(OSError, match="nftables: "):
        LinkTable("refused", [TableChain("chain", no_such_hook, ())])


@pytest.mark.parametrize(
    ("release", "can"), [("5.18.0", True), ("6.1.0-13-amd64", True), ("5.17.9", False), ("4.19", False), ("?", False)]
)
def test_forwarding_needs_linux_5_18(monkeypatch, release, can):
    monkeypatch.setattr(nftables.os, "uname", lambda: SimpleNamespace(release=release))
    assert kernel_can() == can
