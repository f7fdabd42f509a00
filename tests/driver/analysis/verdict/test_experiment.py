"""A run is valid only if its rules acted, its faults had their effect, and its clients wrote something."""

from pathlib import Path
from typing import Any

import orjson
import pytest
from msgspec.structs import replace
from rich.console import Console

from raftmon.driver.analysis.results.summary import box
from raftmon.driver.checkers.base import Valid
from raftmon.driver.cli import main
from raftmon.driver.storage.fault_record import FaultRecord, ReceiptRow
from raftmon.driver.storage.results import Results, RunFacts
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from tests.support.recordings import judge_anew

SECOND = 10**9
HEALTHY = [{"f": "write", "value": 1}, {"f": "read", "value": 1}]
STALE_READ = [{"f": "write", "value": 1}, {"f": "write", "value": 2}, {"f": "read", "value": 1}]
EMPTY_READ = {"f": "read", "value": None}
ACTED = {"packets": 9, "hits": 9, "bytes": 0, "errors": 0}
RAISED = {**ACTED, "errors": 2, "first_error": "KeyError: 3 (mine.py:4)"}


def judge(path: Path, operations=HEALTHY, faults=(), *, requires_acts=False, **counters: Any) -> Results:
    """Write a run with these sequential operations and counters of the monitor, and judge it."""
    events = []
    for number, operation in enumerate(operations):
        common = {"process": number, "key": "x", "node": "n1", "f": operation["f"], "value": operation["value"]}
        events.append({**common, "type": "invoke", "time": SECOND + 2 * number})
        events.append({**common, "type": "ok", "time": SECOND + 2 * number + 1, **operation})

    folder = RunFolder(path)
    folder.history.write_bytes(b"".join(orjson.dumps(event) + b"\n" for event in events))
    folder.save(CONFIG, {"config": {"workload": "register"}})
    folder.save("monitor.json", {"finished": True, **counters})
    results = judge_anew(folder, RunFacts(began_ns=SECOND, faults=list(faults), requires_acts=requires_acts))
    save_results(folder, results)
    return results


def make_fault(name: str, verdict: str, node: str = "n1", start_s: int = 1, **fields: Any) -> FaultRecord:
    fields |= {
        "nodes": (node,),
        "receipt": ReceiptRow(verdict, "the evidence"),
        "met_nothing": verdict == "inconclusive",
    }
    return FaultRecord(name, start_s * SECOND, (start_s + 2) * SECOND, name, is_named=True, **fields)


def get_causes(results: Results) -> list[str]:
    assert results.valid is Valid.UNKNOWN
    return results.checkers["experiment"].details["causes"]


def render(results: Results) -> str:
    console = Console(width=300)
    with console.capture() as captured:
        console.print(box(results, "store/run"))
    return captured.get()


def test_a_rule_that_acted_leaves_the_run_valid_and_is_named(tmp_path):
    results = judge(tmp_path, rules={"mine": ACTED})
    assert (results.valid, results.warnings, results.interventions) == (Valid.YES, [], [])
    assert results.checkers["availability"].text == "Consistent and available: the clients felt no cut."
    assert "mine: matched" in render(results)


@pytest.mark.parametrize(
    ("counts", "cause"),
    [
        (RAISED, "rule mine raised in 2 of 9 calls: KeyError: 3 (mine.py:4)"),
        ({**ACTED, "unable": {"too large": 3}}, "rule mine could not act on 3 of its matches: too large"),
    ],
)
def test_a_rule_that_failed_prevents_valid_and_leaves_invalid(tmp_path, counts, cause):
    assert get_causes(judge(tmp_path, rules={"mine": counts})) == [cause]
    assert judge(tmp_path, STALE_READ, rules={"mine": counts}).valid is Valid.NO


def test_checking_again_gives_the_recorded_verdict(tmp_path, capsys):
    judge(tmp_path, rules={"mine": RAISED})
    assert main(["check", str(tmp_path)]) == 2
    assert "KeyError: 3" in capsys.readouterr().out

    saved = RunFolder(tmp_path).read(RESULTS)
    del saved["checkers"]["experiment"], saved["settled_checks"]  # as in the runs of earlier releases
    RunFolder(tmp_path).save(RESULTS, saved)
    assert main(["check", str(tmp_path)]) == 0


@pytest.mark.parametrize(
    ("links", "is_leaky", "warnings"),
    [
        (["n1->n2"], True, ["packets could pass rule cut, because it was paused or came after an accept rule"]),
        (["n1->n2"], False, []),
        ([], True, []),
    ],
)
def test_a_cut_that_packets_could_pass_gets_one_warning(tmp_path, links, is_leaky, warnings):
    window = {"name": "cut", "rule": "drop", "start_ns": SECOND, "stop_ns": 2 * SECOND, "hits": 9}
    results = judge(tmp_path, rule_windows=2 * [{**window, "links": links, "leaky": is_leaky}])

    assert results.valid is Valid.YES
    assert [warning.partition(";")[0] for warning in results.warnings] == warnings


def test_only_the_users_idle_rules_get_a_warning(tmp_path):
    idle = {**ACTED, "packets": 0, "hits": 0}
    rules = dict.fromkeys(("mine", "first-leader", "loss-1", "dead-n1", "fault-ring-12345678"), idle)
    results = judge(tmp_path, rules={**rules, "script": {**ACTED, "hits": 0, "scripted": True}})

    assert results.valid is Valid.YES
    assert results.warnings == [
        "rule mine matched nothing, so it had no effect",
        "rule script was called 9 times and never acted",
    ]
    assert results.warnings[0] in render(results)


@pytest.mark.parametrize(
    ("reach", "decoded", "missed"),
    [
        pytest.param({"read": 50, "unread": 50}, 100, True, id="half unread"),
        pytest.param({"foreign_bytes": 90_000}, 0, True, id="unknown protocol"),
        pytest.param({"read": 20, "unread": 3}, 100, False, id="joined in the middle of a message"),
        pytest.param({"foreign_bytes": 9000}, 100, False, id="only probes between followers"),
    ],
)
def test_message_rules_have_to_see_the_messages(tmp_path, reach, decoded, missed):
    counters = {
        "rules": {"mine": ACTED},
        "messages": {"links": {"n1->n2": reach}},
        "recorder": {"sinks": {"messages": {"messages": decoded}}},
    }
    assert ("experiment" in judge(tmp_path, message_rules=["mine"], **counters).checkers) is missed
    assert "experiment" not in judge(tmp_path, **counters).checkers


def test_only_a_mismatch_among_receipts_prevents_valid(tmp_path):
    for verdict in ("confirmed", "inconclusive"):
        assert judge(tmp_path, faults=[make_fault("compact", verdict)]).valid is Valid.YES

    results = judge(tmp_path, faults=[make_fault("compact", "mismatch")])
    assert get_causes(results) == ["the fault compact did not have its effect: the evidence"]


@pytest.mark.parametrize(
    ("node", "start_s", "verdict"), [("n1", 2, Valid.YES), ("n2", 2, Valid.UNKNOWN), ("n1", 5, Valid.UNKNOWN)]
)
def test_a_kill_explains_the_mismatch_of_a_pause_on_the_same_node_and_time(tmp_path, node, start_s, verdict):
    faults = [make_fault("pause-one", "mismatch"), make_fault("kill-one", "confirmed", node, start_s, hard="crash")]
    results = judge(tmp_path, faults=faults)
    assert results.valid is verdict
    assert bool(results.warnings) is (verdict is Valid.YES)


def test_a_run_without_a_successful_write_names_the_commonest_error(tmp_path):
    writes = [
        {"f": "write", "value": 7, "type": "fail", "error": "no leader"},
        {"f": "write", "value": 8, "type": "info", "error": "space exceeded"},
        {"f": "cas", "value": [None, 9], "type": "fail", "error": "space exceeded"},
    ]
    assert get_causes(judge(tmp_path, [*writes, EMPTY_READ])) == [
        "no write succeeded, and 2 of 3 attempts ended with: space exceeded"
    ]
    assert judge(tmp_path, [*writes, *HEALTHY]).valid is Valid.YES


def test_reads_alone_and_lost_races_are_not_failed_writes(tmp_path):
    lost_race = {"f": "cas", "value": [1, 2], "type": "fail", "seen": None}
    assert judge(tmp_path, [EMPTY_READ]).valid is Valid.YES
    assert judge(tmp_path, [lost_race, EMPTY_READ]).valid is Valid.YES


def test_changed_data_come_first_and_take_the_blame(tmp_path):
    results = judge(tmp_path, STALE_READ, rules={"mine": {**ACTED, "changed": 4}})
    assert results.valid is Valid.NO
    assert "rule mine changed the data in 4 packets" in render(results).splitlines()[1]
    assert "without faults" not in render(results)
    assert results.explanations[0].blame.startswith("rule mine changed the data")


def test_a_kill_by_a_rule_comes_first_and_excuses_no_anomaly(tmp_path):
    kill = {"rule": "mine", "what": "killed", "node": "n2", "packet_ns": SECOND, "done_ns": SECOND}
    results = judge(tmp_path, STALE_READ, rules={"mine": ACTED}, node_acts=[kill])
    assert "rule mine killed n2" in render(results).splitlines()[1]
    assert "without faults" not in render(results)
    assert "no bug of the server" not in results.explanations[0].blame


def skip(reason: str, **fields: Any) -> FaultRecord:
    return FaultRecord("kill-leader", is_named=True, unavailable=reason, **fields)


NO_LEADER = skip("no leader was found for 5 s", lacked_leader=True)


@pytest.mark.parametrize(
    ("faults", "valid"),
    [
        pytest.param([NO_LEADER, NO_LEADER], Valid.UNKNOWN, id="all"),
        pytest.param([NO_LEADER, skip("the run ended", never_due=True)], Valid.UNKNOWN, id="all that were due"),
        pytest.param([NO_LEADER, make_fault("kill-n1", "confirmed")], Valid.YES, id="some"),
        pytest.param([skip("its trigger never fired")], Valid.YES, id="another reason"),
    ],
)
def test_a_run_whose_faults_found_no_leader_is_unknown(tmp_path, faults, valid):
    results = judge(tmp_path, faults=faults)
    assert results.valid is valid
    assert "was not injected" in results.warnings[0]


@pytest.mark.parametrize("has_own_receipt", [True, False])
def test_a_fault_on_a_node_that_met_nothing_gets_a_warning(tmp_path, has_own_receipt):
    fault = make_fault("full-disk", "inconclusive", has_own_receipt=has_own_receipt)
    results = judge(tmp_path, faults=[fault])
    assert results.valid is Valid.YES
    assert any("full-disk showed no effect" in warning for warning in results.warnings) is has_own_receipt


IDLE_CUT = FaultRecord("cut", is_named=True, receipt=ReceiptRow("inconclusive", "nothing was sent"))


@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        (skip("its trigger never fired"), "the fault kill-leader was not injected: its trigger never fired"),
        (skip("the run ended", never_due=True), "the fault kill-leader was not injected: the run ended"),
        (make_fault("full-disk", "inconclusive"), "the fault full-disk had no effect: the evidence"),
    ],
)
def test_a_fault_that_met_nothing_makes_a_run_unknown_only_if_the_user_named_it(tmp_path, fault, cause):
    results = judge(tmp_path, faults=[fault, make_fault("kill-n2", "confirmed"), IDLE_CUT], requires_acts=True)
    assert get_causes(results) == [cause]
    assert results.warnings == []
    assert "--replay" not in render(results)

    assert judge(tmp_path, faults=[replace(fault, is_named=False)], requires_acts=True).valid is Valid.YES
    assert judge(tmp_path, faults=[fault]).valid is Valid.YES  # as in a stored run


def test_a_rule_that_met_nothing_makes_a_run_unknown_only_if_it_was_given_at_the_start(tmp_path):
    unmet = dict.fromkeys(("mine", "by-ctl"), "never began: it waited for a leader")
    results = judge(tmp_path, requires_acts=True, rules_unmet=unmet, rules_given={"mine": "leader->* drop"})
    assert get_causes(results) == ["rule mine never began: it waited for a leader"]
    assert results.warnings == ["rule by-ctl never began: it waited for a leader"]
    assert judge(tmp_path, requires_acts=True, rules_unmet=unmet).valid is Valid.YES


def test_an_exception_in_a_hook_makes_a_run_unknown(tmp_path):
    results = judge(tmp_path, hooks_failed={"mine": "done(): KeyError: 3"})
    assert get_causes(results) == ["rule mine raised in done(): KeyError: 3"]


def test_the_summary_leaves_out_the_rules_of_the_set_up(tmp_path):
    rules = dict.fromkeys(("first-leader", "mine"), ACTED)
    summary = render(judge(tmp_path, rules=rules, rule_owners={"first-leader": "setup"}))
    assert "mine: matched" in summary
    assert "first-leader" not in summary
