"""What rules do in the same way on streams and on calls."""

import pytest

from raftmon.monitor.message_rules import dispatch
from raftmon.monitor.message_rules.reach import Reach
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.rules.verdict import ACCEPT
from raftmon.setup.errors import InputError
from tests.monitor.message_rules.simulated_network import MS, START_NS, Network, transmit
from tests.monitor.message_rules.toy_protocol import (
    APPEND,
    ONE_WAY,
    SECOND_VOTE,
    STREAMS,
    VOTE,
    make_call_codec,
    make_codec,
)

BOTH = b"MsgApp term=1 + MsgVote term=1\n"


@pytest.fixture(params=[STREAMS, ONE_WAY], ids=["streams", "calls"])
def codec(request):
    return request.param


def test_a_packet_is_marked_only_if_it_is_changed(codec):
    network = Network(codec, "MsgVote hold", "MsgApp accept")
    caller, _ = network.connect()

    assert caller.send(APPEND) is ACCEPT
    assert caller.send(VOTE[:9]).comment == "spliced"
    verdict = caller.send(VOTE[9:])
    assert (verdict.rule, verdict.comment) == ("r1", "hold MsgVote term 1 index 0 by r1 at 1000>9:114")
    assert network.reach == Reach(read=2)


def test_a_rewrite_changes_the_field_and_records_both_values(codec):
    network = Network(codec, "MsgVote rewrite term 10")
    caller, server = network.connect()

    assert caller.send(VOTE + APPEND).comment == "rewrite MsgVote term 1 index 0 (term 1 -> 10) by r1 at 1000>9:100"
    assert server.read() == b"MsgVote term=10\n" + APPEND
    counts = {"packets": 1, "hits": 1, "bytes": 0, "errors": 0, "changed": 1, "first_change_ns": 1_000_000_000}
    assert network.counters() == counts


def test_a_rewrite_leaves_a_message_alone_that_has_the_value(codec):
    network = Network(codec, "MsgVote rewrite term 1")

    assert transmit(*network.connect(), b"MsgVote term=01\n") == b"MsgVote term=01\n"
    assert network.counters()["hits"] == 0


def test_a_message_that_cannot_be_encoded_passes_and_is_reported(codec):
    network = Network(codec, "MsgVote rewrite term 100")

    assert transmit(*network.connect(), VOTE) == VOTE
    assert network.counters()["unable"] == {"the codec could not encode the message (too many digits)": 1}


@pytest.mark.parametrize(
    ("fields", "rule", "error"),
    [
        ({"rewriter": None}, "MsgVote rewrite term 1", "rewrite is impossible with toy"),
        ({}, "MsgVote rewrite index 1", r"toy cannot rewrite index \(possible: commit, term\)"),
        ({}, "MsgVote or MsgApp rewrite commit 1", "toy can rewrite commit only in MsgApp;"),
        ({}, "forge MsgHeartbeat", r"cannot be forged \(possible: MsgTimeoutNow, MsgVote\)"),
        ({"forges": frozenset()}, "forge MsgVote", r"cannot be forged \(possible: none\)"),
    ],
)
def test_a_rule_that_the_codec_cannot_write_is_refused(fields, rule, error):
    with pytest.raises(InputError, match=error):
        Network(make_codec(**fields), rule)


@pytest.mark.parametrize(
    ("action", "arrival_ms"),
    [("drop", None), ("delay 5ms", 5), ("hold", 10), ("duplicate", 0), ("duplicate gap 3ms", 3)],
)
def test_the_messages_of_a_unit_share_their_fate(codec, action, arrival_ms):
    network = Network(codec, f"MsgVote {action}")
    caller, _ = network.connect()

    comment = caller.send(BOTH).comment
    network.wait(10)
    network.load()

    effect = action.split()[0]
    step = f"{effect} {{}} term 1 index 0 by r1 at 1000>9:100"
    assert comment == f"{step.format('MsgVote')}+1, {step.format('MsgApp')}"
    delivered = [] if arrival_ms is None else ["1000>9:100+1", "1000>9:100"]
    assert network.take_reports() == [(position, True, arrival_ms) for position in delivered]


def test_a_delayed_message_arrives_at_its_time(codec):
    network = Network(codec, "MsgVote delay 50ms")
    caller, server = network.connect()
    caller.send(VOTE)
    network.wait(10)
    caller.send(SECOND_VOTE)

    network.wait(39)
    assert server.read() == b""
    network.wait(1)
    assert server.read() == VOTE
    network.wait(10)
    assert server.read() == SECOND_VOTE
    assert network.stage.due_ns is None


def test_a_late_tick_counts_as_lateness(codec):
    network = Network(codec, "MsgVote delay 50ms")
    transmit(*network.connect(), VOTE)

    network.stage.tick(START_NS + 57 * MS)

    assert network.stage.stats()["lateness_ms"]["max"] == 7


def test_a_flush_delivers_each_delayed_message_once(codec):
    network = Network(codec, "MsgVote delay 50ms")
    caller, server = network.connect()
    caller.send(VOTE + SECOND_VOTE)

    network.stage.flush()
    assert server.read() == VOTE + SECOND_VOTE

    network.wait(100)
    assert server.read() == b""
    assert network.stage.stats()["lateness_ms"]["max"] == 0


def test_a_flush_sends_the_withheld_bytes_that_wait_for_a_delayed_packet(codec):
    network = Network(codec, "MsgApp drop")
    caller, server = network.connect()
    caller.send(VOTE[:9])
    network.load("MsgApp drop", "n1->n2 delay 5s")
    early = transmit(caller, server, VOTE[9:])
    assert early != VOTE

    network.stage.flush()

    assert early + server.read() == VOTE


def test_an_inserted_message_is_repeated_until_it_is_acknowledged(codec):
    network = Network(codec, "MsgVote delay 5ms")
    caller, server = network.connect()
    caller.send(VOTE)
    server.is_deaf = True
    network.wait(5)
    server.send()
    assert network.take_reports() == []

    server.is_deaf = False
    network.wait(1000)

    assert server.read() == VOTE
    assert network.take_reports() == [("1000>9:100", True, 5)]


def test_a_message_beyond_the_splicers_bound_is_reported_as_lost(codec, monkeypatch):
    monkeypatch.setattr("raftmon.monitor.splice.splicer.MAX_OWNED", len(APPEND))
    network = Network(codec, "term = 1 delay 5ms")
    caller, server = network.connect()

    for message in (APPEND, VOTE):
        caller.send(message)
        network.wait(5)

    assert server.read() == APPEND
    assert network.undeliverable == 1
    assert network.take_reports() == [("1000>9:100", True, 5), ("1000>9:114", False, 10)]


@pytest.mark.parametrize(
    ("action", "reason"),
    [
        ("hold", "it already held as many messages as a rule can hold"),
        ("delay 1s", "too many messages were waiting for their delivery"),
    ],
)
def test_a_message_passes_unmarked_if_too_many_wait(codec, action, reason, monkeypatch):
    monkeypatch.setattr(dispatch, "MAX_WAITING", 2)
    network = Network(codec, f"MsgVote {action}")
    caller, server = network.connect()
    caller.send(VOTE * 2)

    assert caller.send(b"MsgVote call=2\n").comment == "spliced"
    assert server.read() == b"MsgVote call=2\n"
    assert network.counters()["unable"] == {reason: 1}


def test_definitions_pass_while_their_message_is_held(codec):
    network = Network(codec, 'MsgVote group has "alpha" hold')
    caller, server = network.connect()

    assert transmit(caller, server, b"group alp", b"ha;" + VOTE + b"MsgApp call=2\n") == b"group alpha;MsgApp call=2\n"
    network.load()
    assert server.read() == VOTE


def test_an_incomplete_message_is_delivered_before_the_end_of_its_stream(codec):
    caller, server = Network(codec, "MsgVote drop").connect()
    assert transmit(caller, server, VOTE[:9]) == b""

    caller.close()

    assert server.read() == VOTE[:9]
    assert server.got_fin


@pytest.mark.parametrize(("line", "errors"), [(b"garbage\n", 0), (b"framing bug\n", 1)])
def test_bytes_that_cannot_be_framed_pass_and_count_as_unread(codec, line, errors):
    network = Network(codec, "MsgVote drop")

    assert transmit(*network.connect(), APPEND, line[:3], line[3:], b"more") == APPEND + line + b"more"
    assert network.reach == Reach(read=1, unread=2, unread_bytes=len(line) + 4)
    assert len(network.codec_errors) == errors


def test_another_protocol_passes_in_both_directions_and_counts_as_foreign(codec):
    network = Network(codec, "MsgVote drop")
    caller, server = network.connect()

    assert transmit(caller, server, b"other protocol") == b"other protocol"
    assert transmit(server, caller, b"hello") == b"hello"
    assert network.reach == Reach(foreign_bytes=19)


def test_a_udp_packet_passes(codec):
    network = Network(codec, "MsgVote drop")
    caller, _ = network.connect()
    packet = caller.make_packet(VOTE)
    as_udp = packet[:9] + b"\x11" + packet[10:]

    assert network.engine.chain(0)(as_udp, START_NS) is ACCEPT
    assert network.engine.chain(0)(packet, START_NS).rule == "r1"


def test_a_repeated_syn_keeps_the_edits_of_its_connection(codec):
    caller, server = Network(codec, "MsgVote rewrite term 10").connect()
    transmit(caller, server, VOTE)

    caller.send_packet(caller.syn)

    assert transmit(caller, server, APPEND) == APPEND


@pytest.mark.parametrize(
    ("rules", "expected"), [(["MsgVote rewrite term 2"], SECOND_VOTE), ([], VOTE)], ids=["with a rule", "without rules"]
)
def test_a_new_connection_on_the_same_ports_inherits_no_edits(codec, rules, expected):
    network = Network(codec, "MsgVote rewrite term 10")
    transmit(*network.connect(port=7), VOTE)
    network.load(*rules)

    assert transmit(*network.connect(port=7, first_seq=9000), VOTE) == expected


@pytest.mark.parametrize("make", [make_codec, make_call_codec])
def test_the_codec_learns_the_ends_of_a_connection_and_whether_its_start_was_seen(make):
    taps = []
    network = Network(make(opened_taps=taps), "MsgVote drop")
    network.connect()
    with network.bypassed():
        caller, _ = network.connect("n3")
    caller.send(APPEND)

    assert [tap.flow for tap in taps[::2]] == [
        Flow("n1", 1000, "n2", 9, opener=True, from_start=True),
        Flow("n3", 1001, "n2", 9, opener=True, from_start=False),
    ]


def test_a_program_takes_a_message_and_gives_it_twice(codec):
    network = Network(codec)
    network.take_messages()
    caller, server = network.connect()
    assert transmit(caller, server, VOTE) == b""

    network.stage.table.give(1, keep=True)
    assert server.read() == VOTE
    network.stage.table.give(1)
    assert server.read() == VOTE


def test_a_trigger_alone_has_messages_read_across_segments(codec):
    network = Network(codec)
    armed = network.stage.arm(parse_trigger("MsgVote", ()), START_NS)
    network.load()

    assert transmit(*network.connect(), VOTE[:9], VOTE[9:]) == VOTE
    assert armed.fired == 1


def test_a_released_message_waits_for_the_next_connection_of_its_link(codec):
    network = Network(codec, "MsgVote hold")
    caller, server = network.connect()
    caller.send(VOTE)
    server.reset()
    bystander = network.connect("n1", "n3")
    transmit(*bystander, APPEND)
    network.stage.release("r1", 1)
    network.wait(100)

    caller, server = network.connect()
    caller.send(APPEND)
    network.wait(20)

    assert server.read() == APPEND + VOTE
    assert [report[:2] for report in network.take_reports()] == [("1000>9:100", True)]
    assert network.undeliverable == 0


def test_a_released_message_is_given_up_after_ten_seconds_without_a_connection(codec):
    network = Network(codec, "MsgVote hold")
    caller, server = network.connect()
    caller.send(VOTE)
    server.reset()
    network.load()

    network.wait(11_000)

    assert network.take_reports() == [("1000>9:100", False, 10_000)]
    assert network.undeliverable == 1
