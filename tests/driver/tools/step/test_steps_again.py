"""What went on by itself is repeated as steps: timers that run out instead of elections, and no heartbeats."""

from __future__ import annotations

from raftmon.driver.tools.step.view import make_repeatable, swap_leader


def steps(*played: tuple[str, str]) -> list[str]:
    return [step for step, _ in make_repeatable([step for step, _ in played], [led for _, led in played]).steps]


def test_an_election_by_itself_is_a_timer_that_runs_out() -> None:
    assert steps(
        ("kill n1", ""),
        ("give n2 n3 MsgPreVote t1 i1", ""),
        ("give n3 n2 MsgPreVoteResp t1", ""),
        ("give n2 n3 MsgVote t1 i1", "n3 n2 MsgVoteResp t1"),
        ("give n3 n2 MsgVoteResp t1", "n2 n3 MsgApp t1 i1 e1"),
        ("do stand n3", "n3 n2 MsgVote t3 i1"),
        ("give n3 n2 MsgVote t3 i1", ""),
    ) == [
        "kill n1",
        "do stand n2",
        "give n2 n3 MsgVote t2 i1",
        "give n3 n2 MsgVoteResp t2",
        "do stand n3",
        "give n3 n2 MsgVote t4 i1",
    ]


def test_a_timer_that_ran_out_after_a_step_stands_behind_it() -> None:
    assert steps(("do write n1", "n1 n2 MsgApp t0 i0 e1; n3 n2 MsgVote t1 i0"), ("give n3 n2 MsgVote t1 i0", "")) == [
        "do write n1",
        "do stand n3",
        "give n3 n2 MsgVote t2 i0",
    ]


def test_steps_follow_the_leader() -> None:
    assert swap_leader(["kill n1", "give n2 n1 MsgVote t1", "do read n3"], "n1", "n2") == [
        "kill n2",
        "give n1 n2 MsgVote t1",
        "do read n3",
    ]


def test_heartbeats_are_left_out_unless_a_read_waits_for_them() -> None:
    beats = ["give n1 n2 MsgHeartbeat t0", "give n2 n1 MsgHeartbeatResp t0", "give n1 n2 MsgHeartbeat t0 r1"]
    assert steps(*((beat, "") for beat in beats)) == beats[2:]
