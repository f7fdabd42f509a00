"""The one rule that says when a node has failed, in runs, tests, scenarios and the trials of ``explore``.

A node has failed if ``exits`` objects to the way in which it has ended, or if it is a voter, runs at the end, and does
not give the evidence of the final check. A later start does not undo a failure.

A failure is *invalid* unless one of the ``exemptions`` covers it. If that exemption is only inferred, or if the machine
may be the cause, the result is *unknown*.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.analysis.verdict.exemptions import list_exemptions
from raftmon.driver.analysis.verdict.exits import list_failed_exits
from raftmon.driver.analysis.verdict.preconditions import CHANGED_DATA, LeftOut
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.history import NEVER
from raftmon.driver.storage.exemption import Exemption, Scope
from raftmon.driver.storage.final_check import Duty, FinalCheck, VoterCheck
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.fidelity import Spoils, describe_drops, describe_starvation, find_disturbances

_ACCEPT = "--allow-crash accepts it"
_ACCEPT_IN_TEST = "your own test accepts it with judge=False"


class _Failure(NamedTuple):
    """What a node did, and the exemptions that cover it.

    With a ``doubt``, the server may not be to blame, and ``advice`` says how to find out. With a ``disturbance``,
    raftmon may be.
    """

    sentence: str
    exemptions: Sequence[Exemption]
    doubt: str = ""
    advice: str = ""
    disturbance: str = ""

    @property
    def declaration(self) -> Exemption | None:
        """The first exemption that lets this failure pass."""
        return next((exemption for exemption in self.exemptions if exemption.is_declared), None)

    def describe_doubt(self) -> str:
        """Return why the failure may not be the server's. Empty if it is."""
        if self.doubt or not self.exemptions:
            return self.doubt or self.disturbance
        causes = dict.fromkeys(f"{exemption.cause} came before" for exemption in self.exemptions)
        return f"whether it has to survive that is not known: {'; '.join(causes)}"


def check_recovery(recording: Recording) -> Sequence[Result | LeftOut]:
    """Return a result if a node has failed, or why its failure does not count. Otherwise return nothing."""
    facts = recording.facts
    if facts.running is None or facts.out_of_space or recording.settings.allow_crash or not recording.config.nodes:
        return []
    if not facts.exits and (facts.final_check is None or facts.final_check.has_passed):
        return []

    exemptions = list_exemptions(recording)
    failures = [*_list_exit_failures(recording, exemptions), *_list_final_failures(recording, exemptions)]
    counting = [failure for failure in failures if failure.declaration is None]
    if not counting:
        return [_explain_exemption(failures, exemptions)] if failures else []

    details = {"exits": list(facts.exits), "not_serving": list(facts.not_serving), "running": list(facts.running)}
    acceptance = _ACCEPT_IN_TEST if recording.config.test else _ACCEPT
    if certain := [failure.sentence for failure in counting if not failure.describe_doubt()]:
        advice = f"see the nodes' logs (nodes/NAME in the run's folder); {acceptance}"
        return [Result(Valid.NO, RECOVERY, f"invalid: {'; '.join(certain)}", details).with_advice(advice)]

    doubts = "; ".join(f"{failure.sentence}; {failure.describe_doubt()}" for failure in counting)
    advice = "; ".join(dict.fromkeys(failure.advice for failure in counting if failure.advice)) or acceptance
    if any(failure.disturbance and not failure.exemptions for failure in counting):
        advice = "run it again"
    return [Result(Valid.UNKNOWN, RECOVERY, f"unknown: {doubts}", details).with_advice(advice)]


def _explain_exemption(failures: Sequence[_Failure], exemptions: Iterable[Exemption]) -> LeftOut:
    """Say which failures pass, and why. Those after a test's own rule get the warning of its anomalies."""
    sentences = "; ".join(failure.sentence for failure in failures)
    causes = dict.fromkeys(failure.declaration.cause for failure in failures if failure.declaration)
    if any(Scope.DATA in exemption.checks and exemption.cause in causes for exemption in exemptions):
        return LeftOut(CHANGED_DATA, finding=sentences)
    return LeftOut(f"{sentences}, which is allowed after {', '.join(causes)}", RECOVERY)


def _select(exemptions: Iterable[Exemption], check: Scope, node: str, at_ns: int = NEVER) -> list[Exemption]:
    return [exemption for exemption in exemptions if exemption.covers(check, node, at_ns)]


def _list_exit_failures(recording: Recording, exemptions: Sequence[Exemption]) -> Iterator[_Failure]:
    for end in list_failed_exits(recording):
        covering = _select(exemptions, Scope.STOPS if end.is_stop else Scope.EXITS, end.node, end.at_ns)
        yield _Failure(end.sentence, covering, end.doubt, end.advice, end.disturbance)


def _list_final_failures(recording: Recording, exemptions: Sequence[Exemption]) -> Iterator[_Failure]:
    """Yield the voters that failed the final check, or their majority if the cluster as a whole did not work."""
    check = recording.facts.final_check
    if check is None or not check.voters:
        return
    end = "after the last heal" if any(fault.did for fault in recording.facts.faults) else "at the end"
    within = f"within {check.waited_s:.0f} s"
    disturbance = _describe_disturbance(recording, check)

    if check.write_error or not _has_any_node_worked(recording, check):
        failure = f"no quorum served clients {within}"
        if check.has_quorum:
            failure = f"committed no write {within}: {check.write_error}"
        yield _judge_majority(recording, check, exemptions, f"ran {end}, a majority, and {failure}", disturbance)
        return

    for node in _list_failed_voters(recording, check):
        sentence = f"{node} ran {end}, and {_describe_unmet(check, check.voters[node], within)}"
        yield _Failure(sentence, _select(exemptions, Scope.FINAL_CHECK, node), disturbance=disturbance)


def _has_any_node_worked(recording: Recording, check: FinalCheck) -> bool:
    return check.has_quorum or any(_has_answered(recording, check, node) for node in check.voters)


def _has_answered(recording: Recording, check: FinalCheck, node: str) -> bool:
    """Whether a node has answered the read of the final check or, if there was none, one of the final reads."""
    if check.has_read:
        return Duty.READ not in check.voters[node].unmet
    return bool(recording.facts.final_reads.by_node.get(node))


def _list_failed_voters(recording: Recording, check: FinalCheck) -> list[str]:
    """Return the voters that have failed. If nodes are ready only together, their answers to reads decide."""
    failed = check.list_failed()
    if check.has_quorum:
        return failed
    working = [
        node for node in failed if check.voters[node].unmet == (Duty.SERVE,) and _has_answered(recording, check, node)
    ]
    culprits = [node for node in failed if node not in working]
    return culprits if culprits or check.absent else failed


def _describe_unmet(check: FinalCheck, voter: VoterCheck, within: str) -> str:
    if Duty.SERVE in voter.unmet:
        return f"did not serve {within}"
    if Duty.HOLD_WRITE in voter.unmet:
        entry = "the leader's commit index" if check.waiver else "a write that the cluster had committed"
        return f"did not show {within} that it has {entry}"
    return f"did not answer a read of the last write {within}: {voter.error}"


def _judge_majority(
    recording: Recording, check: FinalCheck, exemptions: Sequence[Exemption], predicate: str, disturbance: str
) -> _Failure:
    """Return the failure of the cluster. It is covered if the voters without an exemption are no majority."""
    size = len(check.voters) + len(check.absent)
    voter_count = min(size, recording.config.most_voters or size)
    by_node = {node: _select(exemptions, Scope.FINAL_CHECK, node) for node in check.voters}

    def is_majority(nodes: Sequence[str]) -> bool:
        return 2 * (size - len(nodes)) < voter_count  # if only some nodes vote, each of the others may be a voter

    obliged = [node for node, own in by_node.items() if not any(exemption.is_declared for exemption in own)]
    certain = [node for node in obliged if not by_node[node]]
    if is_majority(certain):
        return _Failure(f"{', '.join(certain)} {predicate}", (), disturbance=disturbance)
    if is_majority(obliged):
        return _Failure(f"{', '.join(obliged)} {predicate}", [each for node in obliged for each in by_node[node]])

    declared = [exemption for own in by_node.values() for exemption in own if exemption.is_declared]
    loss = Exemption(f"the loss of {', '.join(check.absent)}", (Scope.FINAL_CHECK,), (), 0, is_declared=True)
    return _Failure(f"{', '.join(by_node)} {predicate}", declared or [loss])


def _describe_disturbance(recording: Recording, check: FinalCheck) -> str:
    """Return how raftmon may have kept the nodes from working, or missed their evidence. Empty if it has not."""
    counters = recording.counters
    if drops := next(describe_drops(counters), None):  # at any time: a follower may still be catching up
        return drops.sentence
    if any(voter.unmet == (Duty.HOLD_WRITE,) for voter in check.voters.values()):
        if check.was_recorder_late:
            return "the recorder had not decoded the last messages"
        gaps = (gap for gap in find_disturbances(counters, math.inf) if gap.spoils is Spoils.RECORD)
        if counters.finished and (gap := next(gaps, None)):
            return gap.sentence
    return describe_starvation(counters, check.began_ns, check.began_ns + round(check.waited_s * 1e9))
