"""What the stage of a recognized library takes over from the generic stage."""

import pytest

from raftmon.monitor.message_rules import recognition
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.setup.errors import InputError
from tests.monitor.message_rules.simulated_network import START_NS, Network, transmit
from tests.monitor.message_rules.toy_protocol import (
    APPEND,
    GROUP,
    RESPONSE,
    SECOND_VOTE,
    VOTE,
    make_call_codec,
    make_codec,
)

GENERIC = make_call_codec(name="generic", begins=lambda start, _from_start: start.startswith(b"hello"))
LIBRARY = make_codec(refuses={"duplicate": "it counts its messages"})


def make_network(*rules):
    return Network(GENERIC, *rules, libraries=[GENERIC, LIBRARY])


@pytest.mark.parametrize("is_added_later", [False, True])
def test_the_library_reads_the_bytes_from_before_it_was_recognized(is_added_later):
    rule = 'group has "alpha" drop'
    network = make_network() if is_added_later else make_network(rule)
    caller, server = network.connect()
    assert transmit(server, caller, GROUP + RESPONSE) == GROUP + RESPONSE
    assert network.stage.library == ""

    assert transmit(caller, server, VOTE) == VOTE
    network.load(rule)

    assert network.stage.library == "toy"
    assert transmit(server, caller, RESPONSE) == b""
    assert network.counters()["hits"] == 1


def test_a_library_is_recognized_across_segments_and_retransmissions():
    network = make_network()
    caller, server = network.connect()
    first = caller.make_packet(VOTE[:2])
    caller.send_packet(first)
    caller.send_packet(first)
    assert network.stage.library == ""

    assert transmit(caller, server, VOTE[2:]) == VOTE
    assert network.stage.library == "toy"


def test_no_library_is_recognized_after_the_generic_codec_has_read_a_message():
    network = make_network()
    transmit(*network.connect(), b"hello, server\n" + VOTE)

    transmit(*network.connect(), VOTE)

    assert network.stage.library == ""


def test_only_the_newest_connections_wait_for_their_recognition(monkeypatch):
    monkeypatch.setattr(recognition, "_MAX_OPENINGS", 2)
    network = make_network()
    forgotten, remembered = network.connect(), network.connect()
    for _ in range(2):
        transmit(*network.connect(), b"other protocol")

    transmit(*forgotten, GROUP)
    assert network.stage.library == ""
    transmit(*remembered, GROUP)
    assert network.stage.library == "toy"


def test_an_edited_connection_stays_with_the_generic_stage_until_its_ports_are_used_again():
    network = make_network("MsgVote drop")
    caller, server = network.connect(port=7)
    assert transmit(caller, server, b"hello, ser") == b""
    transmit(*network.connect(), APPEND)

    assert transmit(caller, server, b"ver\n" + VOTE) == b"hello, server\n" + VOTE
    assert transmit(*network.connect(port=7, first_seq=9000), VOTE + APPEND) == APPEND
    assert len(network.stage.list_resets()) == 1


def test_triggers_move_to_the_library_once():
    network = make_network("MsgVote replay when MsgApp")
    armed = network.messages.arm(parse_trigger("MsgApp", ()), START_NS)

    assert transmit(*network.connect(), VOTE, APPEND) == VOTE + APPEND + VOTE
    assert armed.fired == 1

    network.load()
    assert not network.messages.watch.waiting


def test_an_impossible_rule_stays_without_effect_and_a_new_one_is_refused():
    network = make_network("MsgVote duplicate")
    caller, server = network.connect()
    assert transmit(caller, server, VOTE) == VOTE

    network.load("MsgVote duplicate", "MsgApp drop")
    assert transmit(caller, server, VOTE + APPEND) == VOTE
    with pytest.raises(InputError, match="it counts its messages"):
        network.load("MsgApp duplicate")


def test_the_librarys_rules_can_be_paused_flushed_and_removed():
    network = make_network("MsgVote delay 5s")
    caller, server = network.connect()
    assert transmit(caller, server, VOTE) == b""

    network.is_paused = True
    assert transmit(caller, server, SECOND_VOTE) == SECOND_VOTE
    network.stage.flush()
    assert server.read() == VOTE

    network.load()
    assert network.stage.settle(network.now_ns)


@pytest.mark.parametrize("is_busy", [False, True])
def test_the_library_observes_connections_without_rules(is_busy):
    network = make_network()
    caller, server = network.connect()
    caller.send(APPEND)
    network.is_busy = is_busy
    transmit(caller, server, GROUP)

    network.load('group has "alpha" drop')

    assert transmit(caller, server, VOTE) == b""


def test_the_library_knows_the_segment_size_of_an_earlier_handshake():
    network = make_network()
    mss_of_100 = b"\x02\x04\x00\x64"
    caller, server = network.connect(options=mss_of_100)
    transmit(caller, server, APPEND)
    network.load("MsgVote delay 5ms")
    transmit(caller, server, b"MsgVote".ljust(80), b"\n".rjust(80))

    network.wait(5)

    assert len(server.read()) == 160
    assert max(server.segment_sizes) <= 100
