"""Decides whether the experiment took place: rules acted, faults had their effect, and clients wrote something.

The result is never *invalid*. It prevents a *valid* verdict, and leaves the findings of other checkers unchanged.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

import numpy as np

from raftmon.adapters.hooks import CRASH, POWER_CUT
from raftmon.driver.analysis.results.rule_outcomes import (
    EXPERIMENT,
    Shortfall,
    describe_idle_rules,
    find_rule_shortfalls,
    select_unmet_given,
)
from raftmon.driver.checkers.availability.checker import answered, only_reads
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.functions import MUTATING, STORING, TAKING, words
from raftmon.driver.histories.history import NEVER, OUTCOME_OK, History
from raftmon.driver.quantities import counted
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.util.mechanisms import Mechanism

_WRITING = MUTATING | STORING | {"acquire"}
_STORING_NOTHING = TAKING | words("list watch observe assign drain compact")
"""Functions whose success does not show that the system accepts data. Unknown functions may store something."""

_ERROR_LENGTH = 200
_ON_PROCESSES = frozenset({Mechanism.KILL, Mechanism.PAUSE})


def check_experiment(recording: Recording) -> list[Result]:
    """Return an *unknown* result with the causes if something requested did not happen, otherwise nothing."""
    facts, counters = recording.facts, recording.counters
    faults = facts.faults
    requires_acts = facts.requires_acts or recording.is_attached
    # Without a workload, a test may expect all its writes to fail.
    test_actions = facts.test_actions
    requires_write = test_actions is None or (test_actions.ran_workload and not test_actions.expects_no_service)

    unmet = list(_find_unmet(faults, counters)) if requires_acts else []
    shortfalls = [
        *find_rule_shortfalls(counters),
        *_find_fault_shortfalls(faults, recording.faults),
        *(unmet or _find_leader_shortfall(faults)),
        *(_find_write_shortfall(recording.history) if requires_write else ()),
    ]
    if not shortfalls:
        return []

    causes = [shortfall.sentence for shortfall in shortfalls]
    advice = "; ".join(dict.fromkeys(shortfall.advice for shortfall in shortfalls))
    sentence = f"unknown: the experiment did not take place as requested: {'; '.join(causes)}"
    return [Result(Valid.UNKNOWN, EXPERIMENT, sentence, {"causes": causes}).with_advice(advice)]


def collect_warnings(
    faults: Sequence[FaultRecord], counters: Counters, acted: Sequence[FaultRecord] = (), *, requires_acts: bool = False
) -> list[str]:
    """Return what lacked its full effect, and does not change the verdict.

    ``faults`` and ``requires_acts`` are those of ``RunFacts``, and ``acted`` is ``Recording.faults``.
    """
    idle_rules = describe_idle_rules(counters)
    if requires_acts:
        faults = [fault for fault in faults if not describe_unmet_fault(fault)]
        idle_rules = {name: text for name, text in idle_rules.items() if name not in select_unmet_given(counters)}

    warnings = [*idle_rules.values(), *counters.reloads_failed]
    warnings += counters.rule_warnings
    for fault in faults:
        if fault.ended_early:
            warnings.append(f"the fault {fault.name} ended early, because its rules were healed or removed")
        if fault.unavailable and not fault.never_due:
            warnings.append(f"the fault {fault.name} was not injected: {fault.unavailable}")
        elif _met_nothing(fault):
            warnings.append(f"the fault {fault.name} showed no effect: {_get_evidence(fault)}")
        elif _is_mismatch(fault) and (rival := _find_rival(fault, faults, acted)):
            warnings.append(f"the fault {fault.name} is not confirmed, because {rival} hit the same node meanwhile")
    if never_due := sum(fault.never_due for fault in faults):
        warnings.append(f"the run ended before the time of {counted(never_due, 'planned fault')}")
    return warnings + _describe_leaky_cuts(counters)


def _describe_leaky_cuts(counters: Counters) -> list[str]:
    """Return a sentence for each rule that should have dropped all packets of a link, and that some could pass."""
    windows = counters.rule_windows
    names = {window.name for window in windows if window.leaky and window.links}
    return [
        f"packets could pass rule {name}, because it was paused or came after an accept rule; the check for a leader "
        "without a majority does not count this cut"
        for name in sorted(names)
    ]


def describe_failure(fault: FaultRecord) -> str:
    """Return the sentence for a fault that raised an exception."""
    return f"the fault {fault.name} failed: {fault.error}"


def describe_unmet_fault(fault: FaultRecord) -> str:
    """Return why a fault that the user named never began or had no effect. For any other, return an empty text."""
    if not fault.is_named or fault.error:
        return ""
    if fault.unavailable:
        return f"the fault {fault.name} was not injected: {fault.unavailable}"
    return f"the fault {fault.name} had no effect: {_get_evidence(fault)}" if fault.met_nothing else ""


def _find_unmet(faults: Sequence[FaultRecord], counters: Counters) -> Iterator[Shortfall]:
    """Yield the named faults and the given rules that never began or had no effect."""
    for name, clause in select_unmet_given(counters).items():
        yield Shortfall(f"{name} unmet", f"rule {name} {clause}", "correct the rule, or mark it as optional")
    for sentence in dict.fromkeys(filter(None, map(describe_unmet_fault, faults))):
        yield Shortfall(sentence, sentence, "change the fault or the workload, so that the fault has an effect")


def _get_evidence(fault: FaultRecord) -> str:
    return fault.receipt.sentence if fault.receipt else ""


def _is_mismatch(fault: FaultRecord) -> bool:
    return fault.verdict == "mismatch"


def _met_nothing(fault: FaultRecord) -> bool:
    """Whether a fault's receipt shows no effect. A user's fault on nodes may have an effect and no receipt."""
    can_tell = fault.links or fault.has_own_receipt
    return bool(can_tell) and fault.verdict == "inconclusive"


def _find_leader_shortfall(faults: Sequence[FaultRecord]) -> Iterator[Shortfall]:
    """Yield a shortfall if every fault that was due was skipped for lack of a leader.

    One skip of a default or random fault is only a warning, because the others may have left the cluster leaderless.
    """
    due = [fault for fault in faults if not fault.never_due]
    if due and all(fault.lacked_leader for fault in due):
        sentence = "no fault was injected, because no leader was found"
        yield Shortfall("faults", sentence, "choose faults that need no leader, such as kill-one")


def _find_fault_shortfalls(faults: Sequence[FaultRecord], acted: Sequence[FaultRecord]) -> Iterator[Shortfall]:
    """Yield the faults that raised, and those without their effect, unless another fault on the node explains that."""
    advice = "see the fault's events in events.jsonl, and run it again without other faults at the same time"
    for fault in faults:
        if fault.error:
            yield Shortfall(fault.name, describe_failure(fault), advice)
        elif _is_mismatch(fault) and not _find_rival(fault, faults, acted):
            sentence = f"the fault {fault.name} did not have its effect: {_get_evidence(fault)}"
            yield Shortfall(fault.name, sentence, advice)


def _find_rival(fault: FaultRecord, faults: Sequence[FaultRecord], acted: Sequence[FaultRecord]) -> str | None:
    """Return the name of another fault or rule that killed or paused a node of ``fault`` while it lasted, or None.

    The receipt of a fault on a process looks at that process when the fault ends. If a paused node was killed in the
    meantime, the receipt is a mismatch, although both faults took place.
    """
    if fault.links:
        return None

    on_processes = [
        other
        for other in faults
        if other is not fault and (other.hard in (CRASH, POWER_CUT) or other.mechanisms & _ON_PROCESSES)
    ]
    for other in [*on_processes, *(signal for signal in acted if signal.is_rule_signal)]:
        shares_node = not set(other.nodes).isdisjoint(fault.nodes)
        if not shares_node:
            continue
        overlaps = other.start_ns < (fault.stop_ns or NEVER) and fault.start_ns < (other.stop_ns or NEVER)
        if overlaps:
            return other.name
    return None


def _find_write_shortfall(history: History) -> Iterator[Shortfall]:
    """Yield a shortfall if clients tried to write and never succeeded. Reads of an empty store prove nothing."""
    columns = history.columns
    succeeded = columns.outcome == OUTCOME_OK
    if not succeeded.any():
        return  # a broken assumption already reports this

    may_store = ~columns.are_of(_STORING_NOTHING)
    for row in np.flatnonzero(succeeded & may_store):
        if not only_reads(columns.operation(int(row))):
            return  # a write succeeded

    errors: Counter[str] = Counter()
    for row in np.flatnonzero(~succeeded & may_store):
        operation = columns.operation(int(row))
        # A compare-and-set that found another value was served correctly.
        if operation.f in _WRITING and not only_reads(operation) and not answered(operation):
            errors[str(operation.error or "no response")[:_ERROR_LENGTH]] += 1
    if not errors:
        return

    error, count = errors.most_common(1)[0]
    sentence = f"no write succeeded, and {count:,} of {counted(errors.total(), 'attempt')} ended with: {error}"
    yield Shortfall("writes", sentence, "remove the cause of that error, or let clients write outside of the faults")
