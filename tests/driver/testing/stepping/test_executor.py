"""A schedule is steps and what each led to; on every cluster the same steps are the same schedule."""

from __future__ import annotations

import time
from random import Random

import pytest

from raftmon.driver.analysis.verdict.invariants import RuleViolation
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.testing.stepping.controlled_network import PendingOperation
from raftmon.driver.testing.stepping.executor import (
    RecordedSteps,
    ScheduleExecutor,
    ScheduleResult,
    Situation,
    _has_stale_read,
    check_wire,
)
from raftmon.driver.testing.stepping.in_flight import InFlightMessages
from raftmon.driver.testing.stepping.steps import RelativeNames, parse_steps
from raftmon.driver.tools.search.messages.generator import PAUSE, PctScheduler, ScheduleParameters, drawn_program
from raftmon.driver.tools.search.messages.systems import SEARCHED
from raftmon.monitor.control.client import TakenMessage
from raftmon.setup.errors import InputError, RaftmonError
from tests.driver.tools.search.fake import FakeNetwork, FakeOperation, search_fake

WRITE = ["do write n1", "give n1 n2 MsgApp t0 i0 e1", "give n2 n1 MsgAppResp t0 i1"]

ETCD = SEARCHED["etcd"]


def test_each_step_leads_to_messages_and_answers() -> None:
    played = ScheduleExecutor(FakeNetwork()).play(RecordedSteps([*WRITE, "do read n3"]))
    assert played.steps == [*WRITE, "do read n3"]
    assert played.trace == [
        "n1 n2 MsgApp t0 i0 e1; n1 n3 MsgApp t0 i0 e1",
        "n2 n1 MsgAppResp t0 i1",
        "n1 acknowledges 1",
        "n3 reads 1",
    ]
    assert (played.wrong, played.missed) == (None, 0)


@pytest.mark.parametrize(("beats", "steps"), [(True, WRITE), (False, [])])
def test_late_messages_use_up_the_time_of_a_schedule_only_if_they_are_dropped(monkeypatch, beats, steps) -> None:
    network = FakeNetwork()
    network.beats = beats
    executor = ScheduleExecutor(network)
    clock_ns = time.monotonic_ns

    def take_an_hour() -> None:
        monkeypatch.setattr(time, "monotonic_ns", lambda: clock_ns() + 3600 * 10**9)

    monkeypatch.setattr(executor, "_clear_late_messages", take_an_hour)
    assert executor.play(RecordedSteps(WRITE)).steps == steps


def test_terms_and_indexes_count_from_the_start() -> None:
    player = ScheduleExecutor(FakeNetwork())
    first, second = player.play(RecordedSteps(WRITE)), player.play(RecordedSteps(WRITE))
    assert first.trace == second.trace
    assert [one.key for one in (*first.asked, *second.asked)] == ["s1", "s2"]


def test_a_message_that_never_came_is_left_out_and_counted() -> None:
    played = ScheduleExecutor(FakeNetwork()).play(
        RecordedSteps(["give n1 n2 MsgApp t0 i7", "again n1 n2 MsgVote", *WRITE])
    )
    assert played.steps == WRITE
    assert played.missed == 2


@pytest.mark.parametrize("stream", [True, False])
def test_what_is_late_from_before_arrives_first_on_a_stream_and_else_never(stream: bool) -> None:
    network = FakeNetwork()
    network.beats = stream
    player = ScheduleExecutor(network)
    network.say("n1", "n2", "MsgApp", network.index, 1)
    late = network.number
    player.play(RecordedSteps(WRITE))
    assert (late in network.given) is stream
    assert network.given == sorted(network.given)


def test_a_node_that_crashed_hears_nothing_until_it_starts_again() -> None:
    network = FakeNetwork()
    lost = ["give n1 n2 MsgApp t0 i0 e1", "do read n2", "kill n2"]
    played = ScheduleExecutor(network).play(
        RecordedSteps(["start n2", "do write n1", "kill n2", *lost, "do write n1", "start n2", *WRITE])
    )
    assert (played.missed, network.stood) == (1 + len(lost) + len(WRITE[1:]), ["n2 dead", "n2 again"])
    assert played.steps == ["do write n1", "kill n2", "do write n1", "start n2", "do write n1"]
    assert played.trace[2] == "n1 n3 MsgApp t0 i1 e1"
    assert played.trace[4] == "n1 n2 MsgApp t0 i2 e1; n1 n3 MsgApp t0 i2 e1"


def test_steps_without_a_write_go_on_with_messages_of_the_same_kind() -> None:
    later = [step.replace("i1", "i2").replace("i0", "i1") for step in WRITE]
    rest = [*later, "again n1 n2 MsgApp t0 i1 e1", "lose n1 n3 MsgApp t0 i1 e1"]
    assert ScheduleExecutor(FakeNetwork()).play(RecordedSteps(rest)).steps == ["do write n1"]
    alike = ScheduleExecutor(FakeNetwork()).play(RecordedSteps(rest, alike=True))
    assert alike.steps == [*WRITE, "again n1 n2 MsgApp t0 i0 e1", "lose n1 n3 MsgApp t0 i0 e1"]


def test_a_member_leaves_only_where_one_was_added() -> None:
    played = ScheduleExecutor(FakeNetwork()).play(RecordedSteps(["do remove n1", "do add n1", "do remove n2"]))
    assert played.trace == ["n1 adds a member", "n2 removes a member"]
    assert (played.missed, played.asked, played.wrong) == (1, [], None)


@pytest.mark.parametrize("refuses", [True, False])
def test_a_node_that_ends_by_itself_is_a_finding(refuses: bool) -> None:
    network = FakeNetwork()

    def dies(message: TakenMessage) -> None:
        network.dead = [f"{message.target} ended by itself"]
        if refuses:
            raise RaftmonError(f"{message.target} takes no message")

    network.give = dies
    played = ScheduleExecutor(network).play(RecordedSteps(WRITE[:2]))
    assert played.wrong == "n2 ended by itself"
    assert played.steps == WRITE[:2]


def test_a_read_that_misses_a_write_is_wrong() -> None:
    steps = [
        *WRITE,
        "do write n1",
        "give n1 n2 MsgApp t0 i1 e1",
        "give n2 n1 MsgAppResp t0 i2",
        "again n1 n2 MsgApp t0 i0 e1",
        "do read n1",
    ]
    assert ScheduleExecutor(FakeNetwork()).play(RecordedSteps(steps)).wrong is None
    wrong = ScheduleExecutor(FakeNetwork(forgets=True)).play(RecordedSteps(steps)).wrong
    assert wrong is not None
    assert "a read through n1 returned 1" in wrong


def drawn(seed: int) -> ScheduleResult:
    network, random = FakeNetwork(), Random(seed)
    program = drawn_program(random, network.nodes, "n1")
    return ScheduleExecutor(network).play(PctScheduler(program, network.nodes, ScheduleParameters(2, 0.5, 0.1), random))


@pytest.mark.slow
def test_a_seed_draws_the_same_schedule_and_its_steps_play_it_again() -> None:
    orders = set()
    for seed in range(20):
        played = drawn(seed)
        assert drawn(seed).steps == played.steps
        again = ScheduleExecutor(FakeNetwork()).play(RecordedSteps(played.steps))
        assert (again.steps, again.trace) == (played.steps, played.trace)
        orders.add(tuple(played.steps))
    assert len(orders) > 15


@pytest.mark.slow
def test_a_search_finds_it_and_leaves_what_is_needed() -> None:
    said: list[str] = []
    network = FakeNetwork(forgets=True)
    result = search_fake(ScheduleExecutor(network), 3, 20_000.0, say=said.append, copies=0.5)
    (found,) = result.found
    assert (found.again, found.of) == (10, 10)
    assert [step for step in found.steps if step.startswith("again ")] != []
    for left_out in range(len(found.steps)):
        rest = found.steps[:left_out] + found.steps[left_out + 1 :]
        assert ScheduleExecutor(FakeNetwork(forgets=True)).play(RecordedSteps(rest)).wrong is None
    assert found.length >= len(found.steps)
    assert any("are enough" in text for text in said)


@pytest.mark.parametrize(("f", "copies", "waits"), [("read", 0.0, True), ("write", 0.0, False), ("read", 0.5, False)])
def test_time_passes_only_where_a_node_asks_again_for_a_read(f: str, copies: float, waits: bool) -> None:
    flight = InFlightMessages(RelativeNames(3, 10))
    played = ScheduleResult(asked=[FakeOperation(f, "n2", "x", None)])
    chooser = PctScheduler(
        [(PAUSE, "n1"), ("read", "n1")], ("n1", "n2", "n3"), ScheduleParameters(copies=copies), Random(3)
    )
    assert chooser.next(Situation(flight, True, played)) == ("wait" if waits else "do read n1")


def test_a_system_that_is_right_is_found_right() -> None:
    network = FakeNetwork()
    result = search_fake(ScheduleExecutor(network), 3, 130.0, copies=0.5)
    assert result.found == []
    assert result.schedules > 10


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("go n1", "step 1, 'go n1', is none"),
        ("do dance n1", "do takes write, read, stand"),
        ("give n1 n9 MsgApp", "there is no node n9"),
        ("do write", "is none"),
    ],
)
def test_a_step_that_is_none_is_refused(line: str, why: str) -> None:
    with pytest.raises(InputError, match=why):
        parse_steps(line, ("n1", "n2", "n3"))


def test_comments_and_blank_lines_are_no_steps() -> None:
    assert parse_steps("\ndo write n1  # n1 n2 MsgApp\n\n# more\nwait\n", ("n1",)) == ["do write n1", "wait"]


def test_a_rule_that_the_wire_shows_broken_is_held_against_its_schedule() -> None:
    """Here: an answer of n3 to n1's first append."""
    network = FakeNetwork()
    player, told = ScheduleExecutor(network), 0

    def broken() -> list[RuleViolation]:
        nonlocal told
        new, told = network.answers[told:], len(network.answers)
        return [RuleViolation(time_ns, "one_vote", "n1") for time_ns in new]

    (found,) = search_fake(player, 4, 1000.0, broken=broken).found
    assert found.sentence == "Raft invariant one_vote violated: n1"
    write, append = found.steps
    assert write.startswith("do write ")
    assert append == "give n1 n3 MsgApp t0 i0 e1"


@pytest.mark.parametrize(
    ("at_ns", "wrong", "found"),
    [(5, None, "Raft invariant one_vote violated: n1"), (5, "n2 holds 1", "n2 holds 1"), (3, None, None)],
)
def test_steps_that_are_played_again_are_held_to_what_the_wire_shows(
    at_ns: int, wrong: str | None, found: str | None
) -> None:
    played = check_wire(ScheduleResult(wrong=wrong, began_ns=4), lambda: [RuleViolation(at_ns, "one_vote", "n1")])
    assert (played.wrong, played.on_wire) == (found, found == "Raft invariant one_vote violated: n1")


@pytest.mark.slow
def test_a_cluster_that_is_of_no_use_any_more_ends_the_search() -> None:
    network = FakeNetwork()
    player = ScheduleExecutor(network)
    network.left = 3
    result = search_fake(player, 3, 60.0)
    assert (result.schedules, result.stopped) == (3, "nobody leads")
    assert player.played.steps  # of the fourth


def test_a_node_that_dies_while_all_are_to_agree_again_is_a_finding() -> None:
    class Dies(FakeNetwork):
        deadly = False

        def converge(self) -> None:
            if self.deadly:
                self.deadly, self.dead = False, ["n2 ended by itself, with exit code 2"]
                raise RaftmonError("n2 takes no message")
            super().converge()

    network = Dies()
    player = ScheduleExecutor(network)
    network.deadly = True
    assert player.play(RecordedSteps(["do write n1"])).wrong == "n2 ended by itself, with exit code 2"
    assert player.play(RecordedSteps(["do write n1"])).wrong is None


@pytest.mark.slow
def test_what_was_broken_earlier_is_not_held_against_the_same_steps_again() -> None:
    network, once = FakeNetwork(), list[RuleViolation]()

    def broken() -> list[RuleViolation]:
        once[:] = once or [RuleViolation(time.monotonic_ns(), "one_vote", "n1")]
        return once

    assert {one.again for one in search_fake(ScheduleExecutor(network), 3, 100.0, broken=broken).found} == {0}


@pytest.mark.slow
def test_what_does_not_show_again_does_not_end_the_search() -> None:
    network = FakeNetwork()
    once = [RuleViolation(0, "one_vote", "n1")]

    def broken() -> list[RuleViolation]:
        found = [RuleViolation(time.monotonic_ns(), one.rule, one.text) for one in once]
        once.clear()
        return found

    result = search_fake(ScheduleExecutor(network), 3, 300.0, broken=broken)
    (found,) = result.found
    assert (found.again, result.repeatable) == (0, False)
    assert result.schedules > found.schedules


@pytest.mark.parametrize(
    ("operations", "stale"),
    [
        ([("write", 1, 0, 1), ("read", None, 2, 3)], True),
        ([("write", 1, 0, 1), ("write", 2, 2, 3), ("read", 1, 4, 5)], True),
        ([("write", 1, 0, 1), ("write", 2, 2, 9), ("read", 2, 3, 4), ("read", 1, 5, 6)], True),
        ([("write", 1, 0, 1), ("write", 2, 2, 5), ("read", 1, 4, 6)], False),
        ([("write", 1, 0, 3), ("write", 2, 2, 4), ("read", 1, 5, 6)], False),
        ([("write", 1, 0, 1), ("read", 7, 2, 3)], False),  # wrong in another way
    ],
)
def test_a_read_is_stale_only_if_its_value_was_certainly_replaced(operations, stale):
    history = []
    for f, value, call_ns, return_ns in operations:
        history.append(PendingOperation(f, "n1", "x", value, call_ns))
        history[-1].return_ns = return_ns
        history[-1].outcome = Outcome.OK
    assert _has_stale_read(history) is stale


@pytest.mark.slow
def test_a_finding_is_kept_if_the_cluster_breaks_during_its_repeats() -> None:
    network = FakeNetwork(forgets=True)

    def break_soon(text: str) -> None:
        if text.startswith("schedule "):
            network.left = 3

    result = search_fake(ScheduleExecutor(network), 3, 20_000.0, say=break_soon, copies=0.5)
    (found,) = result.found
    assert (result.stopped, found.again, found.of, found.repeatable) == ("nobody leads", 3, 3, True)
