"""The generator of operations: what it draws, and how it judges a run."""

from collections import Counter
from importlib import import_module

import pytest

from raftmon.adapters.registry import system
from raftmon.setup.plugins.names import FOLDERS
from raftmon.testing import NotSetUp
from tests.tools.soak_verdicts import __main__ as soak
from tests.tools.soak_verdicts.operations import admin, common, execution
from tests.tools.soak_verdicts.operations.catalogue import CASES, SERVERS
from tests.tools.soak_verdicts.operations.plans import TURNS, OperationPlan, draw_operation_plan
from tests.tools.soak_verdicts.operations.programs import list_answers, play_generated_program
from tests.tools.soak_verdicts.trial import Trial

PLAN = OperationPlan(1, "nats", "nats@2.10.27", "", {}, (common.overlap_kills, common.replace_leader))
PROOFS = ["overlap_kills: done", "replace_leader: done"]
VIOLATION = {"valid": "invalid", "checkers": {"invariants": {"valid": "invalid", "text": "two votes"}}}


def test_every_system_with_a_codec_has_programs_large_values_and_overlapping_kills():
    packages = [import_module(f"raftmon.adapters.{folder}") for folder in FOLDERS]
    with_server = [package for package in packages if hasattr(package, "SYSTEMS")]  # Dragonboat is a library
    assert {next(iter(package.SYSTEMS)) for package in with_server if hasattr(package, "CODECS")} == set(CASES)
    for cases in CASES.values():
        operations = {operation for case in cases for operation in case.operations}
        assert {play_generated_program, common.write_large_values, common.overlap_kills} <= operations


@pytest.mark.parametrize("first", [1, 77, 12000])
def test_two_laps_of_seeds_have_each_case_on_each_release_and_each_system_five_times(first):
    plans = [draw_operation_plan(seed) for seed in range(first, first + 2 * len(TURNS))]
    for name, case in TURNS:
        own = [plan for plan in plans if (plan.system, plan.operations[0]) == (name, case.operations[0])]
        assert {plan.server for plan in own} == set(case.servers or SERVERS[name])
    assert min(Counter(plan.system for plan in plans).values()) >= 5


def test_a_seed_draws_one_plan_whose_options_the_adapter_takes():
    for seed in range(len(TURNS)):
        plan = draw_operation_plan(seed)
        assert plan == draw_operation_plan(seed)
        options = {name: value for name, value in plan.options.items() if name != "spares"}
        assert system(plan.system, options).name == plan.system


def test_a_run_is_valid_only_with_the_proof_of_each_operation():
    assert execution.judge(PLAN, {"valid": "valid"}, PROOFS) == ("valid", [], "; ".join(PROOFS))
    verdict, (failure,), _ = execution.judge(PLAN, {"valid": "valid"}, PROOFS[:1])
    assert (verdict, failure.kind) == ("unknown", "replace_leader did not take place on nats")


def test_an_operation_that_fails_accuses_no_server():
    test = {"valid": "invalid", "text": "refused"}
    results = {"valid": "invalid", "checkers": {"test": test}, "test": {"finding": "refused"}}
    verdict, failures, remark = execution.judge(PLAN, results, [])
    assert (verdict, [failure.check for failure in failures], remark) == ("unknown", ["proof"], "refused")


@pytest.mark.parametrize(("fixed_in", "is_exempt"), [(["2.11.0"], True), (["2.10.23"], False), (None, False)])
def test_only_a_known_bug_of_that_release_excuses_an_invalid_run(fixed_in, is_exempt):
    bugs = [{"name": "nats-two-votes", "fixed_in": fixed_in}] if fixed_in else []
    verdict, failures, remark = execution.judge(PLAN, VIOLATION | {"explanations": [{"known_bugs": bugs}]}, PROOFS)
    assert (verdict, not failures) == ("invalid", is_exempt)
    assert "two votes" in remark


def test_only_answered_steps_of_a_program_count():
    trace = [
        "   0.10 po0 send {'value': 'a -> b'} -> unknown after 0: TimeoutError (2.00 s, n1)",
        "   2.10 * kill n2 (leader: n1) (0.01 s)",
        "   2.20 po0 recreate -> done (0.30 s, n1)",
        "   2.50 po1 send {} -> not done: no node serves (1.00 s, n1)",
    ]
    assert list_answers(trace) == [("recreate", "done (0.30 s, n1)")]


def test_a_wait_in_vain_names_the_last_error(monkeypatch):
    def refuse():
        raise OSError("refused")

    monkeypatch.setattr(admin, "PATIENCE_S", 0)
    with pytest.raises(NotSetUp, match="no leader within 0 s: refused"):
        admin.wait_for(refuse, "leader")


def test_a_series_of_operations_resumes(tmp_path, monkeypatch, capsys):
    tried = []

    def try_operations(plan, _store, **_options):
        tried.append(plan.seed)
        return Trial(plan.seed, "unknown", [], 1.0, remark="the monitor was slow")

    monkeypatch.setattr(execution, "try_operations", try_operations)
    monkeypatch.setattr(soak, "identify_code", lambda _checkout: "one commit")
    for runs in ("1", "2"):
        soak.main(["--operations", "--store", str(tmp_path), "--runs", runs])
    assert tried == [1, 2]
    printed = capsys.readouterr()
    assert "the monitor was slow" in printed.err
    assert "verdicts: 2 unknown" in printed.out
