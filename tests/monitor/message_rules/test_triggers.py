"""Triggers fire on what they name, once, and say when and why."""

from __future__ import annotations

import re

import pytest

from raftmon.monitor.message_rules.triggers import (
    TRIGGERS,
    ArmedTrigger,
    TriggerWatch,
    TriggerWord,
    of_groups,
    parse_trigger,
    split_waiting,
    triggers_help,
)
from raftmon.monitor.raft.message import MessageHead
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from tests.support.manual_pages import read_section

NAMES = ("n1", "n2", "n3")
MS = 1_000_000


def seen(kind: str, term: int = 2, index: int = 0, entries: int = 0, commit: int = 0) -> MessageHead:
    return MessageHead(kind, "message", term=term, index=index, entries=entries, commit=commit)


def fired_at(trigger: str, *messages: tuple[int, str, str, MessageHead]) -> int | None:
    """Which of the messages (at ms, from, to, head) fires it, None where none does."""
    watch = TriggerWatch()
    told: list[ArmedTrigger] = []
    watch.arm(parse_trigger(trigger, NAMES), 0, told.append)
    for number, (at_ms, source, target, frame) in enumerate(messages):
        watch.feed(Link(source, target), frame, at_ms * MS)
        if told:
            assert told[0].fired_ns == at_ms * MS
            assert not watch.waiting
            return number
    return None


SNAP, BEAT = seen("MsgSnap"), seen("MsgHeartbeat")


@pytest.mark.parametrize(
    ("trigger", "messages", "expected"),
    [
        ("when MsgSnap -> n3", [(0, "n1", "n2", SNAP), (1, "n1", "n3", BEAT), (2, "n1", "n3", SNAP)], 2),
        ("n1->n3 MsgSnap", [(0, "n2", "n3", SNAP), (1, "n1", "n3", SNAP)], 1),
        ("when MsgVote and term > 5", [(0, "n1", "n2", seen("MsgVote", 5)), (1, "n1", "n2", seen("MsgVote", 6))], 1),
        ("when leader changes", [(0, "n1", "n2", BEAT), (1, "n1", "n3", seen("MsgHeartbeat", 3))], None),
        ("when leader changes", [(0, "n1", "n2", BEAT), (1, "n2", "n3", seen("MsgApp", 3))], 1),
        ("when term > 5", [(0, "n1", "n2", seen("MsgVote", 5)), (1, "n1", "n2", seen("MsgVote", 6))], 1),
        ("when term > 5", [(0, "n1", "n2", seen("MsgPreVote", 6))], None),
        ("when MsgHeartbeat nth 3", [(n, "n1", "n2", BEAT) for n in range(5)], 2),
        ("when MsgSnap -> n3 within 5ms", [(6, "n1", "n3", SNAP)], None),
        ("when MsgHeartbeat nth 2 within 5ms", [(1, "n1", "n3", BEAT), (4, "n1", "n3", BEAT)], 1),
    ],
)
def test_what_fires(trigger: str, messages: list[tuple[int, str, str, MessageHead]], expected: int | None) -> None:
    assert fired_at(trigger, *messages) == expected


def test_a_node_is_catching_up_when_it_is_behind_and_entries_flow_to_it() -> None:
    far = seen("MsgApp", index=500, entries=1)
    near = seen("MsgApp", index=10, entries=5)
    answer = seen("MsgAppResp", index=10)
    flow = [(0, "n1", "n2", far), (1, "n3", "n1", answer), (2, "n1", "n3", near)]
    assert fired_at("when n3 is catching up by 400", *flow) == 2
    assert fired_at("when n3 is catching up by 600", *flow) is None
    assert fired_at("when n2 is catching up by 400", *flow) is None


def test_what_fired_says_when_and_why() -> None:
    watch = TriggerWatch()
    armed = watch.arm(parse_trigger("when MsgSnap -> n3", NAMES), 0)
    assert armed.to_json()["state"] == "waiting"
    watch.feed(Link("n1", "n3"), seen("MsgSnap", 7), 5 * MS)
    found = armed.to_json()
    assert (found["state"], found["fired_ns"]) == ("fired", 5 * MS)
    assert found["message"].startswith("MsgSnap n1->n3 term 7")


def test_a_wait_can_be_called_off_and_what_fired_forgotten() -> None:
    watch = TriggerWatch()
    one, other = (watch.arm(parse_trigger("when MsgSnap -> n3", NAMES), 0) for _ in range(2))
    assert watch.disarm(one.name)
    assert not watch.disarm(one.name)
    watch.feed(Link("n1", "n3"), seen("MsgSnap", 7), 5 * MS)
    assert (one.fired_ns, other.fired_ns) == (None, 5 * MS)
    assert watch.disarm(other.name)
    assert not watch.disarm(other.name)


def test_a_wait_that_ends_is_told() -> None:
    watch = TriggerWatch()
    armed = watch.arm(parse_trigger("when MsgSnap -> n3 within 1s", NAMES), 0)
    watch.expire(2_000_000_000)
    assert armed.to_json()["state"] == "expired"
    assert not watch.waiting


@pytest.mark.parametrize(
    "text", ["when", "when pigs fly", "when MsgSnap -> n9", "when n9 is catching up", "when port 3", "MsgVote nth 0"]
)
def test_what_cannot_be_read_is_refused_with_examples(text: str) -> None:
    with pytest.raises(InputError):
        parse_trigger(text, NAMES)


@pytest.mark.parametrize(
    ("text", "of_group"),
    [
        ("MsgVote", '(MsgVote) and group has "S-"'),
        ("when MsgSnap -> n3 nth 2 within 10s", '(MsgSnap -> n3) and group has "S-" nth 2 within 10s'),
        ("leader changes", "leader changes"),
    ],
)
def test_a_trigger_can_be_about_some_raft_groups(text: str, of_group: str) -> None:
    assert of_groups(text, ("n1", "n2", "n3"), "S-") == of_group
    parse_trigger(of_group, ("n1", "n2", "n3"))
    assert of_groups(text, (), "") == text


def test_waiting_triggers_are_bounded() -> None:
    watch = TriggerWatch()
    trigger = parse_trigger("when leader changes", NAMES)
    for _ in range(1000):
        watch.arm(trigger, 0)
    with pytest.raises(InputError, match="1000 triggers wait"):
        watch.arm(trigger, 0)


def test_a_term_that_was_reached_before_fires_with_the_next_message() -> None:
    watch = TriggerWatch()
    watch.arm(parse_trigger("leader changes", NAMES), 0)  # keeps watching
    watch.feed(Link("n1", "n2"), seen("MsgHeartbeat", 7), 1 * MS)
    armed = watch.arm(parse_trigger("term > 5", NAMES), 2 * MS)
    twice = watch.arm(parse_trigger("term > 5 nth 2", NAMES), 2 * MS)
    watch.feed(Link("n1", "n2"), seen("MsgHeartbeat", 7), 3 * MS)
    watch.feed(Link("n1", "n2"), seen("MsgHeartbeat", 7), 4 * MS)
    assert armed.fired_ns == 3 * MS
    assert twice.fired_ns is None
    watch.feed(Link("n1", "n2"), seen("MsgVote", 8), 5 * MS)
    assert twice.fired_ns == 5 * MS


def test_what_was_known_before_nothing_was_watched_makes_no_leader_change() -> None:
    watch = TriggerWatch()
    watch.arm(parse_trigger("MsgHeartbeat", NAMES), 0)
    watch.feed(Link("n1", "n2"), BEAT, 1 * MS)
    assert not watch.waiting
    armed = watch.arm(parse_trigger("leader changes", NAMES), 900 * MS)
    watch.feed(Link("n2", "n1"), seen("MsgHeartbeat", 3), 901 * MS)  # leads since long before
    assert armed.fired_ns is None
    watch.feed(Link("n3", "n1"), seen("MsgHeartbeat", 4), 902 * MS)
    assert armed.fired_ns == 902 * MS


@pytest.mark.parametrize(
    ("sender", "term", "fires"), [("n2", 4, True), ("n1", 3, False), ("n1", 4, False), ("n3", 2, False)]
)
def test_the_first_message_can_show_a_change_from_the_assumed_leader(sender: str, term: int, fires: bool) -> None:
    watch = TriggerWatch()
    armed = watch.arm(parse_trigger("leader changes", NAMES), 0)
    watch.assume_leader("n1", 3)
    watch.feed(Link(sender, "n4"), seen("MsgHeartbeat", term), 1 * MS)
    assert armed.fired == fires


@pytest.mark.parametrize(("followed", "changed", "fires"), [("a", "a", True), ("a", "b", False), (None, "b", True)])
def test_only_a_change_within_one_group_is_a_change_of_the_leader(followed, changed, fires) -> None:
    watch = TriggerWatch()
    armed = watch.arm(parse_trigger("leader changes", NAMES), 0)
    if followed:
        watch.assume_leader("n1", 1, followed)
    for sender, term, group in (("n1", 1, "a"), ("n2", 5, "b")):
        watch.feed(Link(sender, "n4"), MessageHead("MsgHeartbeat", "spliced", term=term, group=group), 1 * MS)
    assert not armed.fired
    watch.feed(Link("n3", "n4"), MessageHead("MsgHeartbeat", "spliced", term=6, group=changed), 2 * MS)
    assert armed.fired == fires


def test_logs_and_terms_are_compared_within_one_group() -> None:
    def send(group: str, kind: str, **fields: int) -> tuple[int, str, str, MessageHead]:
        ends = ("n3", "n1") if kind == "MsgAppResp" else ("n1", "n3")
        return 0, *ends, MessageHead(kind, "spliced", group=group, **fields)

    level = [send("short", "MsgAppResp", term=7, index=5), send("long", "MsgApp", term=9, index=900, entries=1)]
    assert fired_at("n3 is catching up", *level) is None
    assert fired_at("n3 is catching up", *level, send("long", "MsgAppResp", term=9, index=5)) == 2
    assert fired_at("term > 5 nth 3", *level, send("short", "MsgVote", term=8)) == 2


def test_the_table_in_the_docs_has_every_trigger_and_no_other() -> None:
    text = read_section("reference/rules.md", "Triggers")
    table = re.findall(r"^\| `([^`]+)` \| (.+) \|$", text, re.MULTILINE)
    assert table == [(row.form, row.help) for row in TRIGGERS]
    assert all(row.form in triggers_help() and row.help in triggers_help() for row in TRIGGERS)


@pytest.mark.parametrize("row", TRIGGERS, ids=lambda row: row.kind)
def test_a_trigger_is_read_from_the_form_that_its_row_shows(row: TriggerWord) -> None:
    assert parse_trigger(f"when {row.form}", NAMES).kind == row.kind


def times_fired(trigger: str, *messages: tuple[int, str, str, MessageHead]) -> int:
    watch = TriggerWatch()
    one = watch.arm(parse_trigger(trigger, NAMES), 0)
    for at_ms, source, target, head in messages:
        watch.feed(Link(source, target), head, at_ms * MS)
    assert one.trigger.repeat == (one.to_json()["state"] == "waiting")
    return one.fired


@pytest.mark.parametrize(
    ("trigger", "times"),
    [("leader changes", 1), ("leader changes repeat", 3), ("leader changes nth 2 repeat", 1), ("term > 3 repeat", 2)],
)
def test_a_trigger_that_repeats_is_armed_again(trigger: str, times: int) -> None:
    leaders = [(at, f"n{at % 3 + 1}", "n2", seen("MsgApp", 2 + at // 2)) for at in range(8)]
    assert times_fired(trigger, *leaders) == times


def test_a_node_that_lags_fires_again_only_after_it_had_caught_up() -> None:
    def append(index: int, at: int) -> tuple[int, str, str, MessageHead]:
        return at, "n1", "n3", seen("MsgApp", index=index, entries=1)

    def answer(index: int, at: int) -> tuple[int, str, str, MessageHead]:
        return at, "n3", "n1", seen("MsgAppResp", index=index)

    lags = [answer(0, 0), append(200, 1), append(201, 2), append(202, 3)]
    caught_up = [answer(203, 4), append(203, 5), append(400, 6), append(401, 7)]
    assert times_fired("n3 is catching up by 100 repeat", *lags, *caught_up) == 2


def test_a_waiting_trigger_outlives_any_number_of_others() -> None:
    watch = TriggerWatch()
    trigger = parse_trigger("MsgSnap", ())
    former = watch.arm(trigger, 0)
    watch.disarm(former.name)
    waiting = watch.arm(trigger, 0)
    assert not watch.disarm(former.name)

    brief = parse_trigger("MsgSnap within 1ms", ())
    for _ in range(2100):
        watch.arm(brief, 0)
        watch.expire(10**9)
    assert watch.armed[waiting.name] is waiting


def test_only_the_newest_ended_triggers_are_listed():
    watch = TriggerWatch()
    trigger = parse_trigger("MsgSnap within 1ms", ())

    for _ in range(2001):
        watch.arm(trigger, 0)
        watch.expire(2 * MS)

    assert list(watch.armed) == [f"t{number}" for number in range(2, 2002)]


def test_the_time_of_a_trigger_counts_from_its_arming():
    watch = TriggerWatch()
    watch.arm(parse_trigger("MsgSnap within 5ms", ()), 100 * MS)
    watch.feed(Link("n1", "n2"), BEAT, 105 * MS)
    assert watch.leader == "n1"

    watch.expire(106 * MS)

    assert watch.leader is None


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("leader->n2 MsgApp", "cannot name the leader"),
        ("n1->follower MsgApp", "cannot name the follower"),
        ("MsgApp payload > 5", "only packets have"),
        ("n1->n2", "names no message"),
    ],
)
def test_a_trigger_on_roles_or_packets_is_refused(text, error):
    with pytest.raises(InputError, match=error):
        parse_trigger(text, NAMES)


def test_a_line_is_split_at_the_first_colon_outside_quotes():
    assert split_waiting('when key = "a:b": cut: drop') == ('when key = "a:b"', "cut: drop")
    assert split_waiting("cut: drop") is None
    with pytest.raises(InputError, match="lacks its rule"):
        split_waiting("when MsgSnap")


@pytest.mark.parametrize(
    ("sent", "response_ms", "fires"),
    [(SNAP, 5999, True), (SNAP, 6000, False), (seen("MsgApp", entries=1), 5001, True), (seen("MsgApp"), 5001, False)],
)
def test_a_node_is_catching_up_for_a_second_after_it_was_sent_data(sent, response_ms, fires):
    messages = [
        (0, "n1", "n2", seen("MsgApp", commit=500)),
        (5000, "n1", "n3", sent),
        (response_ms, "n3", "n1", seen("MsgAppResp", index=10)),
    ]

    assert fired_at("n3 is catching up", *messages) == (2 if fires else None)


@pytest.mark.parametrize(("leader", "entries", "fires"), [("n1", 100, False), ("n1", 101, True), ("n2", 101, False)])
def test_a_lag_counts_the_sent_entries_and_the_responses_to_the_present_leader(leader, entries, fires):
    messages = [
        (0, "n1", "n3", BEAT),
        (1, "n3", "n1", seen("MsgAppResp", index=10)),
        (2, leader, "n3", seen("MsgApp", 3, index=10, entries=entries)),
    ]

    assert fired_at("n3 is catching up", *messages) == (2 if fires else None)


def test_messages_of_other_nodes_do_not_fire_a_repeating_trigger_again():
    append = seen("MsgApp", index=200, entries=1)
    appends = [(1, "n1", target, append) for target in ("n3", "n2", "n3")]

    assert times_fired("n3 is catching up repeat", (0, "n3", "n1", seen("MsgAppResp")), *appends) == 1
