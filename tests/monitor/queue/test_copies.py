"""Copies of packets out of the kernel's log: compiled and interpreted read the same, and nothing is read wrongly."""

import socket
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.monitor.packets.checksums import internet_checksum
from raftmon.monitor.packets.view import repaired
from raftmon.monitor.queue.copies import Copies
from raftmon.monitor.queue.kernel_path import in_order
from raftmon.monitor.recorder.pipe import FrameDecoder, PipeFrame, encode
from raftmon.setup.speedups.loader import fastest
from tests.support.machine import needs_compiler

KINDS = sorted({Copies, fastest(Copies)}, key=repr)
PAIRS = [bytes([10, 77, one, 2, 10, 78, other, 2]) for one, other in ((1, 2), (2, 1))]
SECOND = 1_000_000_000


def packet(pair, payload=b"", *, protocol=6, cut=0, partial=True):
    """An IP packet whose sender left the transport checksum to the card, or did not."""
    transport = bytearray(20 if protocol == 6 else 8)
    transport[12:13] = b"\x50" if protocol == 6 else b""
    length = len(transport) + len(payload)
    data = bytes([0x45, 0, *(20 + length).to_bytes(2, "big"), 0, 0, 0, 0, 64, protocol, 0, 0]) + pair
    data = data[:10] + internet_checksum(data).to_bytes(2, "big") + data[12:]
    begun = sum(struct.unpack(">4H", pair)) + protocol + length
    while begun >> 16:
        begun = (begun & 0xFFFF) + (begun >> 16)
    at = 16 if protocol == 6 else 6
    transport[at : at + 2] = begun.to_bytes(2, "big")
    whole = data + bytes(transport) + payload
    whole = whole if partial else repaired(whole)
    return whole[: len(whole) - cut]


def attribute(kind, value):
    return struct.pack("=HH", len(value) + 4, kind) + value + b"\0" * (-len(value) % 4)


def message(data, number=None, time_ns=None, kind=4 << 8):
    body = struct.pack(">BBH", socket.AF_INET, 0, 77) + attribute(1, b"\x08\0\0\0")
    if time_ns is not None:
        body += attribute(3, struct.pack(">QQ", time_ns // SECOND, time_ns % SECOND // 1000))
    body += attribute(9, data)
    if number is not None:
        body += attribute(12, number.to_bytes(4, "big"))
    return struct.pack("=IHHII", 16 + len(body), kind, 0, 0, 0) + body + b"\0" * (-len(body) % 4)


def read(kind, story):
    copies = kind({PAIRS[0]: 0, PAIRS[1]: 5})
    said = []
    for messages, offset_ns, now_ns in story:
        copies.add(memoryview(messages), offset_ns, now_ns)
        said.append((copies.waiting, copies.lost, copies.cut))
    batch = copies.take()
    return said, batch and (*batch[:3], dict(batch[3]), batch[4]), copies.take()


packets = st.builds(
    packet,
    st.sampled_from([*PAIRS, bytes(8)]),
    st.binary(max_size=40),
    protocol=st.sampled_from([6, 6, 17, 1]),
    cut=st.sampled_from([0, 0, 0, 1, 30]),
    partial=st.booleans(),
)
messages = st.builds(
    message,
    packets | st.binary(max_size=60),
    st.none() | st.integers(0, 2**32 - 1) | st.integers(0, 5),
    st.none() | st.integers(0, 2**60),
    st.sampled_from([4 << 8, 4 << 8, 3]),
)
pieces = st.lists(messages | st.binary(max_size=30), max_size=6).map(b"".join)


@pytest.mark.slow
@needs_compiler
@given(st.lists(st.tuples(pieces, st.integers(0, 2**60), st.integers(0, 2**60)), max_size=4))
def test_both_read_the_same(story):
    assert read(Copies, story) == read(fastest(Copies), story)


@pytest.mark.parametrize("kind", KINDS)
def test_a_copy_is_kept_on_its_link_with_its_own_time(kind):
    data = packet(PAIRS[1], b"odd")
    offset_ns, now_ns = 1_700_000_000 * SECOND, 50 * SECOND
    story = [(message(data, 0, offset_ns + 49 * SECOND + 5_000), offset_ns, now_ns)]
    said, (chunk, count, size, links, last_ns), _ = read(kind, story)
    ((time_ns, link, recorded, comment, delivered, sent),) = FrameDecoder().feed(chunk)
    assert (time_ns, link, comment, delivered, sent) == (49 * SECOND + 5_000, 5, "", True, None)
    assert recorded == data
    assert (said, count, size, links, last_ns) == ([(True, 0, 0)], 1, len(data), {5: 1}, time_ns)


@pytest.mark.parametrize("kind", KINDS)
def test_copies_that_never_came_are_counted_and_calls_are_not_kept(kind):
    call = packet(bytes(4) + socket.inet_aton("127.77.0.1"), protocol=17)
    first = b"".join(
        [message(packet(PAIRS[0]), 0, 0), message(call, 1, 0), message(packet(PAIRS[0], b"x", cut=1), 4, 0)]
    )
    said, batch, _ = read(kind, [(first, 0, SECOND), (message(packet(PAIRS[0]), 5, 0), 0, SECOND)])
    assert said == [(True, 2, 1), (True, 2, 1)]
    assert batch[1] == 3


@pytest.mark.parametrize("kind", KINDS)
def test_where_the_clock_was_set_the_order_stays(kind):
    story = [
        (message(packet(PAIRS[0]), number, time_ns), 0, 100) for number, time_ns in enumerate((90_000, 50_000, 10))
    ]
    _, batch, _ = read(kind, story)
    assert [frame[0] for frame in FrameDecoder().feed(batch[0])] == [100, 100, 100]


frames = st.lists(
    st.builds(PipeFrame, st.integers(0, 9), st.integers(0, 3), st.binary(max_size=5), st.sampled_from(["", "why"]))
)


@pytest.mark.slow
@given(frames, frames)
def test_copies_and_judged_packets_come_in_the_order_of_their_times(copies, judged):
    copies.sort(key=lambda frame: frame.time_ns)
    judged.sort(key=lambda frame: frame.time_ns)
    together = sorted([*copies, *judged], key=lambda frame: frame.time_ns)  # stable: of equal ones the copy first
    assert in_order(encode(copies), encode(judged)) == encode(together)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    "damaged",
    [
        bytes(16),
        message(packet(PAIRS[0]), 1)[:-1],
        message(packet(PAIRS[0]), kind=3),
        struct.pack("=IHHII4xHH", 24, 4 << 8, 0, 0, 0, 0, 9),
        struct.pack("=IHHII4xHH", 64, 4 << 8, 0, 0, 0, 48, 9) + packet(PAIRS[0]),
    ],
    ids=["empty message", "cut message", "no packet", "empty attribute", "cut attribute"],
)
def test_a_damaged_message_gives_no_copy_and_spoils_no_earlier_one(kind, damaged):
    _, (_, count, _, links, last_ns), rest = read(kind, [(message(packet(PAIRS[1])) + damaged, 0, SECOND)])
    assert (count, links, last_ns, rest) == (1, {5: 1}, SECOND, None)


def test_a_changed_packet_keeps_both_versions_between_copies():
    first, changed, last = PipeFrame(1, 0, b"a"), PipeFrame(2, 1, b"old", "why", sent=b"new"), PipeFrame(3, 0, b"b")
    assert in_order(encode([first, last]), encode([changed])) == encode([first, changed, last])
