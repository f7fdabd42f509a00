"""Divides an outage into phases that add up to its length.

``_divide`` cuts the outage wherever an obstacle begins or ends. ``_explain_moment`` names each part: *no quorum* if
faults leave no majority, else the first kind in ``_ORDER`` that stops the service. Equal neighbours become one phase.
"""

from __future__ import annotations

import itertools
import sqlite3
from collections.abc import Iterable, Iterator, Sequence

from raftmon.driver.analysis.account.bursts import select_between
from raftmon.driver.analysis.account.record import MOMENT_NS, Account, Packets
from raftmon.driver.analysis.incidents.acts import list_acts
from raftmon.driver.analysis.incidents.clients import Waiting
from raftmon.driver.analysis.incidents.failovers import list_failovers
from raftmon.driver.analysis.incidents.obstacles import (
    Obstacle,
    PeriodIndex,
    Strength,
    TimedFact,
    find_culprits,
    find_strongest,
    list_causes,
)
from raftmon.driver.analysis.incidents.record import Evidence, Incident, Phase, PhaseKind
from raftmon.driver.analysis.incidents.recovery import cite_victory, list_recoveries
from raftmon.driver.histories.outage import Outage
from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.quantities import enumerated
from raftmon.setup.util.numeric_order import sort_numerically

_ORDER = {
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
    Strength.UNMEASURED: (PhaseKind.FAULT,),
}  # fmt: skip
"""The first that applies names the phase."""
_NEED_A_LEADER = (PhaseKind.CATCH_UP, PhaseKind.RECONNECTION)
_OUTAGE_NS = round(OUTAGE_MS * 1e6)
_MOST_GROUNDS = 6
_MOST_REPEATED = """
    SELECT COUNT(*) FROM messages WHERE time_ns BETWEEN ? AND ? AND +target = ? AND +grp = ?
        AND +kind = 'MsgApp' AND entries > 0 GROUP BY log_index ORDER BY 1 DESC LIMIT 1
"""


class Investigation:
    """Explains the outages of one recording."""

    def __init__(self, account: Account, packets: Packets, wire: sqlite3.Connection | None) -> None:
        self._account = account
        self._wire = wire
        acts = list(list_acts(account, packets))
        recoveries = list(list_recoveries(account, packets, acts))
        self._acts = PeriodIndex([*acts, *(each for each in recoveries if each.kind is PhaseKind.BACKOFF)])
        self._obstacles = PeriodIndex([*acts, *recoveries, *list_failovers(account, self._acts)])

    def explain(self, outage: Outage, waiting: Waiting | None = None) -> Incident:
        """Return the incident of an outage. ``waiting`` is None for a recording without clients."""
        start_ns, stop_ns = self._account.locate(outage)
        waiting = waiting or Waiting(
            outage.node,
            TimedFact(start_ns, "the last response to a leader"),
            TimedFact(stop_ns, "the recording ended" if outage.at_least else "the next response to a leader"),
        )
        near = [*_locate_clients(self._obstacles.select(start_ns, stop_ns), waiting), *waiting.obstacles]
        for restart in [each for each in near if each.kind is PhaseKind.RESTART]:
            if restart.ends == {waiting.answering_node}:
                text = "the rest of the restart, until its first response"
                near.append(restart._replace(end=waiting.end, text=text, ends=frozenset(), strength=Strength.SLOWS))
        parts = self._divide(outage, waiting, near)
        first_causes = parts[0].causes or self._find_first_causes(waiting, parts)

        # An UNMEASURED fault may have been harmless. It is blamed only if the outage began during it, or if the outage
        # went on for long after the stronger obstacles had ended.
        blamed = set(first_causes)
        for before, part in itertools.pairwise(parts):
            is_next = before.kind is not PhaseKind.UNEXPLAINED and before.strength < part.strength
            if is_next and part.strength is Strength.UNMEASURED and part.length_ns >= _OUTAGE_NS:
                blamed.update(part.causes)
        if unmeasured := [each for each in near if each.strength is Strength.UNMEASURED]:
            near = [each for each in near if each.strength is not Strength.UNMEASURED]
            near += [each._replace(strength=Strength.HOLDS_UP) for each in unmeasured if blamed >= set(each.causes)]
            parts = self._divide(outage, waiting, near)
        parts[0] = parts[0]._replace(causes=parts[0].causes or first_causes)
        return Incident(**vars(outage), phases=tuple(map(self._write_phase, parts)))

    def explain_refusals(self, outage: Outage, errors: Obstacle) -> Incident:
        """Return the incident of a time in which only the writes failed."""
        causes = self._find_first_causes(Waiting(None, errors.begin, errors.end), [errors])
        return Incident(**vars(outage), phases=(self._write_phase(errors._replace(causes=causes)),))

    def _divide(self, outage: Outage, waiting: Waiting, near: Sequence[Obstacle]) -> list[Obstacle]:
        """Split an outage wherever an obstacle begins or ends, explain each part, and join equal neighbours."""
        start_ns, stop_ns = waiting.begin.time_ns, waiting.end.time_ns
        tenures = self._account.raft.tenures
        facts = [fact for each in near for fact in (each.begin, each.end)]
        facts += map(cite_victory, select_between(tenures, start_ns, stop_ns, key=lambda each: each.start_ns))
        inner = {each.time_ns: each for each in facts if start_ns < each.time_ns < stop_ns}
        edges = [waiting.begin, *sorted(inner.values()), waiting.end]
        index = PeriodIndex(near)
        parts = (self._explain_moment(outage, waiting.node, index, *each) for each in itertools.pairwise(edges))
        return _join(_absorb_slivers(_join(parts)))

    def _explain_moment(
        self, outage: Outage, node: str | None, near: PeriodIndex[Obstacle], begin: TimedFact, end: TimedFact
    ) -> Obstacle:
        """Add up the active obstacles in ``_ORDER`` until they stop the service. The last kind names the part."""
        leader = self._account.raft.find_leader(begin.time_ns)
        voters = self._account.list_voters(begin.time_ns)
        active = near.select(begin.time_ns + 1, begin.time_ns)
        is_frozen = any(each.strength is Strength.FREEZES for each in active)
        if outage.node is None and not is_frozen and (splitting := _find_lost_quorum(active, voters)):
            return _make_part(PhaseKind.NO_QUORUM, begin, end, _describe_lost_quorum(splitting), splitting)

        local: list[Obstacle] = []
        for strength, kind in ((strength, kind) for strength, kinds in _ORDER.items() for kind in kinds):
            own = [each for each in active if (each.strength, each.kind) == (strength, kind)]
            culprits = [each for each in own if not each.ends]
            if own and not culprits and (leader or kind not in _NEED_A_LEADER):
                local += own
                culprits = find_culprits(local, node, leader, voters)
            if own := [each for each in culprits if each in own]:
                texts = dict.fromkeys(each.text for each in own)
                text = enumerated([each for each in texts if not any(other.startswith(f"{each};") for other in texts)])
                return _make_part(kind, begin, end, text, culprits)._replace(ends=own[0].ends, strength=strength)
        return Obstacle(PhaseKind.UNEXPLAINED, begin, end, "unexplained", strength=Strength.SLOWS)

    def _find_first_causes(self, waiting: Waiting, parts: Sequence[Obstacle]) -> tuple[str, ...]:
        """Return the faults that hit the clients' nodes as the outage began. Used if its first part has no cause."""
        start_ns = waiting.begin.time_ns
        near = _locate_clients(self._acts.select(start_ns - _OUTAGE_NS, start_ns + MOMENT_NS), waiting)
        # A call that was under way may be lost although the service goes on. If the first part has its own reason, an
        # act that was in force all along is not needed to explain it.
        has_reason = parts[0].strength <= Strength.BLOCKS or parts[0].kind is PhaseKind.ERRORS
        acts = [
            each
            for each in near
            if each.start_ns >= start_ns - _OUTAGE_NS or (each.stop_ns > start_ns and not has_reason)
        ]
        voters = self._account.list_voters(start_ns)
        leader = self._account.raft.find_leader(start_ns - _OUTAGE_NS)
        nodes = [waiting.node] if waiting.node else voters
        if causes := list_causes(each for node in nodes for each in find_strongest(acts, node, leader, voters)):
            return causes
        if len(parts) > 1 and parts[1].start_ns - start_ns < _OUTAGE_NS:
            return parts[1].causes  # without those, the wait would be no outage
        return ()

    def _write_phase(self, part: Obstacle) -> Phase:
        text = part.text
        if part.kind is PhaseKind.CATCH_UP and self._wire is not None:
            values = (part.start_ns, part.stop_ns, *part.ends, self._account.raft.group)
            for (times,) in self._wire.execute(_MOST_REPEATED, values):
                text += f", while the leader sent it one append {times:,} times" if times > 2 else ""

        grounds = sorted({each for each in part.grounds if each.time_ns <= part.stop_ns} - {part.begin, part.end})
        if len(grounds) > _MOST_GROUNDS:
            grounds[_MOST_GROUNDS // 2 : -_MOST_GROUNDS // 2] = []
        evidence = tuple(map(self._write_evidence, sorted([part.begin, *grounds, part.end])))
        end = self._write_evidence(part.end)
        if end.earliest_s is not None:
            text += f" (it ended {end.describe_time()})"
        start_s = self._write_evidence(part.begin).time_s
        return Phase(part.kind, start_s, end.time_s, text, tuple(dict.fromkeys(part.causes)), evidence)

    def _write_evidence(self, fact: TimedFact) -> Evidence:
        def to_seconds(time_ns: int) -> float:
            return round((time_ns - self._account.zero_ns) / 1e9, 4)

        earliest_ns = fact.earliest_ns or fact.time_ns
        earliest_s = to_seconds(earliest_ns) if fact.time_ns - earliest_ns > MOMENT_NS else None
        return Evidence(to_seconds(fact.time_ns), fact.text, fact.packet or None, earliest_s)


def _locate_clients(obstacles: Iterable[Obstacle], waiting: Waiting) -> Iterator[Obstacle]:
    """Yield the obstacles as the waiting clients met them.

    An obstacle at a client host needs no test of majorities, so its ``ends`` are cleared. It is weakened, because other
    hosts may be served. One on the link to a node that the clients did not wait for is left out.
    """
    for each in obstacles:
        if each.ends.isdisjoint(waiting.hosts):
            yield each
        elif each.ends <= waiting.hosts:
            yield each._replace(ends=frozenset(), strength=max(each.strength, Strength.SLOWS))
        elif waiting.node is None or waiting.node in each.ends:
            yield each._replace(ends=frozenset(), strength=max(each.strength, Strength.HOLDS_UP))


def _find_lost_quorum(active: Sequence[Obstacle], voters: Sequence[str]) -> list[Obstacle]:
    """Return the cuts, halts and backoffs that leave no node a majority. Backoffs alone are a phase of their own."""
    blocks = [each for each in active if each.strength is Strength.BLOCKS]
    faults = [each for each in blocks if each.kind is PhaseKind.FAULT]
    backoffs = [each for each in blocks if each.kind is PhaseKind.BACKOFF]
    backoffs = [each for each in backoffs if not any(fault.ends <= each.ends for fault in faults)]
    culprits = find_culprits(faults, None, None, voters) or find_culprits(faults + backoffs, None, None, voters)
    return culprits if any(each.kind is PhaseKind.FAULT for each in culprits) else []


def _describe_lost_quorum(culprits: Sequence[Obstacle]) -> str:
    texts = list(dict.fromkeys(each.text for each in culprits if each.kind is PhaseKind.FAULT))
    if links := {"<->".join(sort_numerically(each.ends)) for each in culprits if each.kind is PhaseKind.BACKOFF}:
        texts.append(f"TCP's backoff on {', '.join(sort_numerically(links))}")
    return f"no quorum: {enumerated(texts)}"


def _make_part(kind: PhaseKind, begin: TimedFact, end: TimedFact, text: str, culprits: Sequence[Obstacle]) -> Obstacle:
    grounds = tuple(fact for each in culprits for fact in (each.begin, *each.grounds, each.end))
    return Obstacle(kind, begin, end, text, list_causes(culprits), grounds=grounds)


def _join(parts: Iterable[Obstacle]) -> list[Obstacle]:
    """Merge neighbouring parts that have the same kind and text."""
    joined = []
    for _, group in itertools.groupby(parts, key=lambda each: (each.kind, each.text)):
        alike = list(group)
        grounds = tuple(dict.fromkeys(fact for each in alike for fact in each.grounds))
        joined.append(alike[0]._replace(end=alike[-1].end, causes=list_causes(alike), grounds=grounds))
    return joined


def _is_sliver(part: Obstacle) -> bool:
    """Whether a part is too short to tell, as a response's transit is. Elections and restarts are always told."""
    is_restart = part.kind is PhaseKind.RESTART and part.strength is Strength.BLOCKS
    return part.length_ns < MOMENT_NS and part.kind is not PhaseKind.ELECTION and not is_restart


def _absorb_slivers(parts: Sequence[Obstacle]) -> Iterator[Obstacle]:
    """Merge each sliver into the previous part."""
    kept = [each for each in parts if not _is_sliver(each)]
    kept = kept or [max(parts, key=lambda each: each.length_ns)]
    edges = [parts[0].begin, *(each.begin for each in kept[1:]), parts[-1].end]
    for part, (begin, end) in zip(kept, itertools.pairwise(edges), strict=True):
        yield part._replace(begin=begin, end=end)
