"""The functions that decide a directed test, on short lists of messages with races that simulated nodes do not have."""

import contextlib

import pytest

from raftmon.driver.testing.scripts.raft import test_replication, test_terms, test_timer_resets
from raftmon.driver.testing.scripts.raft.situations import heard_leader_until, need_in_office
from raftmon.driver.testing.scripts.raft.timer_resets import Timeouts
from raftmon.testing import NotSetUp, RuleBroken
from tests.driver.testing.simulated_node import LogEntry, Packet
from tests.driver.testing.simulated_steering import World, record, steer

TIMEOUTS = Timeouts.estimate([1.2, 1.5, 1.9], 1.0)


@contextlib.contextmanager
def replay(*lines):
    """Yield the fixture ``raft`` of n1 to n3 in term 5, and its world, in which only these messages will be sent.

    A line is like ``0.5 n1->n2 MsgApp term=5 entries=1``, and begins with its second. ``lost=1`` marks a dropped one.
    """
    world = World(3, (), seed=0)
    world.pause(list(world.nodes))
    for number, line in enumerate(lines, 1):
        second, link, kind, *pairs = line.split()
        fields = {name: int(value) for name, value in (pair.split("=") for pair in pairs)}
        is_lost = fields.pop("lost", 0)
        fields["entries"] = (LogEntry(5),) * fields.get("entries", 0)
        packet = Packet(kind, *link.split("->"), **{"term": 5} | fields)
        message = record(packet, number, world.now_s + float(second), delivered=not is_lost)
        world.schedule(float(second), None, lambda message=message: world.messages.append(message))
    with steer(world) as raft:
        raft.term = 5
        yield raft, world


VOTE = "1 n1->n3 MsgVoteResp term=7"
OLD_REQUEST = "2 n2->n1 MsgVote term=6"


@pytest.mark.parametrize(
    ("lines", "until_s", "pairs"),
    [
        ([VOTE, OLD_REQUEST, "2.1 n1->n3 MsgVoteResp term=7", "2.2 n1->n2 MsgVoteResp term=7"], 3, [(2, 4)]),
        ([VOTE, OLD_REQUEST, "2.1 n1->n3 MsgVoteResp term=7"], 3, []),  # its own response may still come
        ([VOTE, OLD_REQUEST, "2.1 n1->n3 MsgVoteResp term=7"], 4, [(2, 2)]),
        ([VOTE, "1.5 n1->n2 MsgVoteResp term=7", OLD_REQUEST, "3.9 n1->n2 MsgVoteResp term=7"], 4, [(3, 3)]),
        ([VOTE, "2 n2->n1 MsgVote term=7"], 4, [(2, 2)]),  # it has voted in that term
        ([VOTE, "2 n2->n1 MsgApp term=7"], 4, []),  # the leader of its term
        ([VOTE, "2 n2->n1 MsgApp term=6"], 4, [(2, 2)]),
        ([VOTE, "2 n2->n1 MsgVote term=8"], 4, []),
        ([VOTE, f"{OLD_REQUEST} lost=1"], 4, []),
        ([OLD_REQUEST, "2.5 n1->n3 MsgVoteResp term=7"], 4, []),  # it entered the later term afterwards
        (["1 n1->n3 MsgPreVote term=7", OLD_REQUEST], 4, []),
    ],
)
def test_an_outdated_request_is_paired_with_the_timely_response_to_its_sender(lines, until_s, pairs):
    with replay(*lines) as (raft, world):
        watch = test_timer_resets._TimerWatch(raft, "n1", TIMEOUTS)
        world.wait(bool, until_s)

        assert [(request.id, response.id) for request, response in watch.list_outdated("n2->n1")] == pairs


APPEND = "1 n1->n2 MsgApp index=9 entries=1"


@pytest.mark.parametrize(
    ("response", "error"),
    [
        ("index=9 reject=1", None),
        ("index=8", None),  # of an earlier append
        ("index=10", RuleBroken),
        ("index=9 reject=1 term=6", NotSetUp),
    ],
)
def test_only_a_refusal_in_the_term_of_an_append_keeps_the_consistency_check(response, error):
    with replay(APPEND, f"1.1 n2->n1 MsgAppResp {response}") as (raft, _):
        with pytest.raises(error) if error else contextlib.nullcontext():
            test_replication._check_refused(raft, "n1->n2 MsgApp", "which it lacks")
        assert raft.messages("MsgAppResp")


def repeat(line, count):
    return [f"{1 + number / 10} {line}" for number in range(count)]


@pytest.mark.parametrize(
    ("lines", "error", "words"),
    [
        (repeat("n2->n1 MsgAppResp index=9", 20), RuleBroken, "lacks entry 10 after 20 responses"),
        (repeat("n2->n1 MsgAppResp index=10 reject=1", 20), RuleBroken, "lacks entry 10"),
        (repeat("n2->n1 MsgAppResp index=9", 19), NotSetUp, "hardly responded"),
        (repeat("n2->n1 MsgAppResp index=9 lost=1", 20), NotSetUp, "hardly responded"),
        ([*repeat("n2->n1 MsgAppResp index=9", 20), "5 n3->n1 MsgVote term=6"], NotSetUp, "an election intervened"),
    ],
)
def test_a_leader_is_accused_only_if_it_had_many_responses_of_the_lagging_follower(lines, error, words):
    with replay(*lines) as (raft, _), pytest.raises(error, match=words):
        test_replication._check_catches_up(raft, "n1", "n2", 10)


@pytest.mark.parametrize(
    ("lines", "found"),
    [
        (["3 n2->n1 MsgAppResp index=9"], 3),
        (["3 n2->n1 MsgAppResp index=10"], 3),  # one response more than appends
        (["1.5 n1->n2 MsgApp index=9 entries=1", "3 n2->n1 MsgAppResp index=10"], None),
        (["1.5 n2->n1 MsgAppResp index=9"], None),  # before the release
    ],
)
def test_the_response_to_a_late_append_is_one_that_no_other_append_explains(lines, found):
    with replay(APPEND, "1.1 n2->n1 MsgAppResp index=10", *lines) as (raft, world):
        world.wait(bool, 2)
        released_ns = raft.now()
        world.wait(bool, 2)
        response = test_replication._find_late_response(raft, world.messages[1], "MsgAppResp", released_ns)

        assert (response and response.id) == found


@pytest.mark.parametrize(
    ("lines", "ignores"),
    [
        ([*repeat("n1->n2 MsgHeartbeat", 10), "3 n2->n1 MsgVote term=7"], True),
        ([*repeat("n1->n2 MsgHeartbeat", 9), "3 n2->n1 MsgVote term=7"], False),
        (["0.5 n2->n1 MsgVote term=7", *repeat("n1->n2 MsgHeartbeat", 10)], False),  # it may have stalled
        ([*repeat("n1->n2 MsgHeartbeat", 10), "2.5 n2->n1 MsgAppResp", "3 n2->n1 MsgVote term=7"], False),
    ],
)
def test_only_a_node_that_runs_after_many_messages_ignores_its_leader(lines, ignores):
    with replay(*lines) as (raft, world):
        world.wait(bool, 4)

        assert test_terms._ignores_leader(raft, "n2") == ignores


@pytest.mark.parametrize(
    ("seconds", "fields", "has_heard"),
    [((1.3, 1.6, 1.9), "", True), ((1.1, 1.9), "", False), ((1.2, 1.4), "", False), ((1.3, 1.6), "reject=1", False)],
)
def test_a_follower_heard_its_leader_only_if_it_accepted_without_a_long_pause(seconds, fields, has_heard):
    with replay(*(f"{second} n2->n1 MsgAppResp {fields}" for second in seconds), "2 n2->n3 MsgVote") as (raft, _):
        assert heard_leader_until(raft, "n2", raft.expect("MsgVote"), 1.0) == has_heard


@pytest.mark.parametrize("later", ["MsgApp term=6", "MsgVote term=5", "MsgAppResp term=5"])
def test_a_leader_whose_next_message_is_of_another_role_or_term_has_left_its_office(later):
    with replay("1 n1->n2 MsgHeartbeat", f"2 n1->n2 {later}", "3 n1->n2 MsgHeartbeat") as (raft, _):
        need_in_office(raft, "n1", 5, 0)
        with pytest.raises(NotSetUp, match="lost its leadership"):
            need_in_office(raft, "n1", 5, raft.expect("MsgHeartbeat"))


def test_messages_has_the_whole_recording_and_a_timeout_says_what_expect_has_searched():
    with replay("1 n1->n2 MsgVote", *repeat("n1->n2 MsgHeartbeat", 4), "3 n1->n3 MsgApp") as (raft, world):
        world.wait(bool, 2)
        raft.allow_all()
        assert raft.messages("MsgVote") == [raft.sent("MsgVote", after=0)]
        assert not raft.sent("MsgVote")

        with pytest.raises(NotSetUp) as timeout:
            raft.expect("source n1 MsgVote target n2")
    window, earlier, _, *last = str(timeout.value).splitlines()[-6:]
    assert window.endswith("since the last only, allow_all, release or elect")
    assert "after=0 would allow: #1 n1->n2 MsgVote" in earlier
    assert [line.split()[0] for line in last] == ["#3", "#4", "#5"]


def test_the_fixtures_rules_are_named_after_the_tests_calls():
    world = World(3, (), seed=0)
    world.add('"hold": MsgSnap drop')  # of an earlier test
    with steer(world) as raft:
        raft.settle()
        raft.elect(follower := raft.nodes[1])
        _, gate = world.rules_by_name
        assert gate.startswith(f"elect {follower} #")

        raft.only()
        assert world.rules_by_name["only"].condition == "message"
        assert [raft.hold("MsgVote"), raft.hold("MsgApp")] == ["hold #2", "hold #3"]


def test_after_none_lists_the_messages_of_the_current_step():
    with replay("1 n1->n2 MsgVote", "3 n1->n3 MsgVote") as (raft, world):
        world.wait(bool, 2)
        raft.allow_all()
        world.wait(bool, 2)
        assert [each.target for each in raft.messages("MsgVote")] == ["n2", "n3"]
        assert [each.target for each in raft.messages("MsgVote", after=None)] == ["n3"]
        assert [each.target for each in raft.peek("MsgVote", after=None)] == ["n3"]
