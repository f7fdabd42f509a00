"""Commands of a session: what each does to the schedule, and that time stands still while somebody thinks."""

from __future__ import annotations

import pytest

from tests.driver.tools.step.fake import Stepped

WRITE = ["do write n1 5", "give n1 n2 MsgApp t0 i0 e1", "give n2 n1 MsgAppResp t0 i1"]


def test_a_write_is_delivered_message_by_message() -> None:
    stepped = Stepped("write x 5 through n1", "step", "deliver 3", "read x through n3")
    assert stepped.after("write x 5 through n1") == [
        "step 1  do write n1 5",
        "sent   1  n1->n2 MsgApp term 3 index 10 1 entry",
        "sent   2  n1->n3 MsgApp term 3 index 10 1 entry",
    ]
    assert stepped.after("step") == [
        "step 2  n1->n2 MsgApp term 3 index 10 1 entry delivered",
        "sent   3  n2->n1 MsgAppResp term 3 index 11",
    ]
    assert stepped.after("deliver 3") == [
        "step 3  n2->n1 MsgAppResp term 3 index 11 delivered",
        "answer    n1 acknowledges 5",
    ]
    assert stepped.after("read x through n3")[1:] == ["answer    n3 reads 5"]
    (played,) = stepped.played
    assert (played.steps, played.wrong) == ([*WRITE, "do read n3"], None)
    assert stepped.time.pauses == 5


def test_go_delivers_everything_until_a_break() -> None:
    stepped = Stepped("break MsgAppResp", "write 5 through n1", "go", "look", "break off", "go 1s")
    assert stepped.after("go")[0] == "stopped at n2->n1 MsgAppResp term 3 index 11"
    assert stepped.after("look")[1] == "in flight   3  n2->n1 MsgAppResp term 3 index 11"
    (played,) = stepped.played
    assert played.steps[:2] == WRITE[:2]
    assert "answer    n1 acknowledges 5" in stepped.after("go 1s")
    assert stepped.network.armed == ""


def test_go_stops_once_at_a_message_that_is_in_flight_already() -> None:
    stepped = Stepped("break MsgApp to n3", "write 5 through n1", "go 2s", "look", "go 1s")
    assert stepped.after("go 2s")[0].startswith("stopped at n1->n3 MsgApp ")
    assert "n1->n2 MsgApp " in stepped.after("look")[1]
    assert WRITE[1] in stepped.played[0].steps


def test_messages_are_lost_and_copied_by_their_numbers() -> None:
    stepped = Stepped("write 5 through n1", "drop 2", "copy 1", "deliver 1", "copy 1", "deliver 2", "deliver 9")
    assert stepped.played[0].steps == [WRITE[0], "lose n1 n3 MsgApp t0 i0 e1", WRITE[1], "again n1 n2 MsgApp t0 i0 e1"]
    assert stepped.after("copy 1") == ["message 1 has not come yet: deliver 1 first, then copy it"]
    assert stepped.after("deliver 2") == ["message 2 is not in flight any more"]
    assert stepped.after("deliver 9") == ["there is no message 9: look shows those in flight"]


def test_a_files_steps_are_walked() -> None:
    stepped = Stepped("look", "step", "write 7 through n1", "go", "step", plan=WRITE)
    assert stepped.after("look")[-1] == "next        do write n1 5"
    assert stepped.played[0].steps[:4] == [WRITE[0], "do write n1 7", *WRITE[1:]]


def test_back_repeats_the_steps_before_and_tells_what_is_other() -> None:
    stepped = Stepped("write 5 through n1", "step", "step 2", "back to 2", "back", "back to 0", "look", "back to 9")
    assert [played.steps for played in stepped.played] == [
        [*WRITE[:2], "give n1 n3 MsgApp t0 i0 e1", WRITE[2]],
        WRITE[:2],
        WRITE[:1],
        [],
    ]
    assert stepped.after("back to 2") == [
        "n1 leads, all logs are equal, and 2 steps are played again",
        "step 1  do write n1 5",
        "step 2  n1->n2 MsgApp term 3 index 11 1 entry delivered",
        "sent   2  n1->n3 MsgApp term 3 index 11 1 entry",
        "sent   3  n2->n1 MsgAppResp term 3 index 12",
    ]
    assert stepped.after("look")[1:] == []
    assert stepped.after("back to 9") == ["there were 0 steps so far; back to 0 is the beginning"]


def test_back_says_what_came_out_otherwise() -> None:
    stepped = Stepped("write 5 through n1", "back to 1", forgotten="n3")
    assert stepped.after("back to 1")[-1] == "not as it was: missing: n1 n3 MsgApp t0 i0 e1"


def test_back_in_a_file_gives_its_steps_again() -> None:
    stepped = Stepped("step 2", "back to 1", "look", "go", plan=WRITE)
    assert stepped.after("look")[-1] == f"next        {WRITE[1]}"
    assert stepped.played[-1].steps == WRITE


def test_where_messages_pass_by_themselves_a_step_goes_on_to_the_next() -> None:
    stepped = Stepped("write 5 through n1", "step", "drop 1", "stand n2", "give n1 n2 MsgApp", why_not="in order only")
    assert stepped.after("write 5 through n1") == ["step 1  do write n1 5", "stopped at MsgApp"]
    assert stepped.after("step") == ["stopped"]  # nobody says anything more
    assert stepped.after("drop 1") == ["in order only; step goes on until the next one passes"]
    assert stepped.after("give n1 n2 MsgApp") == stepped.after("drop 1")
    assert stepped.after("stand n2") == [
        "in this system only a node's own timer starts elections and heartbeats: use go until it fires"
    ]


def test_where_messages_pass_by_themselves_the_rest_of_a_file_is_walked() -> None:
    plan = ["do write n1 5", "give n1 n2 MsgApp t0 i0 e1", "do read n2"]
    stepped = Stepped("step", "step 2", plan=plan, why_not="in order only")
    assert stepped.said[0] == "1 of the file's 3 steps deliver messages, which pass by themselves"
    assert stepped.after("step")[0] == "step 1  do write n1 5"
    assert stepped.after("step 2")[0] == "step 2  do read n2"


def test_what_was_done_is_saved_and_gdb_looks_at_who_stands_still() -> None:
    stepped = Stepped("write 5 through n1", "step", "save a.py", "gdb leader info threads")
    assert stepped.world.kept == {"a.py": WRITE[:2]}
    assert stepped.after("gdb leader info threads") == ["info threads of n1"]


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("dance", "there is no command 'dance': help lists them"),
        ("kill n9", "there is no node n9: write n1, n2, n3 or leader"),
        ("write y 5 through n1", "say write x 5 through n2: a session has one register, x"),
        ("write five through n1", "only a write takes a value, a whole number"),
        ("step many", "step needs a number: step 3"),
        ("go", "nothing would stop it: write go 2s, or break MsgVote before"),
        ("break nonsense", "the trigger 'nonsense' cannot be read"),
        ("give n1 n9 MsgApp", "there is no node n9"),
        ("step", "nothing is in flight: write, read, stand or go"),
    ],
)
def test_a_line_that_means_nothing_is_answered_in_words(line: str, why: str) -> None:
    stepped = Stepped(line)
    assert why in "\n".join(stepped.after(line))
    assert stepped.played[0].steps == []


def test_nothing_reaches_a_node_that_is_down() -> None:
    stepped = Stepped("write 5 through n1", "kill n2", "deliver 1", "step")
    assert stepped.after("deliver 1") == ["n2 is down, and nothing reaches it"]
    assert stepped.played[0].steps[-1] == "give n1 n3 MsgApp t0 i0 e1"
