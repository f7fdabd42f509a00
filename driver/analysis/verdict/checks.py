"""The one list of checks. Every verdict on a run, a test, a scenario or a trial is made from it.

A run follows a plan, so all checks fit it. A test is freer: it may send no operation, restore a backup, or falsify a
message on purpose, and then some checks would accuse a correct server. The obvious way is that each caller picks the
checks that suit it, or runs them all and strikes out results afterwards. But then a test, a scenario and
``raftmon check`` each have their own selection, and one recording gets different verdicts.

So the caller decides nothing about that. A test records what it did, and each check names what it needs:

- A *precondition* must hold before the check runs. A history cannot be checked after a restore has undone its writes.
- An *exemption* looks at what the check found. A node that was forced to form a new cluster may contradict its own log,
  but every other violation of Raft's properties counts.

Both read only the ``Recording``, so ``raftmon check`` finds years later what the test found. A caller that wants only
some answers, such as ``stage.anomaly``, selects checks by name or kind before they run.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from raftmon.driver.analysis.anomalies.evidence import MAJORITY, OUTAGE_LIMIT, RECOVERY
from raftmon.driver.analysis.applications.verdict import check_application_exits, check_application_holders
from raftmon.driver.analysis.results.conclusions import RUN
from raftmon.driver.analysis.results.rule_outcomes import EXPERIMENT
from raftmon.driver.analysis.verdict.changed_data import exempt_later_finding, exempt_later_history
from raftmon.driver.analysis.verdict.experiment import check_experiment
from raftmon.driver.analysis.verdict.fidelity import FIDELITY, check_fidelity
from raftmon.driver.analysis.verdict.final_reads import check_final_reads
from raftmon.driver.analysis.verdict.history import RunChecker, check_history
from raftmon.driver.analysis.verdict.invariants import check_invariants
from raftmon.driver.analysis.verdict.majority import check_majority
from raftmon.driver.analysis.verdict.node_failures import check_recovery
from raftmon.driver.analysis.verdict.outage_limit import check_outage_limit, require_workload
from raftmon.driver.analysis.verdict.outcome_of_test import check_test
from raftmon.driver.analysis.verdict.preconditions import (
    LeftOut,
    exempt_documented_reads,
    exempt_forced_node,
    exempt_missing_keys,
    exempt_undecided,
    require_facts,
    require_history,
    require_one_log,
    require_response,
)
from raftmon.driver.analysis.verdict.run_problems import check_run
from raftmon.driver.analysis.verdict.stores import check_stores
from raftmon.driver.analysis.verdict.wire import check_log
from raftmon.driver.checkers.base import (
    APPLICATION_NAME,
    HOLDERS_NAME,
    INVARIANTS_NAME,
    LAST_READS_NAME,
    TEST_NAME,
    Checker,
    Result,
)
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.stores_agree import StoresAgree
from raftmon.driver.checkers.wire.checker import Wire
from raftmon.driver.storage.recording import Recording


class Kind(enum.Enum):
    """What a check is about."""

    HISTORY = enum.auto()
    MESSAGES = enum.auto()
    NODES = enum.auto()
    APPLICATION = enum.auto()
    RUN = enum.auto()  # whether the run itself, or its test, went as it should


@dataclass(frozen=True)
class Check:
    """One question about a recording. ``run`` returns no result if the question does not arise."""

    name: str
    kind: Kind
    run: Callable[[Recording], Sequence[Result | LeftOut]]
    preconditions: Sequence[Callable[[Recording], LeftOut | None]] = ()
    exemptions: Sequence[Callable[[Recording, Result], Result | LeftOut]] = ()


def list_checks(checkers: Sequence[Checker], run_checker: RunChecker = check_safely) -> list[Check]:
    """Return all checks in their order. ``checkers`` are those of the history (``choose_checkers``)."""
    of_history = [
        Check(
            checker.name,
            Kind.HISTORY,
            partial(check_history, checker, run_checker),
            preconditions=[require_history, require_response],
            exemptions=[
                exempt_undecided,
                exempt_documented_reads,
                partial(exempt_later_history, checker, run_checker),
                exempt_missing_keys,
            ],
        )
        for checker in checkers
    ]
    return [
        Check(TEST_NAME, Kind.RUN, check_test),
        *of_history,
        Check(INVARIANTS_NAME, Kind.MESSAGES, check_invariants, exemptions=[exempt_forced_node, exempt_later_finding]),
        Check(
            Wire.name,
            Kind.MESSAGES,
            check_log,
            preconditions=[require_history, require_response, require_one_log],
            exemptions=[exempt_undecided, exempt_later_finding],
        ),
        Check(StoresAgree.name, Kind.NODES, check_stores, exemptions=[exempt_undecided, exempt_later_finding]),
        Check(LAST_READS_NAME, Kind.RUN, check_final_reads, exemptions=[exempt_undecided, exempt_later_finding]),
        Check(RECOVERY, Kind.NODES, check_recovery),
        Check(MAJORITY, Kind.NODES, check_majority, preconditions=[require_facts], exemptions=[exempt_later_finding]),
        Check(OUTAGE_LIMIT, Kind.NODES, check_outage_limit, preconditions=[require_workload]),
        Check(FIDELITY, Kind.RUN, check_fidelity),
        Check(EXPERIMENT, Kind.RUN, check_experiment, preconditions=[require_facts]),
        Check(APPLICATION_NAME, Kind.APPLICATION, check_application_exits),
        Check(HOLDERS_NAME, Kind.APPLICATION, check_application_holders),
        Check(RUN, Kind.RUN, check_run),
    ]


@dataclass
class Answers:
    """The results that count, in the order of the checks, and the checks that were left out, by name."""

    results: list[Result] = field(default_factory=list)
    left_out: dict[str, LeftOut] = field(default_factory=dict)


def run_checks(
    recording: Recording,
    checkers: Sequence[Checker],
    only: Collection[str | Kind] = (),
    run_checker: RunChecker = check_safely,
) -> Answers:
    """Run the checks that apply to a recording. ``only`` selects some of them by name or kind."""
    answers = Answers()
    for check in list_checks(checkers, run_checker):
        if only and check.name not in only and check.kind not in only:
            continue
        for name, answer in _run_check(check, recording):
            if isinstance(answer, LeftOut):
                answers.left_out[name] = answer
            else:
                answers.results.append(answer)
    return answers


def _run_check(check: Check, recording: Recording) -> Iterator[tuple[str, Result | LeftOut]]:
    """Yield each result of a check with its name, or why it does not count."""
    stored = recording.results
    if stored.test is not None and not stored.test.is_checked and check.name not in (TEST_NAME, RUN):
        return  # the test was broken off before its recording was complete
    if check.name in recording.facts.settled_checks:
        if check.name in stored.checkers:
            yield check.name, Result.from_row(stored.checkers[check.name])
        return

    for precondition in check.preconditions:
        if (left_out := precondition(recording)) is not None:
            yield check.name, left_out
            return

    for answer in check.run(recording):
        name = answer.checker if isinstance(answer, Result) else check.name
        for exemption in check.exemptions:
            if isinstance(answer, Result):
                answer = exemption(recording, answer)
        yield name, answer
