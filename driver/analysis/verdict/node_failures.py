"""The one rule that says when a node has failed, in runs, tests, scenarios and the trials of ``explore``.

A node has failed if ``exits`` objects to the way in which it has ended. It has also failed if it is a voter, runs at
the end and does not serve, although a majority serves or runs, and nothing hinders it.

A later start does not undo a failure. A system has to survive only what it promises. Faults define how hard they are
(``FaultKind.hard``), and adapters what their system survives (``AdapterHooks.survives``). If that does not decide, or
if the machine may be the cause, the result is *unknown*.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from raftmon.adapters.hooks import CRASH, CRASH_OF_MOST, SURVIVES, UNCLEAR
from raftmon.driver.analysis.anomalies.evidence import RECOVERY
from raftmon.driver.analysis.anomalies.explain import tampered
from raftmon.driver.analysis.results.rule_outcomes import describe_changed_data, list_lasting_rules
from raftmon.driver.analysis.verdict.exits import FailedExit, find_roles, find_unnamed_removal_ns, list_failed_exits
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.history import NEVER
from raftmon.driver.storage.config import Settings
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.rule_faults import list_rule_windows
from raftmon.monitor.fidelity import Spoils, describe_drops, describe_starvation, find_disturbances
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.util.events import NodeDied

_ACCEPT = "--allow-crash accepts it"
_ACCEPT_IN_TEST = "your own test accepts it with judge=False"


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
    advice: str = ""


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
    remedies = dict.fromkeys(failure.advice for failure in failures if failure.advice)
    advice = "run it again" if any(failure.is_disturbed for failure in failures) else "; ".join(remedies) or acceptance
    return [Result(Valid.UNKNOWN, RECOVERY, f"unknown: {doubts}", details).with_advice(advice)]


class _NodeJudge:
    """Applies the rule to one recording."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._facts = facts = recording.facts
        self._settings = recording.settings
        self._nodes = list(recording.config.nodes)
        self._voter_count = min(len(self._nodes), recording.config.most_voters or len(self._nodes))
        self._monitor = monitor = recording.counters
        self._log = recording.log

        self._tampered = [*tampered(recording), *describe_changed_data(monitor)]
        if self._settings.scripts and monitor.modified and not describe_changed_data(monitor):
            self._tampered.append("rules in Python may have changed what nodes sent")

        self._unnamed_removal_ns = find_unnamed_removal_ns(recording)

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
        for end in list_failed_exits(self._recording):
            yield from self._judge_exit(end)
        if not self._may_be_hindered_at_end():
            yield from self._judge_service()

    def _judge_exit(self, end: FailedExit) -> Iterator[_Failure]:
        for failure in self._unless_excused(end.sentence, end.node, end.at_ns, end.disturbance, is_stop=end.is_stop):
            yield failure._replace(doubt=end.doubt or failure.doubt, advice=end.advice)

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
        roles = find_roles(self._nodes, self._log, NEVER)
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
