"""Lists the exemptions of a recording. Any failure that none of them covers counts against the server.

| cause                                                | covers                                  | is       |
|------------------------------------------------------|-----------------------------------------|----------|
| a fault that the adapter does not promise to survive | its nodes, or all if a majority crashed | declared |
| damage to a node's files or disk                     | that node                               | declared |
| a fault removes a member                             | its exit, until it starts again         | declared |
| a passed test's own rule changes data                | the data; exits at the ends of its links| declared |
| any rule changes, copies or forges messages          | all nodes                               | inferred |
| a clock fault, a new version, a user's own fault     | its nodes                               | inferred |
| a fault that failed to start or to heal              | the final check of its nodes            | inferred |
| a user's own tool removed an unknown member          | the final check                         | inferred |
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Collection, Iterable, Iterator

from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST, SURVIVES, UNCLEAR
from raftmon.driver.analysis.results.rule_outcomes import select_user_rules
from raftmon.driver.analysis.verdict.exits import find_unnamed_removal_ns
from raftmon.driver.histories.history import NEVER
from raftmon.driver.storage.exemption import Exemption, Scope
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.stored_counters import Counters, RuleHitsRow, RuleWindowRow
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import MemberChanged, NodeDied, NodeStarted
from raftmon.setup.util.mechanisms import Mechanism

_ENDS = (Scope.EXITS, Scope.STOPS)
_NODE_CHECKS = (*_ENDS, Scope.FINAL_CHECK)
_COPIES = """
    SELECT kind, count(*), min(time_ns) FROM messages WHERE action IN ('duplicate', 'forge') GROUP BY kind
"""
"""A duplicated packet is no copy of a message, because TCP discards it."""


def list_exemptions(recording: Recording) -> list[Exemption]:
    """Return all exemptions of a run."""
    config = recording.config
    survives = SURVIVES if config.survives is None else config.survives
    faults = [*recording.facts.faults, *_list_kills(recording)]
    return [
        *_exempt_hard_faults(faults, len(config.nodes), survives),
        *_exempt_removals(recording),
        *_exempt_failed_faults(recording.facts.faults),
        *list_data_exemptions(recording),
        *_exempt_tampering(recording),
    ]


def exceeds_promises(faults: Iterable[FaultRecord], size: int, survives: Collection[str]) -> bool:
    """Whether one of these faults is certainly more than a cluster of ``size`` nodes promises to survive."""
    return any(exemption.is_declared for exemption in _exempt_hard_faults(faults, size, survives))


# Faults.


def _list_kills(recording: Recording) -> Iterator[FaultRecord]:
    """Yield each kill and stop by a fault, a rule or a test."""
    for downtime in recording.log.downtimes:
        if not isinstance(downtime.cause, NodeDied):
            start_ns, stop_ns, nodes = downtime.start_ns, downtime.stop_ns, (downtime.node,)
            yield FaultRecord("a kill", start_ns, stop_ns, downtime.predicate, nodes=nodes, hard=CRASH)


def _exempt_hard_faults(faults: Iterable[FaultRecord], size: int, survives: Collection[str]) -> Iterator[Exemption]:
    """Exempt from the faults that a system does not promise to survive. Simultaneous crashes count together."""
    injected = [fault for fault in faults if fault.did and fault.has_begun]
    crashes = [fault for fault in injected if fault.hard == CRASH]
    for fault in injected:
        severity, nodes = fault.hard, fault.nodes
        since_ns = fault.requested_ns or fault.start_ns
        if severity == CRASH and CRASH in survives and 2 * len(_find_crashed_nodes(crashes, since_ns)) > size:
            severity, nodes = CRASH_OF_MOST, ()
        if not severity or severity in survives:
            continue

        if severity not in (CRASH, CRASH_OF_MOST):
            yield Exemption(fault.name, _NODE_CHECKS, nodes, since_ns, is_declared=severity != UNCLEAR)
            continue
        yield Exemption(fault.name, (Scope.EXITS, Scope.FINAL_CHECK), nodes, since_ns, is_declared=True)
        if fault.stop_ns:  # a server that cannot start again must still be able to end
            yield Exemption(fault.name, (Scope.STOPS,), nodes, fault.stop_ns, is_declared=True)


def _find_crashed_nodes(crashes: Iterable[FaultRecord], at_ns: int) -> set[str]:
    """Return the nodes of the crashes that had begun at a time, and were not yet healed."""
    nodes: set[str] = set()
    for crash in crashes:
        is_healed = crash.stop_ns and crash.stop_ns <= at_ns
        if (crash.requested_ns or crash.start_ns) <= at_ns and not is_healed:
            nodes.update(crash.nodes)
    return nodes


def _exempt_removals(recording: Recording) -> Iterator[Exemption]:
    """A member that a fault removes may end in any way. The member that replaces it may not."""
    log = recording.log
    faults = [fault for fault in recording.facts.faults if Mechanism.MEMBERS in fault.mechanisms]
    for change in log.select(MemberChanged):
        node, removed_ns = change.node, change.time_ns
        for fault in faults if change.role == "removed" else ():
            if (fault.requested_ns or fault.start_ns) <= removed_ns <= (fault.stop_ns or NEVER):
                starts_ns = (start.time_ns for start in log.select(NodeStarted) if start.node == node)
                until_ns = min((start_ns for start_ns in starts_ns if start_ns > removed_ns), default=None)
                yield Exemption(fault.name, (Scope.EXITS,), (node,), removed_ns, is_declared=True, until_ns=until_ns)

    check = recording.facts.final_check
    if (unnamed_ns := find_unnamed_removal_ns(recording)) != NEVER and not (check and check.non_voters):
        cause = "the removal of a member by another tool"
        yield Exemption(cause, (Scope.FINAL_CHECK,), (), unnamed_ns, is_declared=False)


def _exempt_failed_faults(faults: Iterable[FaultRecord]) -> Iterator[Exemption]:
    """Such a fault may still be in force. One that only waited too long for its nodes is not."""
    for fault in faults:
        if fault.error and not fault.heal_timed_out:
            cause = f"the failure of {fault.name}"
            yield Exemption(cause, (Scope.FINAL_CHECK,), fault.nodes, fault.start_ns, is_declared=False)


# Rules.


def list_data_exemptions(recording: Recording) -> Iterator[Exemption]:
    """Consensus assumes that messages arrive unchanged. A test that changes them, and passes, expects anomalies.

    It does not expect a node that runs and no longer works. That node may have failed before the rule acted.
    """
    test_actions, counters = recording.facts.test_actions, recording.counters
    if test_actions is None or test_actions.has_failed:
        return
    for name, counts in select_user_rules(counters).items():
        if counts.changed and name not in test_actions.given_rules:
            since_ns = _find_first_change_ns(counters, name)
            yield Exemption(f"rule {name}", (Scope.DATA,), (), since_ns, is_declared=True)
            yield Exemption(f"rule {name}", _ENDS, _list_hit_nodes(counters, name), since_ns, is_declared=True)


def _exempt_tampering(recording: Recording) -> Iterator[Exemption]:
    """A false message may spread through the log, so it may explain the failure of any node."""

    def infer(cause: str, since_ns: int) -> Exemption:
        return Exemption(cause, _NODE_CHECKS, (), since_ns, is_declared=False)

    counters = recording.counters
    for name, counts in counters.rules.items():
        if counts.changed or counts.resized:
            yield infer(f"the change of data by rule {name}", _find_first_change_ns(counters, name))
    if counters.modified and not any(counts.changed or counts.resized for counts in counters.rules.values()):
        for name, counts in counters.rules.items():
            if counts.scripted and counts.hits:
                yield infer(f"the change of packets by rule {name}", _find_first_change_ns(counters, name))

    with contextlib.suppress(InputError, sqlite3.Error):
        for kind, count, since_ns in recording.messages.execute(_COPIES).fetchall():
            yield infer(f"the copying or forging of {count:,} {kind}", since_ns)


def _find_first_change_ns(counters: Counters, rule: str) -> int:
    """Return when a rule first changed data, or else the earliest time at which it may have."""
    periods = _list_periods(counters, rule)
    starts_ns = (period.first_ns if isinstance(period, RuleHitsRow) else period.start_ns for period in periods)
    return counters.rules[rule].first_change_ns or min(starts_ns, default=0)


def _list_hit_nodes(counters: Counters, rule: str) -> tuple[str, ...]:
    """Return the ends of the links on which a rule has acted. Empty if they are not known."""
    links = [link for period in _list_periods(counters, rule) for link in period.hit_links or ()]
    return tuple(sorted({node for link in links for node in link.split("->")}))


def _list_periods(counters: Counters, rule: str) -> list[RuleWindowRow | RuleHitsRow]:
    periods: list[RuleWindowRow | RuleHitsRow] = [*counters.rule_windows, *counters.rule_hits]
    return [period for period in periods if period.name == rule]
