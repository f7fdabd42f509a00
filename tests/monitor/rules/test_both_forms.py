"""An action that a user's function returns does what its one-line rule does, with each of its arguments."""

from __future__ import annotations

import dataclasses
import statistics

import pytest

from raftmon import rules
from raftmon.monitor.rules.actions import kinds
from raftmon.monitor.rules.language import parse_rule
from raftmon.testing import replay

PACKETS = [f'{number}ms n1->n2 udp 4000->53 "red {number}"' for number in range(300)]
MESSAGES = [
    *(f'{number}ms n1->n2 MsgApp term 2 index {number} put "k" "v"' for number in range(20)),
    "30ms n3->n2 MsgHeartbeat term 3",
]

ON_BOTH = {
    "accept": rules.accept,
    "drop": rules.drop,
    "delay 100ms": lambda: rules.delay(100),
    "delay 100ms ±20ms unordered": lambda: rules.delay(100, 20, keep_order=False),
    "delay 100ms ±20ms normal": lambda: rules.delay(100, 20, "normal"),
    "delay 100ms 20ms 90%": lambda: rules.delay(100, 20, correlation=0.9),
    "delay 100ms 20ms 50% pareto unordered": lambda: rules.delay(100, 20, "pareto", False, 0.5),
    "duplicate 3 gap 5ms": lambda: rules.duplicate(3, 5),
    "kill n3 peers=resets": lambda: rules.kill("n3", "resets"),
    "pause source 2s": lambda: rules.pause("source", 2000),
}
ON_PACKETS = {
    **ON_BOTH,
    "reject": rules.reject,
    "loss 30%": lambda: rules.loss(0.3),
    "loss bursts enter 5% leave 20% bad 90% good 1%": lambda: rules.loss_bursts(0.05, 0.2, 0.9, 0.01),
    "reorder 10ms": lambda: rules.reorder(10),
    "corrupt 3 bits repaired": lambda: rules.corrupt(3, repair=True),
    "rate 64kbit queue 900 burst 200": lambda: rules.rate(64, 900, 200),
    "rate 64kbit shared burst 200": lambda: rules.rate(64, burst_bytes=200, shared=True),
    'rewrite "red" to "RED"': lambda: rules.rewrite(lambda payload: payload.replace(b"red", b"RED")),
    "mirror": rules.mirror,
    "unrecorded": rules.unrecorded,
}
ON_MESSAGES = {
    **ON_BOTH,
    "hold": rules.hold,
    'rewrite commit 0 value "other"': lambda: rules.rewrite(commit=0, value="other"),
    "replay last 3 when leader changes": lambda: rules.replay("leader changes", 3),
}
FORGE = "forge MsgAppResp term 9 index 4 log_term 3 commit 2 reject"


def describe_packets(rule):
    return [(result.verdict.copies, result.verdict.comment) for result in replay([rule], PACKETS)]


def describe_messages(rule, messages=MESSAGES):
    return [(result.actions, [head.index for head in result.released]) for result in replay([rule], messages)]


@pytest.mark.parametrize("words", ON_PACKETS)
def test_a_function_treats_packets_as_the_line_does(words):
    def packet(view):
        return ON_PACKETS[words]()

    assert describe_packets(packet) == describe_packets(f"n1->n2 {words} count 1000")


@pytest.mark.parametrize("words", ON_MESSAGES)
def test_a_function_treats_messages_as_the_line_does(words):
    def message(view):
        return ON_MESSAGES[words]() if view.kind == "MsgApp" else None

    assert describe_messages(message) == describe_messages(f"MsgApp {words} count 1000")


def test_a_function_forges_the_message_of_the_line():
    forged = rules.forge("MsgAppResp", term=9, index=4, log_term=3, commit=2, reject=True)
    assert parse_rule(f"n1->n2 {FORGE}").action == forged


def test_every_argument_of_every_action_is_compared():
    lines = [*ON_PACKETS, *ON_MESSAGES, FORGE]
    actions = [parse_rule(f"n1->n2 {words}").action for words in lines]
    all_kinds = {kind for kind in vars(kinds).values() if isinstance(kind, type) and issubclass(kind, kinds.Action)}
    for kind in all_kinds - {kinds.Action, kinds.Freeze}:  # only raftmon step can freeze
        alike = [action for action in actions if type(action) is kind]
        assert alike or not kind.parsable, kind
        for field in dataclasses.fields(kind) if alike else ():
            assert any(getattr(action, field.name) != field.default for action in alike), (kind, field.name)


def test_a_delay_that_differs_from_packet_to_packet_is_correlated():
    def packet(view):
        return rules.delay(100 + view.now_ns / 1e12, 20, keep_order=False, correlation=0.9)

    delays_ms = [result.delays_ms[0] for result in replay([packet], PACKETS)]
    assert statistics.correlation(delays_ms[:-1], delays_ms[1:]) > 0.8


def test_a_replay_sees_the_leader_change_right_after_its_first_message():
    def message(view):
        return rules.replay("leader changes") if view.kind == "MsgApp" else None

    _, (_, released) = describe_messages(message, [MESSAGES[7], MESSAGES[-1]])
    assert released == [7]


def test_bytes_replace_an_earlier_rewrite_and_a_function_builds_on_it():
    def of_bytes(view):
        return rules.rewrite(view.payload.replace(b"blue", b"BLUE"))

    def of_function(view):
        return rules.rewrite(lambda payload: payload.replace(b"blue", b"BLUE"))

    for rule, payload in ((of_bytes, b"red BLUE"), (of_function, b"RED BLUE")):
        (result,) = replay(['n1->n2 rewrite "red" to "RED"', rule], ['n1->n2 tcp 1->2 psh ack "red blue"'])
        assert result.data[0].endswith(payload)
