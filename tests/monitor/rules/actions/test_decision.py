"""Decisions become verdicts, and keep the order of packets within connections with bounded memory."""

from __future__ import annotations

import pytest

from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.treatment import RuleEffect, parse_treatment
from raftmon.monitor.rules.actions.decision import Decision, Order
from raftmon.monitor.rules.actions.kinds import Call
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.rule import Rule
from raftmon.monitor.rules.verdict import Copy, Task, Verdict
from raftmon.setup.topology import Link
from tests.monitor.rules.chains import MS, PACKET, chain_with

LINK = Link("n1", "n2")
NOW_NS = 10 * MS
EMPTY, SHORT = craft(LINK), craft(LINK, payload=b"hi")


def packet(port: int, now_ns: int, target: int = 2380) -> PacketView:
    return PacketView(craft(LINK, ports=(port, target)), LINK, now_ns)


def test_what_is_due_now_leaves_at_once() -> None:
    assert Order().clamp(1, 100, 100) == 0
    assert Order().clamp(1, 100, 50) == 0


def test_a_packet_waits_for_the_one_before_it_in_its_connection() -> None:
    order = Order()
    assert order.clamp(1, 100, 500) == 500
    assert order.clamp(1, 110, 300) == 500
    assert order.clamp(2, 110, 300) == 300
    assert order.clamp(1, 120, 600) == 600
    assert order.horizon_ns == 600


def test_when_nothing_is_held_nothing_is_remembered() -> None:
    order = Order()
    order.clamp(1, 100, 500)
    assert order.clamp(1, 500, 500) == 0
    assert order._last_ns == {}


def test_too_many_connections_share_one_place_and_stay_in_order() -> None:
    order = Order()
    for number in range(5000):
        order.clamp(number, 100, 10_000 - number)
    assert len(order._last_ns) <= 4097
    before = order.clamp("another", 110, 200)
    assert order.clamp("another", 120, 150) >= before


def test_after_clear_no_packet_waits():
    order = Order()
    order.clamp(1, 100, 500)
    assert order.clamp(2, 110, 110) == 0

    order.clear()

    assert order.clamp(1, 110, 200) == 200


def chain_returning(verdict, *earlier_rules):
    return chain_with(*earlier_rules, Rule("mine", ALWAYS, Call(lambda _view: verdict)))


@pytest.mark.parametrize(
    ("own", "steps"),
    [
        (Verdict(()), "drop"),
        (Verdict((Copy(NOW_NS, PACKET),)), ""),
        (Verdict((Copy(0, SHORT),)), "rewrite 140 B to 42 B"),
        (Verdict((Copy(0, craft(LINK, payload=b"x" * 100, ack=1)),)), "headers changed"),
        (Verdict((Copy(NOW_NS + 2 * MS), Copy())), "delay 2.000 ms, duplicate x1"),
        (Verdict((), inject=(SHORT, SHORT)), "drop, inject 4 B"),
        (Verdict((Copy(),), inject=(EMPTY,)), ""),
    ],
)
def test_a_users_verdict_is_carried_out_and_described(own, steps):
    verdict = chain_returning(own)(PACKET, NOW_NS)

    assert verdict == Verdict(own.copies, "mine", "user verdict", own.inject)
    assert verdict.steps == steps


def test_earlier_rules_delay_and_rewrite_each_copy_of_a_users_verdict():
    own = Verdict((Copy(12 * MS), Copy(), Copy(20 * MS, SHORT)))
    rewritten = craft(LINK, payload=b"y" * 100)

    verdict = chain_returning(own, "delay 5ms", 'rewrite "x" to "y"')(PACKET, NOW_NS)

    assert verdict.copies == (Copy(17 * MS, rewritten), Copy(15 * MS, rewritten), Copy(25 * MS, SHORT))


def test_a_users_verdict_may_overtake_unless_a_rule_delays_the_packet():
    chain = chain_returning(Verdict((Copy(),)), "delay 5ms count 1", "delay 1ms count 2")

    assert [chain(PACKET, NOW_NS).copies[0].due_ns for _ in range(3)] == [16 * MS, 16 * MS, 0]


@pytest.mark.parametrize(("wish", "recorded"), [(None, True), (False, False)])
def test_a_users_verdict_overrides_the_recording_only_if_it_says_so(wish, recorded):
    assert chain_returning(Verdict((Copy(),), record=wish), "mirror")(PACKET, NOW_NS).record is recorded


def test_a_rate_limit_counts_the_rewritten_size():
    verdict = chain_with("rate 8kbit burst 30", 'rewrite "x" to ""')(PACKET, NOW_NS)

    assert verdict.comment == "rewrite 140 B to 40 B, rate: held 10.000 ms"


def test_the_payload_of_a_fragment_cannot_be_replaced():
    fragment = PACKET[:6] + b"\x20" + PACKET[7:]

    assert [Decision(PacketView(data)).set_payload(b"y") for data in (PACKET, fragment)] == [True, False]


def test_an_absorbed_packet_keeps_the_comments_of_its_rules():
    decision = Decision(packet(1, NOW_NS))
    decision.comments.append("mirror")

    assert decision.absorb("own")
    assert decision.finish(Order()) == Verdict((), "", "mirror, own", absorbed=True)


def test_spliced_packets_are_delayed_and_those_with_payload_are_duplicated():
    decision = Decision(packet(1, NOW_NS))
    decision.spliced = (SHORT, EMPTY)
    decision.delay(MS)
    decision.duplicates.append((2, 0))

    verdict = decision.finish(Order())

    assert verdict.inject == ()
    assert verdict.later == tuple(Copy(11 * MS, data) for data in (SHORT, EMPTY, SHORT, SHORT))


@pytest.mark.parametrize(("ended", "inject", "later"), [(True, (SHORT,), ()), (False, (), (Copy(0, SHORT),))])
def test_spliced_packets_wait_for_the_task_of_their_packet(ended, inject, later):
    task = Task("job", print)
    task.ended = ended
    decision = Decision(packet(1, NOW_NS))
    decision.verdict = Verdict((Copy(),), task=task)
    decision.spliced = (SHORT,)

    verdict = decision.finish(Order())

    assert (verdict.inject, verdict.later) == (inject, later)


@pytest.mark.parametrize("cause", ["", "reorder", "a-new-action"])
def test_the_recording_has_the_delay_of_any_action(cause):
    decision = Decision(packet(1, 0))
    decision.delay(2 * MS)
    decision.delay(MS // 2, cause=cause)

    verdict = decision.finish(Order())

    recorded = parse_treatment(verdict.comment)
    assert (recorded.action, recorded.delay_ms) == (RuleEffect.DELAY_PACKET, 2.5)
    assert verdict.copies[0].due_ns == 2.5 * MS
