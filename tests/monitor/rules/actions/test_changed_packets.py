"""A rule may return several packets, and may give a whole packet to ``rewrite``."""

import pytest
from scapy.layers.inet import TCP, fragment
from scapy.packet import Raw

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.dry_run.samples import Sample, craft
from raftmon.monitor.packets.view import ICMP, UDP, PacketView, transport_sum_is_valid
from raftmon.monitor.packets.view import TCP as TCP_PROTOCOL
from raftmon.monitor.rules.actions.kinds import Call
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.guard import UserCodeError
from raftmon.monitor.rules.rule import Rule
from raftmon.rules import delay, duplicate, rewrite
from tests.monitor.rules.chains import MS, THERE, delays_ms, engine_with

DIGITS = b"0123456789"
SLICES = [b"0123", b"4567", b"89"]


def slice_segment(view, size=4, *, advances=True):
    """Return a TCP segment as scapy packets with at most ``size`` bytes of payload."""
    packets = []
    for start in range(0, view.payload_size, size):
        packet = view.scapy()
        packet[TCP].payload = Raw(view.payload[start : start + size])
        packet[TCP].seq = (view.seq + start * advances) % 2**32
        packets.append(packet)
    return packets


def evaluate(function, *later_rules, seq=1000):
    """Return the verdict on a segment of ``DIGITS``, and the counters of the function."""
    engine = engine_with(Rule("mine", ALWAYS, Call(function)), *later_rules)
    verdict = engine.chain(0)(craft(THERE, payload=DIGITS, seq=seq), MS)
    return verdict, engine.stats()["mine"]


@pytest.mark.parametrize(
    ("function", "later_rules", "payloads", "delay_ms"),
    [
        (slice_segment, [], SLICES, 0),
        (lambda view: slice_segment(view)[::-1], [], SLICES[::-1], 0),
        (lambda view: (view.scapy(), view.scapy()), [], [DIGITS, DIGITS], 0),
        (lambda view: [delay(5), *slice_segment(view), duplicate()], [], SLICES * 2, 5),
        (slice_segment, ["delay 7ms"], SLICES, 7),
        (slice_segment, ["drop"], [], 0),
        (
            slice_segment,
            [Rule("each", ALWAYS, rewrite(lambda old: old.replace(b"5", b"x")))],
            [b"0123", b"4x67", b"89"],
            0,
        ),
        (slice_segment, [Rule("whole", ALWAYS, Call(lambda view: rewrite(view.payload[::-1])))], [DIGITS[::-1]], 0),
    ],
)
def test_all_packets_of_a_list_leave_in_order_and_get_the_other_actions(function, later_rules, payloads, delay_ms):
    verdict, _ = evaluate(function, *later_rules)

    assert [PacketView(copy.data).payload for copy in verdict.copies] == payloads
    assert all(transport_sum_is_valid(copy.data) for copy in verdict.copies)
    assert delays_ms(verdict, MS) == [delay_ms] * len(payloads)


@pytest.mark.parametrize("seq", [1000, 2**32 - 5])
@pytest.mark.parametrize(
    ("function", "counters"),
    [
        (slice_segment, []),
        (lambda view: [view.scapy()] * 2, []),
        (lambda view: fragment(view.scapy(), 24), []),
        (lambda view: slice_segment(view, advances=False), ["changed"]),
        (lambda view: [packet / b"!" for packet in slice_segment(view)], ["changed", "resized"]),
    ],
)
def test_only_a_list_with_other_bytes_counts_as_a_change(function, counters, seq):
    verdict, counts = evaluate(function, seq=seq)

    assert [name for name in ("changed", "resized") if name in counts] == counters
    assert ("rewrite" in verdict.comment) == bool(counters)


def test_a_list_with_one_wrong_packet_leaves_the_original():
    def redirect_last(view):
        packets = slice_segment(view)
        packets[-1].dst = "10.9.9.9"
        return packets

    verdict, counts = evaluate(redirect_last)

    assert [copy.data for copy in verdict.copies] == [None]
    assert "keep src and dst" in counts["first_error"]


@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("protocol", [TCP_PROTOCOL, UDP, ICMP])
@pytest.mark.parametrize("new", [b"345", b"xyz", b"", b"much longer"])
@pytest.mark.parametrize("as_action", [rewrite, lambda data: rewrite(lambda _payload: data)])
def test_a_whole_packet_replaces_the_packet_and_gets_right_lengths(version, protocol, new, as_action):
    sample = Sample(THERE, 0, craft(THERE, protocol, payload=DIGITS, version=version))

    (result,) = replay(lambda view: as_action(view.data.replace(b"345", new)), [sample], on="packets")

    assert result.data == (craft(THERE, protocol, payload=DIGITS.replace(b"345", new), version=version),)


@pytest.mark.parametrize("old", [bytes((10, 78)), bytes((10,))], ids=["one address", "both"])
def test_a_whole_packet_with_another_address_is_refused(old):
    with pytest.raises(UserCodeError, match="changed an address"):
        replay(lambda view: rewrite(view.data.replace(old, b"\x0b" * len(old))), "n1->n2 udp", on="packets")


@pytest.mark.parametrize("inner_link", [THERE, THERE.reverse])
def test_the_packet_in_a_tunnel_stays_a_payload(inner_link):
    old, new = (craft(inner_link, ports=(1, 2), payload=payload) for payload in (b"old", b"new"))
    sample = Sample(THERE, 0, craft(THERE, UDP, payload=old))

    (result,) = replay(lambda _view: rewrite(new), [sample], on="packets")

    assert result.data == (craft(THERE, UDP, payload=new),)
