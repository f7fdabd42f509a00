"""The content of a run's ``results.json`` (docs/reference/formats.md), and what only the live run knew."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import MISSING, dataclass, field, fields
from typing import Any, NamedTuple, TypedDict

from msgspec import to_builtins

from raftmon.driver.checkers.base import Valid
from raftmon.driver.storage.older_runs.results import upgrade_exits, upgrade_results
from raftmon.driver.storage.stored_results import CheckerRow, ConnectionWaitRow, ExplanationRow, NoteRow, OutageRow
from raftmon.monitor.stored_counters import Counters, parse_counters


class LeaderAt(NamedTuple):
    """The leader at some time. ``term`` is 0 if the system has none, ``group`` the Raft group if there are several."""

    leader: str
    term: int
    group: str = ""


class FinalReads(NamedTuple):
    """The number of final reads per node, and the number of responses from the node with the fewest.

    ``unread`` is the number that no node answered, or None in runs of earlier versions. ``by_node`` is the number of
    responses per node. ``error`` is the first failure, and ``advice`` what the system's file lacks.
    """

    wanted: int = 0
    made: int = 0
    unread: int | None = None
    by_node: dict[str, int] | None = None
    error: str = ""
    advice: str = ""


class ExitKind(enum.StrEnum):
    """How a program of a node has ended, if that is not what a fault, a rule or a test asked for."""

    BY_ITSELF = "by itself"
    CRASH_IN_STOP = "crash in a stop"
    HANG_IN_STOP = "hang in a stop"


class ExitRow(TypedDict):
    """Such an end of a node's server, whose ``program`` is the node's name, or of a program beside it.

    ``how`` is an ``ExitKind``. In a stop, ``at_ns`` is the time of SIGTERM, and ``grace_s`` the time until SIGKILL.
    The program ``stayed_down`` if its node was not started again.
    """

    node: str
    program: str
    at_ns: int
    exit_code: int
    how: str
    grace_s: float
    stayed_down: bool


@dataclass(slots=True)
class RunFacts:
    """The facts that only the live run can observe. They are saved with the results, however the run ends.

    Times are CLOCK_MONOTONIC: ``began_ns`` is the call of the clients' first operation, and ``ended_ns`` the end of the
    last one. None means that the run did not get that far. ``health_*`` is whether a quorum responded. ``clients`` are
    the last counts of the fleet, ``deaths`` messages on nodes that exited by themselves, and ``faults`` are
    ``FaultRecord.to_json``. ``exits`` is ``Cluster.list_exits``, and ``running`` are the nodes that ran after the last
    reads. ``not_serving`` has the seconds for which each running voter was awaited in vain. ``lifted_rules`` are the
    user's rules that were taken out of force at ``ended_ns``, before the recovery was judged. It is None if all rules
    were left in force. ``connection_waits`` are those of the user's programs. The work ended early for a signal if it
    was ``interrupted``, and for a nearly full disk if it ran ``out_of_space``. With ``requires_acts``, a named fault or
    a given rule that met nothing makes the run *unknown*.
    """

    began_ns: int | None = None
    ended_ns: int | None = None
    leader_before: LeaderAt | None = None
    leader_after: LeaderAt | None = None
    health_before: bool | None = None
    health_after: bool | None = None
    clients: dict[str, Any] = field(default_factory=dict)
    deaths: list[str] = field(default_factory=list)
    exits: list[ExitRow] = field(default_factory=list)
    not_serving: dict[str, float] = field(default_factory=dict)
    running: list[str] | None = None
    final_reads: FinalReads = field(default_factory=FinalReads)
    interrupted: bool = False
    faults: list[dict[str, Any]] = field(default_factory=list)
    lifted_rules: list[str] | None = None
    connection_waits: list[ConnectionWaitRow] = field(default_factory=list)
    out_of_space: bool = False
    requires_acts: bool = False

    def to_json(self) -> dict[str, Any]:
        """Return the facts as fields of ``results.json``. Those of a named tuple are left out if they are unknown."""
        facts = {fact.name: getattr(self, fact.name) for fact in fields(self)}
        for name, value in facts.items():
            if isinstance(value, LeaderAt | FinalReads):
                facts[name] = {key: part for key, part in value._asdict().items() if part not in (None, "")}
        facts["stayed_down"] = [row for row in self.exits if row["stayed_down"] and row["how"] == ExitKind.BY_ITSELF]
        return facts

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> RunFacts:
        """Return the facts in ``results.json``. Fields that an older version did not write keep their defaults."""
        arguments = _read_fields(cls, upgrade_exits(value))
        for name, kind in (("leader_before", LeaderAt), ("leader_after", LeaderAt), ("final_reads", FinalReads)):
            if name in arguments:
                known_fields = {key: part for key, part in value[name].items() if key in kind._fields}
                arguments[name] = kind(**known_fields)
        return cls(**arguments)


def _read_fields(kind: type[RunFacts | Results], value: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments for a dataclass from a JSON object. Raises TypeError or ValueError for a wrong type."""
    arguments = {}
    for declared in fields(kind):
        stored = value.get(declared.name)
        if stored is None:
            continue
        # The factory is a type such as list or dict, which rejects content of another kind.
        factory: Any = declared.default_factory
        arguments[declared.name] = stored if factory is MISSING else factory(stored)
    return arguments


@dataclass(frozen=True, slots=True)
class Results:
    """The results of a run.

    - ``sentences`` state the verdict, and ``reasons`` why it is *unknown*, or other problems.
    - ``notes`` are those of the sentences that no checker wrote: limits of what was checked.
    - ``checkers`` has ``Result.as_json`` by name.
    - For ``operations``, ``latency_ms`` and ``longest_failover_ms`` see ``statistics``.
    - ``outages`` are those of the whole cluster.
    - ``incidents`` has ``Incident.to_json``. It is None in runs of earlier releases. In ``write_incidents``, only
      the writes failed.
    - ``monitor`` has the counters of ``monitor.json``. ``config`` is ``RunConfig.to_json``.
    - ``explanations`` has ``Explanation.to_json`` of each anomaly (raftmon.driver.analysis.anomalies.explain).
    - ``rule_windows`` has rules that were active for a part of the run, as rows like those of faults.
    - ``disturbed`` states why the monitor or raftmon's clients influenced times. This does not affect the verdict.
    - ``leaders_at_once`` has nodes that were leaders at the same time (raftmon.driver.analysis.anomalies.evidence).
    - ``interventions`` states which rules changed data, or killed or paused a node.
    - ``warnings`` states which rules and faults had no effect, and a missed rate. This does not affect the verdict.
    - ``verdicts`` has the separate verdicts on the ``cluster`` and the ``application``, if the run had an application.
    - ``error`` is why the run itself failed, or None. With an error, only ``facts`` are known.
    """

    valid: Valid
    facts: RunFacts
    sentences: list[str] = field(default_factory=list)
    reasons: list[str] = field(default_factory=list)
    checkers: dict[str, CheckerRow] = field(default_factory=dict)
    operations: dict[str, dict[str, Any]] = field(default_factory=dict)
    outages: list[OutageRow] = field(default_factory=list)
    monitor: Counters = field(default_factory=Counters)
    config: dict[str, Any] = field(default_factory=dict)
    error: str | None = None
    explanations: list[ExplanationRow] = field(default_factory=list)
    rule_windows: list[dict[str, Any]] = field(default_factory=list)
    disturbed: list[str] = field(default_factory=list)
    leaders_at_once: list[dict[str, Any]] = field(default_factory=list)
    interventions: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    verdicts: dict[str, str] = field(default_factory=dict)
    notes: list[NoteRow] = field(default_factory=list)
    latency_ms: dict[str, float] = field(default_factory=dict)
    node_outages: list[OutageRow] = field(default_factory=list)
    incidents: list[dict[str, Any]] | None = None
    write_incidents: list[dict[str, Any]] = field(default_factory=list)
    longest_failover_ms: float | None = None

    def details(self, checker: str) -> dict[str, Any]:
        """Return the details of a checker's result. Empty if the checker did not run."""
        return self.checkers[checker]["details"] if checker in self.checkers else {}

    def to_json(self) -> dict[str, Any]:
        """Return the content of ``results.json``."""
        if self.error is not None:
            return {"valid": self.valid.value, "error": self.error, **self.facts.to_json()}
        content = {
            declared.name: getattr(self, declared.name)
            for declared in fields(self)
            if declared.name not in ("facts", "error")
        }
        content["monitor"] = to_builtins(self.monitor) if self.monitor else None
        return {**content, "valid": self.valid.value, **self.facts.to_json()}

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Results:
        """Return the results in ``results.json``. Fields that an older version did not write keep their defaults.

        Raises ValueError or TypeError if the object has other content.
        """
        stored = upgrade_results(value)
        arguments = _read_fields(cls, {**stored, "monitor": None})
        arguments["monitor"] = parse_counters(stored.get("monitor") or {})
        arguments |= {"valid": Valid(stored.get("valid", Valid.UNKNOWN)), "facts": RunFacts.from_json(stored)}
        return cls(**arguments)
