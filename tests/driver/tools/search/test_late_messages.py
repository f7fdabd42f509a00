"""Where heartbeats and elections are the nodes' own, any message may be late; a log that shrank costs its leader."""

from __future__ import annotations

from random import Random

import pytest

from raftmon.driver.testing.stepping.executor import RecordedSteps, ScheduleExecutor, ScheduleResult, Situation
from raftmon.driver.testing.stepping.in_flight import InFlightMessages
from raftmon.driver.testing.stepping.steps import RelativeNames
from raftmon.driver.tools.search.messages.generator import PctScheduler, ScheduleParameters, drawn_writes
from raftmon.driver.tools.search.messages.systems import searched_system
from raftmon.monitor.control.client import TakenMessage
from tests.driver.tools.search.fake import FakeNetwork

NODES = ("n1", "n2", "n3")


def message(source: str, target: str, kind: str, index: int) -> TakenMessage:
    return TakenMessage(1, source, target, kind, 3, 0, index, 0, 0, "", "route", "S-R3F", b"")


def flight(*acknowledged: tuple[str, int]) -> InFlightMessages:
    found = InFlightMessages(RelativeNames(3, 10), beats=True)
    found.add([message("n1", "n2", "MsgHeartbeat", 10)])
    found.add(message(node, "n1", "MsgAppResp", index) for node, index in acknowledged)
    return found


def test_an_entry_is_taken_back_when_no_majority_says_any_more_that_it_has_it() -> None:
    assert not flight(("n2", 11)).majority_lost_entry(3)
    assert not flight(("n2", 11), ("n3", 11), ("n2", 10)).majority_lost_entry(3)
    assert flight(("n2", 11), ("n2", 10)).majority_lost_entry(3)
    assert flight(("n2", 11), ("n3", 11), ("n2", 10), ("n3", 9)).majority_lost_entry(3)
    assert not flight(("n2", 11), ("n2", 10)).majority_lost_entry(
        5
    )  # one follower and the leader are no majority of five


def test_then_the_leader_crashes_and_the_schedule_is_over() -> None:
    chooser = PctScheduler([("write", "n1")], NODES, ScheduleParameters(crashes=True), Random(1))
    assert chooser.next(Situation(flight(("n2", 11), ("n2", 10)), waiting=True)) == "do write n1"
    shrunk = Situation(flight(("n2", 11), ("n2", 10)), waiting=False)
    assert chooser.next(shrunk) == "kill n1"
    assert chooser.next(shrunk) is None


def test_messages_in_the_order_of_their_connections_need_nothing_that_tcp_does_not_do() -> None:
    for seed in range(10):
        random = Random(seed)
        drawn = PctScheduler(drawn_writes(random, NODES, "n1"), NODES, ScheduleParameters(2), random)
        assert ScheduleExecutor(FakeNetwork()).play(drawn).beyond_tcp == ""


def test_late_messages_are_overtaken_and_come_in_the_end() -> None:
    def drawn(seed: int) -> ScheduleResult:
        network, random = FakeNetwork(), Random(seed)
        program = drawn_writes(random, NODES, "n1")
        return ScheduleExecutor(network).play(PctScheduler(program, NODES, ScheduleParameters(2, late=0.5), random))

    overtaken = 0
    for seed in range(20):
        played = drawn(seed)
        assert played.steps == drawn(seed).steps
        assert all(one.ended for one in played.asked)
        order = [step for step in played.steps if step.startswith("give n1 n2 MsgApp ")]
        overtaken += order != sorted(order)
        if order != sorted(order):
            assert played.beyond_tcp == "messages overtake each other on one connection"
    assert overtaken > 3


@pytest.mark.parametrize(("first", "needs"), [("lose", ""), ("give", "messages come twice")])
def test_a_lost_message_that_is_delivered_later_came_once(first: str, needs: str) -> None:
    random = Random(1)
    steps = (
        ScheduleExecutor(FakeNetwork())
        .play(PctScheduler(drawn_writes(random, NODES, "n1"), NODES, ScheduleParameters(2), random))
        .steps
    )
    place, name = next((place, step[5:]) for place, step in enumerate(steps) if step.startswith("give "))
    played = ScheduleExecutor(FakeNetwork()).play(RecordedSteps([*steps[:place], f"{first} {name}", f"again {name}"]))
    assert (played.missed, played.beyond_tcp) == (0, needs)


def test_most_writes_go_to_the_leader_of_a_toml_server(tmp_path):
    file = tmp_path / "server.toml"
    file.write_text(
        'node = "true {host}"\nput = "PUT http://{host}:80/{key} {value}"\nget = "GET http://{host}:80/{key}"\n'
    )
    searched = searched_system(str(file), ["hashicorp-raft"])
    programs = [searched.drawn(Random(seed), NODES, "n1") for seed in range(100)]
    nodes = [node for program in programs for instruction, node in program if instruction == "write"]
    assert set(nodes) == set(NODES), "a follower may forward writes"
    assert nodes.count("n1") > 2 / 3 * len(nodes), "the client does not carry a refused write to the leader"
