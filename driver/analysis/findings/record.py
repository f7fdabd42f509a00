"""The findings that ``explain``, ``timeline``, the attached monitor's summary and the report show."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from enum import StrEnum
from typing import Any

NO_PROBLEM = "no problem found"


class Cause(StrEnum):
    """Why a member is in trouble. docs/causes.md has the evidence for each cause."""

    DEAD = "dead"
    PAUSED = "paused"
    UNREACHABLE = "unreachable"
    REFUSED = "refused"
    RESET = "reset"
    ONE_WAY_LOSS = "one-way-loss"
    PACKET_LOSS = "packet-loss"
    MTU = "mtu"
    SLOW_LINK = "slow-link"
    NARROW_LINK = "narrow-link"
    SLOW_DISK = "slow-disk"
    SLOW_LEADER_DISK = "slow-leader-disk"
    SLOW_PROCESS = "slow-process"
    CLUSTER_ID = "cluster-id"
    REMOVED_MEMBER = "removed-member"
    VERSION = "version"
    REJECTED = "rejected"
    SNAPSHOT = "snapshot"
    ELECTIONS = "elections"
    LEARNER = "learner"
    TRANSFER = "transfer"
    BEHIND = "behind"


INDISTINGUISHABLE = frozenset(
    frozenset(pair)
    for pair in (
        (Cause.UNREACHABLE, Cause.ONE_WAY_LOSS),
        (Cause.DEAD, Cause.REFUSED),
        (Cause.PAUSED, Cause.SLOW_DISK),
        (Cause.PAUSED, Cause.SLOW_LEADER_DISK),
        (Cause.SLOW_DISK, Cause.SLOW_PROCESS),
        (Cause.REJECTED, Cause.CLUSTER_ID),
        (Cause.REJECTED, Cause.VERSION),
    )
)
"""The pairs of causes that can produce the same packets at one capture point."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A member's trouble. Times are on the clock of the message database."""

    cause: Cause
    member: str
    start_ns: int
    end_ns: int
    symptom: str  # what happened, and when
    reason: str  # the cause and its evidence
    advice: str  # what to check next
    link: tuple[str, str] | None = None  # source and target, if the direction is known
    alternatives: tuple[Cause, ...] = ()  # causes that would look the same in this recording
    packets: tuple[int, ...] = ()  # numbered as in Wireshark
    ongoing: bool = False  # it lasts until the recording ends
    injected: str | None = None  # raftmon's faults and rules at that time

    def to_json(self, zero_ns: int) -> dict[str, Any]:
        """Return the fields, and the times in seconds after ``zero_ns``."""
        return asdict(self) | {
            "start_s": round((self.start_ns - zero_ns) / 1e9, 3),
            "end_s": round((self.end_ns - zero_ns) / 1e9, 3),
        }

    def format_lines(self) -> list[str]:
        """Return the symptom, and indented lines with the cause, the advice and the injected fault."""
        lines = [self.symptom, f"  cause: {self.reason}", f"  next: {self.advice}"]
        if self.injected:
            lines.append(f"  injected by raftmon: {self.injected}")
        return lines


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The findings of a recording, the most important first."""

    findings: list[Finding] = field(default_factory=list)
    examined: str = ""  # empty if the recording has no traffic between members
    unseen: list[str] = field(default_factory=list)  # what this recording cannot show
    zero_ns: int = 0  # the seconds in sentences count from here
    is_skipped: bool = False  # because of the recording's size

    def to_json(self) -> dict[str, Any]:
        """Return the object that ``raftmon explain --findings --json`` prints."""
        return {
            "findings": [finding.to_json(self.zero_ns) for finding in self.findings],
            "examined": self.examined,
            "unseen": self.unseen,
            "zero_ns": self.zero_ns,
        }

    def format_lines(self) -> list[str]:
        """Return the findings, what was examined, and what cannot be seen."""
        lines = []
        for finding in self.findings:
            lines += [*finding.format_lines(), ""]
        if self.examined and not self.findings:
            lines.append(f"{NO_PROBLEM} between the members")
        if self.examined:
            lines.append(self.examined)
        return lines + [f"not visible: {limit}" for limit in self.unseen]
