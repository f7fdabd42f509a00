"""When a process connected, and what the rules kept from a receiver. Packets are numbered by their time."""

import pytest

from raftmon.driver.analysis.account import reading
from raftmon.driver.analysis.account.record import Account
from raftmon.driver.analysis.messages.backlog import SendBacklog, find_backlog
from raftmon.driver.analysis.messages.links import LinkHold
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.monitor.packets.view import ACK, RST, SYN
from raftmon.monitor.raft.treatment import RuleEffect
from tests.driver.analysis.messages.recordings import record
from tests.driver.analysis.messages.test_backlog import MS, Capture
from tests.monitor.raft.wire import message


def list_holds(capture):
    holds = find_backlog(capture.packets).holds
    return [(each.effect, each.start_ns // MS, each.stop_ns // MS, each.is_total) for each in holds]


def test_a_connection_that_only_the_kernel_has_accepted_is_no_answer():
    capture = Capture()
    capture.send(1000, 0, "client", flags=SYN)
    capture.send(1001, 0, flags=SYN | ACK)
    capture.send(1002, 50, "client")
    capture.send(1003, 0)
    capture.send(3000, 50)
    capture.send(4000, 50)
    assert [(each.packet, each.is_answer) for each in find_backlog(capture.packets).contacts] == [
        (1000, False),
        (3000, True),
    ]


def test_the_reset_of_an_unused_connection_is_no_contact():
    capture = Capture()
    capture.send(1000, 0, "client", flags=SYN)
    capture.send(1001, 0, flags=SYN | ACK)
    capture.send(3000, 0, flags=RST)
    assert [each.packet for each in find_backlog(capture.packets).contacts] == [1000]


@pytest.mark.parametrize(("repaired_ms", "holds"), [(1010, []), (1200, [("drop packet", 1000, 1201, False)])])
def test_a_dropped_packet_holds_its_stream_until_it_is_acknowledged(repaired_ms, holds):
    capture = Capture()
    capture.send(1000, 50, comment="loss")
    capture.send(repaired_ms, 50, again=True)
    capture.send(repaired_ms + 1, 0, "client")
    assert list_holds(capture) == holds


@pytest.mark.parametrize("is_retransmission", [False, True])
def test_a_loss_is_stray_unless_its_retransmission_is_lost_too(is_retransmission):
    capture = Capture()
    capture.send(1000, 50, comment="loss")
    capture.send(1200, 50, comment="loss", again=is_retransmission)
    capture.send(1600, 50, again=True)
    capture.send(1601, 0, "client")
    (hold,) = find_backlog(capture.packets).holds
    assert hold.is_stray_loss != is_retransmission


@pytest.mark.parametrize(("passing_ms", "is_total"), [(None, True), (1350, False)])
def test_a_hold_is_total_only_if_no_packet_passes(passing_ms, is_total):
    capture = Capture()
    for at_ms in sorted(filter(None, [*range(1000, 1800, 100), passing_ms])):
        capture.send(at_ms, 50, comment="" if at_ms == passing_ms else "drop")
    capture.send(3000, 50)
    assert (("drop packet", 1000, 3000, True) in list_holds(capture)) == is_total


def test_only_delays_that_clients_can_notice_are_holds_and_close_ones_are_one():
    capture = Capture()
    for at_ms, delay_ms in ((1000, 1), (2000, 300), (2100, 300), (5000, 300)):
        capture.send(at_ms, 50, comment=f"delay {delay_ms}.000 ms")
    assert list_holds(capture) == [("delay packet", 2000, 2400, False), ("delay packet", 5000, 5300, False)]


@pytest.mark.parametrize(
    ("comment", "waits_ms"),
    [
        ("delay 900.000 ms, rate: held 0.010 ms", {False: 900}),
        ("delay 1.000 ms, rate: held 700.000 ms", {True: 700}),
        ("delay 40.000 ms, reorder: held 40.000 ms, rate: held 700.000 ms", {False: 80, True: 700}),
    ],
)
def test_a_rate_limit_and_a_delay_of_one_packet_have_their_own_waits(comment, waits_ms):
    capture = Capture()
    capture.send(1000, 50, comment=comment)
    assert {hold.is_of_rate: hold.longest_ns // MS for hold in find_backlog(capture.packets).holds} == waits_ms


def test_a_hold_of_messages_has_their_kind():
    capture = Capture()
    for at_ms in (1000, 1100):
        capture.send(at_ms, 50, comment="drop MsgHeartbeat term 2 index 0")
    assert [(each.kind, each.last_ns) for each in find_backlog(capture.packets).holds] == [("MsgHeartbeat", 1100 * MS)]


@pytest.mark.parametrize(
    ("kind", "dropped", "is_hold"),
    [("MsgHeartbeat", (5, 10, 15), False), ("MsgHeartbeat", range(5, 16), True), ("MsgApp", (5, 10, 15), True)],
)
def test_dropped_heartbeats_hold_nothing_up_if_most_others_pass(tmp_path, monkeypatch, kind, dropped, is_hold):
    wire = record(tmp_path, *(message(kind, "n1", "n2", 2) for _ in range(20)), dropped=tuple(dropped), step_ms=100)
    hold = LinkHold("n1->n2", RuleEffect.DROP, 5, 500 * MS, 1500 * MS, 1500 * MS, kind=kind)
    monkeypatch.setattr(reading, "read_backlog", lambda _: SendBacklog(holds=[hold]))
    account = Account(capture=tmp_path, faults=[FaultRecord("rule r1", 0, None, "drop")])
    assert reading.read_packets(account, wire).holds == ([hold] if is_hold else [])
