"""The result of a detector."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Citation, Interval
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.waits import Waits


@dataclass(frozen=True, slots=True, eq=False)
class Symptom:
    """Something that was observed of a member or a link. With only a ``link``, step 4 decides which end to name."""

    sign: Sign
    period: Interval
    evidence: Citation | None = None
    _: KW_ONLY

    # Where
    member: str = ""
    link: Link | None = None
    is_directed: bool = True  # whether the direction of ``link`` is known
    others: tuple[str, ...] = ()  # further members that have this symptom
    peers: tuple[str, ...] = ()  # members that are involved, such as the leader
    witness: str = ""  # another member, whose own trouble would distort the measurement
    former_name: str = ""  # under which a member that has moved is still dialled

    # Its size. An injection that is much smaller does not explain it.
    delay_s: float = 0.0  # the median, if something is late again and again
    usual_s: float = 0.0  # what that is compared with
    loss: float = 0.0  # the share of the link's packets
    size_bytes: int = 0
    bytes_per_s: float = 0.0

    # Further evidence
    waits: Waits | None = None  # of which it consists
    proof: int = 0  # a packet that rules out another cause
    port: int = 0
    stated: str = ""  # what a server, a rule or the user stated, such as an error or the kind of a message
    action: str = ""  # of a rule
    known_causes: tuple[Cause, ...] = ()  # by a run's records, if these differ from the sign's

    @property
    def causes(self) -> tuple[Cause, ...]:
        """Those of its sign. The disk of a leader is a cause of its own."""
        disk = Cause.SLOW_LEADER_DISK if self.waits and self.waits.has_led else Cause.SLOW_DISK
        return self.known_causes or tuple(disk if each is Cause.SLOW_DISK else each for each in self.sign.causes)

    @property
    def is_logged(self) -> bool:
        """Whether the period is exact, because it is from a run's log."""
        return self.sign in (Sign.LOGGED_DOWNTIME, Sign.LOGGED_PAUSE)

    @property
    def ends(self) -> set[str]:
        """The members that have it, and the ends of its link."""
        return {self.member, *self.others, *(self.link or ())} - {""}
