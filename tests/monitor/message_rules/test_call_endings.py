"""How calls fail, and what becomes of their messages when a connection ends."""

import pytest

from raftmon.monitor.message_rules import calls
from raftmon.setup.errors import InputError
from tests.monitor.message_rules.simulated_network import START_NS, Network, transmit
from tests.monitor.message_rules.toy_protocol import APPEND, CALLS, ONE_WAY, RESPONSE, VOTE, make_call_codec


def test_the_call_of_a_dropped_message_fails_at_both_ends_after_a_pause():
    network = Network(CALLS, "MsgVote drop")
    caller, server = network.connect()
    caller.send(VOTE)

    network.wait(19)
    assert (caller.read(), server.read()) == (b"", b"")
    network.wait(1)
    assert (caller.read(), server.read()) == (b"failed\n", b"aborted\n")
    assert not caller.got_reset


def test_a_transport_may_fail_a_call_by_a_reset():
    network = Network(CALLS, "MsgVote drop")
    caller, server = network.connect()

    caller.send(b"MsgVote fatal\n")
    network.wait(20)

    assert caller.got_reset
    assert server.got_reset


def test_a_failure_is_not_inserted_into_the_middle_of_a_response():
    network = Network(CALLS, "n1->n2 MsgVote drop")
    caller, server = network.connect()
    caller.send(VOTE)
    server.send(RESPONSE[:9])
    network.wait(100)

    assert transmit(server, caller, RESPONSE[9:]) == RESPONSE + b"failed\n"


def test_a_caller_that_has_closed_its_socket_gets_no_failure():
    network = Network(CALLS, "MsgVote drop", "MsgApp hold")
    caller, server = network.connect()
    caller.send(VOTE + b"MsgApp call=2\n")
    caller.close()

    network.wait(20)

    assert (caller.read(), server.read()) == (b"", b"aborted\n")


@pytest.mark.parametrize(("is_given", "expected"), [(False, b"aborted\n"), (True, VOTE)])
def test_a_program_that_loses_a_message_fails_its_call_unless_it_was_given(is_given, expected):
    network = Network(CALLS)
    network.take_messages()
    caller, server = network.connect()
    caller.send(VOTE)
    if is_given:
        network.stage.table.give(1, keep=True)

    network.stage.table.lose()
    network.wait(20)

    assert server.read() == expected


@pytest.mark.parametrize("action", ["duplicate", "replay when MsgApp"])
def test_only_one_way_messages_are_copied(action):
    one_way, two_way = (Network(codec, f"MsgVote {action}") for codec in (ONE_WAY, CALLS))
    assert not one_way.stage.stats()["one_way"]

    assert transmit(*one_way.connect(), VOTE + APPEND) == VOTE + APPEND + VOTE
    assert one_way.stage.stats()["one_way"]

    assert transmit(*two_way.connect(), VOTE + APPEND) == VOTE + APPEND
    assert two_way.counters()["unable"] == {"a call has exactly one request and one response": 1}


def test_a_recorded_message_of_a_call_is_refused():
    with pytest.raises(InputError, match="a recorded message of toy cannot be delivered again"):
        Network(CALLS).stage.deliver_again(None, "n2", START_NS)


def test_the_server_gets_half_a_second_for_a_late_request_before_the_fin():
    network = Network(CALLS, "MsgVote delay 100ms")
    caller, server = network.connect()
    caller.send(VOTE)
    caller.close()

    network.wait(599)
    assert server.read() == VOTE
    assert not server.got_fin
    network.wait(1)
    assert server.got_fin


def test_the_fin_follows_a_late_one_way_message_at_once():
    network = Network(ONE_WAY, "MsgVote delay 100ms")
    caller, server = network.connect()
    caller.send(VOTE)
    caller.close()
    assert not server.got_fin

    network.wait(100)

    assert server.read() == VOTE
    assert server.got_fin


@pytest.mark.parametrize(
    ("kind", "position", "undeliverable"), [("MsgVote", "1000>9:100", 1), ("MsgVoteResp", "9>1000:500", 0)]
)
def test_after_a_reset_only_a_request_counts_as_undeliverable(kind, position, undeliverable):
    network = Network(CALLS, f"{kind} hold")
    caller, server = network.connect()
    caller.send(VOTE)
    server.send(RESPONSE)
    caller.reset()

    network.load()

    assert network.undeliverable == undeliverable
    assert network.take_reports() == [(position, False, 0)]


def test_a_one_way_message_moves_to_the_newest_readable_connection_to_the_same_port():
    network = Network(ONE_WAY, "MsgVoteResp hold")
    caller, server = network.connect()
    caller.send(VOTE)
    server.send(RESPONSE)
    caller.reset()

    callers = []
    for server_port, greeting in ((9, APPEND), (9, APPEND), (10, APPEND), (9, b"other protocol")):
        caller, _ = network.connect(server_port=server_port)
        caller.send(greeting)
        callers.append(caller)
    network.load()

    assert [caller.read() for caller in callers] == [b"", RESPONSE, b"", b""]


@pytest.mark.parametrize("has_closed", [False, True])
def test_at_the_bound_an_ended_connection_is_forgotten_before_a_silent_one(has_closed, monkeypatch):
    monkeypatch.setattr(calls, "_MAX_CONNECTIONS", 2)
    taps = []
    network = Network(make_call_codec(opened_taps=taps), "MsgVote hold")
    active, _ = network.connect()
    transmit(*network.connect(), VOTE)
    active.send(APPEND)
    if has_closed:
        active.close()

    network.connect()
    network.load()

    assert [tap.has_ended for tap in taps[::2]] == [has_closed, not has_closed, False]
    assert network.undeliverable == (0 if has_closed else 1)


def test_a_request_that_a_program_gives_twice_arrives_once_and_no_rule_is_blamed():
    network = Network(CALLS, "MsgApp accept")
    network.take_messages()
    caller, server = network.connect()
    transmit(caller, server, APPEND, VOTE)

    network.stage.table.give(1, keep=True)
    network.stage.table.give(1)

    assert server.read() == VOTE
    assert "unable" not in network.counters()
