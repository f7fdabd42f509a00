"""The rules on messages behind the packet rules, as the engine asks them."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

import pytest

from raftmon.adapters.etcd.editing.skimmer import Skimmer
from raftmon.adapters.etcd.editing.streams import LinkStreams
from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.message_rules.interest import RuleInterest
from raftmon.monitor.message_rules.reach import Reach
from raftmon.monitor.packets.view import ACK, PSH, RST, SYN, PacketView
from raftmon.monitor.rules.actions.decision import Decision
from raftmon.monitor.rules.actions.kinds import Action
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.language import with_items
from raftmon.monitor.rules.rule import Rule, RuleGate, RuleSet
from raftmon.monitor.rules.verdict import ACCEPT
from raftmon.setup.topology import Link
from tests.monitor.rules.chains import NAMES, PACKET, THERE, chain_with, engine_with


@dataclass(frozen=True, slots=True)
class DropLetters(Action):
    """What another module adds: an action on messages."""

    stage = "message"


LETTERS = Rule("letters", ALWAYS, DropLetters(), every_nth=2)


class Stage:
    """A message stage that drops what carries the letter q."""

    def check(self, rules: RuleSet) -> None:
        """Nothing is impossible here."""

    def __init__(self) -> None:
        self.gates: list[RuleGate] = []
        self.seen = 0

    def load(self, rules: object, now_ns: int) -> None:
        self.loads = getattr(self, "loads", 0) + 1

    def skimmer(self, link: Link, **_options) -> Any:
        return None

    def bind(self, link: Link, gates: Any) -> Any:
        if link != THERE:
            return None
        self.gates = list(gates)

        def apply(decision: Decision) -> bool:
            self.seen += 1
            if b"!" in decision.view.payload:
                raise ValueError("a message that cannot be read")
            if decision.ended or b"q" not in decision.view.payload:
                return False
            for gate in self.gates:
                if gate.in_window(decision.now_ns) and gate.fires():
                    gate.acted(decision.view.size, decision.now_ns)
                    decision.lose("message drop")
                    decision.rules.append(gate.name)
                    return True
            return False

        return apply


def test_message_rules_are_asked_after_packet_rules() -> None:
    stage = Stage()
    engine = engine_with("port 1 drop", LETTERS, message_stage=stage)
    chain = engine.chain(0)
    assert chain is not None
    letter = craft(THERE, payload=b"q")
    assert [chain(data, 0) for data in (PACKET, letter)] == [ACCEPT, ACCEPT]
    verdict = chain(letter, 0)
    assert (verdict.copies, verdict.rule, verdict.comment) == ((), "letters", "message drop")
    assert chain(craft(THERE, ports=(1, 2), payload=b"q"), 0).rule == "r1"
    assert engine.stats()["letters"] == {"packets": 2, "hits": 1, "bytes": len(letter), "errors": 0}


def test_a_message_rule_that_stays_keeps_its_gate() -> None:
    stage = Stage()
    engine = engine_with(LETTERS, message_stage=stage)
    (before,) = stage.gates
    engine.load(with_items(RuleSet((), NAMES), [LETTERS, "drop"]), 5)
    assert stage.gates == [before]
    engine.load(with_items(RuleSet((), NAMES), [replace(LETTERS, every_nth=3)]), 5)
    assert stage.gates != [before]


def test_message_rules_alone_make_no_chain_without_their_stage() -> None:
    assert engine_with(LETTERS).chain(0) is None


def test_message_rules_see_what_was_accepted_but_not_what_was_lost() -> None:
    stage = Stage()
    chain = chain_with("port 2380 accept", "port 1 drop", LETTERS, message_stage=stage)
    assert chain(craft(THERE, payload=b"q"), 0).copies
    assert stage.seen == 1
    chain(craft(THERE, ports=(1, 2), payload=b"q"), 0)
    assert stage.seen == 1


@pytest.mark.parametrize("reads", [True, False])
def test_packets_without_payload_are_left_out_where_the_stage_says_so(reads: bool) -> None:
    stage = Stage()
    if not reads:
        stage.skimmer = lambda _link, **_: Skimmer(LinkStreams(None), RuleInterest(), None, Reach(), None, None).skim
    chain = chain_with(LETTERS, message_stage=stage)
    for flags in (ACK, ACK | PSH):
        assert chain(craft(THERE, flags=flags, payload=b""), 0) is ACCEPT
    assert stage.seen == (2 if reads else 0)
    for packet in (
        craft(THERE, flags=SYN, payload=b""),
        craft(THERE, flags=RST, payload=b""),
        craft(THERE, payload=b"a"),
    ):
        chain(packet, 0)
    assert stage.seen == (5 if reads else 3)


def test_a_message_stage_that_fails_lets_the_packet_pass_and_is_told_once() -> None:
    told: list[tuple[str, str]] = []
    chain = chain_with("port 1 drop", message_stage=Stage(), on_error=lambda rule, text: told.append((rule, text)))
    for _ in range(2):
        assert chain(craft(THERE, payload=b"!"), 0) is ACCEPT
    assert [rule for rule, _ in told] == ["messages"]
    assert "a message that cannot be read" in told[0][1]


def test_failures_of_the_stage_are_counted_and_the_first_is_kept():
    engine = engine_with(message_stage=Stage())
    assert engine.codec_failures == {"codec_failures": 0, "codec_failure": ""}

    engine.unread(ValueError("first"))
    engine.unread(ValueError("second"))

    assert engine.codec_failures == {"codec_failures": 2, "codec_failure": "ValueError: first"}


class ShiftingStage(Stage):
    """Translates a stream that has grown by five bytes. ``calls`` has (``paused``, ``join_seq``) for each packet."""

    def __init__(self):
        super().__init__()
        self.paused = False
        self.calls = []
        self.syns = []

    def note_syn(self, view):
        self.syns.append(view.seq)

    def bind(self, link, gates):
        return self._shift if link == THERE else None

    def _shift(self, decision):
        self.calls.append((self.paused, decision.join_seq))
        decision.data = craft(THERE, flags=decision.view.flags, seq=decision.view.seq + 5)
        return True


@pytest.mark.parametrize(
    ("stage", "flags", "numbers"),
    [(ShiftingStage, ACK, [2000, 1005]), (Stage, ACK, [2000, 1000]), (ShiftingStage, SYN, [0])],
)
def test_the_reset_of_an_edited_stream_has_the_number_that_its_target_expects(stage, flags, numbers):
    verdict = chain_with("reject", message_stage=stage())(craft(THERE, flags=flags), 0)

    assert [PacketView(reset).seq for reset in verdict.inject] == numbers


def test_an_edited_stream_is_translated_while_rules_are_paused():
    stage = ShiftingStage()
    engine = engine_with("drop", message_stage=stage)

    (copy,) = engine.paused_chain(0)(PACKET, 0).copies

    assert PacketView(copy.data).seq == 1005
    assert (stage.calls, stage.paused) == ([(True, None)], False)
    assert engine.paused_chain(1) is None


@pytest.mark.parametrize("rules", [["drop count 1"], ["corrupt count 1", "mirror"]])
def test_the_stage_learns_how_far_a_connection_has_got_after_a_loss(rules):
    stage = ShiftingStage()
    engine = engine_with(*rules, message_stage=stage)
    for _ in range(3):
        engine.chain(0)(PACKET, 0)

    engine.note_syn(0, craft(THERE, flags=SYN, seq=999), 0)
    engine.chain(0)(PACKET, 0)

    assert [join_seq for _, join_seq in stage.calls] == [1000, 1100, None]
    assert stage.syns == [999]
