"""The counters of a rule say which exception it raised, what it could not do, and whether it changed data."""

import random

import pytest

from raftmon.monitor.packets.view import with_payload
from raftmon.monitor.rules.actions.kinds import Call, Corrupt, Delay, Replace
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.rule import Rule, RuleGate
from raftmon.monitor.rules.verdict import Copy, Verdict
from tests.monitor.rules.chains import PACKET, engine_with

OTHER_TTL = PACKET[:8] + b"\x07" + PACKET[9:]


def count_one_packet(action):
    engine = engine_with(Rule("mine", ALWAYS, action))
    engine.chain(0)(PACKET, 0)
    return engine.stats()["mine"]


@pytest.mark.parametrize(
    ("action", "changed"),
    [
        (Replace(b"x", b"y"), 1),
        (Replace(b"z", b"y"), 0),
        (Corrupt(repair=True), 1),
        (Corrupt(repair=False), 0),
        (Delay(5), 0),
        (Call(lambda _view: Verdict((Copy(0, with_payload(PACKET, b"y")),))), 1),
        (Call(lambda _view: Verdict((Copy(0, OTHER_TTL),))), 0),
    ],
)
def test_only_another_payload_at_the_receiver_is_changed_data(action, changed):
    assert count_one_packet(action).get("changed", 0) == changed


def test_the_first_exception_is_kept():
    assert count_one_packet(Call(lambda _view: {}[3]))["first_error"].startswith("KeyError: 3 (")


def test_reasons_are_bounded_and_no_count_is_lost():
    engine = engine_with("mine: n1->n2 drop")
    counters = engine.tallies["mine"]
    gate = RuleGate(counters.rule, counters, random.Random(0))
    for number in range(100):
        gate.could_not_act(f"reason {number}")

    unable = engine.stats()["mine"]["unable"]
    assert len(unable) < 10
    assert sum(unable.values()) == 100
