"""The differences of two runs of one plan, whichever node had which role; and faults that wait for messages."""

from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.analysis.run_diff import differences, first_difference, likeliest_naming
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.driver.tools.search.faults.recorded import trigger_variants, with_nth_trigger
from raftmon.monitor.raft.database.store import MessageStore
from tests.monitor.raft.wire import message

ELECTION = [("MsgVote", "n1", "n2"), ("MsgVote", "n1", "n3"), ("MsgVoteResp", "n2", "n1"), ("MsgApp", "n1", "n2")]
RESULT: dict[str, Any] = {"valid": "valid", "checkers": {"register": {"valid": "valid"}}, "faults": [], "began_ns": 0}


def run(store: Path, messages: list[tuple[str, str, str]], results: dict[str, Any] = RESULT) -> Recording:
    folder = RunFolder.create(store, "x")
    record = MessageStore(folder.path / "messages.sqlite")
    for number, (kind, source, target) in enumerate(messages, 1):
        record.add(message(kind, source, target, 2, at_ms=100 * number, packet=number))
    record.flush()
    folder.save(RESULTS, results)
    return Recording(folder)


def renamed(messages: list[tuple[str, str, str]], names: dict[str, str]) -> list[tuple[str, str, str]]:
    return [(kind, names[source], names[target]) for kind, source, target in messages]


def test_the_same_again_differs_in_nothing(tmp_path: Path) -> None:
    assert differences(run(tmp_path, ELECTION), run(tmp_path, ELECTION)) == []


def test_the_same_with_other_nodes_in_the_parts_is_said_once(tmp_path: Path) -> None:
    names = {"n1": "n3", "n3": "n2", "n2": "n1"}
    found = differences(run(tmp_path, ELECTION), run(tmp_path, renamed(ELECTION, names)))
    assert found == [
        "leaders: n3 in term 2; they were n1 in term 2",
        "the messages are compared under other names: n1 of then with n3, n2 of then with n1, n3 of then with n2",
    ]
    assert likeliest_naming(ELECTION, renamed(ELECTION, names), {}) == names


def test_another_leader_is_named(tmp_path: Path) -> None:
    found = differences(run(tmp_path, ELECTION), run(tmp_path, [*ELECTION[:3], ("MsgApp", "n3", "n2")]))
    assert found[0] == "leaders: n3 in term 2; they were n1 in term 2"


def test_the_first_message_out_of_order_is_named(tmp_path: Path) -> None:
    other = [*ELECTION[:2], ("MsgVoteResp", "n3", "n1"), ("MsgVoteResp", "n2", "n1"), ("MsgSnap", "n1", "n2")]
    found = differences(run(tmp_path, ELECTION[:3]), run(tmp_path, other))
    assert any("the first 2 alike, then MsgVoteResp n3->n1, it was MsgVoteResp n2->n1" in one for one in found)
    assert "MsgSnap: 1 messages, there were 0" in found


def test_verdicts_and_times_of_faults_are_compared(tmp_path: Path) -> None:
    fault = {"name": "kill-n1", "did": "killed n1", "start_ns": 1_000_000_000}
    late = {**RESULT, "valid": "invalid", "checkers": {"register": {"valid": "invalid"}}}
    before = run(tmp_path, [], {**RESULT, "faults": [fault]})
    after = run(tmp_path, [], {**late, "faults": [{**fault, "start_ns": 2_000_000_000}]})
    assert differences(before, after) == [
        "the verdict: invalid, it was valid",
        "the checker register: invalid, it was valid",
        "fault 1 (killed n1) at 2.00 s, it was 1.00 s",
    ]


@pytest.mark.parametrize(("a", "b", "at"), [("abc", "abc", None), ("abc", "abd", 2), ("ab", "abc", 2), ("", "x", 0)])
def test_first_difference(a: str, b: str, at: int | None) -> None:
    assert first_difference(a, b) == at


def test_a_fault_waits_for_the_rare_message_before_it_or_counts_appends(tmp_path: Path) -> None:
    appends = [("MsgApp", "n1", "n2")] * 5
    folder = run(tmp_path, [*appends[:2], ("MsgVote", "n2", "n3"), *appends]).folder
    fault = PlannedFault("halves", 0.3, 1.3)
    row = FaultRecord("halves", requested_ns=450_000_000)
    found = [one.when for one in trigger_variants(folder, fault, row)]
    assert found == ["n2->n3 MsgVote", "n1->n2 MsgApp"]
    assert all(one.stop_s == 1.0 for one in trigger_variants(folder, fault, row))
    assert with_nth_trigger(folder, fault, row, 0).when == "MsgVote"
    assert (
        with_nth_trigger(folder, fault, FaultRecord("halves", requested_ns=5_000_000_000), 0) is None
    )  # nothing of late
    assert (
        with_nth_trigger(folder, fault, FaultRecord("halves", requested_ns=250_000_000), 150_000_000).when == "MsgApp"
    )
    assert with_nth_trigger(folder, fault, FaultRecord("halves", requested_ns=250_000_000), 0).when == "MsgApp nth 2"
