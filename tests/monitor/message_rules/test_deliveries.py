"""The reports of the messages that the monitor has delivered itself."""

from raftmon.monitor.message_rules.deliveries import DeliveryLog
from raftmon.monitor.raft.message import StreamPosition
from tests.monitor.message_rules.simulated_network import Network, transmit
from tests.monitor.message_rules.toy_protocol import STREAMS

POSITION = StreamPosition(1, 2, 77)


def test_a_report_waits_for_a_packet_that_is_not_older_than_the_delivery():
    log = DeliveryLog()
    log.add(POSITION, 9000, has_arrived=True)
    log.add(POSITION, 2000, has_arrived=False)

    assert log.take_comment(5000) == "monitor gave up 1>2:77 3 us ago"
    assert log.take_comment(9000) == "monitor delivered 1>2:77 0 us ago"
    assert not log


def test_many_reports_are_spread_over_several_packets():
    log = DeliveryLog()
    for _ in range(300):
        log.add(POSITION, 0, has_arrived=True)

    assert [log.take_comment(0).count("delivered") for _ in range(3)] == [250, 50, 0]


def test_a_message_that_exceeds_the_window_has_arrived_only_at_its_acknowledgement():
    network = Network(STREAMS, "MsgVote hold")
    caller, server = network.connect()
    transmit(caller, server, b"MsgVote".ljust(31_000), b"\n".rjust(31_000))
    server.window = 0
    network.load()
    network.wait(7)

    server.window = 60_000
    server.send()

    assert network.take_reports() == [("1000>9:100", True, 7)]


def test_an_acknowledgement_is_awaited_until_it_comes_or_tcp_may_delay_it_no_longer():
    network = Network(STREAMS, "MsgVote hold")
    caller, server = network.connect()
    transmit(caller, server, b"MsgVote".ljust(31_000), b"\n".rjust(31_000))
    awaits = network.messages.awaits_acknowledgement
    assert not awaits(network.now_ns)

    server.window = 0
    network.load()
    network.wait()
    assert awaits(network.now_ns + 499_000_000)
    assert not awaits(network.now_ns + 500_000_000)

    server.window = 60_000
    server.send()
    assert not awaits(network.now_ns)
