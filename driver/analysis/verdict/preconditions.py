"""The preconditions and exemptions of the checks: what follows from each unusual action of a test.

docs/reference/pytest.md lists them for users. An exemption returns its result unchanged if that result counts.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmon.driver.analysis.verdict.documented import DOCUMENTED, allows_reads, describe_stale_reads
from raftmon.driver.analysis.verdict.history import has_only_traffic, select_recorded_keys
from raftmon.driver.checkers.base import TEST_NAME, Result, Valid
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.checkers.wire.checker import Wire
from raftmon.driver.histories.outages import find_answered
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts

CHANGED_DATA = "its own rule changed data, so these checks do not count"


class LeftOut(NamedTuple):
    """Says that a check does not count. ``why`` is empty if that needs no word, and else becomes a note on ``topic``.

    ``finding`` is what the check found, if the user should know that all the same.
    """

    why: str = ""
    topic: str = TEST_NAME
    finding: str = ""


def require_facts(recording: Recording) -> LeftOut | None:
    """The run must have reached its end. A mere history has no facts, and those of a failed run are incomplete."""
    has_failed = recording.results.error is not None and not recording.folder.awaits_verdict
    has_facts = recording.facts != RunFacts() or has_only_traffic(recording)
    return None if has_facts and not has_failed else LeftOut()


def require_history(recording: Recording) -> LeftOut | None:
    """A test need not send any operation, and may undo its writes by a restore."""
    test_actions = recording.facts.test_actions
    if test_actions is None:
        return None

    history = select_recorded_keys(recording)
    if not len(history):
        return LeftOut()
    for backup_ns, restore_ns in test_actions.undone_periods_ns:
        for operation in history:
            if operation.f != "read" and operation.end_ns > backup_ns and operation.call_ns < restore_ns:
                return LeftOut("the restore undid recorded writes, so the history was not checked")
    return None


def require_one_log(recording: Recording) -> LeftOut | None:
    """A restore and a forced node each begin a new log, so the history belongs to several."""
    test_actions = recording.facts.test_actions
    has_several_logs = test_actions is not None and (test_actions.undone_periods_ns or test_actions.forced_ns)
    return LeftOut() if has_several_logs else None


def require_response(recording: Recording) -> LeftOut | None:
    """A test without a workload may record only calls that it expects to fail. They show nothing about the data."""
    test_actions = recording.facts.test_actions
    if test_actions is None or test_actions.ran_workload:
        return None
    return None if find_answered(select_recorded_keys(recording).columns).any() else LeftOut()


def makes_no_claim(facts: RunFacts) -> bool:
    """Whether a test has ended without the final check, because it has failed, or has declared that it may."""
    return facts.test_actions is not None and facts.final_check is None


def exempt_undecided(recording: Recording, result: Result) -> Result | LeftOut:
    """A check can accuse a test that ``makes_no_claim``, but need not confirm it."""
    return LeftOut() if result.valid is Valid.UNKNOWN and makes_no_claim(recording.facts) else result


def exempt_forced_node(recording: Recording, result: Result) -> Result | LeftOut:
    """After a node was forced to form a new cluster, its messages may contradict those that were sent before."""
    test_actions = recording.facts.test_actions
    violations = result.details.get("violations")
    if test_actions is None or not test_actions.forced_ns or not violations:
        return result

    for violation in violations:
        times_ns = [witness["time_ns"] for witness in violation["witnesses"]]
        if not (times_ns and min(times_ns) <= test_actions.forced_ns < max(times_ns)):
            return result
    return LeftOut("the forced node replaced entries of its log, which does not count as a violation")


def exempt_documented_reads(recording: Recording, result: Result) -> Result | LeftOut:
    """A thorough test, such as a shipped script, accepts the stale reads that its system documents."""
    is_thorough = recording.facts.test_actions is not None and recording.config.thorough
    if not is_thorough or result.valid is not Valid.NO or result.checker != RegisterChecker().name:
        return result
    system = recording.settings.system
    if allows_reads(system, select_recorded_keys(recording)):
        return LeftOut(describe_stale_reads(system), DOCUMENTED)
    return result


def exempt_missing_keys(recording: Recording, result: Result) -> Result:
    """Only registers are independent. Elsewhere, as in the events of a watch, a missing key looks like an anomaly."""
    if result.valid is not Valid.NO or not recording.facts.unrecorded_keys:
        return result
    if select_recorded_keys(recording).functions() <= Wire.functions:
        return result

    why = f"the workload {recording.settings.workload} cannot be checked without a key that another client has changed"
    return Result(Valid.UNKNOWN, result.checker, f"unknown: {why}")
