"""A splicer that joins late sends with the segment size and the window scale of the handshake."""

import struct

import pytest

from raftmon.monitor.packets.view import ACK, SYN, PacketView
from raftmon.monitor.splice.handshakes import HandshakeTable
from raftmon.monitor.splice.segments import OutgoingSegment, build, parse
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.topology import Link
from tests.monitor.splice.model import Pass, template


def make_syn(source, target, mss=112, scale=None):
    options = b"" if mss is None else struct.pack("!BBH", 2, 4, mss)
    options += b"" if scale is None else bytes([1, 3, 3, scale])
    head = template(f"10.0.0.{source}", f"10.0.0.{target}", source, target)
    return PacketView(build(head, OutgoingSegment(0, 0, SYN, 0, b"", options)), Link(f"n{source}", f"n{target}"))


def measure_segments(syns, informed_by_sender=True):
    """Return the sizes of the first segments of 2,000 inserted bytes, if the receiver's window field is 150."""
    table = HandshakeTable()
    for syn in syns:
        table.add(syn)

    splicer = Splicer(Pass(), Pass())
    views = {True: make_syn(1, 2), False: make_syn(2, 1)}
    table.inform(splicer, views[informed_by_sender], forth=informed_by_sender)
    for forth, view in views.items():
        splicer.packet(forth, build(view.data, OutgoingSegment(1, 1, ACK, 150, b"", b"")), 0)
    return [len(parse(packet).payload) for packet in splicer.insert(True, bytes(2000), 0)]


@pytest.mark.parametrize("informed_by_sender", [True, False])
@pytest.mark.parametrize(
    ("sender", "receiver", "sizes"),
    [
        ((112, 5), (900, 1), [100, 100, 100]),
        ((900, None), (112, 1), [100, 50]),
        ((1, 5), (900, None), [64, 64, 22]),
        ((None, 0), (900, 2), [524, 76]),
        ((9000, 0), (9000, 9), [1448, 552]),
    ],
)
def test_both_syns_decide_segment_size_and_window(sender, receiver, sizes, informed_by_sender):
    assert measure_segments([make_syn(1, 2, *sender), make_syn(2, 1, *receiver)], informed_by_sender) == sizes


def test_at_the_bound_the_flow_with_the_oldest_syn_is_forgotten(monkeypatch):
    monkeypatch.setattr("raftmon.monitor.splice.handshakes._MAX_SYNS", 2)
    opening, other, answer = make_syn(1, 2), make_syn(3, 2), make_syn(2, 1)

    assert measure_segments([opening, other, answer]) == measure_segments([]) == [524, 524, 524, 428]
    assert measure_segments([opening, other, opening, answer]) == [100, 50]
