"""The one list of checks: callers select from it, and ``raftmon check`` repeats the verdict of every kind of run."""

import pytest
from msgspec import structs

from raftmon.driver.analysis.verdict.checks import Kind, run_checks
from raftmon.driver.analysis.verdict.explanations import explain_run
from raftmon.driver.analysis.verdict.history import choose_checkers
from raftmon.driver.analysis.verdict.history_check import CheckConfig, check_history
from raftmon.driver.analysis.verdict.judge import judge
from raftmon.driver.checkers.base import Result, Valid, combine
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.config import RunConfig
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import ActionsOfTest, ExitKind, ExitRow, Results, ScenarioRow
from raftmon.driver.storage.results_writer import save_facts, save_results
from raftmon.driver.storage.run_folder import FACTS, RESULTS
from raftmon.driver.tools.search.faults.executor import FaultTrialResult
from raftmon.driver.tools.search.faults.search import _save_as_run
from tests.driver.analysis.verdict.test_verdict_assembly import Run


@pytest.fixture
def run(tmp_path):
    return Run(tmp_path)


def check_again(path, **options):
    """Return the verdict of ``raftmon check``, and the names of the checks that did not pass."""
    results = check_history(Recording.of_history(read_history(path)), CheckConfig(**options)).results
    return combine(results), [result.checker for result in results if result.valid is not Valid.YES]


def crash_a_node(run):
    """Remove the run's results, and return its facts with a crash."""
    (run.folder.path / RESULTS).unlink()
    crash = ExitRow("n2", "n2", run.facts.ended_ns, 2, ExitKind.BY_ITSELF, 0.0, stayed_down=True)
    return structs.replace(run.facts, exits=[crash], running=["n1", "n3"], settled_checks=[])


@pytest.mark.parametrize(
    ("only", "names"),
    [
        ((), ["assumptions", "register", "invariants", "wire", "stores-agree"]),
        ([Kind.HISTORY], ["assumptions", "register"]),
        ([Kind.NODES, "invariants"], ["invariants", "stores-agree"]),
    ],
)
def test_checks_are_selected_by_name_or_kind_and_keep_their_order(run, only, names):
    recording = Recording(run.folder)
    assert [result.checker for result in run_checks(recording, choose_checkers(recording), only).results] == names


def test_a_check_that_is_not_selected_does_not_run(run):
    recording = Recording(run.folder)
    answers = run_checks(recording, choose_checkers(recording), ["stores-agree"], lambda *_: pytest.fail("it ran"))
    assert len(answers.results) == 1
    assert "messages" not in vars(recording), "the database was opened"


@pytest.mark.parametrize("checkers", [(), ("register",)])
def test_the_stored_run_of_a_scenario_has_the_crash_that_it_found(run, checkers):
    save_results(run.folder, Results(**crash_a_node(run).list_facts(), scenario=ScenarioRow(outcome="shown")))

    assert check_again(run.folder.path, checkers=checkers) == (Valid.NO, ["test", "recovery"])
    assert [explanation.checker for explanation in explain_run(Recording(run.folder))] == ["recovery"]


@pytest.mark.parametrize(
    ("outcome", "verdict"), [("shown", Valid.NO), ("not shown", Valid.YES), ("could not be set up", Valid.UNKNOWN)]
)
def test_the_outcome_of_a_scenario_is_a_part_of_its_verdict(run, outcome, verdict):
    recording = Recording(run.folder)
    recording.facts = structs.replace(run.facts, test_actions=ActionsOfTest(), settled_checks=[])
    recording.results = Results(scenario=ScenarioRow(outcome=outcome, sentence="said"))
    results = judge(recording)
    save_results(run.folder, results)

    assert (results.valid, results.test) == (verdict, None)
    assert check_again(run.folder.path) == (verdict, [] if verdict is Valid.YES else ["test"])


def test_a_saved_trial_keeps_a_finding_whose_messages_stayed_with_its_cluster(run, tmp_path):
    found = Result(Valid.NO, "invariants", "invalid: n1 votes twice")
    trial = FaultTrialResult(
        checkers=Recording(run.folder).results.checkers | {"invariants": found.to_row()},
        history=run.folder.history.read_bytes(),
        config=Recording(run.folder).config,
    )
    path = _save_as_run(trial, RunConfig(), tmp_path / "found")

    assert check_again(path) == (Valid.NO, ["invariants"])
    assert [explanation.checker for explanation in explain_run(Recording.open(path))] == ["invariants"]


def test_a_run_without_results_is_checked_by_its_saved_facts_unless_they_are_damaged(run):
    save_facts(run.folder, crash_a_node(run))
    assert check_again(run.folder.path) == (Valid.NO, ["recovery"])

    (run.folder.path / FACTS).write_text("{")
    assert check_again(run.folder.path) == (Valid.UNKNOWN, ["run"])


@pytest.mark.parametrize(
    ("recorder", "verdicts"),
    [
        ({}, {"invariants": "valid"}),
        ({"errors": ["the disk is full"]}, {"invariants": "valid", "fidelity": "unknown"}),
        ({"sinks": {}}, {"invariants": "unknown"}),
    ],
)
def test_an_attached_monitor_is_judged_by_its_messages_alone(run, recorder, verdicts):
    for name in ("history.jsonl", "stores.jsonl", "config.json", RESULTS):
        (run.folder.path / name).unlink()
    run.edit("monitor-config.json", lambda config: config.update(mode="attach"))
    run.edit("monitor.json", lambda counters: counters["recorder"].update(recorder))

    results = judge(Recording(run.folder))

    assert {name: row.valid for name, row in results.checkers.items()} == verdicts
    assert (results.valid is Valid.YES) == (set(verdicts.values()) == {"valid"})
