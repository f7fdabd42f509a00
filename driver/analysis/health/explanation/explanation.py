"""The result of step 4: an observation with its cause and its member."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Generic, TypeVar

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.quantities import enumerate_nodes
from raftmon.driver.storage.fault_record import FaultRecord

_Record = TypeVar("_Record", Observation, "Explanation")
_BUCKET_S = 30.0
_OF_A_PATH = (
    Cause.SLOW_LINK,
    Cause.NARROW_LINK,
    Cause.PACKET_LOSS,
    Cause.ONE_WAY_LOSS,
    Cause.MTU,
    Cause.UNREACHABLE,
    Cause.REFUSED,
    Cause.RESET,
    Cause.UNEXPLAINED,
)


class Origin(Enum):
    """Who may be behind a problem."""

    CLUSTER = auto()  # nothing points to raftmon
    INJECTION = auto()
    MONITOR = auto()  # it was late enough for this
    MACHINE = auto()  # the nodes of a run share its CPUs


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class Explanation:
    """The possible causes of one problem of some members. ``observation`` is the clearest that it produced."""

    causes: tuple[Cause, ...]  # that the recording leaves possible, the likeliest first
    members: tuple[str, ...]
    period: Interval
    observation: Observation
    peers: tuple[str, ...] = ()  # the other ends of all links with this problem
    injections: tuple[FaultRecord, ...] = ()
    origin: Origin = Origin.CLUSTER
    is_logged: bool = False  # ``period`` is exact
    ignored_leader: str = ""  # that got no reply from the member during ``period``
    episodes: int = 1
    has_left: bool = False  # its member was removed afterwards, for good

    @property
    def cause(self) -> Cause:
        """The likeliest cause."""
        return self.causes[0]

    @property
    def member(self) -> str:
        """The first member."""
        return self.members[0]

    @property
    def silences(self) -> bool:
        """Whether its members cannot vote on its links meanwhile. A link that loses only some packets lets them."""
        return self.cause.traits.silences and not 0 < self.observation.loss < 1

    def is_of_own_links(self, traffic: PeerTraffic) -> bool:
        """Whether it lies on links of the capturing member. Either end of those may be at fault."""
        return self.cause in _OF_A_PATH and self.member == traffic.capture_point and bool(self.peers)

    def list_places(self, traffic: PeerTraffic) -> list[str]:
        """Return its members, or the links of the capturing member."""
        if self.is_of_own_links(traffic):
            member, *peers = map(traffic.shorten, (self.member, *self.peers))
            if len(peers) == 1:
                return [f"the link between {enumerate_nodes((member, *peers))}"]
            if self.observation.sign is not Sign.NOTHING_LEAVES:
                return [f"the links of {member} with {enumerate_nodes(peers)}"]
        return list(map(traffic.shorten, self.members))


class ByTime(Generic[_Record]):
    """Finds the observations or problems near a period, so that a long recording takes no quadratic time."""

    def __init__(self, records: Iterable[_Record] = ()) -> None:
        self._buckets: dict[int, list[_Record]] = defaultdict(list)
        for record in records:
            self.add(record)

    def add(self, record: _Record) -> None:
        """Add a record."""
        for bucket in _list_buckets(record.period):
            self._buckets[bucket].append(record)

    def find(self, period: Interval) -> list[_Record]:
        """Return the records that touch a period."""
        near = dict.fromkeys(each for bucket in _list_buckets(period) for each in self._buckets.get(bucket, ()))
        return [each for each in near if each.period.overlap_s(period) >= 0]


def _list_buckets(period: Interval) -> range:
    return range(int(period.start_s // _BUCKET_S), int(period.end_s // _BUCKET_S) + 1)
