"""Segments are read and written as scapy reads and writes them."""

import pytest
from scapy.layers.inet import IP, TCP, UDP
from scapy.layers.inet6 import IPv6

from raftmon.monitor.packets.view import ACK, URG
from raftmon.monitor.splice.segments import OutgoingSegment, build, options_with, parse, sack_option, stamp_option

IPV4 = IP(src="10.0.0.1", dst="10.0.0.2")
IPV6 = IPv6(src="fd00::1", dst="fd00::2")
EMPTY = bytes(IPV4 / TCP(flags=0, window=0))
SCALE = b"\3\3\7"


def test_options_are_read_and_the_window_scale_is_capped():
    options = [
        ("MSS", 1400),
        ("NOP", None),
        ("SAckOK", b""),
        ("WScale", 15),
        ("Timestamp", (5, 6)),
        ("SAck", (1, 2, 3, 4)),
    ]

    segment = parse(bytes(IPV4 / TCP(options=options)))

    assert (segment.mss, segment.scale, segment.stamps, segment.sack) == (1400, 14, (5, 6), ((1, 2), (3, 4)))


def test_zeros_are_read_as_zeros():
    assert parse(EMPTY) == OutgoingSegment(0, 0, 0, 0, b"", b"")


@pytest.mark.parametrize(
    ("options", "scale"),
    [
        pytest.param(SCALE + b"\2", 7, id="no size"),
        pytest.param(b"\1\3\4\7", None, id="cut off"),
        pytest.param(b"\2\1" + SCALE + bytes(3), None, id="impossible size"),
        pytest.param(b"\0\2" + SCALE + bytes(3), None, id="behind the end"),
        pytest.param(SCALE + b"\2\3\1" + b"\5\3\1" + b"\x08\3\1", 7, id="wrong sizes"),
    ],
)
def test_a_damaged_option_is_ignored(options, scale):
    segment = parse(build(EMPTY, OutgoingSegment(1, 1, ACK, 1, b"", options)))

    assert (segment.scale, segment.mss, segment.stamps, segment.sack) == (scale, None, None, ())


def test_anything_but_one_complete_segment_is_not_parsed():
    fragment = EMPTY[:6] + b"\x20" + EMPTY[7:]

    assert list(map(parse, [bytes(IPV4 / UDP()), fragment, EMPTY[:-1], EMPTY + b"x"])) == [None] * 4


@pytest.mark.parametrize("network", [IPV4, IPV6], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize(("flags", "urgent"), [(ACK, 0), (ACK | URG, 3)])
def test_a_built_packet_has_its_lengths_and_checksums(network, flags, urgent):
    segment = OutgoingSegment(2**32 + 1, 2, flags, 99, b"data", stamp_option((5, 6)))
    options = [("NOP", None), ("NOP", None), ("Timestamp", (5, 6))]
    expected = network / TCP(seq=1, ack=2, flags=flags, window=99, urgptr=urgent, options=options) / b"data"

    assert build(bytes(network / TCP(urgptr=3)), segment) == bytes(expected)


@pytest.mark.parametrize("blocks", [(), ((7, 8),)])
def test_fewer_sack_blocks_leave_the_other_options_in_place(blocks):
    stamps = stamp_option((5, 6))

    edited = options_with(sack_option([(1, 2), (3, 4)]) + stamps, blocks)

    assert edited == sack_option(blocks).rjust(20, b"\1") + stamps
