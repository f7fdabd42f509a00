"""The cheap form of a link's delays does what its chain does, and exists only if no rule needs single packets."""

import random

import pytest

from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.packets.view import ICMP, TCP, UDP
from raftmon.monitor.raft.treatment import parse_treatment
from raftmon.monitor.rules.actions.kinds import Call, Delay
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.monitor.rules.rule import Rule
from tests.monitor.message_rules.bench import Bench
from tests.monitor.rules.chains import MS, NAMES, THERE, engine_with

STEPS = [
    ["delay 5ms"],
    ["delay 5ms", "n1->n2 port 1 delay 90ms", "n2->n1 drop"],
    [],
    ["tcp delay 20ms ±15ms normal", "delay 7ms after 10ms for 20ms"],
    ["delay 0ms"],
]


def test_each_packet_may_take_either_way():
    by_chain, mixed = engine_with(), engine_with()
    rng = random.Random(1)
    for step, lines in enumerate(STEPS):
        for engine in (by_chain, mixed):
            engine.load(ruleset_from_items(lines, NAMES), 60 * step * MS)
        for now_ns in range(60 * step * MS, 60 * (step + 1) * MS, MS):
            data = craft(THERE, rng.choice([TCP, TCP, UDP, ICMP]), (rng.randrange(3), 2380), payload=b"x")
            verdict = by_chain.chain(0)(data, now_ns)
            if rng.random() < 0.3:
                assert mixed.chain(0)(data, now_ns) == verdict
            else:
                due_ns, comment = mixed.delay(0).schedule(data, now_ns)
                treatment = parse_treatment(comment)
                assert (due_ns, treatment.text) == (verdict.copies[0].due_ns, verdict.comment)
                assert treatment.rules == verdict.packet_rules

    assert (mixed.stats(), mixed.windows(now_ns)) == (by_chain.stats(), by_chain.windows(now_ns))


@pytest.mark.parametrize(
    "rule",
    [
        "drop",
        "all accept",
        "loss 1%",
        "rate 1Gbit",
        "size > 1400 delay 1ms",
        "psh delay 1ms",
        "delay 1ms every 2",
        "delay 1ms count 9",
        "delay 1ms probability 50%",
        "delay 1ms ±1ms unordered",
        Rule("mine", ALWAYS, Call(lambda _view: Delay(1))),
    ],
)
def test_a_rule_that_sees_or_counts_packets_needs_the_chain(rule):
    assert engine_with("delay 5ms", rule).delay(0) is None


def test_a_message_rule_needs_the_chain_in_both_directions():
    engine = Bench("delay 5ms", "n1->n2 MsgVote delay 5ms").engine
    assert (engine.delay(0), engine.delay(1)) == (None, None)
