"""``save test`` writes a session's steps as a frozen test."""

from pathlib import Path

import pytest

from raftmon.driver.tools.step.saved_test import format_test
from raftmon.setup.errors import InputError
from tests.driver.testing.projects import run_project
from tests.driver.tools.step.typed import session
from tests.support.machine import needs_clocks


def test_each_step_becomes_a_call():
    steps = ["do write n1", "give n1 n2 MsgApp t0 i-1 e1", "again n1 n2 MsgApp t0 i-1 e1", "lose n2 n1 MsgProp"]
    text = format_test([*steps, "kill n1", "start n1", "do stand n2"], {"nodes": 5}, Path("lost-vote.py"))
    append = "n1->n2 MsgApp term = {raft.term} and index = {raft.index - 1} and entries = 1"
    assert text.splitlines()[5:] == [
        "@pytest.mark.cluster(frozen=True, nodes=5)",
        "def test_lost_vote(raft):",
        '    raft.propose("n1", "x", 1)',
        f'    message_1 = raft.deliver(f"{append}", count=1)',
        "    raft.duplicate(message_1)",
        '    raft.drop("n2->n1 MsgProp", count=1)',
        '    raft.kill("n1")',
        '    raft.restart("n1")',
        '    raft.transfer("n2")',
        "    raft.assert_transcript()",
    ]


@pytest.mark.parametrize("steps", [["do add n1"], ["lose n1 n2 MsgApp t0", "again n1 n2 MsgApp t0"]])
def test_a_step_that_a_test_lacks_is_refused(steps):
    with pytest.raises(InputError, match="save a scenario instead"):
        format_test(steps, {}, Path("test_x.py"))


@needs_clocks
@pytest.mark.servers
@pytest.mark.sandbox
def test_waits_start_no_election_and_each_read_has_its_own_heartbeats(tmp_path):
    steps = ["do read n2", "do read n3", "give n3 n1 MsgReadIndex e1 r2", "give n2 n1 MsgReadIndex e1 r1"]
    steps += ["give n1 n3 MsgHeartbeat t0 r1", "give n3 n1 MsgHeartbeatResp t0 r1"]
    steps += ["again n3 n1 MsgHeartbeatResp t0 r1", "give n1 n2 MsgReadIndexResp t0 i0 e1 r1", *["wait"] * 8]
    text = format_test(steps, {}, Path("test_x.py"))
    done = run_project(tmp_path, text + '    assert not raft.sent("MsgPreVote or MsgVote")', "--raftmon-rewrite")
    assert done.returncode == 0, done.stdout
    (golden,) = (tmp_path / "transcripts").rglob("*.txt")
    assert "n2 reads x=None" in golden.read_text()  # the older heartbeat would confirm only the read through n3


@needs_clocks
@pytest.mark.servers
@pytest.mark.sandbox
def test_a_saved_session_passes_as_a_test(tmp_path):
    file = tmp_path / "saved.py"
    typed = ["write 5 through n1", "give n1 n2 MsgApp t0 i0 e1", "look", "do stand n2", "give n2 n3 MsgVote t2 i1"]
    typed += ["give n3 n2 MsgVoteResp t2", f"save test {file}"]
    said = session(tmp_path / "store", "--system-option", "election_ms=3000", typed=typed)
    assert "saved 5 steps" in said, said
    # n2 has the entry, although its acknowledgement is in flight.
    lengths = [int(line.split("log to ")[1].split(",")[0]) for line in said.splitlines() if "log to" in line]
    assert lengths == [lengths[0], lengths[0], lengths[0] - 1], said

    done = run_project(tmp_path, file.read_text(), "--raftmon-rewrite")
    assert done.returncode == 0, done.stdout
    (golden,) = (tmp_path / "transcripts").rglob("*.txt")
    assert "n2 leads term 3" in golden.read_text()
