"""Measures how the cluster served under its faults. The measurement is reported, and is no part of the verdict."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.analysis.anomalies.evidence import MAJORITY, OUTAGE_LIMIT, RECOVERY
from raftmon.driver.analysis.results.conclusions import RUN
from raftmon.driver.analysis.results.rule_outcomes import (
    select_user_rules,
)
from raftmon.driver.analysis.results.statistics import (
    work_ended_ns,
)
from raftmon.driver.checkers.availability.checker import Availability, measure_quorum_loss_ms
from raftmon.driver.checkers.base import ABOUT_APPLICATIONS, INVARIANTS_NAME, Result
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results, RunFacts
from raftmon.driver.storage.rule_faults import list_rule_windows

_NOT_ABOUT_CLIENTS = (INVARIANTS_NAME, RECOVERY, MAJORITY, OUTAGE_LIMIT, RUN, *ABOUT_APPLICATIONS)
"""The checks that say nothing about the consistency of what clients observed."""


def measure_availability(recording: Recording, measured: Results, results: Sequence[Result]) -> Result:
    """Return how the cluster served, given its ``measured`` outages and the ``results`` of the checks.

    What rules did to links and nodes counts as a fault.
    """
    facts, counters = recording.facts, recording.counters
    done = [fault for fault in facts.faults if fault.has_begun and fault.did]
    signals = [fault for fault in recording.faults if fault.is_rule_signal]
    cutting = list_rule_windows(counters, facts.began_ns, facts.ended_ns, lasting_cuts=True)
    longest_outage_ms = max((outage.ms for outage in measured.outages), default=0.0)
    checker = Availability(
        [*done, *cutting, *signals],
        [result for result in results if result.checker not in _NOT_ABOUT_CLIENTS],
        outage_ms=None if facts.ended_ns is None else longest_outage_ms,
        outage_at_least=any(outage.at_least for outage in measured.outages),
        disturbed=measured.disturbed,
        rules=[name for name, counts in select_user_rules(counters).items() if counts.hits],
        quorum_lost_ms=_measure_time_without_quorum_ms(recording),
        waits_ms=_find_longest_waits(facts),
    )
    return check_safely(checker, recording.history)


def _find_longest_waits(facts: RunFacts) -> dict[str, float]:
    """Return each client host's longest wait for a connection in ms, of those that are not an outage for all."""
    waits_ms: dict[str, float] = {}
    for wait in facts.connection_waits:
        if not wait.is_outage:
            waits_ms[wait.host] = max(waits_ms.get(wait.host, 0.0), (wait.stop_ns - wait.start_ns) / 1e6)
    return waits_ms


def _measure_time_without_quorum_ms(recording: Recording) -> float:
    """Return for how long no quorum was running while the clients worked."""
    facts, config = recording.facts, recording.config
    ended_ns = facts.ended_ns if config.settings.programs else work_ended_ns(config.settings, facts)
    if facts.began_ns is None or ended_ns is None:
        return 0.0
    needs_majority = config.needs_majority is not False
    return measure_quorum_loss_ms(recording.log, config.nodes, facts.began_ns, ended_ns, needs_majority=needs_majority)
