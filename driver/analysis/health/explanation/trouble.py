"""The result of step 4: a symptom with its cause and its member."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.quantities import enumerate_nodes
from raftmon.driver.storage.fault_record import FaultRecord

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


class TroubleOrigin(Enum):
    """Who may be behind a trouble."""

    CLUSTER = auto()  # nothing points to raftmon
    INJECTION = auto()
    MONITOR = auto()  # it was late enough for this
    MACHINE = auto()  # the nodes of a run share its CPUs


class TroubleCourse(Enum):
    """How a trouble stands when the recording ends."""

    ONGOING = auto()
    OVER = auto()
    UNCERTAIN = auto()  # its signs have stopped, but may come back


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class Trouble:
    """One cause on one or more members. ``symptom`` is the clearest of those that it produced."""

    causes: tuple[Cause, ...]  # that the recording leaves possible, the likeliest first
    members: tuple[str, ...]
    period: Interval
    symptom: Symptom
    peers: tuple[str, ...] = ()  # the other ends of all links with this trouble
    injections: tuple[FaultRecord, ...] = ()
    origin: TroubleOrigin = TroubleOrigin.CLUSTER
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
        return self.cause.traits.silences and not 0 < self.symptom.loss < 1

    def is_of_own_links(self, traffic: PeerTraffic) -> bool:
        """Whether it lies on links of the capturing member. Either end of those may be at fault."""
        return self.cause in _OF_A_PATH and self.member == traffic.capture_point and bool(self.peers)

    def list_places(self, traffic: PeerTraffic) -> list[str]:
        """Return its members, or the links of the capturing member."""
        shorten = traffic.network.roster.names.shorten
        if self.is_of_own_links(traffic):
            member, *peers = map(shorten, (self.member, *self.peers))
            if len(peers) == 1:
                return [f"the link between {enumerate_nodes((member, *peers))}"]
            if self.symptom.sign is not Sign.NOTHING_LEAVES:
                return [f"the links of {member} with {enumerate_nodes(peers)}"]
        return list(map(shorten, self.members))
