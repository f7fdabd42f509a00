"""Applies the exemption of a test whose own rule has changed data: only what came after that change is expected."""

from __future__ import annotations

import dataclasses

from raftmon.driver.analysis.verdict.exemptions import list_data_exemptions
from raftmon.driver.analysis.verdict.history import RunChecker, select_recorded_keys
from raftmon.driver.analysis.verdict.preconditions import CHANGED_DATA, LeftOut
from raftmon.driver.checkers.base import ASSUMPTIONS_NAME, Checker, Result, Valid
from raftmon.driver.histories.history import NEVER, History
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.storage.recording import Recording


def exempt_later_finding(recording: Recording, result: Result) -> Result | LeftOut:
    """Leave out a finding unless its evidence was complete before the first change."""
    since_ns = _find_change_ns(recording, result)
    if since_ns is None or (result.valid is Valid.NO and _find_first_proof_ns(result) < since_ns):
        return result
    return LeftOut(CHANGED_DATA, finding=result.sentence)


def exempt_later_history(
    checker: Checker, run_checker: RunChecker, recording: Recording, result: Result
) -> Result | LeftOut:
    """Leave out a checker's finding unless the history was wrong before the first change.

    A checker reports only one anomaly, which need not be the first. So it checks the earlier part again.
    """
    since_ns = _find_change_ns(recording, result)
    if since_ns is None:
        return result
    earlier = run_checker(checker, _cut_off(select_recorded_keys(recording), since_ns))
    return earlier if earlier.valid is Valid.NO else LeftOut(CHANGED_DATA, finding=result.sentence)


def _find_change_ns(recording: Recording, result: Result) -> int | None:
    """Return when the test first changed data. None if it did not, or if the result needs no exemption."""
    if result.valid is Valid.YES or result.checker == ASSUMPTIONS_NAME:
        return None
    return min((exemption.since_ns for exemption in list_data_exemptions(recording)), default=None)


def _find_first_proof_ns(result: Result) -> int:
    """Return when the first of a result's findings was proved. NEVER if that is not known."""
    proofs_ns = [
        max((witness["time_ns"] for witness in violation["witnesses"]), default=NEVER)
        for violation in result.details.get("violations", ())
    ]
    if result.counterexample is not None:
        proofs_ns.append(max((operation.end_ns for operation in result.counterexample.operations), default=NEVER))
    return min(proofs_ns, default=NEVER)


def _cut_off(history: History, at_ns: int) -> History:
    """Return the history as it was at a time. The operations that were in flight have an unknown outcome."""
    return history.with_operations(
        operation if operation.end_ns < at_ns else dataclasses.replace(operation, outcome=Outcome.INFO, return_ns=None)
        for operation in history
        if operation.call_ns < at_ns
    )
