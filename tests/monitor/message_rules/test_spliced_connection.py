"""How a stream is cut into units, and where a removed unit is put back."""

import pytest

from raftmon.monitor.message_rules import spliced, spliced_connection
from raftmon.monitor.message_rules.reach import Reach
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.treatment import parse_treatment
from tests.monitor.message_rules.simulated_network import Network, transmit
from tests.monitor.message_rules.toy_protocol import (
    APPEND,
    GROUP,
    ORDERED_STREAMS,
    RESPONSE,
    SECOND_VOTE,
    STREAMS,
    VOTE,
    make_codec,
)

TOO_LARGE = {"a message was too large to be read, and passed": 1}


@pytest.fixture
def small_units(monkeypatch):
    monkeypatch.setattr(spliced_connection, "_MAX_UNIT", 30)


def hold_vote_and_reset(network):
    network.load("MsgVote hold")
    caller, server = network.connect()
    caller.send(VOTE)
    server.reset()


@pytest.mark.usefixtures("small_units")
def test_a_unit_that_is_too_large_passes_and_is_reported_to_the_rules_that_may_match_it():
    network = Network(STREAMS, "MsgSnap drop", "MsgVote drop", "MsgApp accept", "MsgApp drop after 5s")
    caller, server = network.connect()
    large = b"size 38\n" + VOTE + VOTE

    assert transmit(caller, server, VOTE, large[:8], large[8:23]) == large[:23]
    assert transmit(caller, server, large[23:] + VOTE + APPEND) == large[23:] + APPEND
    assert network.reach == Reach(read=3, unread=3, unread_bytes=38)
    assert [rule.get("unable") for rule in network.engine.stats().values()] == [TOO_LARGE, None, None, None]


@pytest.mark.usefixtures("small_units")
@pytest.mark.parametrize(("first", "unable"), [(VOTE, TOO_LARGE), (GROUP, None)])
def test_the_search_for_a_units_end_is_bounded_and_reported_on_streams_with_messages(first, unable):
    network = Network(STREAMS, "MsgApp drop")
    caller, server = network.connect()

    assert transmit(caller, server, first, b"x" * 30) == first
    assert transmit(caller, server, b"x", b"x", APPEND) == b"x" * 32
    assert network.counters().get("unable") == unable


@pytest.mark.usefixtures("small_units")
@pytest.mark.parametrize("codec", [STREAMS, ORDERED_STREAMS])
def test_a_delayed_message_is_not_inserted_into_the_middle_of_a_unit(codec):
    network = Network(codec, "MsgVote delay 5ms")
    caller, server = network.connect()
    large = b"size 40\n".ljust(40)
    transmit(caller, server, VOTE, large[:20])

    network.wait(50)
    caller.send(large[20:])
    network.wait(50)

    assert server.read() == large[20:] + VOTE


def test_the_codec_may_name_the_segments_at_which_a_stream_is_joined():
    network = Network(make_codec(unit_begins=lambda segment: segment.startswith(b"MsgApp")), "MsgVote drop")
    with network.bypassed():
        caller, server = network.connect()

    assert transmit(caller, server, VOTE, APPEND, SECOND_VOTE) == VOTE + APPEND


@pytest.mark.parametrize(
    ("greeting", "is_read"), [(b"welcome, caller\n", True), (b"welcome, caller", False), (b"framing bug\n", False)]
)
def test_a_servers_greeting_makes_the_protocol_foreign_unless_it_is_a_unit(greeting, is_read):
    network = Network(STREAMS, "MsgVote drop")
    caller, server = network.connect()

    assert transmit(server, caller, greeting) == greeting
    assert transmit(server, caller, b"hi\n" + VOTE) == (b"hi\n" if is_read else b"hi\n" + VOTE)
    assert network.codec_errors == []


def test_a_unit_that_began_before_the_rule_passes_even_if_the_codec_raises():
    network = Network(STREAMS)
    caller, server = network.connect()
    transmit(caller, server, GROUP + b"decod")
    network.load("MsgVote drop")

    assert transmit(caller, server, b"ing") == b"ing"
    assert transmit(caller, server, b" bug\n" + VOTE + APPEND) == b" bug\n" + APPEND
    assert [error.args for error in network.codec_errors] == [("decoding",)]


def test_a_direction_without_rules_withholds_nothing_and_repeats_nothing():
    caller, server = Network(STREAMS, "n2->n1 MsgVote drop").connect()
    assert transmit(caller, server, VOTE[:9]) == VOTE[:9]

    caller.close()

    assert server.read() == b""


def test_white_space_is_dropped_only_with_the_message_before_it():
    caller, server = Network(STREAMS, "MsgVote drop").connect()

    assert transmit(caller, server, b"\n", VOTE, b"\n", GROUP, APPEND, b"\n") == b"\n" + GROUP + APPEND + b"\n"


def test_a_condition_sees_the_first_and_the_last_entry():
    network = Network(STREAMS, "first_index = 5 and last_index = 7 drop")
    shorter = b"MsgApp index=4 entries=1\n"

    assert transmit(*network.connect(), b"MsgApp index=4 entries=3\n", shorter) == shorter


@pytest.mark.parametrize(("codec", "at_once", "later"), [(ORDERED_STREAMS, b"", b"body\n"), (STREAMS, b"body\n", b"")])
def test_in_an_ordered_stream_a_body_stays_behind_its_taken_message(codec, at_once, later):
    network = Network(codec)
    network.take_messages()
    caller, server = network.connect()
    assert transmit(caller, server, VOTE, b"body\n") == at_once

    network.stage.table.give(1)

    assert server.read() == VOTE + later
    assert transmit(caller, server, b"ping\n") == b"ping\n"


def test_a_lost_message_holds_nothing_back():
    network = Network(ORDERED_STREAMS)
    network.take_messages()
    caller, server = network.connect()
    caller.send(VOTE)

    network.stage.table.lose()

    assert transmit(caller, server, b"ping\n") == b"ping\n"


@pytest.mark.parametrize(("instead_of", "replacement"), [(None, b""), (lambda _unit: b"no\n", b"no\n")])
def test_a_dropped_message_behind_a_held_one_is_not_reported_as_delivered(instead_of, replacement):
    network = Network(make_codec(in_order=True, instead_of=instead_of), "MsgVote hold", "MsgApp drop")
    caller, server = network.connect()
    caller.send(VOTE)

    steps = parse_treatment(caller.send(b"MsgApp + MsgSnap\n").comment).steps
    assert [(step.effect, step.kind) for step in steps] == [("drop", "MsgApp"), ("drop", "MsgSnap")]

    network.load()
    assert server.read() == VOTE + replacement
    assert network.take_reports() == [("1000>9:100", True, 0)]


def test_a_unit_that_cannot_be_decoded_waits_without_the_mark_of_the_previous_one():
    network = Network(ORDERED_STREAMS, "MsgVote hold")
    caller, server = network.connect()
    caller.send(VOTE)

    assert caller.send(b"decoding bug\n").comment == "spliced"
    network.load()
    assert server.read() == VOTE + b"decoding bug\n"


def test_a_message_without_a_replacement_passes_and_is_reported_unless_it_is_a_rejection():
    def refuse(_unit):
        raise Malformed("no replacement")

    network = Network(make_codec(instead_of=refuse), "MsgVoteResp drop")
    responses = RESPONSE + b"MsgVoteResp rejected\n"

    assert transmit(*network.connect(), responses) == responses
    assert network.counters()["unable"] == {"the codec has no replacement for the dropped message": 1}


def test_copies_beyond_the_bound_are_undeliverable(monkeypatch):
    monkeypatch.setattr(spliced_connection, "MAX_WAITING", 2)
    network = Network(STREAMS, "MsgVote duplicate 3 gap 1ms")
    caller, server = network.connect()
    caller.send(VOTE)
    assert network.stage.stats()["held"] == 2

    network.wait(10)

    assert server.read() == VOTE * 3
    assert network.undeliverable == 1


def test_units_beyond_the_bound_of_a_queue_are_undeliverable(monkeypatch):
    monkeypatch.setattr(spliced_connection, "MAX_WAITING", 2)
    network = Network(ORDERED_STREAMS, "MsgVote hold")
    caller, server = network.connect()
    transmit(caller, server, VOTE, APPEND, APPEND)

    network.load()

    assert server.read() == VOTE + APPEND
    assert network.undeliverable == 1


@pytest.mark.parametrize(("is_deaf", "repeated"), [(False, b""), (True, VOTE)])
def test_only_unacknowledged_messages_are_repeated_on_the_next_connection(is_deaf, repeated):
    network = Network(STREAMS, "MsgVote or MsgApp delay 5ms")
    caller, server = network.connect()
    caller.send(APPEND)
    network.wait(5)
    caller.send(VOTE)
    server.is_deaf = is_deaf
    network.wait(1000)
    server.reset()
    network.wait(50)

    _, server = network.connect()
    network.wait(50)

    assert server.read() == repeated


def test_a_released_message_moves_at_once_to_the_connection_with_messages():
    network = Network(STREAMS)
    hold_vote_and_reset(network)
    connections = [network.connect() for _ in range(3)]
    transmit(*connections[1], APPEND, GROUP)

    network.load()

    assert [server.read() for _, server in connections] == [b"", VOTE, b""]


def test_a_released_message_prefers_the_only_connection_that_its_sender_dialled():
    network = Network(STREAMS)
    hold_vote_and_reset(network)
    _, server = network.connect()
    receiver, sender = network.connect("n2", "n1")
    transmit(sender, receiver, APPEND)

    network.load()

    assert (server.read(), receiver.read()) == (VOTE, b"")


def test_a_released_message_takes_the_newest_silent_connection_of_its_receiver_after_half_a_second():
    network = Network(STREAMS)
    hold_vote_and_reset(network)
    older, _ = network.connect("n2", "n1")
    newer, _ = network.connect("n2", "n1")
    network.load()

    network.wait(500)
    assert newer.read() == b""
    network.wait(10)
    assert (older.read(), newer.read()) == (b"", VOTE)


def test_a_rule_that_is_added_later_inserts_with_the_segment_size_of_the_handshake():
    network = Network(STREAMS)
    mss_of_100 = b"\x02\x04\x00\x64"
    caller, server = network.connect(options=mss_of_100)
    network.load("MsgVote delay 5ms")
    segments = [b"MsgVote".ljust(80), b"\n".rjust(80)]
    transmit(caller, server, *segments)

    network.wait(5)

    assert server.read() == b"".join(segments)
    assert max(server.segment_sizes) <= 100


def test_an_edited_connection_stays_in_the_queue_until_it_ends():
    network = Network(STREAMS, "n1->n2 MsgVote drop")
    caller, server = network.connect()
    caller.send(VOTE)
    network.load()
    assert not network.stage.settle(network.now_ns)
    assert transmit(caller, server, APPEND) == APPEND

    caller.reset()

    assert network.stage.settle(network.now_ns)
    assert not network.stage.settle(network.now_ns)


def test_a_connection_stays_in_the_queue_while_a_copy_waits():
    network = Network(STREAMS, "MsgVote duplicate gap 5ms")
    caller, server = network.connect()
    caller.send(VOTE)
    network.load()

    assert not network.stage.settle(network.now_ns)
    network.wait(5)
    assert server.read() == VOTE * 2


def test_only_the_connections_of_links_with_rules_are_spliced():
    network = Network(STREAMS, "n1->n2 MsgVote drop")

    assert transmit(*network.connect("n1", "n3"), VOTE) == VOTE
    assert network.reach == Reach()


def test_at_the_bound_the_connection_that_was_silent_longest_loses_its_decoder(monkeypatch):
    monkeypatch.setattr(spliced, "_MAX_CONNECTIONS", 2)
    network = Network(STREAMS, 'group has "alpha" drop')
    active, silent = network.connect(), network.connect()
    transmit(*silent, GROUP)
    transmit(*active, GROUP)

    network.connect()

    assert transmit(*active, VOTE) == b""
    assert transmit(*silent, VOTE) == VOTE


@pytest.mark.parametrize("codec", [STREAMS, ORDERED_STREAMS], ids=["any order", "in order"])
def test_a_delayed_message_stays_on_a_connection_that_its_sender_closes(codec):
    network = Network(codec, "MsgVote delay 50ms")
    caller, server = network.connect()
    caller.send(GROUP + VOTE)
    caller.close()

    network.wait(49)
    assert (server.read(), server.got_fin) == (GROUP, False)
    network.wait(1)
    assert (server.read(), server.got_fin) == (VOTE, True)


def test_a_message_of_a_broken_connection_follows_the_greeting_of_the_next():
    network = Network(STREAMS, "MsgVote delay 50ms")
    caller, server = network.connect()
    caller.send(GROUP + VOTE)
    server.reset()

    caller, server = network.connect()
    network.wait(1000)
    caller.send(GROUP)
    network.wait(10)

    assert server.read() == GROUP + VOTE


def test_copies_wait_with_their_message_behind_a_delayed_one():
    network = Network(ORDERED_STREAMS, "MsgVote delay 50ms", "MsgApp duplicate")
    caller, server = network.connect()

    assert transmit(caller, server, VOTE, APPEND) == b""
    network.wait(50)

    assert server.read() == VOTE + APPEND + APPEND
    assert [arrival_ms for _, _, arrival_ms in network.take_reports()] == [50, 50, 50]
