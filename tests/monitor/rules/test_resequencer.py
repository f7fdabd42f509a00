"""Segments behind a gap wait for it, and their sender learns of them by SACK blocks."""

import pytest

from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.packets.view import ACK, FIN, RST, SYN, UDP, PacketView
from raftmon.monitor.raft.treatment import BEHIND_GAP
from raftmon.monitor.rules import resequencer as resequencer_module
from raftmon.monitor.rules.actions.decision import Decision
from raftmon.monitor.rules.resequencer import GapCounters, Resequencer
from raftmon.monitor.rules.verdict import ACCEPT
from raftmon.monitor.splice.segments import MASK, OutgoingSegment, build, parse, sack_option, stamp_option
from tests.monitor.rules.chains import BACK, THERE

S = 10**9
PROBE = b"\0"


class Stream:
    """Both resequencers of a connection, and message rules that need its bytes in order, from 100 on."""

    def __init__(self):
        self.forward, self.backward = Resequencer(None), Resequencer(None)
        self.forward.reverse, self.backward.reverse = self.backward, self.forward
        self.forward.effect = self._read
        self.rule = lambda _decision: None
        self.next_seq = 100
        self.now_ns = 1000 * S
        self.acted = False

    def _read(self, decision):
        view = decision.view
        self.next_seq = max(self.next_seq, decision.received_seq or 0)
        if view.payload and view.seq > self.next_seq:
            decision.missing_seq = self.next_seq
            return False

        if view.payload:
            self.next_seq = max(self.next_seq, view.seq + view.payload_size)
        self.rule(decision)
        return False

    def make_view(self, seq, payload=b"x", flags=ACK, port=40000, stamps=None):
        segment = OutgoingSegment(seq, 7, flags, 1000, payload, stamp_option(stamps))
        return PacketView(build(craft(THERE, ports=(port, 2380)), segment), THERE, self.now_ns)

    def send(self, seq, payload=b"x", due_ns=0, verdict=None, **header):
        decision = Decision(self.make_view(seq, payload, **header))
        decision.due_ns, decision.verdict = due_ns, verdict
        self.acted = self.forward.apply(decision)
        return decision

    def answer(self, ack, payload=b"", flags=ACK, options=b""):
        segment = OutgoingSegment(7, ack, flags, 1000, payload, options)
        decision = Decision(PacketView(build(craft(BACK, ports=(2380, 40000)), segment), BACK, self.now_ns))
        self.acted = self.backward.apply(decision)
        return decision

    def acknowledge(self, ack, **header):
        """Return the acknowledgement number and the SACK blocks that the sender gets."""
        segment = parse(self.answer(ack, **header).packet)
        return segment.ack, list(segment.sack)


@pytest.fixture
def stream():
    return Stream()


def list_payloads(decision):
    return [PacketView(packet).payload for packet in (decision.packet, *decision.spliced)]


def test_segments_in_order_and_their_acknowledgements_pass_untouched(stream):
    assert (list_payloads(stream.send(100, b"a")), stream.acted) == ([b"a"], False)
    assert (stream.acknowledge(101), stream.acted) == ((101, []), False)


def test_a_segment_behind_a_gap_becomes_an_acknowledgement_and_a_probe(stream):
    decision = stream.send(101)

    assert (list_payloads(decision), decision.comments, stream.acted) == ([b"", PROBE], [BEHIND_GAP], True)
    assert stream.forward.counters == GapCounters(waited=1)
    assert (stream.forward.is_needed, stream.backward.is_needed) == (True, True)


def test_the_probe_is_sent_even_if_the_rules_absorb_the_acknowledgement(stream):
    def absorb(decision):
        decision.absorb("own")
        decision.spliced = (craft(THERE, payload=b"own"),)

    stream.rule = absorb

    assert list_payloads(stream.send(101)) == [PROBE, b"own"]


def test_waiting_segments_follow_in_order_up_to_the_next_gap(stream):
    for seq, payload in [(103, b"d"), (105, b"f"), (102, b"c")]:
        stream.send(seq, payload)

    assert (list_payloads(stream.send(100, b"a")), stream.acted) == ([b"a"], False)
    assert (list_payloads(stream.send(101, b"b")), stream.acted) == ([b"b", b"c", b"d", PROBE], True)
    assert list_payloads(stream.send(104, b"e")) == [b"e", b"f", PROBE]
    assert (list_payloads(stream.send(106, b"g")), stream.acted) == ([b"g"], False)


def test_a_released_segment_keeps_its_flags_and_gets_the_newest_timestamp(stream):
    stream.send(101, flags=ACK | FIN, stamps=(1, 1))
    assert stream.acknowledge(100) == (100, [(101, 103)])

    released = parse(stream.send(100, stamps=(9, 2)).spliced[0])

    assert (released.seq, released.flags, released.stamps) == (101, ACK | FIN, (9, 2))


def test_rules_act_on_a_released_segment_as_part_of_the_packet_that_fills_the_gap(stream):
    departures = []

    def replace_b(decision):
        if decision.view.payload == b"b":
            departures.append((decision.due_ns, decision.verdict))
            decision.lose("replaced")
            decision.rules.append("mine")
            decision.spliced = (craft(THERE, payload=b"B"),)

    stream.rule = replace_b
    stream.send(101, b"b")
    decision = stream.send(100, b"a", due_ns=2000 * S, verdict=ACCEPT)

    assert list_payloads(decision) == [b"a", b"B", PROBE]
    assert (decision.rules, decision.comments, departures) == (["mine"], ["replaced"], [(2000 * S, ACCEPT)])


def test_the_three_newest_blocks_are_reported_and_neighbours_are_merged(stream):
    for seq in (102, 104, 106, 108):
        stream.send(seq)
    assert stream.acknowledge(100) == (100, [(108, 109), (106, 107), (104, 105)])
    assert stream.acted

    stream.send(103)
    assert stream.acknowledge(100) == (100, [(102, 105), (108, 109), (106, 107)])


def test_the_receiver_keeps_its_timestamp_and_its_first_earlier_block(stream):
    stream.send(105)
    options = stamp_option((3, 4)) + sack_option([(91, 200), (80, 90), (60, 70)])

    segment = parse(stream.answer(100, options=options).packet)

    assert (segment.stamps, segment.sack) == ((3, 4), ((80, 90), (105, 106)))
    assert stream.acknowledge(100, payload=b"leaves no room") == (100, [])


def test_a_delayed_segment_is_reported_when_it_would_have_arrived(stream):
    stream.send(105, due_ns=stream.now_ns + S)
    assert (stream.acknowledge(100), stream.acted) == ((100, []), False)

    stream.now_ns += S
    assert stream.acknowledge(99) == (99, [])
    assert stream.acknowledge(100) == (100, [(105, 106)])


def test_no_acknowledgement_ends_at_reported_bytes_and_the_last_closes_the_gap(stream):
    stream.send(102)
    stream.acknowledge(100)
    stream.send(100, b"ab")

    assert stream.acknowledge(102) == (101, [(102, 103)])
    assert stream.acknowledge(103) == (103, [])
    assert not stream.forward.is_needed


@pytest.mark.parametrize("later_blocks", [[], [(110, 111)]])
def test_after_a_retransmission_released_segments_are_no_longer_reported(stream, later_blocks):
    for seq, _ in [(102, 103), *later_blocks]:
        stream.send(seq)
    stream.acknowledge(100)
    stream.send(100, b"ab")

    stream.send(102)

    assert stream.acknowledge(102) == (102, later_blocks)


def test_an_acknowledgement_of_the_missing_bytes_releases_what_waits(stream):
    stream.send(101, b"b")

    assert list_payloads(stream.answer(100)) == [b""]
    assert list_payloads(stream.answer(101)) == [b"", b"b", PROBE]


@pytest.mark.parametrize(("flags", "stays_open"), [(SYN, False), (RST, False), (ACK, True)])
@pytest.mark.parametrize("send", [Stream.send, Stream.answer])
def test_a_gap_ends_with_its_connection(stream, send, flags, stays_open):
    stream.send(105)

    send(stream, 100, b"", flags=flags)

    assert stream.forward.is_needed == stays_open


def test_a_gap_expires_130_seconds_after_its_last_segment(stream):
    stream.send(105)
    stream.now_ns += 100 * S
    stream.send(106)

    stream.forward.expire(stream.now_ns + 130 * S)
    assert stream.forward.is_needed

    stream.forward.expire(stream.now_ns + 131 * S)
    assert not stream.forward.is_needed


@pytest.mark.parametrize("relief", [{"payload": b"a"}, {"payload": b"", "flags": RST}])
def test_segments_beyond_the_bound_are_dropped_until_there_is_room(stream, monkeypatch, relief):
    monkeypatch.setattr(resequencer_module, "MAX_WAITING_BYTES", 1)
    stream.send(101)

    refused = stream.send(102)
    stream.send(100, **relief)

    assert (refused.lost, refused.comments) == (True, ["drop", "too many segments wait behind gaps"])
    assert not stream.send(110).lost
    assert stream.forward.counters == GapCounters(waited=2, dropped=1)


def test_the_number_of_flows_is_bounded(stream, monkeypatch):
    monkeypatch.setattr(resequencer_module, "_MAX_FLOWS", 2)
    for port in (1, 2, 3):
        stream.forward.follow(stream.make_view(100, port=port), passes=False)

    decisions = [stream.send(105, port=port) for port in (1, 2, 3, 2)]

    assert [decision.lost for decision in decisions] == [False, False, True, False]
    assert [decision.join_seq for decision in decisions] == [None, 100, 100, 100]


@pytest.mark.parametrize(
    ("segments", "join_seq"),
    [
        pytest.param([(50, False), (51, False)], 50, id="at the first loss"),
        pytest.param([(50, False), (50, True)], 51, id="after its retransmission"),
        pytest.param([(60, True), (50, True)], 61, id="not at a repeated segment"),
        pytest.param([(MASK, True)], 0, id="wrapped around"),
        pytest.param([(1 << 30, True)], None, id="outdated"),
    ],
)
def test_new_rules_begin_where_a_flow_has_got_to(stream, segments, join_seq):
    for seq, passes in segments:
        stream.forward.follow(stream.make_view(seq), passes=passes)
    stream.forward.follow(stream.make_view(90, b""), passes=True)
    stream.forward.follow(PacketView(craft(THERE, UDP, payload=b"x")), passes=True)

    assert stream.send(100).join_seq == join_seq


@pytest.mark.parametrize(("flags", "silence_s", "join_seq"), [(ACK, 130, 7), (ACK, 131, None), (SYN, 0, None)])
def test_a_lost_acknowledgement_shows_for_a_while_what_has_arrived(stream, flags, silence_s, join_seq):
    stream.forward.follow(stream.make_view(100, b"", flags), passes=False)

    stream.backward.expire(stream.now_ns + silence_s * S)

    assert stream.answer(100).join_seq == join_seq


def test_a_new_connection_does_not_inherit_the_position_of_its_ports(stream):
    stream.forward.follow(stream.make_view(50), passes=False)

    stream.forward.note_syn(stream.make_view(99, b"", SYN))

    assert stream.send(100).join_seq is None
