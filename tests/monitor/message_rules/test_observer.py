"""Connections without rules are decoded from their copies, so that a later rule knows what came before it."""

from types import SimpleNamespace

import pytest

from raftmon.monitor.message_rules import observer
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.packets.view import PacketView
from tests.monitor.message_rules.simulated_network import MS, Network, transmit
from tests.monitor.message_rules.toy_protocol import APPEND, GROUP, RESPONSE, SECOND_VOTE, VOTE, make_codec

RULE = 'group has "alpha" drop'


@pytest.fixture(autouse=True)
def cpu(monkeypatch):
    """The observer's CPU time, which advances by ``step_ns`` each time it is read."""
    clock = SimpleNamespace(now_ns=0, step_ns=0)

    def read():
        clock.now_ns += clock.step_ns
        return clock.now_ns

    monkeypatch.setattr(observer, "time", SimpleNamespace(thread_time_ns=read))
    return clock


@pytest.fixture
def taps():
    return []


@pytest.fixture
def network(taps):
    return Network(make_codec(taps))


def knows_group(network, sender, receiver):
    """Whether a rule that is added now matches the sender's next message by its group."""
    network.load(RULE)
    receiver.read()
    received = transmit(sender, receiver, VOTE)
    assert received in (b"", VOTE)
    return not received


def test_each_direction_is_decoded_by_its_own_tap(network, taps):
    caller, server = network.connect()
    caller.send(APPEND)
    transmit(server, caller, GROUP[:3], GROUP[3:] + RESPONSE)

    assert [tap.units for tap in taps] == [[APPEND], [GROUP, RESPONSE]]
    assert taps[0].flow == Flow("n1", 1000, "n2", 9, opener=True, from_start=True)
    assert knows_group(network, server, caller)
    assert not knows_group(network, caller, server)


def test_an_older_connection_is_joined_at_its_first_payload(network, taps):
    with network.bypassed():
        caller, server = network.connect()
    server.send()
    assert taps == []

    caller.send(GROUP)

    assert not taps[0].flow.from_start
    assert knows_group(network, caller, server)


def test_connections_of_clients_are_not_decoded(taps):
    network = Network(make_codec(taps), clients=["n3"])

    for source, target in (("n3", "n1"), ("n1", "n2")):
        transmit(*network.connect(source, target), VOTE)

    assert [tap.flow.source for tap in taps] == ["n1", "n2"]


def test_a_spliced_connection_is_not_decoded_twice(network, taps):
    network.load(RULE)

    transmit(*network.connect(), VOTE)

    assert [tap.units for tap in taps] == [[VOTE], []]


def test_idle_work_is_done_in_slices(network, taps, cpu):
    caller, _ = network.connect()
    views = [PacketView(caller.make_packet(VOTE), caller.link) for _ in range(3)]
    network.stage.observe(iter(views), 0)
    cpu.step_ns = 150_000

    network.stage.do_idle_work()
    assert taps[0].units == [VOTE] * 2
    assert network.stage.has_idle_work

    network.stage.do_idle_work()
    assert taps[0].units == [VOTE] * 3
    assert not network.stage.has_idle_work


@pytest.mark.parametrize(("packet_ms", "overruns"), [(1, 0), (150, 1)])
def test_a_new_rule_waits_only_briefly_for_the_backlog(network, cpu, packet_ms, overruns):
    caller, server = network.connect()
    network.is_busy = True
    transmit(caller, server, GROUP, APPEND)
    cpu.step_ns = packet_ms * MS

    network.load(RULE)

    assert not network.stage.has_idle_work
    assert not network.stage.must_catch_up
    assert network.stage.stats()["observer_overruns"] == overruns
    assert knows_group(network, caller, server) == (overruns == 0)


def test_the_backlog_holds_32_mib_of_unread_packets(network):
    def add_copies(size):
        network.stage.observe(iter(()), size)
        return network.stage.stats()["observer_overruns"]

    assert add_copies(32 << 20) == 0
    network.stage.do_idle_work()
    assert add_copies(32 << 20) == 0
    assert add_copies(1) == 1
    assert add_copies((32 << 20) - 1) == 1


def test_a_lost_copy_is_a_hole_and_decoding_resumes_at_the_next_unit(network, taps):
    caller, server = network.connect()
    caller.send(GROUP + b"MsgApp with a long beginning")
    with network.bypassed():
        caller.send(b"lost")
    transmit(caller, server, b"end\n", APPEND)

    assert taps[0].units == [GROUP, len(b"lost"), APPEND]
    assert knows_group(network, caller, server)


def test_a_copy_that_is_lost_just_before_a_rule_is_a_hole(network, taps):
    caller, _ = network.connect()
    caller.send(GROUP + APPEND[:5])
    with network.bypassed():
        caller.send(APPEND[5:])
    network.load(RULE)

    assert caller.send(VOTE).rule == "r1"
    assert taps[0].units == [GROUP, len(APPEND) - 5, VOTE]


def test_a_connection_with_an_open_gap_is_joined_anew(network):
    caller, server = network.connect()
    caller.send(GROUP)
    late = caller.make_packet(APPEND)
    caller.send(APPEND)
    with network.bypassed():
        caller.send_packet(late)

    assert not knows_group(network, caller, server)


@pytest.mark.parametrize(
    ("line", "is_kept"), [(b"garbage\n", True), (b"framing bug\n", False), (b"decoding bug\n", False)]
)
def test_a_decoder_that_raises_is_discarded_without_a_report(network, line, is_kept):
    caller, server = network.connect()
    transmit(caller, server, GROUP, line)

    assert knows_group(network, caller, server) == is_kept
    assert network.codec_errors == []


def test_a_half_closed_connection_is_still_followed(network):
    caller, server = network.connect()
    caller.send(GROUP)
    server.close()

    assert knows_group(network, caller, server)


def test_only_a_syn_with_a_new_number_begins_a_new_connection(network, taps):
    caller, _ = network.connect(port=7)
    caller.send(GROUP)
    caller.send_packet(caller.syn)
    caller.send(APPEND)

    transmit(*network.connect(port=7, first_seq=9000), VOTE)

    assert [tap.units for tap in taps[::2]] == [[GROUP, APPEND], [VOTE]]


def test_a_connection_that_opens_under_a_rule_gets_no_earlier_decoder(network):
    transmit(*network.connect(port=7), GROUP)
    network.load(RULE)

    assert not knows_group(network, *network.connect(port=7, first_seq=9000))


def test_at_the_bound_the_connection_that_was_silent_longest_is_forgotten(network, monkeypatch):
    monkeypatch.setattr(observer, "_MAX_CONNECTIONS", 2)
    active, silent = network.connect(), network.connect()
    transmit(*silent, GROUP)
    transmit(*active, GROUP)

    network.connect()

    assert knows_group(network, *active)
    assert not knows_group(network, *silent)


@pytest.mark.parametrize("ending", ["close", "reset"])
def test_an_ended_connection_does_not_count_against_the_bound(network, ending, monkeypatch):
    monkeypatch.setattr(observer, "_MAX_CONNECTIONS", 2)
    oldest = network.connect()
    transmit(*oldest, GROUP)
    for socket in network.connect():
        getattr(socket, ending)()

    network.connect()

    assert knows_group(network, *oldest)


def test_decoding_goes_on_between_two_rules(network, taps):
    network.load("MsgSnap drop")
    caller, server = network.connect()
    caller.send(GROUP)
    network.load()
    assert network.engine.settle(network.now_ns)
    assert network.engine.chain(0) is None

    overtaken = caller.make_packet(APPEND)
    caller.send(SECOND_VOTE)
    caller.send_packet(overtaken)

    assert knows_group(network, caller, server)
    assert taps[0].units == [GROUP, APPEND, SECOND_VOTE, VOTE]
