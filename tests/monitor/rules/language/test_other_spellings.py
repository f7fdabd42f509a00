"""The words of the Raft paper and of tc(8) mean here what they mean there, or are refused with ours."""

from __future__ import annotations

import pytest

from raftmon.monitor.rules import conditions as m
from raftmon.monitor.rules.actions import kinds
from raftmon.monitor.rules.conditions.messages import KindIs
from raftmon.monitor.rules.language import parse_rule, write_rule
from raftmon.monitor.rules.rule import Rule
from raftmon.setup.errors import InputError

NAMES = ("n1", "n2", "n3")
APPEND = m.AnyOf((KindIs("MsgApp"), KindIs("MsgHeartbeat")))


@pytest.mark.parametrize(
    ("line", "match"),
    [
        ("AppendEntries drop", APPEND),
        ("n1->n2 AppendEntries delay 10ms", m.both(m.Links(frozenset({"n1"}), frozenset({"n2"})), APPEND)),
        ("RequestVote drop", KindIs("MsgVote")),
        ("RequestVoteResponse or PreVote drop", m.AnyOf((KindIs("MsgVoteResp"), KindIs("MsgPreVote")))),
        ("*->n3 InstallSnapshot drop", m.both(m.Links(None, frozenset({"n3"})), KindIs("MsgSnap"))),
        ("not request_vote drop", m.Not(KindIs("MsgVote"))),
        ("TimeoutNow drop", KindIs("MsgTimeoutNow")),
    ],
)
def test_message_kinds_have_the_papers_names_too(line: str, match: m.Match) -> None:
    rule = parse_rule(line, NAMES)
    assert rule.match == match
    assert rule.stage == "message"
    assert parse_rule(write_rule(rule), NAMES) == rule


@pytest.mark.parametrize(
    ("action", "meant"),
    [
        ("rate 1mbit", kinds.Rate(1000)),
        ("rate 500kbit", kinds.Rate(500)),
        ("rate 1Gbit", kinds.Rate(1e6)),
        ("rate 10kbps", kinds.Rate(80)),
        ("rate 1mibit", kinds.Rate(1048.576)),
        ("rate 1mbit burst 32kbit latency 400ms", kinds.Rate(1000, 50_000, 4096)),
        ("rate 1mbit burst 10kb", kinds.Rate(1000, burst_bytes=10240)),
        ("delay 100ms 10ms", kinds.Delay(100, 10)),
        ("delay 100msec 10msec", kinds.Delay(100, 10)),
        ("delay 2secs", kinds.Delay(2000)),
        ("delay 100ms 10ms 25%", kinds.Delay(100, 10, correlation=0.25)),
        ("delay 100ms 10ms distribution normal", kinds.Delay(100, 10, "normal")),
        ("delay 100ms 10ms 25% distribution pareto", kinds.Delay(100, 10, "pareto", correlation=0.25)),
        ("loss 10%", kinds.Loss(0.1)),
        ("loss random 10%", kinds.Loss(0.1)),
        ("loss gemodel 1% 30%", kinds.LossBursts(0.01, 0.3)),
        ("loss gemodel 1% 30% 80% 1%", kinds.LossBursts(0.01, 0.3, 0.8, 0.01)),
    ],
)
def test_netems_and_tbfs_spellings(action: str, meant: kinds.Action) -> None:
    rule = parse_rule(f"n1->n2 {action}", NAMES)
    assert rule.action == meant
    assert rule.probability == 1
    assert parse_rule(write_rule(rule), NAMES) == rule


@pytest.mark.parametrize(
    ("line", "action", "share"),
    [
        ("duplicate 1%", kinds.Duplicate(), 0.01),
        ("corrupt 0.1%", kinds.Corrupt(), 0.001),
        ("delay 100ms ±10ms 25%", kinds.Delay(100, 10), 0.25),
        ("delay 100ms 10ms 25% 50%", kinds.Delay(100, 10, correlation=0.25), 0.5),
        ("loss 10% probability 25%", kinds.Loss(0.1), 0.25),
    ],
)
def test_a_percentage_behind_an_action_is_how_often_it_acts(line: str, action: kinds.Action, share: float) -> None:
    rule = parse_rule(line)
    assert rule == Rule("", m.ALWAYS, action, probability=share)
    assert parse_rule(write_rule(rule)) == rule


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("reorder 25% 50%", "write reorder 10ms 25%"),
        ("delay 10ms reorder 25% 50%", "is delay 10ms unordered 75%"),
        ("delay 100ms loss 10%", "put loss into a rule of its own"),
        ("loss 0.3% 25%", "write loss bursts enter 1% leave 30%"),
        ("loss state 1% 2%", "write loss bursts"),
        ("duplicate 1% 25%", "which only a delay has here"),
        ("delay 10ms 1ms distribution paretonormal", "expected uniform, normal, pareto"),
        ("latency 10ms", "did you mean 'delay'?"),
        ("throttle 10kbit", "did you mean 'rate'?"),
        ("partition", "did you mean 'drop'?"),
        ("reset_peer", "did you mean 'reject'?"),
        ("netem delay 100ms", "only the options after netem"),
        ("tc qdisc add dev eth0 root tbf rate 1mbit", "only the options after netem or tbf"),
        ("timeout 5s", "did you mean 'drop'?"),
        ("AppendEntires drop", "did you mean 'AppendEntries'?"),
        ("forge RequestVot", "did you mean 'RequestVote'?"),
        ("rate 1mbit queue 1kB latency 1s", "the queue was given before"),
    ],
)
def test_what_tc_means_and_rules_cannot_say_is_told_in_our_words(line: str, words: str) -> None:
    with pytest.raises(InputError) as caught:
        parse_rule(f"n1->n2 {line}", NAMES)
    assert words in str(caught.value)


def test_a_window_on_the_clock_of_the_faults() -> None:
    rule = parse_rule("n1->n2 drop 10% @8s..13s", NAMES)
    assert (rule.from_ms, rule.until_ms, rule.probability) == (8000, 13000, 0.1)
    assert parse_rule(write_rule(rule), NAMES) == rule
    assert parse_rule("drop @8s..").until_ms is None
    for line in ("drop @8s..13s for 5s", "drop @13s..8s", "drop @8s", "drop @10%..20%"):
        with pytest.raises(InputError):
            parse_rule(line)
