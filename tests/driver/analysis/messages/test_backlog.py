"""Which packets carry bytes that waited in their sender."""

import pytest

from raftmon.driver.analysis.messages.backlog import find_backlog
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.view import ACK, SYN
from tests.monitor.raft.wire import Wire

MS = 1_000_000


class Capture:
    def __init__(self, interface="n1->n2"):
        self.wire = Wire(syn=False)
        self.interface = interface
        self.packets = []

    def send(self, at_ms, size, side="server", *, again=False, flags=ACK, comment=""):
        self.wire.seq[side] -= size * again
        data = self.wire.packet(side, bytes(size), flags)
        self.wire.seq[side] += size
        self.packets.append(CapturedPacket(at_ms, at_ms * MS, data, self.interface, comment))  # numbered by its time

    def stall(self, side="server"):
        self.send(1000, 50, side)
        for at_ms in (1200, 1600, 2400, 4000):
            self.send(at_ms, 50, side, again=True)

    def find_waits_ms(self):
        return {packet: wait_ns // MS for packet, wait_ns in find_backlog(self.packets).waits_ns.items()}


def test_what_an_acknowledgement_releases_has_waited_until_a_small_segment_empties_the_buffer():
    capture = Capture()
    capture.stall()
    capture.send(4001, 0, "client")
    capture.send(4002, 800)
    capture.send(4080, 0, "client")
    capture.send(4081, 60)
    capture.send(4180, 60)
    assert capture.find_waits_ms() == {4002: 3002, 4081: 3081}
    assert [retry[:3] for retry in find_backlog(capture.packets).retries] == [(4002, 2400 * MS, 4000 * MS)]


def test_data_long_after_the_acknowledgement_has_waited_only_if_that_was_delayed():
    for comment, waits_ms in (("", {}), ("delay 1000.000 ms", {5002: 4002})):
        capture = Capture()
        capture.stall()
        capture.send(4001, 0, "client", comment=comment)
        capture.send(5002, 60)
        assert capture.find_waits_ms() == waits_ms


def test_a_copy_is_no_stall():
    capture = Capture()
    capture.send(1000, 50)
    capture.send(1001, 50, again=True)
    capture.send(1100, 50)
    assert capture.find_waits_ms() == {}


def test_the_first_data_of_a_connection_that_took_long_to_open_has_waited():
    capture = Capture()
    for at_ms in (1000, 2000):
        capture.send(at_ms, 0, "client", flags=SYN)
    for at_ms in (2002, 3000):
        capture.send(at_ms, 60, "client")
    assert capture.find_waits_ms() == {2002: 1002}


@pytest.mark.parametrize(
    ("delay_ms", "data_ms", "waits_ms"), [(300, 1601, {1601: 601}), (300, 3000, {}), (20, 1041, {})]
)
def test_data_that_follows_a_slow_handshake_at_once_has_waited(delay_ms, data_ms, waits_ms):
    capture = Capture()
    comment = f"delay {delay_ms}.000 ms"
    capture.send(1000, 0, "client", flags=SYN, comment=comment)
    capture.send(1000 + delay_ms, 0, flags=SYN | ACK, comment=comment)
    capture.send(data_ms, 60, "client", comment=comment)
    capture.send(data_ms + 100, 60, "client", comment=comment)
    assert capture.find_waits_ms() == waits_ms


def test_tcpdump_on_the_receiver_infers_a_stall_from_the_other_direction():
    for interface, waits_ms in (("eth0", {4100: 3150}), ("n1->n2", {})):
        capture = Capture(interface)
        capture.send(950, 50)
        capture.stall("client")
        capture.send(4100, 50)
        capture.send(4500, 50)
        assert capture.find_waits_ms() == waits_ms
