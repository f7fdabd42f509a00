"""A rule that selects by content acts once on its bytes, and counts only the packets on which it can act."""

import pytest

from raftmon.monitor.dry_run.replay import replay
from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.rules import matched_bytes
from raftmon.monitor.rules.actions.kinds import Call, Delay
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.rule import Rule
from tests.monitor.rules.chains import MS, THERE, chain_with, delays_ms, engine_with

PUT, GET = b"put k1 = 7", b"get k1"
SLOW_PUTS = 'payload has "put" delay 2s'
IN_PYTHON = Rule("mine", ALWAYS, Call(lambda view: [Delay(500), Delay(1500)] if b"put" in view.payload else None))


def send(chain, time_ms, seq, payload=PUT, port=40000):
    """Return by how many ms a segment is delayed, or None if it is dropped."""
    verdict = chain(craft(THERE, ports=(port, 2379), payload=payload, seq=seq % 2**32), time_ms * MS)
    return next(iter(delays_ms(verdict, time_ms * MS)), None)


@pytest.mark.parametrize("seq", [100, 2**32 - 5])
@pytest.mark.parametrize(
    "rule",
    [
        SLOW_PUTS,
        f"{SLOW_PUTS} unordered count 1",
        "payload ~ /p.t/ delay 2s",
        "payload > 8 delay 2s",
        'payload has "put" reorder 2s',
        IN_PYTHON,
    ],
)
def test_retransmissions_leave_with_the_original_and_the_next_request_is_fast(rule, seq):
    chain = chain_with(rule)

    assert [send(chain, time_ms, seq) for time_ms in (0, 200, 1400)] == [2000, 1800, 600]
    assert send(chain, 1500, seq - len(GET), GET + PUT) == 500
    assert send(chain, 2001, seq + len(PUT), GET) == 0


@pytest.mark.parametrize(("modifier", "slow"), [("count 3", [1, 2, 3]), ("every 2", [2, 4])])
def test_retransmissions_are_not_counted(modifier, slow):
    chain = chain_with(f"{SLOW_PUTS} {modifier}")
    delayed = []
    for number in range(1, 6):
        if send(chain, 3000 * number, 10 * number):
            delayed.append(number)
        send(chain, 3000 * number + 200, 10 * number)
    assert delayed == slow


@pytest.mark.parametrize(
    ("rules", "delay_ms"),
    [(["delay 2s"], 2000), (["delay 30ms", SLOW_PUTS], 1830), (['payload has "put" drop'], None)],
)
def test_a_links_latency_and_a_drop_act_on_retransmissions(rules, delay_ms):
    chain = chain_with(*rules)
    send(chain, 0, 100)
    assert send(chain, 200, 100) == delay_ms


def test_bytes_that_the_rule_has_not_seen_get_their_whole_delay():
    chain = chain_with("drop count 1", SLOW_PUTS)
    assert [send(chain, 0, 100), send(chain, 0, 110)] == [None, 2000]

    assert send(chain, 200, 100) == 2000
    assert send(chain, 300, 100, port=40001) == 2000


def test_after_a_flush_no_retransmission_waits():
    engine = engine_with('payload has "put" delay 1h')
    assert send(engine.chain(0), 0, 100) == 3_600_000
    engine.flush()
    send(engine.chain(0), 100, 100, port=40001)
    assert send(engine.chain(0), 200, 100) == 0


def test_only_the_latest_segments_are_remembered(monkeypatch):
    monkeypatch.setattr(matched_bytes, "_MAX_SEGMENTS", 2)
    matched = matched_bytes.MatchedBytes()
    views = [PacketView(craft(THERE, ports=(port, 2379), payload=PUT)) for port in range(3)]
    for view in views:
        matched.add(view, MS)
    assert [matched.find_remaining_ns(view) for view in views] == [None, MS, MS]


def test_equal_lines_of_a_dry_run_are_no_retransmissions():
    results = replay(f"{SLOW_PUTS} every 2", [f'{3 * number}s n1->n2 "put"' for number in range(4)])
    assert [bool(result.verdict.rule) for result in results] == [False, True, False, True]


@pytest.mark.parametrize(
    "rules",
    [
        ['rewrite "put" to "del" every 2'],
        ['rewrite "put" to "set"', 'rewrite "set" to "del" every 2'],
        ["corrupt repaired every 2"],
    ],
)
def test_a_rule_that_changes_payloads_does_not_count_acknowledgements(rules):
    engine = engine_with(*rules)
    for number in range(10):
        send(engine.chain(0), number, 10 * number, b"")
        send(engine.chain(0), number, 10 * number)

    counts = engine.stats()[f"r{len(rules)}"]
    assert (counts["packets"], counts["changed"]) == (10, 5)


def test_the_flows_of_forgotten_segments_are_forgotten(monkeypatch):
    monkeypatch.setattr(matched_bytes, "_MAX_SEGMENTS", 2)
    matched = matched_bytes.MatchedBytes()
    views = [PacketView(craft(THERE, ports=(port, 2379), payload=PUT, seq=100)) for port in range(40000, 40003)]
    for view in views:
        matched.add(view, 0)

    assert [matched.find_remaining_ns(view) is not None for view in views] == [False, True, True]
    assert len(matched._segments) == len(matched._ends) == 2
