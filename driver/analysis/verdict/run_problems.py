"""Checks for problems that are no anomalies, such as an interruption. With one of them, a run is not *valid*."""

from __future__ import annotations

from raftmon.driver.analysis.results.conclusions import RUN, list_run_problems
from raftmon.driver.analysis.verdict.experiment import describe_failure
from raftmon.driver.analysis.verdict.notes import UNRECORDED_ADVICE, name_keys
from raftmon.driver.analysis.verdict.preconditions import require_facts
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.setup.errors import InputError


def check_run(recording: Recording) -> list[Result]:
    """Return an *unknown* result with the run's problems, if it had any. Its own failure is one, too."""
    if recording.has_results and not recording.folder.awaits_verdict:
        problems = list_run_problems(recording.results)
    else:
        problems = list_reasons(recording) if require_facts(recording) is None else []
    return [Result(Valid.UNKNOWN, RUN, f"unknown: {'; '.join(problems)}")] if problems else []


def list_reasons(recording: Recording) -> list[str]:
    """Return the problems of a run that has just ended, as the ``reasons`` of its results."""
    facts = recording.facts
    reasons = []
    if not recording.is_attached and (facts.test_actions is None or facts.test_actions.ran_workload):
        history = recording.history
        reasons += [str(problem) for problem in history.problems]
        reasons += [describe_failure(fault) for fault in facts.faults if fault.error]
        if facts.interrupted:
            reasons.append("the run was interrupted: only what was recorded until then was checked")
        if facts.out_of_space:
            reasons.append(
                "the run ended early, because its disk was nearly full: only what ran until then was checked"
            )
        if not len(history) and recording.config.clients_connected is None:  # else the assumptions give the reason
            reasons.append("the clients completed no operation")

    if facts.doubtful_keys:
        reasons.append(
            f"no recorded client wrote a value that was read from {name_keys(facts.doubtful_keys)}, and the messages "
            f"do not show whether a program of the test did: {UNRECORDED_ADVICE}"
        )
    return reasons


def leave_out_damaged_facts(recording: Recording) -> list[Result]:
    """Let the checks go on without the facts that are damaged, and return an *unknown* result that says so."""
    try:
        _ = recording.facts
    except InputError as error:
        recording.facts = RunFacts()
        return [Result(Valid.UNKNOWN, RUN, f"unknown: the run's recovery was not checked, because {error}")]
    try:
        recording.check_results()
    except InputError as error:
        return [Result(Valid.UNKNOWN, RUN, f"unknown: not all that the run saw was checked, because {error}")]
    return []
