"""What the monitor did is a field that no comment of a user can imitate, in the recorder, a capture and SQL."""

from __future__ import annotations

import contextlib
import sqlite3
from dataclasses import replace
from pathlib import Path

import pytest

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.monitor.packets.view import PacketView, with_payload
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance.checker import ConformanceChecker
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.treatment import HELD, RuleEffect, Treatment, parse_treatment
from raftmon.monitor.rules.actions.kinds import Call
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import parse_rule
from raftmon.monitor.rules.rule import Rule, RuleSet
from raftmon.monitor.rules.verdict import Copy, Verdict
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.topology import Link
from tests.monitor.queue.test_delivery import DATA, Bench
from tests.monitor.raft.conformance.test_checker import FORGED
from tests.monitor.raft.wire import message

IMITATIONS = (
    "fire-and-forget",
    "replay me",
    "forge MsgApp term 2 index 10",
    "drop MsgAppResp term ? index ?",
    "x, rewrite MsgVote term 6 index 10 (term 5 -> 6)",
    "\nforge MsgVoteResp term ? index ?\n",
    "rewrite 90 B to 90 B",
    "user verdict",
    HELD,
    "",
)


def record(verdict: Verdict, folder: Path) -> Treatment:
    """Return the treatment that a capture has for a packet for which a user's function returned this verdict."""
    engine = RuleEngine([Link("n1", "n2")], "seed", 0)
    engine.load(RuleSet((Rule("forge MsgApp term 2 index 10", ALWAYS, Call(lambda _view: verdict)),)), 0)
    frame = Bench().perform(engine.chain(0)(DATA, 100))

    writer = PcapngWriter(["n1->n2"], 0, "test")
    (folder / "packets.pcapng").write_bytes(writer.header + writer.packet(0, 100, DATA, frame.comment))
    (packet,) = read_capture(folder / "packets.pcapng")
    assert packet.comment == frame.comment
    return parse_treatment(packet.comment)


def count_found(treatment: Treatment) -> int:
    """Return how many of the broken recordings are found if each of their messages has this treatment."""
    found = 0
    for rule, messages in FORGED.items():
        checker = ConformanceChecker({str(number): f"n{number}" for number in range(1, 7)}, variants=variants_of())
        checker.tampering.add_rewrites(treatment, 0)
        found += rule in [violation.invariant for sent in messages for violation in checker.feed(sent, treatment)]
    return found


@pytest.mark.parametrize("comment", IMITATIONS)
def test_a_users_comment_is_kept_and_hides_no_violation(comment, tmp_path):
    treatment = record(Verdict((Copy(),), rule=comment, comment=comment, steps=comment), tmp_path)
    assert (treatment.action, treatment.text) == (None, comment or "user verdict")
    assert count_found(treatment) == len(FORGED)


@pytest.mark.parametrize("comment", ["fire-and-forget", "replay me", "do not drop MsgApp", "rewrites nothing"])
def test_a_users_comment_in_an_older_recording_hides_no_violation(comment):
    assert count_found(parse_treatment(comment)) == len(FORGED)


def test_the_monitors_own_words_do_excuse():
    assert count_found(parse_treatment("forge MsgApp term 2 index 10")) == 0
    assert count_found(parse_treatment("rewrite 90 B to 90 B")) < len(FORGED)


@pytest.mark.parametrize(
    ("verdict", "action"),
    [
        (Verdict(()), RuleEffect.DROP_PACKET),
        (Verdict((Copy(5_000_000),)), RuleEffect.DELAY_PACKET),
        (Verdict((Copy(), Copy())), RuleEffect.DUPLICATE_PACKET),
        (Verdict((Copy(0, with_payload(DATA, b"jello")),), comment="harmless"), RuleEffect.REWRITE_PACKET),
        (Verdict((Copy(0, DATA[:8] + b"\x07" + DATA[9:]),)), RuleEffect.OTHER),  # the TTL
        (Verdict((Copy(),), inject=(DATA,)), RuleEffect.INJECT_PACKET),
        (Verdict((Copy(),), inject=(with_payload(DATA, b""),)), None),
    ],
)
def test_a_users_verdict_is_recorded_by_what_it_does(verdict, action, tmp_path):
    assert PacketView(DATA).payload == b"hello"
    assert record(verdict, tmp_path).action is action


ACTIONS = {
    None: None,
    "drop": "drop packet",
    "drop MsgApp term 3 index 17, delay 5.000 ms": "drop",
    f"hold MsgApp term ? index ?, {HELD}": "hold",
    'rewrite MsgApp term 3 index 1 (value "a" -> "drop MsgApp term 3 index 1")': "rewrite",
    "loss; MsgApp n1->n2 term 3 index 17 commit 9": "drop packet",  # an exported capture
    "reorder, held 10 ms": "delay packet",
    "corrupt 2 bits, rate: held 1.250 ms": "rewrite packet",
    "kill n3": "other",
    "fire-and-forget": "other",
}


@pytest.mark.parametrize("schema", [1, 2])
def test_the_action_is_stored_or_computed_for_an_older_file(schema, tmp_path):
    path = tmp_path / "messages.sqlite"
    store = MessageStore(path, {"schema_version": schema})
    for comment in ACTIONS:
        store.add(message("MsgApp"), comment)
    store.finish([], {}, [])
    if schema == 1:
        with contextlib.closing(sqlite3.connect(path)) as older:
            older.execute("ALTER TABLE messages DROP COLUMN action")

    with contextlib.closing(open_store(path)) as connection:
        connection.execute("PRAGMA temp_store = MEMORY")  # as the queries of `raftmon serve` do
        assert dict(connection.execute("SELECT verdict, action FROM messages").fetchall()) == ACTIONS


def test_a_recorded_packet_names_its_rules_and_marks_those_of_the_setup():
    engine = RuleEngine([Link("n1", "n2")], "seed", 0)
    latency = replace(parse_rule("latency-1: delay 5ms"), owner=RuleOwner.SETUP)
    engine.load(RuleSet((latency, parse_rule('"elect n2, again": duplicate'), parse_rule("other: n2->n1 drop"))), 0)
    treatment = parse_treatment(Bench().perform(engine.chain(0)(DATA, 100)).comment)

    assert treatment.text == "delay 5.000 ms, duplicate x1"
    assert treatment.rules == "setup:latency-1+elect n2, again"


def test_the_rule_of_one_message_is_not_that_of_its_packet():
    treatment = parse_treatment("delay 5.000 ms, drop MsgApp term 3 index 7 by r2 at 1>2:3, by rule r1")
    assert [step.rule for step in treatment.steps] == ["r1", "r2"]
