"""What rules on messages could not read is counted, and said: a rule has acted on what it saw, not on what passed."""

from __future__ import annotations

import pytest

from raftmon.monitor.message_rules.reach import Reach, describe_unread_packets, reach_of, what_rules_missed
from raftmon.setup.topology import Link
from tests.monitor.message_rules.bench import Bench
from tests.monitor.raft.wire import append_entries, chunk, entry, frame, full, put, raftpb
from tests.support.counters import make_counters

LINK = Link("n1", "n2")


def reached(bench: Bench) -> Reach:
    return reach_of(make_counters({"messages": bench.stage.stats()}), [LINK])


def test_all_that_is_read_is_counted_and_nothing_else() -> None:
    bench = Bench("n1->n2 MsgApp drop").stream()
    bench.send(chunk(full(raftpb(3, log_term=2, index=9, entries=[entry(2, 10)]))))
    bench.send(chunk(b"\0"))
    bench.send(chunk(append_entries([entry(2, 11, put(b"k", b"v"))], 10)))
    assert reached(bench) == Reach(read=2)
    assert what_rules_missed(make_counters({"messages": bench.stage.stats()})) == []


def test_messages_in_a_form_that_is_not_known_pass_and_are_told() -> None:
    bench = Bench("n1->n2 MsgVoteResp drop").stream()
    bench.send(chunk(frame(raftpb(6))))
    for _ in range(3):
        strange = chunk(frame(b"\x12" + raftpb(6)[1:]))
        assert bench.kind(bench.send(strange)) == "as it came"
    bench.send(chunk(frame(raftpb(6))))
    found = reached(bench)
    assert (found.read, found.unread, found.foreign_bytes) == (2, 3, 0)
    assert found.short
    (sentence,) = what_rules_missed(make_counters({"messages": bench.stage.stats()}))
    assert sentence.startswith("message rules missed some traffic: 3 packets (")


def test_a_connection_that_is_never_understood_is_told_as_such() -> None:
    bench = Bench("n1->n2 MsgVoteResp drop")
    bench.wire.seq["server"] -= 1
    bench.send(b"", 2)
    for _ in range(20):
        bench.send(b"\x17\x03\x03" + bytes(range(1, 200)))
    found = reached(bench)
    assert (found.read, found.unread, found.foreign_bytes) == (0, 0, 20 * 202)
    (sentence,) = what_rules_missed(make_counters({"messages": bench.stage.stats()}))
    assert sentence == "message rules missed some traffic: 0 messages read in 4.04 kB between nodes"


def test_messages_that_did_not_arrive_are_told() -> None:
    counters = {"messages": {"undeliverable": 1, "failed": 1, "errors": ["n1: Connection refused"]}}
    assert what_rules_missed(make_counters(counters)) == [
        "2 messages that rules delayed, held, repeated or forged did not arrive (n1: Connection refused)"
    ]
    assert what_rules_missed(make_counters()) == []


@pytest.mark.parametrize("counter", ["undeliverable", "failed"])
def test_a_single_message_that_did_not_arrive_is_reported_without_a_reason(counter):
    assert what_rules_missed(make_counters({"messages": {counter: 1}})) == [
        "one message that rules delayed, held, repeated or forged did not arrive"
    ]


@pytest.mark.parametrize(
    ("reach", "is_short"),
    [
        (Reach(95, 5), False),
        (Reach(94, 6), True),
        (Reach(0, 0, 400, 600), False),
        (Reach(0, 0, 401, 600), True),
        (Reach(1, 0, 0, 5000), False),
    ],
)
def test_rules_may_miss_a_twentieth_of_the_messages_or_a_greeting(reach, is_short):
    assert reach.short == is_short


@pytest.mark.parametrize(
    ("size", "text"), [(999, "999 B"), (1000, "1 kB"), (12_340, "12.3 kB"), (10**6, "1 MB"), (2 * 10**9, "2,000 MB")]
)
def test_unread_bytes_are_shown_in_a_fitting_unit(size, text):
    assert describe_unread_packets(Reach(7, 2, size)) == f"2 packets ({text}) passed unread, and 7 messages were read"
    assert describe_unread_packets(Reach(7, foreign_bytes=size)) == ""


def test_counters_are_summed_over_the_chosen_links_and_compared_with_earlier_ones():
    counters = {"messages": {"links": {"n1->n2": {"read": 3}, "n2->n1": {"read": 4, "unread": 1}}}}

    assert reach_of(make_counters(counters), [LINK]) == Reach(read=3)
    assert reach_of(make_counters(counters)).since(Reach(read=2)) == Reach(read=5, unread=1)
