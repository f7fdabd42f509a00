"""Frames become blocks of the capture, with real addresses and complete checksums, in whatever pieces they come."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from scapy.layers.inet import IP, TCP, UDP
from scapy.layers.inet6 import IPv6
from scapy.packet import Raw

from raftmon.monitor.config import MonitorConfig
from raftmon.monitor.packets.addresses import AddressBook
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.checksums import readdress
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.packets.view import transport_sum_is_valid
from raftmon.monitor.recorder.pipe import NO_LINK, NOBODY, PipeFrame, encode
from raftmon.monitor.recorder.record_path import RecordPath
from raftmon.setup.speedups.loader import fastest
from raftmon.setup.topology import Topology
from tests.monitor.queue.test_copies import PAIRS
from tests.monitor.queue.test_copies import packet as unfinished_packet
from tests.monitor.queue.test_copies import packets as unfinished_packets
from tests.support.machine import needs_compiler

TOPOLOGIES = [Topology.star(2), Topology.star(2, transparent=True)]
BOOKS = [
    AddressBook(MonitorConfig.of_topology(topology, Path("/x"), monotonic_ns=1, wall_ns=2)) for topology in TOPOLOGIES
]
NAMES = [*map(str, BOOKS[0].links), str(NOBODY)]
OFFSET_NS = 1_700_000_000_000_000_000

addresses = st.sampled_from(["10.77.1.2", "10.78.1.2", "10.77.2.2", "10.78.2.2", "10.79.1.2", "10.0.0.1"])
payloads = st.binary(max_size=30)


def _tcp(source, target, payload, options, fragment):
    return bytes(IP(src=source, dst=target, options=options, frag=fragment) / TCP(dport=2380) / Raw(payload))


packets = st.one_of(
    st.builds(_tcp, addresses, addresses, payloads, st.sampled_from([[], [], b"\0\0\0\0"]), st.sampled_from([0, 0, 5])),
    st.builds(
        lambda source, target, data: bytes(IP(src=source, dst=target) / UDP() / Raw(data)),
        addresses,
        addresses,
        payloads,
    ),
    st.builds(lambda data: bytes(IPv6(src="fd77:0:0:1::2", dst="fd78:0:0:2::2") / UDP() / Raw(data)), payloads),
    st.binary(max_size=60),
    st.builds(lambda size: b"\x45" + bytes(size), st.integers(0, 60)),
)
times = st.integers(0, 2**62)
links = st.sampled_from([0, 1, 2, 3, NO_LINK])
frames = st.one_of(
    st.tuples(times, links, packets),
    st.builds(PipeFrame, times, links, packets, st.text(max_size=5), st.booleans(), st.none() | packets),
)


def fed(book, pieces, version=lambda source: source):
    path = version(RecordPath)(book, version(PcapngWriter)(NAMES, OFFSET_NS, "raftmon"))
    number = 0
    for piece in pieces:
        number += path.feed(piece, number).packets
    return number, path.pending_bytes, path.waiting_bytes, path.take(), path.dropped


@pytest.mark.slow
@settings(max_examples=100)
@given(st.sampled_from(BOOKS), st.lists(frames, max_size=12), st.integers(1, 200))
def test_any_bytes_in_any_pieces_give_the_same_blocks(book, story, piece):
    story = [frame for frame in story if frame[1] == NO_LINK or frame[1] < len(book.links)]
    data = encode(story)
    whole = fed(book, [data])
    assert whole[:2] == (len(story), 0)
    assert fed(book, [data[at : at + piece] for at in range(0, len(data), piece)]) == whole


@pytest.mark.slow
@needs_compiler
@settings(max_examples=100)
@given(st.sampled_from(BOOKS), st.lists(packets | unfinished_packets, max_size=12), st.text(max_size=5))
def test_compiled_and_interpreted_give_the_same_blocks(book, arrived, comment):
    data = encode([PipeFrame(7, 0, packet, comment) for packet in arrived])
    assert fed(book, [data], fastest) == fed(book, [data])
    for packet in arrived:
        assert fastest(readdress)(packet, PAIRS[1]) == readdress(packet, PAIRS[1])


def test_a_packet_goes_into_the_file_between_real_addresses_with_good_checksums(tmp_path):
    arrived = _tcp("10.77.1.2", "10.78.2.2", b"hello", [], 0)
    path = RecordPath(BOOKS[0], PcapngWriter(NAMES, OFFSET_NS, "raftmon"))
    assert path.feed(encode([(7, 0, arrived), (8, NO_LINK, b"\x45?")]), 3) == (2, len(arrived) + 2, 7)
    file = tmp_path / "x.pcapng"
    file.write_bytes(PcapngWriter(NAMES, OFFSET_NS, "raftmon").header + path.take())
    found = list(read_capture(file))
    real = _tcp("10.77.1.2", "10.77.2.2", b"hello", [], 0)
    assert [(packet.time_ns, packet.data) for packet in found] == [(OFFSET_NS + 7, real), (OFFSET_NS + 8, b"\x45?")]
    assert path.waiting_bytes == 0


def test_many_large_packets_fit():
    arrived = _tcp("10.77.1.2", "10.78.2.2", bytes(60_000), [], 0)
    path = RecordPath(BOOKS[0], PcapngWriter(NAMES, OFFSET_NS, "raftmon"))
    chunk = encode([(7, 0, arrived)] * 50)
    assert path.feed(chunk, 0).packets == 50
    assert len(path.take()) > 50 * len(arrived)


@pytest.mark.parametrize("size", [0, 1, 2, 3, 5000, 5002, 5003, 65_001])
@pytest.mark.parametrize("comment", ["", "delay 5.000 ms", "two\nlines"])
def test_a_checksum_that_was_left_to_the_network_card_is_completed(size, comment):
    arrived = unfinished_packet(PAIRS[0], (b"\xff\xfe\x07" * size)[:size])
    path = RecordPath(BOOKS[0], PcapngWriter(NAMES, OFFSET_NS, "raftmon"))

    path.feed(encode([PipeFrame(7, 0, arrived, comment)]), 0)

    assert not transport_sum_is_valid(arrived)
    assert transport_sum_is_valid(path.take()[28 : 28 + len(arrived)])
