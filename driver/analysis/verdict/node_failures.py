"""The one rule that says when a node has failed, in runs, tests, scenarios and the trials of ``explore``.

| a node has failed if it                  | premises                                                               |
|------------------------------------------|------------------------------------------------------------------------|
| ends by itself                           | it is a member, or it crashes                                          |
| crashes after SIGTERM                    | none: a crash is a panic, a traceback or a fatal signal                |
| has to be killed after SIGTERM           | it had the full grace period, a quorum ran, and nothing hindered it    |
| runs at the end, and does not serve      | it is a voter, a majority serves or runs, and nothing hinders it       |

A later start does not undo a failure. A system has to survive only what it promises. Faults define how hard they are
(``FaultKind.hard``), and adapters what their system survives (``AdapterHooks.survives``). If that does not decide, or
if the machine may be the cause, the result is *unknown*.
"""

from __future__ import annotations

import contextlib
import math
import signal
import sqlite3
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST, SURVIVES, UNCLEAR
from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.analysis.anomalies.explain import tampered
from raftmon.driver.analysis.results.rule_outcomes import describe_changed_data, list_lasting_rules
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.history import NEVER
from raftmon.driver.storage.config import Settings
from raftmon.driver.storage.fault_record import FaultRecord, InForce
from raftmon.driver.storage.recording import Recording, list_faults
from raftmon.driver.storage.results import ExitKind, ExitRow, RunFacts
from raftmon.driver.storage.rule_faults import list_rule_windows
from raftmon.monitor.fidelity import Spoils, describe_drops, describe_starvation, find_disturbances
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.limits import STOP_GRACE_S
from raftmon.setup.util.events import MemberChanged, NodeDied, NodeStarted
from raftmon.setup.util.mechanisms import Mechanism

_ACCEPT = "--allow-crash accepts it"
_ACCEPT_IN_TEST = "your own test accepts it with judge=False"
_LONGEST_BACKOFF_NS = 120_000_000_000  # TCP_RTO_MAX


class _DestructiveFault(NamedTuple):
    """A fault that requires more of a system than to reconnect."""

    name: str
    start_ns: int
    stop_ns: int | None
    nodes: frozenset[str]
    severity: str


class _Failure(NamedTuple):
    """What a node did. With a ``doubt``, the server may not be to blame. ``is_disturbed``: raftmon may be."""

    sentence: str
    doubt: str = ""
    is_disturbed: bool = False


def check_recovery(recording: Recording) -> list[Result]:
    """Return a result if a node has failed, otherwise nothing."""
    facts = recording.facts
    if facts.running is None or facts.out_of_space or recording.settings.allow_crash or not recording.config.nodes:
        return []

    failures = list(_NodeJudge(recording).find_failures())
    details = {"exits": list(facts.exits), "not_serving": list(facts.not_serving), "running": list(facts.running)}
    acceptance = _ACCEPT_IN_TEST if recording.config.test else _ACCEPT
    if certain := [failure.sentence for failure in failures if not failure.doubt]:
        advice = f"see the nodes' logs (nodes/NAME in the run's folder); {acceptance}"
        return [Result(Valid.NO, RECOVERY, f"invalid: {'; '.join(certain)}", details).with_advice(advice)]
    if not failures:
        return []

    doubts = "; ".join(f"{failure.sentence}; {failure.doubt}" for failure in failures)
    advice = "run it again" if any(failure.is_disturbed for failure in failures) else acceptance
    return [Result(Valid.UNKNOWN, RECOVERY, f"unknown: {doubts}", details).with_advice(advice)]


def find_first_removal_ns(recording: Recording) -> int:
    """Return when an entry that removes a member was first sent, or NEVER. A user's own tool may have asked for it."""
    query = "SELECT min(time_ns) FROM entries JOIN messages ON messages.id = message WHERE detail = 'remove_node'"
    with contextlib.suppress(RaftmonError, sqlite3.Error):
        return recording.messages.execute(query).fetchone()[0] or NEVER
    return NEVER


def list_hindrances(faults: Iterable[FaultRecord]) -> Iterator[InForce]:
    """Yield the times in which a fault or a rule may have hindered running nodes.

    Each lasts as long again after its heal, because TCP doubles its wait after every lost retransmission.
    """
    for fault in faults:
        if not fault.is_setup and fault.mechanisms != {Mechanism.KILL}:
            for start_ns, stop_ns in fault.periods:
                yield InForce(start_ns, stop_ns and stop_ns + min(stop_ns - start_ns, _LONGEST_BACKOFF_NS))


class _NodeJudge:
    """Applies the rule to one recording."""

    def __init__(self, recording: Recording) -> None:
        self._facts = facts = recording.facts
        self._settings = recording.settings
        self._nodes = list(recording.config.nodes)
        self._voter_count = min(len(self._nodes), recording.config.most_voters or len(self._nodes))
        self._monitor = monitor = recording.counters
        self._log = log = recording.log

        self._tampered = [*tampered(recording), *describe_changed_data(monitor)]
        if self._settings.scripts and monitor.modified and not describe_changed_data(monitor):
            self._tampered.append("rules in Python may have changed what nodes sent")

        # If a user's own tool has removed a member, the recording does not say which.
        is_named = any(change.role == "removed" for change in log.select(MemberChanged))
        is_named |= any(death.was_removed for death in log.select(NodeDied))
        self._unnamed_removal_ns = NEVER if is_named else find_first_removal_ns(recording)

        survives = frozenset(SURVIVES if recording.config.survives is None else recording.config.survives)
        faults = [*facts.faults, *self._list_kills()]
        self._destructive = list(_find_destructive_faults(faults, len(self._nodes), survives))

    def _list_kills(self) -> Iterator[FaultRecord]:
        """Yield each kill and stop by a fault, a rule or a test."""
        for downtime in self._log.downtimes:
            if downtime.node in self._nodes and not isinstance(downtime.cause, NodeDied):
                start_ns, stop_ns, nodes = downtime.start_ns, downtime.stop_ns, (downtime.node,)
                yield FaultRecord("a kill", start_ns, stop_ns, downtime.predicate, nodes=nodes, hard=CRASH)

    def find_failures(self) -> Iterator[_Failure]:
        """Yield the failures that nothing excuses for certain."""
        for row in self._facts.exits:
            yield from self._judge_exit(row)
        if not self._may_be_hindered_at_end():
            yield from self._judge_service()

    def _judge_exit(self, row: ExitRow) -> Iterator[_Failure]:
        node, program, at_ns = row.node, row.program, row.at_ns
        at = f"at {(at_ns - (self._facts.began_ns or 0)) / 1e9:.1f} s"
        if row.how == ExitKind.CRASH_IN_STOP:
            sentence = f"{program} crashed in its graceful stop {at}"
            yield from self._unless_excused(sentence, node, at_ns, is_stop=True)
        elif row.how == ExitKind.HANG_IN_STOP:
            until_ns = at_ns + round(row.grace_s * 1e9)
            if row.grace_s >= STOP_GRACE_S and self._could_hand_over(node, at_ns, until_ns):
                sentence = f"{program} did not end within {row.grace_s:g} s of its SIGTERM {at}, and was killed"
                starvation = describe_starvation(self._monitor, at_ns, until_ns)
                yield from self._unless_excused(sentence, node, at_ns, starvation, is_stop=True)
        elif self._settings.scripts and row.exit_code == -signal.SIGKILL:
            for failure in self._unless_excused(f"{program} got a SIGKILL {at}", node, at_ns):
                yield failure._replace(doubt="your Python rules may have sent it (use context.kill)")
        elif row.exit_code != 0 or at_ns < self._unnamed_removal_ns:
            sequel = " and did not come back" if row.stayed_down else ""
            yield from self._unless_excused(f"{program} ended by itself {at}{sequel}", node, at_ns)

    def _could_hand_over(self, node: str, since_ns: int, until_ns: int) -> bool:
        """Whether the others were a quorum during a node's stop, and nothing hindered the nodes.

        A server may wait in its shutdown until the cluster has taken over its duties.
        """
        faults = list_faults(self._facts.faults, self._log, self._monitor)
        for start_ns, stop_ns in list_hindrances(faults):
            if start_ns < until_ns and since_ns < (stop_ns or NEVER):
                return False

        roles = self._find_roles(since_ns)
        voters = {name for name, role in roles.items() if role == "voter"}
        halted = {halt.node for halt in self._log.halts if halt.overlaps(since_ns, until_ns)}
        started = {*self._nodes, *(start.node for start in self._log.select(NodeStarted) if start.time_ns < since_ns)}
        others = (voters & started) - halted - {node}
        is_member = roles.get(node, "removed") != "removed"
        return is_member and (voters == {node} or 2 * len(others) > len(voters))

    def _find_roles(self, at_ns: int) -> dict[str, str]:
        """Return voter, learner or removed for each node that has been a member by a time."""
        changes = [change for change in self._log.select(MemberChanged) if change.time_ns < at_ns]
        return dict.fromkeys(self._nodes, "voter") | {change.node: change.role for change in changes}

    def _unless_excused(
        self, sentence: str, node: str, at_ns: int, disturbance: str = "", *, is_stop: bool = False
    ) -> Iterator[_Failure]:
        """Yield a failure with what might excuse it, unless an earlier fault certainly does."""
        doubts = list(self._tampered)
        for fault in self._destructive:
            if fault.start_ns > at_ns or (fault.nodes and node not in fault.nodes):
                continue
            if is_stop and fault.severity in (CRASH, CRASH_OF_MOST) and (fault.stop_ns or NEVER) > at_ns:
                continue  # the stop itself: a server that cannot start again must still be able to end
            if fault.severity != UNCLEAR:
                return
            doubts.append(f"{fault.name} came before")

        if doubts:
            yield _Failure(sentence, f"whether it has to survive that is not known: {'; '.join(doubts)}")
        else:
            yield _Failure(sentence, disturbance, is_disturbed=bool(disturbance))

    def _may_be_hindered_at_end(self) -> bool:
        """Whether the run itself may have kept the nodes from serving."""
        if any(fault.error for fault in self._facts.faults):
            return True
        return _may_have_rules_at_end(self._settings, self._monitor, self._facts)

    def _judge_service(self) -> Iterator[_Failure]:
        """Yield the running voters that did not serve at the end, or the majority if no node did."""
        facts = self._facts
        reads = facts.final_reads
        if facts.health_after is False and not (reads.wanted and reads.unread != reads.wanted):
            yield from self._judge_silent_majority()
            return
        if self._unnamed_removal_ns != NEVER:
            return

        for node, waited_s in facts.not_serving.items():
            # The nodes of some systems are ready only together. Then their answers to the final reads decide.
            if node in (facts.running or ()) and (facts.health_after or (reads.by_node or {}).get(node) == 0):
                sentence = f"{node} ran {self._describe_end()}, and did not serve within {waited_s:.0f} s"
                yield from self._unless_excused(sentence, node, NEVER, self._describe_disturbance(waited_s))

    def _judge_silent_majority(self) -> Iterator[_Failure]:
        """Yield a failure if a majority ran, and no quorum served. In doubt, the final reads make it *unknown*."""
        if self._tampered or any(fault.severity == UNCLEAR for fault in self._destructive):
            return
        if self._monitor.finished and any(
            disturbance.spoils is Spoils.RECORD for disturbance in find_disturbances(self._monitor, math.inf)
        ):
            return

        # A fault that names no nodes affects all of them.
        damaged = {node for fault in self._destructive for node in fault.nodes or self._nodes}
        roles = self._find_roles(NEVER)
        running = [node for node in self._facts.running or () if node in self._nodes and roles[node] == "voter"]
        healthy = [node for node in running if node not in damaged]
        # If only some nodes vote, each of the missing ones may be a voter.
        if 2 * (len(self._nodes) - len(healthy)) < self._voter_count:
            waited_s = self._settings.start_timeout_s
            majority = f"{', '.join(healthy)} ran {self._describe_end()}, a majority"
            disturbance = self._describe_disturbance(waited_s)
            yield _Failure(
                f"{majority}, and no quorum served clients within {waited_s:g} s", disturbance, is_disturbed=True
            )

    def _describe_end(self) -> str:
        return "after the last heal" if any(fault.did for fault in self._facts.faults) else "at the end"

    def _describe_disturbance(self, waited_s: float) -> str:
        """Return how the monitor may have kept the nodes from serving after the work's end, or an empty text."""
        if drops := next(describe_drops(self._monitor), None):  # at any time: a follower may still be catching up
            return drops.sentence
        ended_ns = self._facts.ended_ns or 0
        return describe_starvation(self._monitor, ended_ns, ended_ns + round(waited_s * 1e9))


def exceeds_promises(faults: Iterable[FaultRecord], size: int, survives: Collection[str]) -> bool:
    """Whether one of these faults is certainly more than a cluster of ``size`` nodes promises to survive."""
    return any(fault.severity != UNCLEAR for fault in _find_destructive_faults(faults, size, survives))


def _find_destructive_faults(
    faults: Iterable[FaultRecord], size: int, survives: Collection[str]
) -> Iterator[_DestructiveFault]:
    """Yield the faults that the system does not promise to survive. Simultaneous crashes count together."""
    injected = [fault for fault in faults if fault.did and fault.has_begun]
    crashes = [fault for fault in injected if fault.hard == CRASH]
    for fault in injected:
        severity = fault.hard
        nodes = frozenset(fault.nodes)
        start_ns = fault.requested_ns or fault.start_ns
        if severity == CRASH:
            is_majority_down = 2 * len(_find_crashed_nodes(crashes, start_ns)) > size
            if is_majority_down and CRASH in survives:
                severity = CRASH_OF_MOST
                nodes = frozenset()  # no names means all nodes
        if severity and severity not in survives:
            yield _DestructiveFault(fault.name, start_ns, fault.stop_ns, nodes, severity)


def _find_crashed_nodes(crashes: Iterable[FaultRecord], at_ns: int) -> set[str]:
    """Return the nodes of the crashes that had begun at a time, and were not yet healed."""
    nodes: set[str] = set()
    for crash in crashes:
        is_healed = crash.stop_ns and crash.stop_ns <= at_ns
        if (crash.requested_ns or crash.start_ns) <= at_ns and not is_healed:
            nodes.update(crash.nodes)
    return nodes


def _may_have_rules_at_end(settings: Settings, monitor: Counters, facts: RunFacts) -> bool:
    """Whether rules of the user may have been in force while the recovery was judged."""
    if facts.lifted_rules is not None:
        return bool(list_lasting_rules(monitor))  # added after the others were lifted
    if settings.scripts or any("@" not in rule for rule in settings.rules):
        return True
    return any(window.stop_ns is None for window in list_rule_windows(monitor, None, facts.ended_ns))
