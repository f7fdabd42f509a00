"""Defines obstacles, and finds those that kept a node or the cluster from a leader with a majority."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from enum import IntEnum, auto
from typing import Generic, NamedTuple, TypeVar

import numpy as np

from raftmon.driver.analysis.account.bursts import Burst
from raftmon.driver.analysis.messages.links import LinkHold
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.quantities import enumerated
from raftmon.driver.storage.incidents import PhaseKind

OUTAGE_NS = round(OUTAGE_MS * 1e6)
# A candidate and a voter each write and sync, and these four waits must fit into the shortest election timeout,
# which is usually half of the longest.
_WAITS_PER_TIMEOUT = 8
WHOLE_CLUSTER: frozenset[str] = frozenset()
"""The place of an obstacle that no client can avoid, such as an election. It lies within every other place."""


class TimedFact(NamedTuple):
    """A message, a connection, an event or a response. With ``earliest_ns``, ``time_ns`` is only its upper bound."""

    time_ns: int
    text: str
    packet: int = 0  # packets count from 1
    earliest_ns: int = 0


NO_END = TimedFact(NEVER, "")


def cite(burst: Burst) -> TimedFact:
    """Return the first message of a burst as a fact."""
    return TimedFact(burst.seen_ns, f"{burst.source} sent {burst.kind} to {burst.target}", burst.packet)


class Strength(IntEnum):
    """What an obstacle does to the clients that need its nodes, the strongest first."""

    FREEZES = auto()  # nothing runs, so that nothing else is awaited
    BLOCKS = auto()  # none can be served
    HOLDS_UP = auto()  # some may wait as long as an outage lasts
    SLOWS = auto()
    UNMEASURED = auto()  # a fault acted on a node, and nothing shows for how long the node waited
    UNLIKELY = auto()  # as UNMEASURED, and its waits are short, or not even its place is known


class Obstacle(NamedTuple):
    """A time in which a node or a link could not serve, such as a cut, a restart or an election.

    ``ends`` says where: at one node, between the two ends of a link, or in the ``WHOLE_CLUSTER``. ``causes`` names the
    faults or rules that led to it.
    """

    kind: PhaseKind
    begin: TimedFact
    end: TimedFact
    text: str
    causes: tuple[str, ...]
    ends: frozenset[str]
    strength: Strength = Strength.BLOCKS
    grounds: tuple[TimedFact, ...] = ()  # further facts, on which ``text`` and ``causes`` rest
    wait_ns: int | None = None  # for a fault inside a node: how long it delays each step, or 0 if that is not known

    @property
    def is_suspect(self) -> bool:
        """Whether it may have been harmless."""
        return self.strength >= Strength.UNMEASURED

    @property
    def start_ns(self) -> int:
        """The time of ``begin``."""
        return self.begin.time_ns

    @property
    def stop_ns(self) -> int:
        """The time of ``end``."""
        return self.end.time_ns

    @property
    def length_ns(self) -> int:
        """How long it lasted."""
        return self.stop_ns - self.start_ns


_Timed = TypeVar("_Timed", Obstacle, LinkHold)


class PeriodIndex(Generic[_Timed]):
    """Finds obstacles or holds by their time."""

    def __init__(self, periods: Iterable[_Timed]) -> None:
        self._periods: list[_Timed] = sorted(periods, key=lambda each: each.start_ns)
        self._starts_ns = np.array([each.start_ns for each in self._periods], np.int64)
        self._stops_ns = np.array([each.stop_ns for each in self._periods], np.int64)

    def select(self, since_ns: int, until_ns: int) -> list[_Timed]:
        """Return those that touch a period, the earliest first."""
        begun = self._starts_ns.searchsorted(until_ns, "right")
        return [self._periods[position] for position in np.flatnonzero(self._stops_ns[:begun] >= since_ns)]


def list_causes(obstacles: Iterable[Obstacle]) -> tuple[str, ...]:
    """Return the causes of some obstacles, each once."""
    return tuple(dict.fromkeys(name for each in obstacles for name in each.causes))


def select_slow(acts: PeriodIndex[Obstacle], phase: Obstacle, election_timeout_s: float) -> list[Obstacle]:
    """Return the faults inside nodes, such as a slow disk, that may have prolonged a phase. They leave no message."""
    least_ns = election_timeout_s * 1e9 / _WAITS_PER_TIMEOUT
    slow = []
    for act in acts.select(phase.start_ns, phase.stop_ns):
        shared_ns = min(act.stop_ns, phase.stop_ns) - max(act.start_ns, phase.start_ns)
        if act.wait_ns is not None and not 0 < act.wait_ns < least_ns and shared_ns >= OUTAGE_NS:
            slow.append(act)
    return slow


def add_slow(phase: Obstacle, slow: Sequence[Obstacle]) -> Obstacle:
    """Return a phase that names some of ``select_slow``. One whose waits are not known is no cause."""
    if names := list_causes(act for act in slow if act.wait_ns):
        return phase._replace(text=f"{phase.text}, under {enumerated(names)}", causes=(*phase.causes, *names))
    if names := list_causes(act for act in slow if act.causes != phase.causes):
        return phase._replace(text=f"{phase.text}, with {enumerated(names)} in force")
    return phase


def find_strongest(
    acts: Sequence[Obstacle], node: str | None, leader: str | None, voters: Collection[str]
) -> list[Obstacle]:
    """Return ``find_culprits`` of the strongest acts. Weaker ones are added only until there are culprits."""
    for weakest in Strength:
        if culprits := find_culprits([each for each in acts if each.strength <= weakest], node, leader, voters):
            return culprits
    return []


def find_culprits(
    obstacles: Sequence[Obstacle], node: str | None, leader: str | None, voters: Collection[str]
) -> list[Obstacle]:
    """Return the obstacles that keep ``node``, or the cluster if that is None, from a leader with a majority.

    All ``obstacles`` count as simultaneous. Without a ``leader``, any voter could become one. The obstacles of each
    cause are first tried alone, so that a fault that merely coincides with a sufficient one is not blamed.
    """
    culprits = []
    for causes in dict.fromkeys(each.causes for each in obstacles):
        culprits += _select_blocking([each for each in obstacles if each.causes == causes], node, leader, voters)
    return culprits or _select_blocking(obstacles, node, leader, voters)


def _select_blocking(
    obstacles: Sequence[Obstacle], node: str | None, leader: str | None, voters: Collection[str]
) -> list[Obstacle]:
    """Return the obstacles that leave no possible leader a majority, or that separate ``node`` from each such one."""

    def select(one: str, others: Collection[str]) -> list[Obstacle]:
        return [each for each in obstacles if any(each.ends <= {one, other} for other in others)]

    def has_majority(candidate: str) -> bool:
        return 2 * sum(not select(candidate, [each]) for each in voters) > len(voters)

    candidates = [leader] if leader else list(voters)
    able = list(filter(has_majority, candidates))
    culprits = [] if able else [each for candidate in candidates for each in select(candidate, voters)]
    if node and all(select(node, [each]) for each in able):
        culprits += select(node, [node, *able])
    return culprits
