"""An incident, and the words in which every command and page tells it. Times are seconds on the recording's clock."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from operator import itemgetter
from typing import Any

import msgspec

from raftmon.driver.histories.outage import Outage
from raftmon.driver.quantities import counted, enumerated, format_duration
from raftmon.monitor.raft.message import name_group
from raftmon.setup.util.grouping import group_pairs

SHOWN_INCIDENTS = 4
"""In the summary, and in the report before its fold."""
_MAX_PHASES = 8
_BRIEF_S = 0.5  # a difference that gets no line of its own


class PhaseKind(StrEnum):
    """What was awaited in a part of an incident. docs/reference/incidents.md explains each kind."""

    FAULT = "fault"
    NO_QUORUM = "no-quorum"
    BACKOFF = "backoff"
    RESTART = "restart"
    NO_MAJORITY = "no-majority"
    ELECTION_TIMEOUT = "election-timeout"
    FAILED_ELECTIONS = "failed-elections"
    ELECTION = "election"
    FAILOVER = "failover"
    RECONNECTION = "reconnection"
    CATCH_UP = "catch-up"
    CLIENT_TIMEOUT = "client-timeout"
    CLIENTS_IDLE = "clients-idle"
    CLIENTS_STALLED = "clients-stalled"
    ERRORS = "errors"
    UNEXPLAINED = "unexplained"


@dataclass(frozen=True)
class Evidence:
    """A recorded fact. If its time is known only within bounds, these are ``earliest_s`` and ``time_s``."""

    time_s: float
    text: str
    packet: int | None = None
    earliest_s: float | None = None

    def describe_time(self) -> str:
        """Return ``at 1.250 s``, or ``between 1.2 s and 2.1 s``."""
        if self.earliest_s is None:
            return f"at {self.time_s:z.3f} s"
        return f"between {self.earliest_s:z.1f} s and {self.time_s:z.1f} s"

    def __str__(self) -> str:
        return f"{self.describe_time()}: {self.text}" + ("" if self.packet is None else f" [packet {self.packet}]")


@dataclass(frozen=True, repr=False)
class Phase:
    """A part of an incident. ``causes`` names the faults, rules or findings that led to it.

    ``evidence`` has the facts that begin and end it, or support its text and causes. A failover may have ``parts``.
    """

    kind: PhaseKind
    start_s: float
    end_s: float
    text: str
    causes: tuple[str, ...] = ()
    evidence: tuple[Evidence, ...] = field(default=(), compare=False)
    labels: dict[str, str] = field(default_factory=dict, compare=False)  # ``FaultRecord.option`` of its causes
    parts: tuple[Phase, ...] = field(default=(), compare=False)

    @property
    def ms(self) -> float:
        """The length in milliseconds."""
        return round((self.end_s - self.start_s) * 1000, 1)

    def __str__(self) -> str:
        return f"{format_duration(self.ms):>6}  {self.text}"

    def __repr__(self) -> str:
        return f"<Phase: {format_duration(self.ms)}, {self.text}>"


@dataclass(frozen=True, repr=False, kw_only=True)
class Incident(Outage):
    """An outage with its ``causes``. Its ``phases`` follow each other without a gap, from its start to its end.

    ``node`` is None if the whole cluster served no client.

    - ``remarks``: only in a diagnosis: what the packets add, such as the entries that a node fell behind
    - ``only_asked``: set if the clients tried just that node, as with ``--pin``. Others may have served them
    - ``cut_off_hosts``: set if only those client hosts asked, and they were cut off. The cluster may have been healthy
    - ``group``: without clients, the Raft group that lacked a leader, if there are several
    """

    phases: tuple[Phase, ...]
    remarks: tuple[str, ...] = ()
    only_asked: str | None = None
    cut_off_hosts: tuple[str, ...] = ()
    group: str = ""

    @property
    def causes(self) -> tuple[str, ...]:
        """Those of all phases, the earliest first."""
        return tuple(dict.fromkeys(name for phase in self.phases for name in phase.causes))

    @property
    def _parts(self) -> list[Phase]:
        """The phases as people see them: one that has parts gives way to those."""
        return [part for phase in self.phases for part in phase.parts or [phase]]

    def measure_ms(self, *kinds: PhaseKind) -> float:
        """Return the length of all phases of some kinds."""
        return round(sum(phase.ms for phase in self.phases if phase.kind in kinds), 1)

    def describe(self) -> str:
        """Return one line on who was affected, when, and why. A single phase is appended if it adds something."""
        parts = self._parts
        first = list(dict.fromkeys(parts[0].labels.get(name, name) for name in parts[0].causes))
        labels = dict.fromkeys(part.labels.get(name, name) for part in parts for name in part.causes)
        clauses = {"due to": first, "prolonged by": [label for label in labels if label not in first]}
        text = ", ".join(
            [super().describe(), *(f"{how} {enumerated(names)}" for how, names in clauses.items() if names)]
        )
        if len(parts) == 1 and not (first and parts[0].kind is PhaseKind.FAULT):
            text += f"; {parts[0].text}"
        if self.cut_off_hosts:
            text += "; no other client asked"
        elif self.only_asked:
            text += f"; the clients asked only {self.only_asked}"
        return text

    def _describe_lack(self) -> str:
        if self.cut_off_hosts:
            return f"{enumerated(self.cut_off_hosts)} got no response"
        return super()._describe_lack() + name_group(self.group, "in")

    def __str__(self) -> str:
        return self.format_among(())

    def list_lines(self, incidents: Sequence[Incident]) -> list[Phase]:
        """Return the phases in short, or none for a lone one. Those shared with the cluster's ``incidents`` are one."""
        of_cluster = [phase for other in incidents if self.node and not other.node for phase in other._parts]
        return _shorten(self._parts, of_cluster) if len(self._parts) > 1 else []

    def format_among(self, incidents: Sequence[Incident]) -> str:
        """Return the first line, and the text of ``list_lines``."""
        lines = self.list_lines(incidents)
        if len(lines) > _MAX_PHASES:  # as under an intermittent fault
            totals = []
            for text, times in Counter(line.text for line in lines).items():
                alike = [line for line in lines if line.text == text]
                total_s = sum(line.ms for line in alike) / 1000
                totals.append(Phase(alike[0].kind, 0, total_s, f"{text} ({times} times)" if times > 1 else text))
            lines = totals
        return "\n".join([self.describe(), *(f"  {line}" for line in (*lines, *self.remarks))])

    def format_evidence(self) -> str:
        """Return the first line, and every phase with its facts."""
        lines = [self.describe()]
        for phase in self._parts:
            if len(self._parts) > 1:
                lines.append(f"  {phase}")
            lines += [f"{'':12}{each}" for each in phase.evidence]
        return "\n".join([*lines, *(f"  {each}" for each in self.remarks)])

    def to_json(self) -> dict[str, Any]:
        """Return the fields, with ``ms`` and the first line as ``text``."""
        phases = list(map(_format_phase, self.phases))
        row = {**asdict(self), "ms": self.ms, "text": self.describe(), "causes": self.causes, "phases": phases}
        for name in ("remarks", "cut_off_hosts", "group"):
            if not row[name]:
                del row[name]
        return row

    @classmethod
    def from_json(cls, row: Mapping[str, Any]) -> Incident:
        """Return the incident of ``to_json``. Raises KeyError, TypeError or ValueError for other content."""
        return msgspec.convert(row, cls)


def _shorten(phases: Sequence[Phase], of_cluster: Sequence[Phase]) -> list[Phase]:
    """Return the lines for people. They still add up, but only their lengths are meaningful, and not their times."""
    lines: list[Phase] = []
    for phase in phases:
        text = phase.text
        for told in of_cluster:
            is_within = told.start_s - _BRIEF_S < phase.start_s < phase.end_s < told.end_s + _BRIEF_S
            if told.text == phase.text and is_within:
                text = "the cluster's outage"
        # A node reconnects and catches up between the two phases of its restart.
        earlier = [line for line in lines if line.kind not in (PhaseKind.RECONNECTION, PhaseKind.CATCH_UP)]
        is_pause = phase.kind is PhaseKind.CLIENTS_IDLE and phase.ms < 1000 * _BRIEF_S
        if lines and (is_pause or text == lines[-1].text):
            lines[-1] = _extend(lines[-1], phase)
        elif earlier and earlier[-1].kind is phase.kind is PhaseKind.RESTART:
            _, under, faults = max(
                earlier[-1].text.partition(", under "), text.partition(", under "), key=itemgetter(1)
            )
            lines[lines.index(earlier[-1])] = replace(_extend(earlier[-1], phase), text=f"the restart{under}{faults}")
        else:
            lines.append(replace(phase, text=text))
    return lines


def _extend(line: Phase, phase: Phase) -> Phase:
    evidence = tuple(dict.fromkeys((*line.evidence, *phase.evidence)))
    return replace(line, end_s=line.end_s + phase.ms / 1000, evidence=evidence)


def _format_phase(phase: Phase) -> dict[str, Any]:
    return {**asdict(phase), "ms": phase.ms, "parts": list(map(_format_phase, phase.parts))}


def order_incidents(incidents: Iterable[Incident]) -> list[Incident]:
    """Return the cluster's incidents and then those of nodes, each in the order of time."""
    return sorted(incidents, key=lambda each: (each.node is not None, each.start_s))


def rank_incidents(incidents: Iterable[Incident], most: int = SHOWN_INCIDENTS) -> list[Incident]:
    """Return the ``most`` important incidents and then the others, both in the order of ``order_incidents``.

    Incidents of the cluster rank before those of nodes, then those without an end, then the longer ones. One place is
    reserved for a node's incident, so that many of the cluster cannot hide it.
    """
    ranked = sorted(incidents, key=lambda each: (each.node is not None, not each.at_least, -each.ms))
    of_nodes = [each for each in ranked if each.node is not None]
    if of_nodes and ranked.index(of_nodes[0]) >= most:
        ranked.remove(of_nodes[0])
        ranked.insert(most - 1, of_nodes[0])
    return order_incidents(ranked[:most]) + order_incidents(ranked[most:])


def _group_recurrences(incidents: Sequence[Incident]) -> Iterable[list[Incident]]:
    """Return each incident alone, but together those of a capture that have one place and the same causes."""

    def identify(incident: Incident) -> object:
        if incident.of_clients or incident.at_least or not incident.causes:
            return id(incident)
        return incident.node, incident.causes

    return group_pairs((identify(incident), incident) for incident in incidents).values()


def tell_incidents(incidents: Sequence[Incident], most: int = SHOWN_INCIDENTS) -> list[str]:
    """Return a text for each of the ``most`` important incidents, and one that counts the others."""
    series = {id(alike[0]): alike for alike in _group_recurrences(incidents)}
    ranked = rank_incidents((alike[0] for alike in series.values()), most)
    texts = []
    for incident in ranked[:most]:
        texts.append(incident.format_among(ranked[:most]))
        if later := series[id(incident)][1:]:
            longest = format_duration(max(each.ms for each in later))
            texts[-1] += (
                f"\n  It recurred {counted(len(later), 'time')} by {later[-1].end_s:z.1f} s, for up to {longest}."
            )
    if rest := ranked[most:]:
        texts.append(f"`raftmon timeline` has {counted(len(rest), 'more incident')}")
    return texts
