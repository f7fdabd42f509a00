"""Finds the cause of each anomaly that the checks have found."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.anomalies.evidence import MAJORITY, OUTAGE_LIMIT, RECOVERY
from raftmon.driver.analysis.anomalies.explain import explain_results
from raftmon.driver.analysis.applications.causes import explain_applications
from raftmon.driver.analysis.results.rule_outcomes import (
    describe_changed_data,
)
from raftmon.driver.analysis.verdict.checks import run_checks
from raftmon.driver.analysis.verdict.documented import is_due_to_local_reads
from raftmon.driver.analysis.verdict.history import choose_checkers
from raftmon.driver.analysis.verdict.outcome_of_test import explain_test
from raftmon.driver.analysis.verdict.run_problems import leave_out_damaged_facts
from raftmon.driver.analysis.verdict.stores import store_words
from raftmon.driver.checkers.base import ABOUT_APPLICATIONS, TEST_NAME, Result, Valid
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Explanation
from raftmon.driver.storage.system_title import format_system_title

ABOUT_NODES = (RECOVERY, MAJORITY, OUTAGE_LIMIT)
"""The checks whose sentences say all that a summary needs. Only ``raftmon explain`` adds their evidence."""


def explain_run(recording: Recording, *, trusted: bool = False) -> list[Explanation]:
    """Check a recording again, and explain each anomaly. Raises InputError as ``choose_checkers`` does."""
    leave_out_damaged_facts(recording)
    answers = run_checks(recording, choose_checkers(recording, trusted=trusted))
    return explain_anomalies(recording, answers.results)


def explain_anomalies(recording: Recording, results: Sequence[Result]) -> list[Explanation]:
    """Return an explanation for each *invalid* result: that of the test, those of the cluster, and of applications."""
    invalid = [result for result in results if result.valid is Valid.NO]
    of_applications = [result for result in invalid if result.checker in ABOUT_APPLICATIONS]
    of_cluster = [result for result in invalid if result.checker not in (TEST_NAME, OUTAGE_LIMIT, *ABOUT_APPLICATIONS)]

    explanations = explain_test(recording.results.test)
    if of_cluster:
        explanations += _explain_cluster(recording, of_cluster)
    if of_applications:
        explanations += explain_applications(recording, of_applications, recording.facts.began_ns or recording.zero_ns)
    return explanations + [_explain_limit(result) for result in invalid if result.checker == OUTAGE_LIMIT]


def _explain_limit(result: Result) -> Explanation:
    blame = "the outage was longer than --max-outage allows, which says nothing about the data; its phases say why"
    return Explanation(result.checker, result.sentence, blame, (), (), (), finding=result.finding)


def _explain_cluster(recording: Recording, results: Sequence[Result]) -> list[Explanation]:
    history = recording.history
    calls = history.columns.call_ns
    zero_ns = recording.facts.began_ns or recording.began_ns or (int(calls.min()) if len(calls) else 0)
    overlaps = recall_raft(recording).overlaps
    explanations = explain_results(recording, results, history, store_words(recording.folder), zero_ns, overlaps)
    for position, explanation in enumerate(explanations):
        if explanation.checker == RECOVERY and (crashes := list_crashes(recording)):
            explanations[position] = structs.replace(explanation, blame="; ".join(crashes))

    # Beside any other anomaly, a read that seems stale may show a lost write.
    if all(is_due_to_local_reads(result, history, recording.config) for result in results):
        system = format_system_title(recording.config)
        blame = f"{system} answers reads without a quorum, so a stale read is not a server bug"
        explanations = [
            structs.replace(stale, blame=blame, has_cause=True, known="", known_bugs=()) for stale in explanations
        ]

    # A server has to survive lost messages and crashes. It cannot defend itself against false messages.
    changes = describe_changed_data(recording.counters)
    if not changes:
        return explanations
    blame = (
        f"{'; '.join(changes)}. Consensus assumes that messages arrive unchanged, so this shows no bug of the server "
        "unless it also happens without the rule"
    )
    return [structs.replace(explanation, blame=blame, known="", rule_only=False) for explanation in explanations]
