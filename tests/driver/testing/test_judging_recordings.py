"""The verdict on a test's run, made from a recorded valid run of etcd in which each test changes one thing."""

from __future__ import annotations

import contextlib
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.analysis.verdict.explanations import explain_run
from raftmon.driver.analysis.verdict.history_check import CheckConfig, check_history
from raftmon.driver.analysis.verdict.preconditions import LeftOut, exempt_forced_node
from raftmon.driver.checkers.base import Result, Valid, combine
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.storage.fault_record import ReceiptRow
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import ActionsOfTest, RunFacts
from raftmon.driver.storage.results import TestRow as Row
from raftmon.driver.testing.fixtures.cluster_fixture import Activity
from raftmon.driver.testing.fixtures.plain_writes import PlainWrites
from raftmon.driver.testing.fixtures.recorded_client import FIRST_PROCESS
from raftmon.driver.testing.judging import complete_recording
from raftmon.driver.testing.reporting.stored_outcome import save_outcome
from tests.driver.analysis.results.test_outages import list_outages
from tests.driver.analysis.verdict.test_verdict_assembly import Run, change_a_hash
from tests.support.recordings import judge_anew
from tests.support.results import read_results

REWRITE = {"packets": 9, "hits": 1, "bytes": 90, "changed": 1}


@pytest.fixture
def run(tmp_path):
    return Run(tmp_path)


def judge(run, own_outcome="ok", test_actions=None, **activity):
    """Return the verdict on the test, after asserting that the stored run gets the same when it is judged again."""
    failed = own_outcome != "ok"
    taken = ActionsOfTest(**{"ran_workload": True, "has_failed": failed, **(test_actions or {})})
    complete_recording(run.folder, run.facts, Activity(test_actions=taken, **activity))
    results = judge_anew(run.folder, run.facts)
    test = Row(name="test_it", own_outcome=own_outcome, finding="so it says", left_out=results.test.left_out)
    (run.folder.path / "results.json").unlink()
    save_outcome(run.folder, results, test, with_report=False)

    stored = Valid(read_results(run.folder)["valid"])
    assert failed or stored is results.valid
    again = check_history(Recording.of_history(read_history(run.folder.path)), CheckConfig())
    assert combine(again.results) is stored
    assert [result.checker for result in again.results if result.checker != "run"] == list(results.checkers)
    assert bool(explain_run(Recording(run.folder))) == (stored is Valid.NO)
    return stored


def lose_packets(monitor):
    monitor["recorder"]["errors"] = ["the disk is full"]


def test_the_unchanged_run_is_valid(run):
    assert judge(run) is Valid.YES


def test_a_test_gets_the_worst_of_its_verdicts(run):
    run.edit("stores.jsonl", change_a_hash)
    assert judge(run) is Valid.NO


def test_a_fault_without_its_effect_makes_it_unknown(run):
    run.facts.faults[0].receipt = ReceiptRow("mismatch", "n3 sent packets")
    assert judge(run) is Valid.UNKNOWN


@pytest.mark.parametrize(("has_gap", "verdict"), [(False, Valid.YES), (True, Valid.UNKNOWN)])
def test_a_gap_in_the_recording_counts_also_without_a_history(run, has_gap, verdict):
    run.folder.history.write_text("")
    if has_gap:
        run.edit("monitor.json", lose_packets)
    assert judge(run, test_actions={"ran_workload": False}) is verdict


@pytest.mark.parametrize(
    ("own_outcome", "verdict"),
    [
        ("failed", Valid.NO),
        ("not set up", Valid.UNKNOWN),
        ("unknown", Valid.UNKNOWN),
        ("error", Valid.UNKNOWN),
        ("bad input", Valid.UNKNOWN),
        ("not applicable", Valid.YES),
        ("an outcome of a later version", Valid.UNKNOWN),
    ],
)
def test_the_outcome_of_the_test_is_the_verdict_on_a_run_without_anomalies(run, own_outcome, verdict):
    assert judge(run, own_outcome) is verdict


def test_a_failed_assertion_stands_beside_a_gap(run):
    run.edit("monitor.json", lose_packets)
    assert judge(run, "failed") is Valid.NO


@pytest.mark.parametrize(
    ("rule", "counts", "verdict"),
    [
        ("own", REWRITE, Valid.YES),
        ("own", {**REWRITE, "changed": 0}, Valid.NO),
        ("given", REWRITE, Valid.NO),
    ],
)
def test_different_stores_are_expected_only_if_the_tests_own_rule_changed_data(run, rule, counts, verdict):
    run.edit("stores.jsonl", change_a_hash)
    run.edit("monitor.json", lambda monitor: monitor["rules"].update({rule: {"errors": 0, "bytes": 0, **counts}}))
    assert judge(run, test_actions={"given_rules": ["given"]}) is verdict


def test_seconds_count_from_the_first_operation_and_idle_clients_have_no_outage(run):
    history = read_history(run.folder.path)
    run.facts.began_ns -= 5 * 10**9
    run.facts.ended_ns += 5 * 10**9
    run.edit("config.json", lambda plan: plan["config"].pop("duration_s"))
    judge(run)
    assert Recording(run.folder).began_ns == history.columns.call_ns.min()

    for shift_ns in range(0, 1_000_000, 250_000):  # the start of an outage is rounded to a millisecond
        run.facts.began_ns += shift_ns
        assert list_outages(history, {}, run.facts, least_ms=1500) == []


def read_now(run, key, value):
    """Add to the history a read that returns this value."""
    history = read_history(run.folder.path)
    process = FIRST_PROCESS + 2 * len(history)
    call_ns = max(time.monotonic_ns(), int(history.columns.call_ns.max())) + 10**9  # the run has another boot's clock
    with contextlib.closing(EventWriter(run.folder.history, process)) as events:
        events.put(call_ns, process, "invoke", "read", key, None, {"node": "n1"})
        events.put(call_ns + 1000, process, "ok", "read", key, value, {})


def call_plainly(method, *arguments, error=None):
    """Return what a plain client remembers of one call."""
    writes = PlainWrites()
    client = SimpleNamespace(**{method: Mock(side_effect=error)})
    writes.watch(client, "n1")
    with contextlib.suppress(Definite, Indefinite):
        getattr(client, method)(*arguments)
    return writes


@pytest.mark.parametrize(
    ("key", "error", "found", "verdict"),
    [
        ("x", None, 1, Valid.YES),
        ("x", Indefinite("late"), 1, Valid.YES),
        ("x", Definite("no"), 1, Valid.NO),
        ("x", None, 2, Valid.NO),
        ("x", None, None, Valid.NO),
        ("other", None, 1, Valid.NO),
    ],
)
def test_a_plain_write_of_a_recorded_key_is_checked_like_a_recorded_one(run, key, error, found, verdict):
    run.folder.messages.unlink()  # which lack this write
    writes = call_plainly("write", key, 1, error=error)
    read_now(run, "x", found)
    assert judge(run, plain_writes=writes) is verdict


@pytest.mark.parametrize(("wrong_key", "verdict"), [("x", Valid.YES), ("k0", Valid.NO)])
@pytest.mark.parametrize("call", [("append", "x", 1), ("write", "x", b"1"), ("transact", {}, {"x": 1})])
def test_a_change_that_a_history_cannot_hold_leaves_out_only_its_key(run, call, wrong_key, verdict):
    writes = call_plainly(*call)
    read_now(run, "x", None)
    read_now(run, wrong_key, -7)
    assert judge(run, plain_writes=writes) is verdict
    assert any("the history of 'x' was not checked" in text for text in read_results(run.folder)["sentences"])


def test_a_program_does_not_excuse_a_value_that_the_log_lacks(run):
    read_now(run, "k0", -7)
    assert judge(run, program_since_ns=1) is Valid.NO


def test_without_the_log_it_is_unknown_whether_a_program_wrote_a_value(run):
    run.folder.messages.unlink()
    read_now(run, "k0", -7)
    assert judge(run, program_since_ns=1) is Valid.UNKNOWN


@pytest.mark.parametrize(("key", "verdict"), [("x", Valid.YES), ("k0", Valid.NO)])
def test_a_backup_explains_only_the_first_value_of_a_key(run, key, verdict):
    read_now(run, key, -7)
    assert judge(run, has_outside_backup=True) is verdict


@pytest.mark.parametrize(("undoes_writes", "verdict"), [(True, Valid.YES), (False, Valid.NO)])
def test_a_restore_excuses_the_history_only_if_it_undid_a_write(run, undoes_writes, verdict):
    read_now(run, "k0", -7)
    period_ns = (0, run.facts.ended_ns) if undoes_writes else (0, 1)
    assert judge(run, test_actions={"undone_periods_ns": [period_ns]}) is verdict

    stored = Recording(run.folder).results
    assert "wire" in stored.test.left_out
    assert any("the restore undid" in note.text for note in stored.notes) == undoes_writes


@pytest.mark.parametrize(
    ("witnesses_ns", "is_exempt"), [([(1, 9)], True), ([(1, 9), (1, 2)], False), ([(8, 9)], False), ([], False)]
)
def test_a_forced_start_excuses_only_contradictions_across_it(run, witnesses_ns, is_exempt):
    violations = [{"witnesses": [{"time_ns": time_ns} for time_ns in pair]} for pair in witnesses_ns]
    result = Result(Valid.NO, "invariants", "invalid: wrong", {"violations": violations})
    recording = Recording.so_far(run.folder, RunFacts(test_actions=ActionsOfTest(forced_ns=5)))
    assert isinstance(exempt_forced_node(recording, result), LeftOut) == is_exempt


@pytest.mark.parametrize(("left_out", "verdict"), [(["stores-agree"], Valid.YES), ([], Valid.NO)])
def test_what_an_earlier_release_left_out_of_a_test_stays_left_out(run, left_out, verdict):
    run.edit("stores.jsonl", change_a_hash)
    run.edit("results.json", lambda results: results.update(test={"own_outcome": "ok", "left_out": left_out}))
    assert combine(check_history(Recording.of_history(read_history(run.folder.path)), CheckConfig()).results) is verdict
