"""A scapy packet that a rule returns replaces the original."""

import pytest
from scapy.layers.inet import IP, UDP

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.rules.actions.decision import Decision
from raftmon.monitor.rules.actions.scapy_packets import is_changed, replace_packet
from raftmon.setup.errors import InputError


def build_packet(payload=b"12345678", checksum=None, **header):
    return bytes(IP(src="10.77.1.2", dst="10.78.2.2", **header) / UDP(sport=5, dport=6, chksum=checksum) / payload)


def test_only_a_changed_packet_replaces_the_original():
    decision = Decision(PacketView(build_packet()))
    packet = decision.view.scapy()
    assert not replace_packet([packet], decision)

    packet.load = b"1"

    assert replace_packet([packet], decision)
    assert (decision.packet, decision.comments) == (build_packet(b"1"), ["rewrite 36 B to 29 B"])


def test_a_fragment_keeps_the_checksum_that_covers_the_other_fragments():
    decision = Decision(PacketView(build_packet(checksum=7, flags="MF")))
    packet = decision.view.scapy()
    packet.ttl = 3

    replace_packet([packet], decision)

    assert decision.packet == build_packet(checksum=7, flags="MF", ttl=3)


def test_an_inner_layer_is_refused():
    view = PacketView(build_packet())

    with pytest.raises(InputError, match="a UDP layer; return the whole packet"):
        replace_packet([view.scapy()[UDP]], Decision(view))


def test_a_value_that_cannot_be_encoded_is_a_change():
    view = PacketView(build_packet())
    packet = view.scapy()
    assert not is_changed(packet, view)

    packet.ttl = 999

    assert is_changed(packet, view)
