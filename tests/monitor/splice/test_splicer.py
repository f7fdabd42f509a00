"""A spliced connection: both ends get exactly the edited streams, whatever the network does."""

import random
import struct

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmon.monitor.packets.view import ACK, FIN, RST, SYN
from raftmon.monitor.splice.direction import Departure, EditMap, Insert, Keep, Overwrite, Remove
from raftmon.monitor.splice.segments import OutgoingSegment, build, options_with, parse, sack_option, stamp_option
from raftmon.monitor.splice.splicer import MAX_OWNED, Splicer
from tests.monitor.splice.model import Pass, RandomEdits, is_probe, run, template
from tests.tools.fuzz_splice import fuzz

MS = 1_000_000


@pytest.mark.slow
@pytest.mark.parametrize("loss", [0.0, 0.1, 0.3])
@settings(deadline=None, max_examples=25)
@given(seed=st.integers(0, 2**32), sizes=st.tuples(st.integers(0, 2000), st.integers(0, 2000)))
def test_both_ends_get_the_edited_streams_whatever_the_network_does(seed, sizes, loss):
    rng = random.Random(seed)
    splicer = run(seed, sizes, (RandomEdits(rng), RandomEdits(rng)), loss=loss)
    assert splicer.refused == 0


@pytest.mark.slow
@settings(deadline=None, max_examples=50)
@given(seed=st.integers(0, 2**32))
def test_a_connection_without_edits_is_left_alone(seed):
    splicer = run(seed, (500, 500), (Pass(), Pass()), loss=0.1)
    assert not splicer.edited


class _Script(Pass):
    """An edit policy that answers from a list, in order; then it keeps."""

    def __init__(self, *answers):
        super().__init__()
        self._answers = list(answers)

    def feed(self, data):
        return self._answers.pop(0) if self._answers else super().feed(data)


class _Talk:
    """Two ends in the middle of a connection, or at its beginning; ``say`` gives the segments that come out."""

    def __init__(self, *answers, begins=False):
        self.splicer = Splicer(_Script(*answers), Pass())
        self.heads = template("10.0.0.2", "10.0.0.1", 2, 1), template("10.0.0.1", "10.0.0.2", 1, 2)
        if begins:  # without an option for windows: they are what they say
            self.say(True, 999, 0, flags=SYN)
            self.say(False, 4999, 1000, flags=SYN | ACK)
        self.say(True, 1000, 5000)
        self.say(False, 5000, 1000)

    def packet(self, forth, seq, ack, data=b"", flags=ACK, window=1000):
        return build(self.heads[forth], OutgoingSegment(seq, ack, flags, window, data, b""))

    def say(self, forth, seq, ack, data=b"", flags=ACK, window=1000, now_ns=0):
        outcome = self.splicer.packet(forth, self.packet(forth, seq, ack, data, flags, window), now_ns)
        out = [*([outcome.packet] if outcome.packet else []), *outcome.extra]
        return [(packet[21] == 1, parse(packet)) for packet in out]


def _join(*answers):
    """Return a talk whose splicer has seen no packet yet."""
    talk = _Talk()
    talk.splicer = Splicer(_Script(*answers), Pass())
    return talk


def _shape(segments):
    return [(forth, one.seq, one.ack, one.payload) for forth, one in segments]


def test_what_is_taken_out_is_acknowledged_to_its_sender_and_what_follows_moves_up():
    talk = _Talk([Remove(4)], [Keep(3)])
    assert _shape(talk.say(True, 1000, 5000, b"lost")) == [(True, 999, 5000, b"\0")]
    assert _shape(talk.say(False, 5000, 1000)) == [(False, 5000, 1004, b"")]
    assert _shape(talk.say(True, 1004, 5000, b"abc")) == [(True, 1000, 5000, b"abc")]
    assert _shape(talk.say(False, 5000, 1003)) == [(False, 5000, 1007, b"")]
    assert _shape(talk.say(True, 1000, 5000, b"lost")) == [(True, 1002, 5000, b"\0")]


@pytest.mark.parametrize("edits", [[Remove(4)], [Remove(1), Keep(3)], [Keep(4), Insert(b"new")]])
def test_a_lost_acknowledgement_of_the_newest_segment_is_repeated(edits):
    talk = _Talk(edits)
    delivered = sum(len(segment.payload) for _, segment in talk.say(True, 1000, 5000, b"last") if not is_probe(segment))
    talk.say(False, 5000, 1000 + delivered)  # lost on its way from the splicer to the sender

    assert _shape(talk.say(True, 1000, 5000, b"last")) == [(True, 999 + delivered, 5000, b"\0")]
    assert _shape(talk.say(False, 5000, 1000 + delivered)) == [(False, 5000, 1004, b"")]


def test_bytes_beyond_a_window_that_insertions_have_used_up_need_no_retransmission():
    talk = _Talk(begins=True)
    talk.splicer.insert(True, bytes(1000), 0)
    assert b"own" not in [segment.payload for _, segment in talk.say(True, 1000, 5000, b"own")]

    assert (True, 2000, 5000, b"own") in _shape(talk.say(False, 5000, 2000))


def test_own_segments_acknowledge_no_byte_that_was_lost_before_the_splicer_joined():
    splicer = Splicer(Pass(), Pass())
    splicer.join_at(False, 6000)
    splicer.packet(True, _Talk().packet(True, 1000, 5000, b"abc", window=77), 0)
    splicer.packet(False, _Talk().packet(False, 6000, 1003), 0)

    (own,) = map(parse, splicer.insert(True, b"new", 0))

    assert (own.ack, own.window) == (5000, 77)


def test_released_messages_leave_room_for_withheld_bytes(monkeypatch):
    monkeypatch.setattr("raftmon.monitor.splice.splicer.MAX_EDITS", 4)
    talk = _Talk([Remove(3)], [Insert(b"abc"), Keep(1)])
    talk.say(True, 1000, 5000, b"abc")
    while talk.splicer.insert(True, b"released", 0) is not None:
        pass

    assert b"abc" in [segment.payload for _, segment in talk.say(True, 1003, 5000, b"d")]


def test_no_keepalive_overtakes_bytes_that_are_under_way():
    talk = _Talk([Keep(3)], [Remove(4)])
    talk.say(True, 1000, 5000, b"abc")

    (_, acknowledgement), (_, probe) = talk.say(True, 1003, 5000, b"lost")

    assert (acknowledgement.seq, acknowledgement.payload) == (1003, b"")
    assert probe.seq > 1003 + (0xFFFF << 14)


def test_resets_reach_a_receiver_wherever_it_is_in_an_insertion():
    talk = _Talk(begins=True)
    talk.splicer.insert(True, bytes(1500), 0)

    resets = [parse(packet) for packet in talk.splicer.reset()]

    assert [(reset.seq, reset.flags) for reset in resets] == [(seq, RST | ACK) for seq in (5000, 1000, 2000, 2500)]
    assert (talk.splicer.reset(), talk.splicer.due_ns) == ([], None)


def test_a_flush_sends_an_insertion_that_waits_for_its_delayed_packet():
    talk = _Talk([Keep(1)], [Insert(b"new"), Remove(3)])
    _send_stamped(talk, 1000, b"a", 10, 0, Departure())
    _send_stamped(talk, 1001, b"old", 11, 1, Departure(10**9))

    talk.splicer.flush()

    (inserted,) = map(parse, talk.splicer.tick(2))
    assert (inserted.payload, inserted.stamps[0]) == (b"new", 11)


def test_any_part_of_a_retransmission_is_overwritten_again():
    talk = _Talk([Keep(1), Overwrite(b"XY"), Keep(1), Overwrite(b"Z")])
    assert _shape(talk.say(True, 1000, 5000, b"abcde")) == [(True, 1000, 5000, b"aXYdZ")]
    talk.say(False, 5000, 1002)

    assert _shape(talk.say(True, 1002, 5000, b"cde")) == [(True, 1002, 5000, b"YdZ")]
    assert not talk.splicer.is_neutral
    talk.say(False, 5000, 1005)
    assert talk.splicer.is_neutral


def test_a_removal_beyond_the_bound_passes_and_is_counted(monkeypatch):
    monkeypatch.setattr("raftmon.monitor.splice.splicer.MAX_EDITS", 1)
    talk = _Talk([Keep(1), Remove(1), Keep(1), Remove(1)])

    assert b"".join(segment.payload for _, segment in talk.say(True, 1000, 5000, b"abcd")) == b"acd"
    assert (talk.splicer.refused, talk.splicer.next_seq(True)) == (1, 1004)


def test_an_insertion_does_not_wait_behind_an_unacknowledged_removal():
    talk = _Talk([Keep(3), Remove(4)])
    talk.say(True, 1000, 5000, b"abclost")

    assert [parse(packet).payload for packet in talk.splicer.insert(True, b"new", 0)] == [b"new"]


def test_what_is_put_in_is_sent_again_until_acknowledged_and_its_acknowledgement_stays_here():
    talk = _Talk()
    (first,) = talk.splicer.insert(True, b"new", 0)
    assert (parse(first).seq, parse(first).payload) == (1000, b"new")
    assert talk.splicer.tick(talk.splicer.due_ns) == [first]
    assert talk.say(False, 5000, 1003) == []
    assert (talk.splicer.owned, talk.splicer.due_ns) == (0, None)
    assert _shape(talk.say(True, 1000, 5000, b"old")) == [(True, 1003, 5000, b"old")]


def test_only_the_receivers_window_is_used_and_a_closed_one_is_probed_with_one_byte():
    talk = _Talk(begins=True)
    talk.say(False, 5000, 1000, window=1000)
    (first, second) = talk.splicer.insert(True, b"x" * 1500, 0)
    assert len(parse(first).payload) + len(parse(second).payload) == 1000
    talk.say(False, 5000, 2000, window=0)
    (probe,) = talk.splicer.tick(10**12)
    assert (parse(probe).seq, parse(probe).payload) == (2000, b"x")


def test_a_message_is_put_in_at_once_where_nobody_knows_by_what_the_window_is_multiplied():
    talk = _Talk()
    talk.say(False, 5000, 1000, window=94)  # an idle connection of Linux says so, and means 12 kB
    assert [parse(one).payload for one in talk.splicer.insert(True, b"x" * 500, 0)] == [b"x" * 500]
    talk.say(False, 5000, 1094, window=94)  # it did mean 94
    assert b"".join(parse(one).payload for one in talk.splicer.tick(10**12)) == b"x" * 406


def test_duplicate_acknowledgements_cause_no_flood_of_inserted_bytes():
    talk = _Talk()
    talk.say(False, 5000, 1000, window=60_000)
    talk.splicer.insert(True, bytes(3_000_000), 0)

    def count_sent(ack):
        return sum(len(segment.payload) for _, segment in talk.say(False, 5000, ack, window=60_000))

    assert sum(count_sent(1000) for _ in range(50)) < 100_000
    assert 5000 < count_sent(6000) <= 10_000


def test_the_senders_bytes_in_flight_delay_no_insertion():
    talk = _Talk()
    talk.say(False, 5000, 1000, window=60_000)
    for seq in range(1000, 101_000, 1000):
        talk.say(True, seq, 5000, bytes(1000))

    assert [parse(packet).payload for packet in talk.splicer.insert(True, b"new", 0)] == [b"new"]


def test_a_timeout_repeats_each_insertion_only_when_the_receiver_needs_it():
    talk = _Talk()
    talk.splicer.insert(True, b"first", 0)
    talk.say(True, 1000, 5000, b"own")
    talk.splicer.insert(True, b"second", 0)

    assert [parse(packet).payload for packet in talk.splicer.tick(10**12)] == [b"first"]
    assert [segment.payload for forth, segment in talk.say(False, 5000, 1008) if forth] == [b"second"]


def test_a_reset_bears_the_number_that_the_receiver_expects_and_nothing_is_sent_after_it():
    talk = _Talk()
    talk.splicer.insert(True, b"new", 0)
    ((_, reset),) = talk.say(True, 1000, 5000, flags=RST | ACK)
    assert reset.seq == 1000
    assert talk.splicer.insert(True, b"more", 0) is None
    assert talk.splicer.tick(10**12) == []


def test_a_reset_after_a_removal_has_the_number_of_the_shorter_stream():
    talk = _Talk([Keep(3), Remove(4), Keep(2)])
    talk.say(True, 1000, 5000, b"abclostde")
    ((_, reset),) = talk.say(True, 1009, 5000, flags=RST | ACK)
    assert reset.seq == 1005


def test_each_removed_byte_has_the_offset_of_its_removal():
    edits = EditMap()
    edits.keep(3)
    edits.remove(5)
    edits.keep(2)
    assert [edits.to_edited(offset) for offset in range(10)] == [0, 1, 2, 3, 3, 3, 3, 3, 3, 4]


def test_sack_blocks_get_the_senders_numbers():
    talk = _Talk([Keep(10), Remove(100), Keep(30)])
    talk.say(True, 1000, 5000, bytes(140))
    options = options_with(struct.pack("!BBBB8x", 1, 1, 5, 10), ((1020, 1040),))  # two NOPs and one block
    packet = build(talk.heads[False], OutgoingSegment(5000, 1000, ACK, 1000, b"", options))
    assert parse(talk.splicer.packet(False, packet, 0).packet).sack == ((1120, 1140),)


def _send_stamped(talk, seq, data, stamp, now_ns, departure):
    packet = build(talk.heads[True], OutgoingSegment(seq, 5000, ACK, 1000, data, stamp_option((stamp, 0))))
    outcome = talk.splicer.packet(True, packet, now_ns, departure)
    return b"".join(parse(one).payload for one in (outcome.packet, *outcome.extra) if not is_probe(parse(one)))


def test_an_insertion_waits_for_its_delayed_packet_and_has_no_newer_timestamp():
    talk = _Talk([Keep(1)], [Insert(b"new"), Remove(3)])
    _send_stamped(talk, 1000, b"a", 10, 0, Departure())
    assert _send_stamped(talk, 1001, b"old", 11, 1, Departure(10**9)) == b""
    assert _send_stamped(talk, 1004, b"b", 12, 2, Departure(2 * 10**9)) == b"b"  # the caller delays it

    assert talk.splicer.due_ns == 10**9
    assert talk.splicer.tick(10**9 - 1) == []
    (inserted,) = map(parse, talk.splicer.tick(10**9))
    assert (inserted.payload, inserted.stamps[0]) == (b"new", 11)


def test_an_insertion_does_not_wait_for_a_delayed_packet_without_edits():
    talk = _Talk([Keep(1)], [Insert(b"new"), Remove(3)])
    _send_stamped(talk, 1000, b"a", 10, 0, Departure(10**9))
    assert _send_stamped(talk, 1001, b"old", 11, 1, Departure()) == b"new"


def test_nothing_is_put_in_behind_a_fin_which_comes_after_what_was_put_in():
    talk = _Talk()
    talk.splicer.insert(True, b"new", 0)
    ((_, fin),) = talk.say(True, 1000, 5000, flags=FIN | ACK)
    assert (fin.seq, fin.flags & FIN) == (1003, FIN)
    assert talk.splicer.insert(True, b"late", 0) is None
    assert _shape(talk.say(False, 5000, 1004)) == [(False, 5000, 1001, b"")]


def test_more_than_the_bound_is_refused_and_counted():
    talk = _Talk()
    assert talk.splicer.insert(True, bytes(MAX_OWNED + 1), 0) is None
    assert talk.splicer.refused == 1


def test_acknowledgements_of_bytes_from_before_it_joined_pass_as_they_are():
    talk = _join([Remove(4)])
    talk.say(True, 1000, 5000, b"lost")
    assert _shape(talk.say(False, 5000, 900)) == [(False, 5000, 900, b"")]
    assert _shape(talk.say(False, 5000, 1000)) == [(False, 5000, 1004, b"")]


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from("kri"), st.integers(1, 20)), max_size=20), st.data())
def test_places_of_both_streams_agree(operations, data):
    edits, original, edited, n = EditMap(), [], [], 0
    for what, size in operations:
        fresh = list(range(n, n + size))
        n += size
        if what == "i":
            edits.insert(bytes(size))
            edited += [None] * size
            continue
        original += fresh
        edited += fresh if what == "k" else []
        (edits.keep if what == "k" else edits.remove)(size)
    acknowledged = data.draw(st.integers(0, len(edited)))
    edits.acknowledge(acknowledged)
    for place, byte in enumerate(original[edits.original_acked :], edits.original_acked):
        if byte in edited:
            at = edited.index(byte)
            assert edits.to_edited(place) == at
            assert edits.to_original(at, least=True) <= place <= edits.to_original(at)
            assert edits.to_original(at + 1, least=True) == place + 1
    passed = [
        (place, at + place - first)
        for first, last, at in edits.pieces(0, len(original))
        for place in range(first, last)
    ]
    wanted = [(place, edited.index(byte)) for place, byte in enumerate(original) if byte in edited]
    assert passed == [pair for pair in wanted if pair[0] >= edits.original_acked]


@pytest.mark.slow
def test_hostile_packets_harm_nothing():
    totals = fuzz(8_000, seed=3)
    assert min(totals["malformed"], totals["sent"], totals["edited"]) > 0


def test_the_timeout_doubles_up_to_two_seconds_and_starts_anew_at_progress():
    talk = _Talk()
    talk.splicer.insert(True, b"new", 0)

    times_ms = []
    for _ in range(6):
        due_ns = talk.splicer.due_ns
        assert talk.splicer.tick(due_ns - 1) == []
        assert [parse(packet).payload for packet in talk.splicer.tick(due_ns)] == [b"new"]
        assert _shape(talk.say(False, 5000, 1000, now_ns=due_ns + MS)) == [(False, 5000, 1000, b"")]
        times_ms.append(due_ns // MS)
    assert times_ms == [200, 600, 1400, 3000, 5000, 7000]

    talk.say(False, 5000, 1001, now_ns=8000 * MS)
    assert talk.splicer.due_ns == 8200 * MS


def test_bursts_of_new_and_of_repeated_segments_are_bounded():
    talk = _Talk()

    assert len(talk.splicer.insert(True, bytes(40 * 524), 0)) == 32
    assert sum(forth for forth, _ in talk.say(False, 5000, 1000)) == 8
    assert len(talk.splicer.tick(10**12)) == 1


def test_insertions_share_the_congestion_window_and_have_the_senders_segment_size():
    talk = _Talk()
    talk.say(True, 1000, 5000, bytes(40_000))

    packets = [packet for _ in range(3) for packet in talk.splicer.insert(True, bytes(40_000), 0)]

    assert [len(parse(packet).payload) for packet in packets] == [40_000, 40_000]


def test_unacknowledged_insertions_share_the_bound_on_memory(monkeypatch):
    monkeypatch.setattr("raftmon.monitor.splice.splicer.MAX_OWNED", 5)
    talk = _Talk()
    assert [bool(talk.splicer.insert(True, data, 0)) for data in (b"abc", b"def", b"gh")] == [True, False, True]

    talk.say(False, 5000, 1005)

    assert (talk.splicer.owned, talk.splicer.through(True)) == (0, (5, 5))


@pytest.mark.parametrize("first", [True, False])
def test_a_connection_is_over_at_its_second_fin_and_finished_at_the_last_acknowledgement(first):
    talk = _Talk()
    seq, ack = (1000, 5000) if first else (5000, 1000)

    talk.say(first, seq, ack, flags=FIN | ACK)
    assert (talk.splicer.is_over, talk.splicer.is_finished) == (False, False)
    talk.say(not first, ack, seq + 1, flags=FIN | ACK)
    assert (talk.splicer.is_over, talk.splicer.is_finished) == (True, False)
    talk.say(first, seq + 1, ack + 1)
    assert talk.splicer.is_finished


def test_a_withheld_fin_follows_what_is_inserted_meanwhile():
    talk = _Talk()
    talk.splicer.delays_end = lambda forth: forth
    assert [(one.payload, one.flags) for _, one in talk.say(True, 1000, 5000, b"end", FIN | ACK)] == [(b"end", ACK)]
    assert (talk.splicer.resume_end(True, 0), talk.splicer.is_neutral) == ([], False)

    talk.splicer.insert(True, b"new", 0)
    talk.splicer.delays_end = lambda _forth: False

    assert [one.seq for one in map(parse, talk.splicer.resume_end(True, 0)) if one.flags & FIN] == [1006]
    assert talk.splicer.resume_end(True, 0) == []


def test_a_fin_travels_with_the_last_part_of_its_segment():
    talk = _Talk([Keep(1), Remove(1)])

    segments = talk.say(True, 1000, 5000, b"abcd", FIN | ACK)

    assert [(one.seq, one.payload, one.flags) for _, one in segments] == [(1000, b"a", ACK), (1001, b"cd", FIN | ACK)]


def test_a_syn_opens_a_new_connection_unless_it_repeats_that_of_an_open_one():
    talk = _Talk(begins=True)
    talk.splicer.insert(True, b"new", 0)
    assert [talk.splicer.followed_by(True, seq) for seq in (999, 1000)] == [False, True]
    assert _shape(talk.say(True, 999, 0, flags=SYN)) == [(True, 999, 0, b"")]

    talk.say(False, 5000, 1000, flags=RST)

    assert (talk.splicer.followed_by(True, 999), talk.splicer.due_ns) == (True, None)


def test_only_a_stream_of_unchanged_length_skips_bytes():
    talk = _Talk([Remove(1)])
    assert Splicer(Pass(), Pass()).skip_to(True, 1010) == 0
    assert [talk.splicer.skip_to(True, seq) for seq in (1010, 1005, 1015)] == [10, 0, 5]

    talk.say(True, 1015, 5000, b"x")

    assert (talk.splicer.skip_to(True, 1020), talk.splicer.next_seq(True)) == (0, 1016)


@pytest.mark.parametrize(
    ("data", "flags", "missing"), [(b"x", ACK, 1000), (b"", FIN | ACK, 1000), (b"", ACK, None), (b"x", RST, None)]
)
def test_only_data_and_a_fin_wait_behind_a_gap(data, flags, missing):
    talk = _Talk()

    assert talk.splicer.packet(True, talk.packet(True, 1001, 5000, data, flags), 0).missing_seq == missing


def test_an_acknowledgement_beyond_the_decided_bytes_is_shifted_and_its_window_is_used():
    talk = _Talk([Remove(4)])
    talk.say(True, 1000, 5000, b"lost")

    assert _shape(talk.say(False, 5000, 1010, window=77)) == [(False, 5000, 1014, b"")]
    assert talk.splicer.through(True) == (0, 0)
    assert [parse(packet).window for packet in talk.splicer.insert(False, b"new", 0)] == [77]


@pytest.mark.parametrize(
    ("edits", "announced", "told"),
    [([Insert(bytes(100))], 1000, 900), ([Keep(1), Remove(2)], 1000, 1002), ([Keep(1), Remove(2)], 0xFFFF, 0xFFFF)],
)
def test_the_senders_window_ends_where_the_receivers_does(edits, announced, told):
    talk = _Talk(edits, begins=True)
    talk.say(True, 1000, 5000, b"abcd")

    assert [segment.window for _, segment in talk.say(False, 5000, 1000, window=announced)] == [told]


@pytest.mark.parametrize(
    ("ack", "block", "told"),
    [
        pytest.param(1000, (1025, 1030), ((1015, 1020),), id="up to a removal"),
        pytest.param(1000, (1010, 1020), (), id="only inserted bytes"),
        pytest.param(1010, (1025, 1030), (), id="inserted bytes are missing"),
        pytest.param(1005, (1000, 1005), (), id="acknowledged"),
        pytest.param(1000, (1025, 1099), (), id="never sent"),
    ],
)
def test_sack_blocks_report_only_the_senders_own_losses(ack, block, told):
    talk = _Talk([Keep(10), Insert(bytes(10)), Keep(10), Remove(5)])
    talk.say(True, 1000, 5000, bytes(30))
    packet = build(talk.heads[False], OutgoingSegment(5000, ack, ACK, 1000, b"", sack_option([block])))

    assert parse(talk.splicer.packet(False, packet, 0).packet).sack == told


def test_bytes_that_were_lost_before_the_splicer_joined_are_retransmitted():
    talk = _join([Remove(1)])
    talk.say(True, 1000, 5000, b"ab")

    segments = talk.say(True, 997, 5000, b"oldab", FIN | ACK)

    assert [(one.seq, one.payload, one.flags) for _, one in segments] == [(997, b"old", ACK), (1000, b"b", FIN | ACK)]


def test_a_removed_first_segment_draws_an_answer_also_through_a_firewall():
    _, _, keepalive = _shape(_join([Remove(4)]).say(True, 1000, 5000, b"lost"))

    assert keepalive == (True, 999, 5000, b"")


def test_before_any_acknowledgement_insertions_use_the_window_that_the_sender_has_used():
    talk = _join([Remove(4), Insert(b"longer")])

    assert _shape(talk.say(True, 1000, 5000, b"lost"))[-1] == (True, 1000, 5000, b"long")
    assert talk.splicer.insert(False, b"no header to copy", 0) is None


def test_the_window_of_a_syn_admits_an_insertion():
    talk = _join()
    talk.say(True, 999, 0, flags=SYN)
    talk.say(False, 4999, 1000, flags=SYN | ACK, window=2)

    assert [parse(packet).payload for packet in talk.splicer.insert(True, b"new", 0)] == [b"ne"]


def test_delayed_bytes_beyond_the_window_keep_their_delay():
    talk = _Talk(begins=True)
    talk.splicer.insert(True, bytes(1000), 0)
    _send_stamped(talk, 1000, b"own", 10, 0, Departure(10**9))

    assert not any(segment.payload for _, segment in talk.say(False, 5000, 2000))
    assert [parse(packet).payload for packet in talk.splicer.tick(10**9)] == [b"own"]
    assert talk.splicer.due_ns == 1200 * MS


@pytest.mark.parametrize("flags", [ACK, RST])
def test_a_late_segment_of_an_earlier_connection_does_not_begin_a_direction(flags):
    talk = _join([Remove(4)])
    talk.say(True, 999, 0, flags=SYN)
    assert _shape(talk.say(False, 77, 88, flags=flags)) == [(False, 77, 88, b"")]

    talk.say(False, 4999, 1000, flags=SYN | ACK)
    assert _shape(talk.say(True, 88, 77, flags=flags)) == [(True, 88, 77, b"")]

    assert (talk.splicer.next_seq(False), talk.splicer.closed) == (5000, False)


def test_adjacent_insertions_are_one_edit():
    edits = EditMap()
    for _ in range(1000):
        edits.insert(b"released")

    assert [edit.inserted for edit in edits.edits] == [b"released" * 1000]


def test_a_shifted_segment_that_its_sender_repeats_is_split_if_none_so_large_has_arrived():
    talk = _Talk([Remove(4)])
    talk.say(True, 1000, 5000, b"lost")

    sizes = [[len(part.payload) for _, part in talk.say(True, 1004, 5000, bytes(1400))] for _ in range(2)]

    assert sizes == [[1400], [1208, 192]]
