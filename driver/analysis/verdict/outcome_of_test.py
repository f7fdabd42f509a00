"""Makes the outcome of a test part of the verdict on its run, also when the run is checked or explained again.

What a test asserts cannot be repeated from the recording, so it is stored, and counts as one more checker.
The same holds for what a scenario's ``play`` returns.
"""

from __future__ import annotations

from msgspec import structs

from raftmon.driver.checkers.base import TEST_NAME, Result, Valid, combine
from raftmon.driver.quantities import enumerated
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Explanation, Results, ScenarioRow, TestRow


def check_test(recording: Recording) -> list[Result]:
    """Return the outcome of the run's test, if it had one."""
    if recording.results.scenario is not None:
        return [_result_of_scenario(recording.results.scenario)]
    if recording.results.test is not None:
        return [result_of_test(recording.results.test)]
    if recording.facts.test_actions is None:
        return []
    # The outcome depends on the verdict, so ``add_test`` replaces this. A test can pass if no other check applies.
    return [Result(Valid.YES, TEST_NAME, "valid: the test has ended")]


def _result_of_scenario(scenario: ScenarioRow) -> Result:
    """Return what a scenario's own code found. A bug that was shown is a failed test."""
    match scenario.outcome:
        case "shown":
            return Result(Valid.NO, TEST_NAME, f"invalid: the scenario showed its bug ({scenario.sentence})")
        case "not shown":
            return Result(Valid.YES, TEST_NAME, "valid: the scenario did not show its bug")
        case _:
            return Result(Valid.UNKNOWN, TEST_NAME, f"unknown: the scenario was not set up: {scenario.sentence}")


def result_of_test(test: TestRow) -> Result:
    """Return what the test's own code found, apart from the checks of its run."""
    name = test.title or test.name
    if " " in name:
        name = f'"{name}"'
    finding = test.finding
    advice = "run the test again"
    match test.own_outcome:
        case "ok" if bugs := [bug.name or bug.link for bug in test.known_bugs]:
            valid, text = Valid.YES, f"{name} found only known bugs of this server: {', '.join(bugs)}"
        case "ok":
            valid, text = Valid.YES, f"the assertions of {name} hold"
        case "not applicable":
            valid, text = Valid.YES, f"{name} does not apply: {finding}"
        case "failed" if rule := test.rule:
            valid, text = Valid.NO, f"the property {rule} is broken: {finding}"
        case "failed":
            valid, text = Valid.NO, f"{name} failed: {finding}"
        case "not set up":
            valid, text = Valid.UNKNOWN, f"{name} was not set up: {finding}"
        case "error" | "bad input":
            valid, text = Valid.UNKNOWN, f"{name} ended with an error: {finding}"
            advice = "correct that error, and run the test again"
        case _:
            valid, text = Valid.UNKNOWN, f"{name} could not decide: {finding}"
            advice += ". If it expects a request to fail, for example during a fault, catch that error"

    result = Result(valid, TEST_NAME, f"{valid.value}: {text}")
    return result.with_advice(advice) if valid is Valid.UNKNOWN else result


def explain_test(test: TestRow | None) -> list[Explanation]:
    """Return the explanation of a test that failed by itself. Empty for all other runs."""
    if test is None or (result := result_of_test(test)).valid is not Valid.NO:
        return []

    evidence = tuple(test.evidence)
    is_rule = bool(test.rule)
    statement = test.statement
    blame = "a server broke a property of Raft" if is_rule else "the test's own check failed"
    if crashed := test.crashed:
        blame = f"{enumerated(crashed)} crashed, which the test did not expect"
    explanation = Explanation(
        checker=TEST_NAME,
        anomaly=result.sentence,
        finding=result.finding,
        blame=f"{blame}. {statement}" if statement else blame,
        clients=() if is_rule else evidence,
        wire=evidence if is_rule else (),
        nodes=(),
        rule_only=True,
        messages=evidence,
    )
    return [explanation]


def add_test(results: Results, test: TestRow) -> Results:
    """Return a run's results with the outcome of its test, which replaces an earlier one."""
    own = result_of_test(test)
    others = {name: row for name, row in results.checkers.items() if name != TEST_NAME}
    explanations = [row for row in results.explanations if row.checker != TEST_NAME]

    valid = combine([own, *map(Result.from_row, others.values())])
    if valid is Valid.YES and (results.reasons or results.error):
        valid = Valid.UNKNOWN
    checkers = {TEST_NAME: own.to_row(), **others}
    return structs.replace(
        results, valid=valid, test=test, checkers=checkers, explanations=[*explain_test(test), *explanations]
    )
