"""What happened in a run, from its events: downtimes, pauses, leaderships and the periods of faults.

Every verdict, diagnosis, timeline and page takes these periods from here, so that they agree.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TypeVar

from msgspec.structs import replace

from raftmon.setup.util.events import (
    ClientsStalled,
    EventT,
    FaultHealed,
    FaultStarted,
    NodeDied,
    NodeEvent,
    NodeHalted,
    NodeKilled,
    NodePaused,
    NodeResumed,
    NodeStarted,
    NodeStopped,
    RuleSignalled,
    RunEvent,
    SendersCut,
    SendersJoined,
    Status,
    WorkloadEnded,
)

_PeriodT = TypeVar("_PeriodT", bound="LoggedPeriod")
_HOW_IT_ENDED = {NodeKilled: "was killed", NodeStopped: "was stopped", NodeDied: "ended by itself"}


@dataclass(kw_only=True)
class LoggedPeriod:
    """A time from ``start_ns`` to ``stop_ns``, which is None if the period lasts until the log ends."""

    start_ns: int
    stop_ns: int | None = None

    def contains(self, time_ns: int) -> bool:
        """Whether the period had begun and not yet ended at a time."""
        return self.start_ns <= time_ns and (self.stop_ns is None or time_ns < self.stop_ns)

    def overlaps(self, since_ns: int, until_ns: int) -> bool:
        """Whether any part of the period lies between two times."""
        return self.start_ns <= until_ns and (self.stop_ns is None or since_ns < self.stop_ns)


@dataclass(kw_only=True)
class Halt(LoggedPeriod):
    """A time in which a node was down or paused. ``cause`` is the event that began it."""

    node: str
    cause: NodeEvent

    @property
    def signalled_ns(self) -> int:
        """When the signal was sent. After SIGTERM, a node works on until ``start_ns``, and may hand over meanwhile."""
        return self.start_ns - (self.cause.took_ns if isinstance(self.cause, NodeHalted) else 0)

    @property
    def predicate(self) -> str:
        """What happened to the node, such as ``was killed by a rule``."""
        if isinstance(self.cause, RuleSignalled):
            return f"was {self.cause.what} by a rule"
        return _HOW_IT_ENDED.get(type(self.cause), "was paused")


@dataclass(kw_only=True)
class ReportedLeadership(LoggedPeriod):
    """A time in which a node reported that it leads. ``term`` is the last that it reported, or 0."""

    node: str
    term: int


@dataclass(kw_only=True)
class FaultPeriod(LoggedPeriod):
    """A time in which a fault was in force. ``started`` has its name and its effect."""

    started: FaultStarted
    healed: FaultHealed | None = None


@dataclass(kw_only=True)
class SenderCutPeriod(LoggedPeriod):
    """A time in which no packet of ``links`` left its sender."""

    links: list[str]
    fault_id: str


@dataclass(kw_only=True)
class ClientStall(LoggedPeriod):
    """A time in which raftmon's own clients on ``host`` could hardly run. ``is_injected``: a fault had paused them."""

    stop_ns: int = 0
    host: str
    is_injected: bool


class RunLog:
    """A run's ``events`` in the order of time, and its ``downtimes``, ``pauses``, ``leaderships`` and ``faults``.

    ``sender_cuts`` are the cuts that the monitor does not know of, and ``client_stalls`` concern raftmon's clients.
    Each list of periods is in the order of their start. A signal of a rule occurs once, at the time when it was sent.
    A signal without an effect, such as the kill of a dead node, is left out. ``written`` has all events as they came.
    """

    def __init__(self, events: Iterable[RunEvent] = ()) -> None:
        self.written = list(events)
        self.events: list[RunEvent] = []
        self.downtimes: list[Halt] = []
        self.pauses: list[Halt] = []
        self.leaderships: list[ReportedLeadership] = []
        self.faults: list[FaultPeriod] = []
        self.sender_cuts: list[SenderCutPeriod] = []
        self.workload_end_ns: int | None = None
        self._cut: dict[str, SenderCutPeriod] = {}
        self._down: dict[str, Halt] = {}
        self._paused: dict[str, Halt] = {}
        self._leading: dict[str, ReportedLeadership] = {}
        for event in sorted(_merge_signals(self.written), key=lambda event: event.time_ns):
            if not self._changes_nothing(event):
                self.events.append(event)
                self._add(event)
        self._starts = self.select(NodeStarted)
        self.client_stalls = list(map(self._read_stall, self.select(ClientsStalled)))

    @property
    def halts(self) -> list[Halt]:
        """The downtimes, and then the pauses."""
        return [*self.downtimes, *self.pauses]

    def select(self, kind: type[EventT]) -> list[EventT]:
        """Return the events of one kind."""
        return [event for event in self.events if isinstance(event, kind)]

    def find_end_ns(self, node: str, since_ns: int, until_ns: int) -> int | None:
        """Return when a node's process first ended after ``since_ns`` and by ``until_ns``, or None."""
        ends_ns = (downtime.start_ns for downtime in self.downtimes if downtime.node == node)
        return next((end_ns for end_ns in ends_ns if since_ns < end_ns <= until_ns), None)

    def ran_throughout(self, node: str, since_ns: int, until_ns: int) -> bool:
        """Whether a node neither ended nor started between two times."""
        return self.find_end_ns(node, since_ns, until_ns) is None and not self._started_in(node, since_ns, until_ns)

    def restarted_between(self, node: str, since_ns: int, until_ns: int) -> bool:
        """Whether a node both ended and started again between two times."""
        end_ns = self.find_end_ns(node, since_ns, until_ns)
        return end_ns is not None and self._started_in(node, end_ns, until_ns)

    def find_leadership(self, node: str, at_ns: int) -> ReportedLeadership | None:
        """Return the leadership that a node claimed at a time, or None."""
        return next((each for each in self.leaderships if each.node == node and each.contains(at_ns)), None)

    def _read_stall(self, event: ClientsStalled) -> ClientStall:
        stop_ns = event.time_ns + event.length_ns
        is_injected = any(pause.node == event.host and pause.overlaps(event.time_ns, stop_ns) for pause in self.pauses)
        return ClientStall(start_ns=event.time_ns, stop_ns=stop_ns, host=event.host, is_injected=is_injected)

    def _started_in(self, node: str, since_ns: int, until_ns: int) -> bool:
        return any(start.node == node and since_ns < start.time_ns <= until_ns for start in self._starts)

    def _changes_nothing(self, event: RunEvent) -> bool:
        match event:
            case NodeKilled() | NodeStopped() | NodeDied() | RuleSignalled(what="killed"):
                return event.node in self._down
            case NodePaused() | RuleSignalled(what="paused"):
                return event.node in self._down or event.node in self._paused
            case NodeResumed() | RuleSignalled(what="resumed"):
                return event.node not in self._paused
        return False

    def _add(self, event: RunEvent) -> None:
        match event:
            case NodeKilled() | NodeStopped() | NodeDied() | RuleSignalled(what="killed"):
                _end(self._paused, event.node, event.time_ns)
                _end(self._leading, event.node, event.time_ns)
                _begin(self._down, self.downtimes, event)
            case NodePaused() | RuleSignalled(what="paused"):
                _begin(self._paused, self.pauses, event)
            case NodeResumed() | RuleSignalled(what="resumed"):
                _end(self._paused, event.node, event.time_ns)
            case NodeStarted():
                _end(self._down, event.node, event.time_ns)
            case Status(role="leader"):
                self._note_leader(event)
            case Status():
                _end(self._leading, event.node, event.time_ns)
            case FaultStarted():
                self.faults.append(FaultPeriod(start_ns=event.time_ns, started=event))
            case FaultHealed():
                self._heal(event)
            case SendersCut():
                self._cut[event.name] = SenderCutPeriod(
                    start_ns=event.time_ns, links=event.links, fault_id=event.fault_id
                )
                self.sender_cuts.append(self._cut[event.name])
            case SendersJoined():
                _end(self._cut, event.name, event.time_ns)
            case WorkloadEnded():
                self.workload_end_ns = event.time_ns

    def _note_leader(self, status: Status) -> None:
        if status.node not in self._leading:
            self._leading[status.node] = ReportedLeadership(start_ns=status.time_ns, node=status.node, term=0)
            self.leaderships.append(self._leading[status.node])
        self._leading[status.node].term = status.term or 0

    def _heal(self, healed: FaultHealed) -> None:
        """End the fault with this id, or if the event has none, the oldest of its name that is in force."""
        for fault in self.faults:
            is_named = fault.started.fault == healed.fault and healed.fault_id in ("", fault.started.fault_id)
            if fault.stop_ns is None and is_named:
                fault.healed = healed
                fault.stop_ns = healed.time_ns
                return


def _merge_signals(events: Iterable[RunEvent]) -> Iterator[RunEvent]:
    """Yield the events, with one for each signal of a rule, which both the monitor and the driver log."""
    seen = set()
    for event in events:
        if not isinstance(event, RuleSignalled):
            yield event
        elif (signal := (event.node, event.what, event.done_ns)) not in seen:
            seen.add(signal)
            yield replace(event, time_ns=event.done_ns)


def _begin(ongoing: dict[str, Halt], halts: list[Halt], cause: NodeEvent) -> None:
    ongoing[cause.node] = Halt(start_ns=cause.time_ns, node=cause.node, cause=cause)
    halts.append(ongoing[cause.node])


def _end(ongoing: dict[str, _PeriodT], name: str, time_ns: int) -> None:
    if name in ongoing:
        ongoing.pop(name).stop_ns = time_ns
