"""The findings that ``explain``, ``timeline``, the attached monitor's summary and the report show."""

from __future__ import annotations

import re
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from typing import Any, NamedTuple

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.quantities import counted
from raftmon.driver.storage.incidents import Incident, tell_incidents

NO_PROBLEM = "no problem found"
WITHOUT_PACKETS = "the packets are missing, and messages that waited in TCP look like new ones"
_MAX_INCIDENTS = 20
_READING_COMMAND = re.compile(r"`raftmon (messages|timeline)\b")


class ClusterHealth(StrEnum):
    """The worst state of a cluster during a recording."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    NO_QUORUM = "no-quorum"
    UNKNOWN = "unknown"


class InferredLeadership(NamedTuple):
    """A time in which the rhythm of the packets shows a leader, and a follower if that answers."""

    leader: str
    follower: str | None
    start_ns: int
    end_ns: int


@dataclass(frozen=True, slots=True)
class MemberFacts:
    """What a capture shows of a member, before anything is explained. Seconds count from ``Diagnosis.zero_ns``."""

    member: str
    role: str | None  # leader or follower when it was last heard, if decoded messages show that
    last_heard_s: float | None
    removed_s: float | None
    text: str  # these, and each silence with what became of its connections


@dataclass(frozen=True, slots=True)
class PossibleCause:
    """A cause that the observations do not rule out, and the check that decides it."""

    cause: Cause
    reason: str
    advice: str


@dataclass(frozen=True, slots=True)
class HealthFinding:
    """An observation and its explanation. Times are on the clock of the message database."""

    cause: Cause
    member: str
    start_ns: int
    end_ns: int
    symptom: str  # what happened, and when
    reason: str  # the possible causes and their evidence
    advice: str  # what to check next; empty for most injected faults
    link: tuple[str, str] | None = None  # source and target, if the direction is known
    alternatives: tuple[Cause, ...] = ()  # causes that would look the same in this recording
    packets: tuple[int, ...] = ()  # numbered as in Wireshark
    ongoing: bool = False  # it lasts until the recording ends
    injected: str | None = None  # raftmon's faults and rules at that time; ``reason`` then begins with them
    members: tuple[str, ...] = ()  # all that have this problem, ``member`` first
    peers: tuple[str, ...] = ()  # the other ends of the links on which it was seen
    time_of_day: str = ""  # of the period; empty for a cluster that raftmon ran
    repeats_fault: bool = False  # the injected faults and the incidents tell all of it, so it is shown only on request
    observed: str = ""  # what the packets show
    possible_causes: tuple[PossibleCause, ...] = ()  # the likeliest first; empty if a run's records have the cause

    def to_json(self, zero_ns: int) -> dict[str, Any]:
        """Return the fields, and the times in seconds after ``zero_ns``."""
        return asdict(self) | {
            "start_s": round((self.start_ns - zero_ns) / 1e9, 3),
            "end_s": round((self.end_ns - zero_ns) / 1e9, 3),
        }

    def format_lines(self) -> list[str]:
        """Return the symptom, and indented lines with the time, the observation, and each cause with its check."""
        lines = [self.symptom, *([f"  time: {self.time_of_day}"] if self.time_of_day else [])]
        if not self.possible_causes:
            return [*lines, f"  cause: {self.reason}", *([f"  next: {self.advice}"] if self.advice else [])]
        lines.append(f"  seen: {self.observed}")
        label = "cause" if len(self.possible_causes) == 1 else "likeliest cause"
        for each in self.possible_causes:
            lines += [f"  {label}: {each.reason}.", f"    next: {each.advice}"]
            label = "or"
        return lines


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The condition of a cluster, and the findings of its recording, the most important first."""

    findings: list[HealthFinding] = field(default_factory=list)
    examined: str = ""  # empty if the recording has no traffic between members
    unseen: list[str] = field(default_factory=list)  # what this recording cannot show
    zero_ns: int = 0  # the seconds in sentences count from here
    is_skipped: bool = False  # because of the recording's size
    condition: ClusterHealth = ClusterHealth.UNKNOWN
    headline: str = ""  # states the condition; empty if nothing was examined
    notes: list[str] = field(default_factory=list)  # remarks on what is no problem
    members: list[str] = field(default_factory=list)
    facts: list[MemberFacts] = field(default_factory=list)  # only for a capture
    leader: str | None = None  # at the end, by decoded messages
    probable_leader: str | None = None  # the same, or else by the rhythm of the packets
    heartbeat_s: float | None = None  # the measured interval
    clusters: list[list[str]] = field(default_factory=list)  # the members of each
    leaderships: list[InferredLeadership] = field(default_factory=list)  # only if no message is decoded
    incidents: list[Incident] = field(default_factory=list)
    brief_headline: str = ""  # without the stock phrases; only for a cluster that raftmon ran

    def select_findings(self, *, with_repeats: bool = False) -> list[HealthFinding]:
        """Return the findings to show."""
        return [each for each in self.findings if with_repeats or not each.repeats_fault]

    def to_json(self) -> dict[str, Any]:
        """Return the object that ``raftmon explain --findings --json`` prints."""
        return {
            "condition": self.condition,
            "headline": self.headline,
            "members": self.members,
            "facts": list(map(asdict, self.facts)),
            "clusters": self.clusters,
            "leader": self.leader,
            "probable_leader": self.probable_leader,
            "heartbeat_s": self.heartbeat_s,
            "incidents": [incident.to_json() for incident in self.incidents],
            "findings": [finding.to_json(self.zero_ns) for finding in self.findings],
            "notes": self.notes,
            "examined": self.examined,
            "unseen": self.unseen,
            "zero_ns": self.zero_ns,
        }

    def name_recording(self, arguments: str) -> Diagnosis:
        """Return a copy whose advised commands read the recording with these quoted arguments, not the newest run.

        A stored diagnosis has no path, because its folder may move.
        """
        findings = [
            replace(finding, advice=_READING_COMMAND.sub(lambda command: f"{command[0]} {arguments}", finding.advice))
            for finding in self.findings
        ]
        return replace(self, findings=findings)

    def format_lines(self, *, with_repeats: bool = False, with_evidence: bool = False) -> list[str]:
        """Return the facts, the condition, the incidents, the findings, the notes, and what was and was not examined.

        For a run, the stock phrases and what was left out and examined come only ``with_evidence``.
        """
        is_brief = bool(self.brief_headline) and not with_evidence
        lines = [*(each.text for each in self.facts), ""] if self.facts else []
        lines += [self.brief_headline if is_brief else self.headline] if self.headline else []
        sentences = tell_incidents(self.incidents, _MAX_INCIDENTS)
        for text in map(Incident.format_evidence, self.incidents) if with_evidence else sentences:
            lines += ["", *text.split("\n")]
        findings = self.select_findings(with_repeats=with_repeats)
        for finding in findings:
            lines += ["", *finding.format_lines()]

        ending = []
        if (repeats := len(self.findings) - len(findings)) and not is_brief:
            ending.append(f"left out: {counted(repeats, 'finding')} of injected faults (`raftmon explain --findings`)")
        ending += [f"note: {note}" for note in self.notes]
        if self.examined and not is_brief:
            ending.append(self.examined)
        ending += [f"not visible: {limit}" for limit in self.unseen]
        if ending and (self.findings or self.incidents):
            lines.append("")
        return lines + ending
