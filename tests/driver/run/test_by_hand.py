"""What was done to nodes at a prompt is told like faults that were planned."""

from pathlib import Path

import orjson

from raftmon.driver.analysis.results.shown_faults import describe_length, describe_peers
from raftmon.driver.checkers.base import Valid
from raftmon.driver.run.finish import note_session
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results, RunFacts
from raftmon.driver.storage.run_folder import RunFolder
from tests.driver.analysis.results.test_shown_faults import show
from tests.support.recordings import judge_anew

S = 1_000_000_000


def session(
    folder: Path, events: list[dict[str, object]], operations: int = 4, facts: RunFacts | None = None
) -> tuple[RunFolder, RunFacts]:
    run = RunFolder(folder)
    events = [{"fault_id": f"step {number}", **event} for number, event in enumerate(events)]
    run.events.write_bytes(b"".join(orjson.dumps(event) + b"\n" for event in events))
    rows = []
    for number in range(operations):
        row = {"process": 0, "f": "write", "key": "x", "value": number, "node": "n2"}
        rows += [{**row, "type": "invoke", "time": (10 + number) * S}, {**row, "type": "ok", "time": (11 + number) * S}]
    if rows:
        run.history.write_bytes(b"".join(orjson.dumps(row) + b"\n" for row in rows))
    facts = facts or RunFacts()
    note_session(run, facts)
    return run, facts


def test_a_kill_and_a_pause_are_told_with_their_times(tmp_path: Path) -> None:
    run, facts = session(
        tmp_path,
        [
            {"event": "node killed", "node": "n1", "time_ns": 12 * S},
            {"event": "node paused", "node": "n2", "time_ns": 13 * S},
            {"event": "node resumed", "node": "n2", "time_ns": 14 * S},
        ],
    )
    shown = show(Results(**facts.list_facts()), Recording(run).log)
    told = [((each.period.start_ns - facts.began_ns) / S, each.did, describe_length(each)) for each in shown]
    assert told == [(2, "killed n1", "to the end"), (3, "paused n2", "for 1.0 s")]


def test_each_kill_says_what_the_peers_saw_if_the_run_has_recorded_it(tmp_path: Path) -> None:
    by_rule = {"what": "killed", "rule": "r1", "packet_ns": 13 * S, "done_ns": 13 * S}
    run, facts = session(
        tmp_path,
        [
            {"event": "node killed", "node": "n1", "time_ns": 12 * S, "peers": "silence"},
            {"event": "node killed by rule", "node": "n2", "time_ns": 13 * S, "peers": "resets", **by_rule},
            {"event": "node killed", "node": "n3", "time_ns": 14 * S},
        ],
    )
    remarks = [describe_peers(shown) for shown in show(Results(**facts.list_facts()), Recording(run).log)]
    assert remarks == ["; peers saw silence", "; peers saw resets", ""]


def test_what_a_fault_did_is_not_told_twice_and_what_the_user_did_meanwhile_is_told(tmp_path: Path) -> None:
    fault = FaultRecord("kill-leader", 11 * S, 15 * S, "killed n1", id="f1", nodes=("n1",))
    facts = RunFacts(began_ns=9 * S, faults=[fault])
    killed = {"event": "node killed", "time_ns": 11 * S}
    session(tmp_path, [{**killed, "node": "n1", "fault_id": "f1"}, {**killed, "node": "n2"}], facts=facts)
    assert [one.name for one in facts.faults] == ["kill-leader", "kill-n2"]
    assert facts.began_ns == 9 * S


def test_seconds_count_from_what_was_done_before_the_first_operation(tmp_path: Path) -> None:
    _, facts = session(tmp_path, [{"event": "node killed", "node": "n1", "time_ns": 5 * S}])
    assert facts.began_ns == 5 * S


def test_a_session_with_nothing_but_a_rule_does_not_count_from_the_boot(tmp_path: Path) -> None:
    window = {"name": "r1", "rule": "n1->n2 delay 5ms", "start_ns": 4873 * S, "stop_ns": None, "hits": 3, "links": []}
    (tmp_path / "monitor.json").write_bytes(orjson.dumps({"rule_windows": [window]}))
    run, facts = session(tmp_path, [], operations=0)
    assert facts.began_ns == 4873 * S
    assert show(judge_anew(run, facts), Recording(run).log) == []


def test_what_follows_a_kill_is_not_said_to_come_without_faults(tmp_path: Path) -> None:
    run, facts = session(tmp_path, [{"event": "node killed", "node": "n2", "time_ns": 11 * S}])
    sentence = judge_anew(run, facts).checkers["availability"].sentence
    assert "fault" not in sentence, sentence


def test_a_session_without_anything_is_judged_too(tmp_path: Path) -> None:
    run, facts = session(tmp_path, [], operations=0)
    assert (facts.began_ns, facts.faults) == (None, [])
    assert judge_anew(run, facts).valid is Valid.UNKNOWN
