"""How the pieces of calls pass, wait and are discarded, and when a connection cannot be read."""

import pytest

from raftmon.monitor.message_rules import call_connection
from raftmon.monitor.message_rules.reach import Reach
from tests.monitor.message_rules.simulated_network import Network, transmit
from tests.monitor.message_rules.toy_protocol import APPEND, CALLS, GROUP, RESPONSE, SECOND_VOTE, VOTE

OTHER_CALL = b"MsgApp call=2\n"


def test_a_held_message_holds_back_only_its_own_call():
    network = Network(CALLS, "MsgVote hold")
    caller, server = network.connect()
    caller.send(VOTE)

    assert caller.send(APPEND + OTHER_CALL).comment == "wait MsgApp term 1 index 0 at 1000>9:115"
    assert server.read() == OTHER_CALL

    network.load()
    assert server.read() == VOTE + APPEND
    assert network.take_reports() == [("1000>9:100", True, 0), ("1000>9:115", True, 0)]
    assert transmit(caller, server, APPEND) == APPEND
    assert network.undeliverable == 0


def test_a_message_that_is_due_waits_for_the_earlier_ones_of_its_call():
    network = Network(CALLS, "MsgVote hold", "MsgApp delay 5ms")
    caller, server = network.connect()
    caller.send(VOTE + APPEND + SECOND_VOTE)
    network.wait(10)
    assert server.read() == b""

    network.stage.release("r1", 1)

    assert server.read() == VOTE + APPEND


def test_only_the_cancellation_of_a_waiting_request_is_discarded():
    network = Network(CALLS, "MsgVote hold")
    caller, server = network.connect()

    assert transmit(caller, server, VOTE, b"cancel\n", b"cancel call=2\n") == b"cancel call=2\n"
    network.load()
    assert server.read() == VOTE


@pytest.mark.parametrize(("cancellation", "has_arrived"), [(b"cancel\n", False), (b"cancel call=2\n", True)])
def test_a_held_response_is_lost_if_its_own_call_is_cancelled(cancellation, has_arrived):
    network = Network(CALLS, "MsgVoteResp hold")
    caller, server = network.connect()
    caller.send(VOTE)
    server.send(b"MsgVoteResp\n")
    caller.send(cancellation)
    network.load()
    caller.read()
    caller.send(APPEND)

    assert [arrived for _, arrived, _ in network.take_reports()] == [has_arrived]


def test_a_drop_loses_the_waiting_and_the_later_pieces_of_its_call_and_refunds_them():
    network = Network(CALLS, "MsgApp hold", "MsgVote drop")
    caller, server = network.connect()
    caller.send(b"MsgApp paid\n")
    caller.send(b"MsgVote paid\n")

    assert caller.send(b"MsgSnap paid\n").comment == "drop MsgSnap term 0 index 0 at 1000>9:125"
    assert caller.read() == b"refund\n" * 3
    assert network.take_reports() == [("1000>9:100", False, 0)]

    network.load()
    assert server.read() == b""
    assert network.undeliverable == 1


def test_a_call_goes_on_without_a_separable_message():
    network = Network(CALLS, "MsgVote drop")
    caller, server = network.connect()
    caller.send(APPEND)

    assert caller.send(b"MsgApp |MsgVote streamed paid|MsgSnap\n").comment.endswith("at 1000>9:114+1")
    network.wait(100)
    assert server.read() == APPEND + b"MsgApp |MsgSnap\n"
    assert caller.read() == b"refund\n"


def test_a_program_that_loses_a_separable_message_frees_the_pieces_behind_it():
    network = Network(CALLS)
    network.take_messages()
    caller, server = network.connect()
    assert transmit(caller, server, b"MsgVote streamed\ntrailer\n") == b""

    network.stage.table.lose()

    assert server.read() == b"trailer\n"


def test_a_new_rule_begins_with_the_next_unit():
    network = Network(CALLS)
    caller, server = network.connect()
    assert transmit(caller, server, VOTE[:9]) == VOTE[:9]

    network.load("MsgVote hold")

    assert transmit(caller, server, VOTE[9:], SECOND_VOTE) == VOTE[9:]
    assert [held["term"] for held in network.stage.held()] == [2]


@pytest.mark.parametrize("data", [b"events without an end", b"garbage\n"])
def test_without_a_rule_bytes_pass_once_and_are_not_counted(data):
    network = Network(CALLS)
    caller, server = network.connect()

    caller.send(data)
    assert network.stage.due_ns is None
    caller.close()

    assert server.read() == data
    assert network.reach == Reach()


def test_a_server_may_speak_first():
    caller, server = Network(CALLS, 'group has "alpha" hold').connect()

    assert transmit(server, caller, GROUP) == GROUP
    assert transmit(caller, server, VOTE) == VOTE
    assert transmit(server, caller, RESPONSE) == b""


@pytest.mark.parametrize("segments", [[b"hi\n"], [b"oth", b"er protocol"]])
def test_the_protocol_is_chosen_by_a_whole_line_or_by_eight_bytes(segments):
    assert transmit(*Network(CALLS, "MsgVote drop").connect(), *segments) == b"".join(segments)


def test_a_connection_that_is_older_than_the_monitor_passes_unread():
    network = Network(CALLS, "MsgVote drop")
    with network.bypassed():
        caller, server = network.connect()

    assert transmit(caller, server, VOTE) == VOTE
    assert network.reach == Reach(foreign_bytes=len(VOTE))


def test_a_connection_passes_unread_after_bytes_that_the_monitor_missed():
    network = Network(CALLS, "MsgVote drop")
    caller, server = network.connect()
    caller.send(APPEND)
    with network.bypassed():
        caller.send(APPEND)

    assert transmit(caller, server, VOTE) == APPEND + APPEND + VOTE
    assert network.reach == Reach(read=1, unread=1, unread_bytes=len(VOTE))


def test_a_unit_is_withheld_only_up_to_the_bound(monkeypatch):
    monkeypatch.setattr(call_connection, "_MAX_UNIT", 20)
    caller, server = Network(CALLS, "MsgVote drop").connect()
    start = b"size 99\n".ljust(20)

    assert transmit(caller, server, start) == b""
    assert transmit(caller, server, b"x") == start + b"x"


@pytest.mark.parametrize(("earlier", "patience_ms"), [(b"", 250), (APPEND, 2000)])
def test_a_unit_that_may_never_end_passes_after_a_while(earlier, patience_ms):
    network = Network(CALLS, "n1->n2 MsgVote drop")
    transmit(*network.connect(), earlier)
    caller, server = network.connect()
    caller.send(b"events: 1")
    assert transmit(server, caller, b"unedited") == b"unedited"

    network.wait(patience_ms - 1)
    assert transmit(caller, server, b"2") == b""
    network.wait(1)
    assert server.read() == b"events: 12"

    assert transmit(caller, server, b"3") == b"3"
    assert caller.read() == b""
    assert network.reach.foreign_bytes == len(b"events: 123")
    assert network.stage.due_ns is None


def test_each_unit_gets_the_full_time_to_end():
    network = Network(CALLS, "MsgVote drop")
    caller, server = network.connect()
    caller.send(b"events: 1")
    network.wait(200)
    caller.send(b"\nevents: 2")

    network.wait(249)
    assert server.read() == b"events: 1\n"
    network.wait(1)
    assert server.read() == b"events: 2"


@pytest.mark.parametrize(("complete", "incomplete"), [(b"", VOTE[:9]), (APPEND, b"events")])
def test_a_unit_that_must_end_is_withheld_without_a_limit(complete, incomplete):
    network = Network(CALLS, "MsgVote drop")
    caller, server = network.connect()
    caller.send(complete + incomplete)

    network.wait(60_000)

    assert server.read() == complete
