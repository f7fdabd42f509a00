"""Divides an outage into phases that add up to its length.

Suppose that the leader n1 is killed, and the cluster serves nobody for 1.2 s. Three obstacles lie in that time: n1 is
down, the election timeout runs, and n2 is elected. ``Investigation.explain`` takes four steps:

1. It cuts the outage into *parts* wherever an obstacle begins or ends, so that nothing changes within a part.
2. It gives each part the first obstacle of ``_PRECEDENCE`` that stops the service. One dead node of three does not, so
   the parts are "the election timeout" and "the election of n2". Both have the kill as their cause.
3. It decides which *suspects* to blame. A suspect is a fault whose effect is not recorded, such as a CPU limit. It may
   have been harmless, so it is blamed only for time that the other obstacles leave without a cause.
4. It joins equal neighbours, and writes each remaining part as a phase.

A part is an ``Obstacle`` too: the deciding one, cut to the part's length.
"""

from __future__ import annotations

import itertools
import sqlite3
from collections.abc import Iterable, Iterator, Sequence

from raftmon.driver.analysis.account.bursts import select_between
from raftmon.driver.analysis.account.record import MOMENT_NS, TRIPS_PER_CALL, Account, Packets
from raftmon.driver.analysis.incidents.acts import list_acts
from raftmon.driver.analysis.incidents.clients import Waiting
from raftmon.driver.analysis.incidents.failovers import list_failovers
from raftmon.driver.analysis.incidents.obstacles import (
    OUTAGE_NS,
    WHOLE_CLUSTER,
    Obstacle,
    PeriodIndex,
    Strength,
    TimedFact,
    find_culprits,
    find_strongest,
    list_causes,
)
from raftmon.driver.analysis.incidents.recovery import cite_victory, list_recoveries
from raftmon.driver.histories.outage import Outage
from raftmon.driver.quantities import enumerated
from raftmon.driver.storage.incidents import Evidence, Incident, Phase, PhaseKind
from raftmon.setup.util.numeric_order import sort_numerically

_PRECEDENCE = {
    Strength.FREEZES: (PhaseKind.CLIENTS_STALLED,),
    Strength.BLOCKS: (
        PhaseKind.FAULT, PhaseKind.BACKOFF, PhaseKind.RESTART, PhaseKind.NO_MAJORITY, PhaseKind.ELECTION_TIMEOUT,
        PhaseKind.FAILED_ELECTIONS, PhaseKind.ELECTION, PhaseKind.FAILOVER, PhaseKind.CLIENTS_STALLED,
    ),
    Strength.HOLDS_UP: (
        PhaseKind.FAULT, PhaseKind.BACKOFF, PhaseKind.CATCH_UP, PhaseKind.ELECTION, PhaseKind.RECONNECTION,
    ),
    Strength.SLOWS: (
        PhaseKind.CLIENT_TIMEOUT, PhaseKind.CLIENTS_IDLE, PhaseKind.RESTART, PhaseKind.ERRORS, PhaseKind.FAULT,
    ),
}  # fmt: skip
"""If several obstacles stop the service at once, the first names the phase."""
_NEED_A_LEADER = (PhaseKind.CATCH_UP, PhaseKind.RECONNECTION)
_OF_ONE_GROUP = (
    PhaseKind.NO_MAJORITY, PhaseKind.ELECTION_TIMEOUT, PhaseKind.FAILED_ELECTIONS, PhaseKind.ELECTION,
    PhaseKind.FAILOVER, *_NEED_A_LEADER,
)  # fmt: skip
_MAX_GROUNDS = 6
_MOST_REPEATED = """
    SELECT COUNT(*) FROM messages WHERE time_ns BETWEEN ? AND ? AND +target = ? AND +grp = ?
        AND +kind = 'MsgApp' AND entries > 0 GROUP BY log_index ORDER BY 1 DESC LIMIT 1
"""


class Investigation:
    """Explains the outages of one recording."""

    def __init__(self, account: Account, packets: Packets, wire: sqlite3.Connection | None) -> None:
        self._account = account
        self._wire = wire
        self._healthy_call_ns = TRIPS_PER_CALL * account.latency_ns
        acts = list(list_acts(account, packets))
        recoveries = list(list_recoveries(account, packets, acts))
        backoffs = [recovery for recovery in recoveries if recovery.kind is PhaseKind.BACKOFF]
        self._acts = PeriodIndex([*acts, *backoffs])  # a backoff continues the cut that led to it
        self._obstacles = PeriodIndex([*acts, *recoveries, *list_failovers(account, packets, self._acts)])

    def explain(self, outage: Outage, waiting: Waiting | None = None) -> Incident:
        """Return the incident of an outage. ``waiting`` is None for a recording without clients."""
        start_ns, stop_ns = self._account.locate(outage)
        waiting = waiting or Waiting(
            outage.node,
            TimedFact(start_ns, "the last response to a leader"),
            TimedFact(stop_ns, "the recording ended" if outage.at_least else "the next response to a leader"),
        )
        obstacles = list(_adapt_to_clients(self._obstacles.select(start_ns, stop_ns), waiting))
        suspects = [obstacle for obstacle in obstacles if obstacle.is_suspect]
        proven = [obstacle for obstacle in obstacles if not obstacle.is_suspect]
        proven += waiting.obstacles
        parts = self._divide(outage, waiting, proven)

        first_causes = parts[0].causes or self._find_first_causes(waiting, parts)
        blamed = {*first_causes, *self._find_later_causes(waiting, parts, suspects)}
        if guilty := [suspect for suspect in suspects if blamed.issuperset(suspect.causes)]:
            proven += [suspect._replace(strength=Strength.HOLDS_UP) for suspect in guilty]
            parts = self._divide(outage, waiting, proven)

        parts[0] = parts[0]._replace(causes=parts[0].causes or first_causes)
        return Incident(**vars(outage), phases=tuple(self._write_phases(parts)))

    def explain_refusals(self, outage: Outage, errors: Obstacle) -> Incident:
        """Return the incident of a time in which only the writes failed."""
        causes = self._find_first_causes(Waiting(None, errors.begin, errors.end), [errors])
        return Incident(**vars(outage), phases=(self._write_phase(errors._replace(causes=causes)),))

    def _divide(self, outage: Outage, waiting: Waiting, obstacles: Sequence[Obstacle]) -> list[Obstacle]:
        """Return the parts of an outage."""
        start_ns, stop_ns = waiting.begin.time_ns, waiting.end.time_ns
        facts = [fact for obstacle in obstacles for fact in (obstacle.begin, obstacle.end)]
        # A new leader changes which nodes and links the clients need.
        tenures = select_between(self._account.raft.tenures, start_ns, stop_ns, key=lambda tenure: tenure.start_ns)
        facts += map(cite_victory, tenures)
        fact_by_time = {fact.time_ns: fact for fact in facts if start_ns < fact.time_ns < stop_ns}
        edges = [waiting.begin, *sorted(fact_by_time.values()), waiting.end]

        index = PeriodIndex(obstacles)
        parts = []
        for begin, end in itertools.pairwise(edges):
            active = index.select(begin.time_ns + 1, begin.time_ns)
            parts.append(self._explain_moment(outage, waiting.node, active, begin, end))
        return _join(_absorb_short_parts(_join(parts)))

    def _explain_moment(
        self, outage: Outage, node: str | None, active: Sequence[Obstacle], begin: TimedFact, end: TimedFact
    ) -> Obstacle:
        """Return the part from ``begin`` to ``end``. The clients waited for ``node``, or for any if that is None.

        Obstacles may stop the service only together, as a dead node and a restarting one do. So each kind of
        ``_PRECEDENCE`` is added to those before it, and the kind that completes the outage names the part.
        """
        leader = self._account.raft.find_leader(begin.time_ns)
        voters = self._account.list_voters(begin.time_ns)
        is_frozen = any(obstacle.strength is Strength.FREEZES for obstacle in active)
        if outage.node is None and not is_frozen and (culprits := _find_lost_quorum(active, voters)):
            return _make_part(PhaseKind.NO_QUORUM, begin, end, _describe_lost_quorum(culprits), culprits)

        # A follower's lag ends with its next response, and one that was elected meanwhile sends none.
        active = [other for other in active if other.kind is not PhaseKind.CATCH_UP or leader not in other.ends]
        earlier: list[Obstacle] = []
        for alike in _group_by_precedence(active):
            kind = alike[0].kind
            if kind in _NEED_A_LEADER and leader is None:
                continue
            culprits = [obstacle for obstacle in alike if obstacle.ends == WHOLE_CLUSTER]
            culprits = culprits or find_culprits([*earlier, *alike], node, leader, voters)
            # The errors of a dead node, for example, add nothing to its death.
            deciding = [culprit for culprit in culprits if not any(other.ends <= culprit.ends for other in earlier)]
            if deciding:
                part = _make_part(kind, begin, end, _describe_together(deciding), culprits)
                return part._replace(ends=deciding[0].ends, strength=deciding[0].strength)
            earlier += alike
        return Obstacle(PhaseKind.UNEXPLAINED, begin, end, "unexplained", (), WHOLE_CLUSTER, Strength.SLOWS)

    def _find_first_causes(self, waiting: Waiting, parts: Sequence[Obstacle]) -> tuple[str, ...]:
        """Return what began an outage whose first part has no cause, such as a wait for a call that was lost."""
        first = parts[0]
        has_reason = first.strength <= Strength.BLOCKS or first.kind is PhaseKind.ERRORS
        near = self._acts.select(first.start_ns - OUTAGE_NS, first.start_ns + MOMENT_NS)
        acts = []
        for act in _adapt_to_clients(near, waiting):
            # A fault that was in force all along does not explain why an election, say, began just then.
            is_new = act.start_ns >= first.start_ns - OUTAGE_NS
            if is_new or (act.stop_ns > first.start_ns and not has_reason):
                acts.append(act)

        causes = self._blame(waiting, [act for act in acts if not act.is_suspect], first.start_ns - OUTAGE_NS)
        if not causes and len(parts) > 1 and first.length_ns < OUTAGE_NS:
            causes = parts[1].causes  # the call was under way when they struck
        if not causes and parts[-1].stop_ns - first.start_ns > self._healthy_call_ns:
            causes = self._blame(waiting, acts, first.start_ns - OUTAGE_NS)
        return causes

    def _find_later_causes(
        self, waiting: Waiting, parts: Sequence[Obstacle], suspects: Sequence[Obstacle]
    ) -> Iterator[str]:
        """Yield the suspects under which an outage went on for long after its other reasons had ended."""
        for part in parts[1:]:
            if part.kind is PhaseKind.UNEXPLAINED and part.length_ns >= OUTAGE_NS + self._healthy_call_ns:
                throughout = PeriodIndex(suspects).select(part.start_ns + OUTAGE_NS, part.start_ns + MOMENT_NS)
                likely = [suspect for suspect in throughout if suspect.strength is Strength.UNMEASURED]
                yield from self._blame(waiting, likely, part.start_ns)

    def _blame(self, waiting: Waiting, acts: Sequence[Obstacle], time_ns: int) -> tuple[str, ...]:
        """Return the causes of the strongest acts between the clients and the leader of a time."""
        leader = self._account.raft.find_leader(time_ns)
        voters = self._account.list_voters(max(time_ns, waiting.begin.time_ns))
        nodes = [waiting.node] if waiting.node else voters
        return list_causes(culprit for node in nodes for culprit in find_strongest(acts, node, leader, voters))

    def _write_phases(self, parts: Sequence[Obstacle]) -> Iterator[Phase]:
        """Yield a phase for each part. The two parts of one failover are one phase, whose length programs measure."""

        def identify(part: Obstacle) -> tuple[PhaseKind, int]:
            if part.kind is not PhaseKind.FAILOVER:
                return part.kind, part.start_ns
            return part.kind, sum(tenure.start_ns <= part.start_ns for tenure in self._account.raft.tenures)

        for _, group in itertools.groupby(parts, identify):
            halves = list(group)
            (whole,) = _join(half._replace(text=halves[-1].text) for half in halves)
            yield self._write_phase(whole, halves if len(halves) > 1 else ())

    def _write_phase(self, part: Obstacle, halves: Sequence[Obstacle] = ()) -> Phase:
        if part.kind is PhaseKind.UNEXPLAINED and part.length_ns <= self._healthy_call_ns:
            option = next(fault.label for fault in self._account.faults if fault.is_setup and fault.delay_s)
            part = part._replace(kind=PhaseKind.FAULT, text=f"round trips, with {option}")
        text = part.text
        if part.kind in _OF_ONE_GROUP and self._account.raft.has_several_groups and self._account.raft.group:
            text += f" (group {self._account.raft.group})"
        if part.kind is PhaseKind.CATCH_UP and self._wire is not None:
            values = (part.start_ns, part.stop_ns, *part.ends, self._account.raft.group)
            for (times,) in self._wire.execute(_MOST_REPEATED, values):
                text += f", while the leader sent it one append {times:,} times" if times > 2 else ""

        grounds = sorted({fact for fact in part.grounds if fact.time_ns <= part.stop_ns} - {part.begin, part.end})
        if len(grounds) > _MAX_GROUNDS:
            grounds[_MAX_GROUNDS // 2 : -_MAX_GROUNDS // 2] = []
        evidence = tuple(map(self._write_evidence, sorted([part.begin, *grounds, part.end])))
        end = self._write_evidence(part.end)
        if end.earliest_s is not None:
            text += f" (it ended {end.describe_time()})"
        start_s = self._write_evidence(part.begin).time_s
        causes = tuple(dict.fromkeys(part.causes))
        labels = {fault.name: fault.option for fault in self._account.faults if fault.option and fault.name in causes}
        parts = tuple(map(self._write_phase, halves))
        return Phase(part.kind, start_s, end.time_s, text, causes, evidence, labels, parts)

    def _write_evidence(self, fact: TimedFact) -> Evidence:
        def to_seconds(time_ns: int) -> float:
            return round((time_ns - self._account.zero_ns) / 1e9, 4)

        earliest_ns = fact.earliest_ns or fact.time_ns
        earliest_s = to_seconds(earliest_ns) if fact.time_ns - earliest_ns > MOMENT_NS else None
        return Evidence(to_seconds(fact.time_ns), fact.text, fact.packet or None, earliest_s)


def _adapt_to_clients(obstacles: Iterable[Obstacle], waiting: Waiting) -> Iterator[Obstacle]:
    """Yield the obstacles as the waiting clients met them.

    No majority helps a client whose own host or link fails, so such an obstacle counts for the whole cluster. It is
    weakened, because the clients of other hosts may be served. It is left out if no client of that host waited.
    """
    for obstacle in obstacles:
        if obstacle.ends.isdisjoint(waiting.hosts):
            yield obstacle
        elif obstacle.ends & waiting.hosts <= waiting.other_hosts:
            continue
        elif obstacle.ends == waiting.hosts and obstacle.strength is Strength.BLOCKS:  # all clients are halted
            yield obstacle._replace(kind=PhaseKind.CLIENTS_STALLED, ends=WHOLE_CLUSTER)
        elif obstacle.ends <= waiting.hosts:
            yield obstacle._replace(ends=WHOLE_CLUSTER, strength=max(obstacle.strength, Strength.SLOWS))
        elif waiting.node is None or waiting.node in obstacle.ends:
            yield obstacle._replace(ends=WHOLE_CLUSTER, strength=max(obstacle.strength, Strength.HOLDS_UP))

        # A server talks to its peers before it serves clients.
        is_awaited = waiting.answering_node is not None and (waiting.node is None or waiting.node in obstacle.ends)
        if obstacle.kind is PhaseKind.RESTART and is_awaited:
            text = "the rest of the restart, until its first response"
            yield obstacle._replace(end=waiting.end, text=text, strength=Strength.SLOWS)


def _group_by_precedence(obstacles: Sequence[Obstacle]) -> Iterator[list[Obstacle]]:
    for strength, kinds in _PRECEDENCE.items():
        for kind in kinds:
            if alike := [obstacle for obstacle in obstacles if (obstacle.strength, obstacle.kind) == (strength, kind)]:
                yield alike


def _find_lost_quorum(active: Sequence[Obstacle], voters: Sequence[str]) -> list[Obstacle]:
    """Return the cuts, halts and backoffs that leave no node a majority. Backoffs alone are a phase of their own."""
    blocks = [obstacle for obstacle in active if obstacle.strength is Strength.BLOCKS]
    faults = [block for block in blocks if block.kind is PhaseKind.FAULT]
    backoffs = [block for block in blocks if block.kind is PhaseKind.BACKOFF]
    backoffs = [backoff for backoff in backoffs if not any(fault.ends <= backoff.ends for fault in faults)]
    culprits = find_culprits(faults, None, None, voters) or find_culprits(faults + backoffs, None, None, voters)
    return culprits if any(culprit.kind is PhaseKind.FAULT for culprit in culprits) else []


def _describe_lost_quorum(culprits: Sequence[Obstacle]) -> str:
    texts = list(dict.fromkeys(culprit.text for culprit in culprits if culprit.kind is PhaseKind.FAULT))
    if links := {"<->".join(sort_numerically(link.ends)) for link in culprits if link.kind is PhaseKind.BACKOFF}:
        texts.append(f"TCP's backoff on {', '.join(sort_numerically(links))}")
    return f"no quorum: {enumerated(texts)}"


def _describe_together(obstacles: Sequence[Obstacle]) -> str:
    """Return each text once. Of "stopped n1" and "stopped n1; it handed over to n2", only the longer is needed."""
    texts = dict.fromkeys(obstacle.text for obstacle in obstacles)
    return enumerated([text for text in texts if not any(other.startswith(f"{text};") for other in texts)])


def _make_part(kind: PhaseKind, begin: TimedFact, end: TimedFact, text: str, culprits: Sequence[Obstacle]) -> Obstacle:
    grounds = tuple(fact for culprit in culprits for fact in (culprit.begin, *culprit.grounds, culprit.end))
    return Obstacle(kind, begin, end, text, list_causes(culprits), WHOLE_CLUSTER, grounds=grounds)


def _join(parts: Iterable[Obstacle]) -> list[Obstacle]:
    """Merge neighbouring parts that have the same kind and text."""
    joined = []
    for _, group in itertools.groupby(parts, key=lambda part: (part.kind, part.text)):
        alike = list(group)
        grounds = tuple(dict.fromkeys(fact for part in alike for fact in part.grounds))
        joined.append(alike[0]._replace(end=alike[-1].end, causes=list_causes(alike), grounds=grounds))
    return joined


def _is_worth_telling(part: Obstacle) -> bool:
    """Whether a part is longer than a response's transit, or is an election or a restart, which may be that quick."""
    is_restart = part.kind is PhaseKind.RESTART and part.strength is Strength.BLOCKS
    return part.length_ns >= MOMENT_NS or part.kind is PhaseKind.ELECTION or is_restart


def _absorb_short_parts(parts: Sequence[Obstacle]) -> Iterator[Obstacle]:
    """Add each part that is not worth telling to the part before it."""
    kept = list(filter(_is_worth_telling, parts)) or [max(parts, key=lambda part: part.length_ns)]
    edges = [parts[0].begin, *(part.begin for part in kept[1:]), parts[-1].end]
    for part, (begin, end) in zip(kept, itertools.pairwise(edges), strict=True):
        # If the part's own end is known only within bounds, the longer part must not look exact.
        yield part._replace(begin=begin, end=end._replace(earliest_ns=part.end.earliest_ns or end.earliest_ns))
