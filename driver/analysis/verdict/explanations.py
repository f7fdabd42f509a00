"""Finds the cause of each anomaly that the checks have found."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.analysis.anomalies.explain import explain_results
from raftmon.driver.analysis.results.rule_outcomes import (
    describe_changed_data,
)
from raftmon.driver.analysis.verdict.documented import is_due_to_local_reads
from raftmon.driver.analysis.verdict.stores import store_words
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.history import History
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Explanation
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.storage.system_title import format_system_title


def explain_anomalies(
    folder: RunFolder, results: Sequence[Result], history: History, began_ns: int | None
) -> list[Explanation]:
    """Return an explanation for each *invalid* result. Times count from ``began_ns``, or from the first call."""
    calls = history.columns.call_ns
    zero_ns = began_ns or (int(calls.min()) if len(calls) else 0)
    together = recall_raft(Recording(folder)).overlaps if any(result.valid is Valid.NO for result in results) else ()
    explanations = explain_results(Recording(folder), results, history, store_words(folder), zero_ns, together)
    for position, explanation in enumerate(explanations):
        if explanation.checker == RECOVERY and (crashes := list_crashes(Recording(folder))):
            explanations[position] = structs.replace(explanation, blame="; ".join(crashes))

    # Beside any other anomaly, a read that seems stale may show a lost write.
    if explanations and all(is_due_to_local_reads(result, history) for result in results if result.valid is Valid.NO):
        system = format_system_title(Recording(folder).config)
        blame = f"{system} answers reads without a quorum, so a stale read is not a server bug"
        explanations = [
            structs.replace(stale, blame=blame, has_cause=True, known="", known_bugs=()) for stale in explanations
        ]

    # A server has to survive lost messages and crashes. It cannot defend itself against false messages.
    changes = describe_changed_data(Recording(folder).counters)
    if not changes:
        return explanations
    blame = (
        f"{'; '.join(changes)}. Consensus assumes that messages arrive unchanged, so this shows no bug of the server "
        "unless it also happens without the rule"
    )
    return [structs.replace(explanation, blame=blame, known="", rule_only=False) for explanation in explanations]
