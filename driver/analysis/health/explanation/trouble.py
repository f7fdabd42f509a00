"""The result of step 4: a symptom with its cause and its member."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.storage.fault_record import FaultRecord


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

    @property
    def cause(self) -> Cause:
        """The likeliest cause."""
        return self.causes[0]

    @property
    def member(self) -> str:
        """The first member."""
        return self.members[0]
