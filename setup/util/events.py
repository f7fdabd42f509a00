"""The kinds of events in a run's ``events.jsonl``, as records. No other module knows an event's name.

``eventlog.py`` writes them, and ``run_log.py`` reads them. To add a kind, add a class. Names and fields are stored, so
they must stay as they are, and a field that is added to an existing kind needs a default.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Literal, TypeVar

import msgspec

from raftmon.setup.util.records import convert_intact_parts

EVENTS_FILE = "events.jsonl"
Level = Literal["info", "warning", "error"]


class RunEvent(msgspec.Struct, kw_only=True):
    """Something that happened at ``time_ns`` (CLOCK_MONOTONIC). The default is the time of the record's creation."""

    NAME: ClassVar[str]
    LEVEL: ClassVar[Level]

    time_ns: int = msgspec.field(default_factory=time.monotonic_ns)

    @property
    def event_name(self) -> str:
        """The field ``event`` of this record's line."""
        return self.NAME

    def to_fields(self) -> dict[str, Any]:
        """Return the other fields of the line. A field that is None is left out."""
        return {name: value for name, value in msgspec.structs.asdict(self).items() if value is not None}


EventT = TypeVar("EventT", bound=RunEvent)
_KINDS: dict[str, type[RunEvent]] = {}
LIVE_PAGE = "raftmon serve"
"""The author of the requests that a click on the live page makes."""
_SIGNALS = ("killed", "paused", "resumed", "frozen")


def _event(name: str, level: Level = "info") -> Callable[[type[EventT]], type[EventT]]:
    """Store the records of a class under ``name``."""

    def register(kind: type[EventT]) -> type[EventT]:
        kind.NAME = name
        kind.LEVEL = level
        _KINDS.update((name.format(what=what), kind) for what in _SIGNALS)
        return kind

    return register


def convert_event(line: Mapping[str, Any]) -> RunEvent | None:
    """Return the record of a line. None if its kind is unknown, as that of a user's own event is.

    Raises msgspec.ValidationError if its time or a required field is missing or damaged.
    """
    kind = _KINDS.get(str(line.get("event")))
    if kind is None:
        return None
    msgspec.convert(line.get("time_ns"), int)  # its default would be the time of reading
    return convert_intact_parts(line, kind, EVENTS_FILE)


# The phases of a run.


@_event("run started")
class RunStarted(RunEvent):
    """``config`` is the run's configuration, as in config.json."""

    config: dict[str, Any]


@_event("server environment")
class ServerEnvironment(RunEvent):
    """The nodes inherit these variables."""

    variables: list[str]


@_event("workload leaves out", "warning")
class WorkloadReduced(RunEvent):
    """The adapter lacks some operations of the workload."""

    sentence: str


@_event("workload began")
class WorkloadBegan(RunEvent):
    """The clients were ordered to begin at ``begin_ns``, which may be later than the order."""

    begin_ns: int


@_event("workload ended")
class WorkloadEnded(RunEvent):
    """The clients have ended."""

    end_ns: int | None = None


@_event("client raised", "warning")
class ClientRaised(RunEvent):
    """An adapter's client raised an exception that is neither Definite nor Indefinite."""

    said: str


@_event("clients stalled", "warning")
class ClientsStalled(RunEvent):
    """raftmon's own clients on ``host`` could hardly run, from ``time_ns`` on."""

    host: str
    length_ns: int


@_event("interrupted")
class Interrupted(RunEvent):
    """The user has interrupted the run."""


@_event("finish requested")
class FinishRequested(RunEvent):
    """The user has ended the workload before its time. The run is checked as usual."""


@_event("cluster down")
class ClusterDown(RunEvent):
    """All nodes and the monitor have ended."""


@_event("no report", "error")
class ReportFailed(RunEvent):
    """The report could not be written."""

    error: str


@_event("run ended")
class RunEnded(RunEvent):
    """``valid`` is the verdict."""

    valid: str


@_event("run failed", "error")
class RunFailed(RunEvent):
    """The run ended with an exception, and has no verdict."""

    error: str
    trace: str


# The nodes' processes.


class NodeEvent(RunEvent, kw_only=True):
    """Something happened to a node, or to the clients on a client host."""

    node: str

    def describe(self) -> str:
        """Return a few words for a timeline, such as ``n1 killed``."""
        return self.event_name.replace("node", self.node, 1)


@_event("node started")
class NodeStarted(NodeEvent):
    """A node was started again, or a spare for the first time. The start of the cluster is not logged."""


class NodeHalted(NodeEvent, kw_only=True):
    """A node has ended or stopped running, ``took_ns`` after the signal of the fault with ``fault_id``."""

    took_ns: int = 0
    fault_id: str = ""


@_event("node killed")
class NodeKilled(NodeHalted):
    """The driver has ended a node with SIGKILL. ``peers`` is what the others saw: ``silence`` or ``resets``."""

    peers: str | None = None


@_event("node lost power")
class NodeLostPower(NodeEvent):
    """A directed test has removed the unsynced data of a node that it had killed. ``lost`` describes that data."""

    lost: str

    def describe(self) -> str:
        """Return a few words for a timeline, such as ``power cut: n1 lost 80 B of wal``."""
        return f"power cut: {self.node} lost {self.lost}"


@_event("node stopped")
class NodeStopped(NodeHalted):
    """The driver has ended a node with SIGTERM, or in order to start it with another server or other data.

    ``exit_code`` is None if the node was down already. Only a crash has ``last_word`` and ``log``, as in ``NodeDied``.
    """

    exit_code: int | None = None
    last_word: str = ""
    log: str = ""


@_event("node died", "error")
class NodeDied(NodeEvent):
    """A node has ended by itself. ``last_word`` is the line of its output that explains it.

    ``log`` is the path of that output, below the run's folder ``nodes``. A node that ``was_removed`` from the members
    has exited without a crash.
    """

    exit_code: int | None = None
    last_word: str = ""
    log: str = ""
    was_removed: bool = False


@_event("node paused")
class NodePaused(NodeHalted):
    """The driver has sent SIGSTOP."""


@_event("node resumed")
class NodeResumed(NodeEvent):
    """The driver has sent SIGCONT."""


@_event("node upgraded")
class NodeUpgraded(NodeEvent):
    """A node was started with another ``server``."""

    server: str


@_event("member changed")
class MemberChanged(NodeEvent):
    """The driver has sent the request that gave a node this ``role`` among the members."""

    role: Literal["voter", "learner", "removed"]

    def describe(self) -> str:
        """Return a few words for a timeline, such as ``n4 made a voter``."""
        return f"{self.node} removed from the members" if self.role == "removed" else f"{self.node} made a {self.role}"


@_event("node refuses clients", "warning")
class NodeRefusesClients(NodeEvent):
    """A node refuses clients while others serve them. ``said`` is its error."""

    said: str


@_event("node begins on other data")
class NodeDataChanged(NodeEvent):
    """A node is about to start with other data than it synced, so that it may break its promises."""


@_event("node-{what}-by-rule", "warning")
class RuleSignalled(NodeEvent):
    """The monitor sent a signal at ``done_ns`` for a packet of ``packet_ns``. ``what`` is one of ``_SIGNALS``.

    A kill has ``peers``, as ``NodeKilled`` does.
    """

    what: str
    rule: str
    packet_ns: int
    done_ns: int
    peers: str | None = None

    @property
    def event_name(self) -> str:
        """The field ``event`` of this record's line, which contains ``what``."""
        return self.NAME.format(what=self.what)

    def describe(self) -> str:
        """Return a few words for a timeline, such as ``n1 killed by rule r1``."""
        return f"{self.node} {self.what} by rule {self.rule}"


@_event("node {what} by rule")
class RuleSignalNoticed(RuleSignalled):
    """The driver has learned of a ``RuleSignalled``. Users' scripts read this line; ``RunLog`` merges the two."""


@_event("program died", "error")
class ProgramDied(RunEvent):
    """A program that runs beside a node's server has failed. ``last_word`` and ``log`` are as in ``NodeDied``."""

    node: str
    program: str
    exit_code: int
    last_word: str = ""
    log: str = ""


@_event("status")
class Status(RunEvent):
    """A node reports a new ``role``: leader or follower, or else it is silent and has no ``term``."""

    node: str
    role: Literal["leader", "follower", "silent"]
    term: int | None = None


@_event("status unknown", "warning")
class StatusUnknown(RunEvent):
    """The query of the nodes' status raised an exception."""

    error: str


# Faults.


class FaultEvent(RunEvent, kw_only=True):
    """A step in the life of the fault with the name ``fault``. Its signals and rules carry its ``fault_id``."""

    fault: str
    fault_id: str = ""
    sentence: str = ""


@_event("fault waits")
class FaultWaits(FaultEvent):
    """A fault waits for the monitor's trigger with this name."""

    trigger: str


@_event("fault triggered")
class FaultTriggered(FaultEvent):
    """A fault's trigger has fired on the packet of ``packet_ns``."""

    packet_ns: int | None = None


@_event("fault started")
class FaultStarted(FaultEvent):
    """A fault is in force on ``nodes``. ``lost_data`` says what each node's disk lost. See ``FaultRecord``."""

    effect: str = ""
    owner: Literal["plan", "test"] = "plan"
    hard: str = ""
    nodes: list[str] = []
    links: list[str] = []
    mechanisms: list[str] = []
    wait_ns: int = 0
    lost_data: dict[str, str] = {}
    changes_members: bool = False
    leader_witness: str | None = None
    reaction_ms: float | None = None


@_event("fault healed")
class FaultHealed(FaultEvent):
    """A fault has ended. ``receipt`` is the verdict of its receipt, and ``shown_by`` the evidence."""

    receipt: str | None = None
    shown_by: str | None = None


@_event("fault unavailable")
class FaultUnavailable(FaultEvent):
    """A fault is impossible on this cluster."""


@_event("fault failed")
class FaultFailed(FaultEvent):
    """The start of a fault raised an exception."""


@_event("fault not healed")
class FaultNotHealed(FaultEvent):
    """The heal of a fault raised an exception."""


@_event("operation called")
class OperationCalled(RunEvent):
    """A call of the API that a ``fault`` made has ended after ``took_ns``. It reached ``nodes``."""

    fault: str
    nodes: list[str]
    took_ns: int
    fault_id: str = ""


@_event("clock shifted")
class ClockShifted(RunEvent):
    """The wall clocks of ``nodes`` are ``offset_ns`` ahead, and from here on gain ``rate`` of the time that goes by.

    ``log_bytes`` has the size of each of their logs at this time, by its path below the run's folder ``nodes``.
    """

    nodes: list[str]
    offset_ns: int = 0
    rate: float = 0.0
    log_bytes: dict[str, int] = {}


@_event("health after fault")
class HealthAfterFault(RunEvent):
    """Whether a quorum answered after the heal. None if that was not awaited."""

    fault: str
    healthy: bool | None = None


@_event("step receipt")
class StepReceipt(RunEvent):
    """The receipt of a ``step`` of a search or a test, such as ``kill n1``."""

    step: str
    receipt: str
    shown_by: str
    fault_id: str = ""


# Rules, as the driver sees them.


@_event("rules added")
class FaultRulesAdded(RunEvent):
    """The driver has added the ``rules`` of a fault under one ``name``."""

    name: str
    rules: list[str]
    fault_id: str = ""


@_event("rules removed")
class FaultRulesRemoved(RunEvent):
    """The driver has removed a fault's rules. The user had removed those in ``before`` already."""

    name: str
    before: list[str] | None = None


@_event("links cut at senders")
class SendersCut(RunEvent):
    """All senders of ``links`` drop their packets, which the monitor therefore does not see."""

    name: str
    links: list[str]
    fault_id: str = ""


@_event("links joined at senders")
class SendersJoined(RunEvent):
    """The first sender is about to end the ``SendersCut`` with this name."""

    name: str


@_event("rules lifted")
class UserRulesLifted(RunEvent):
    """The user's ``rules``, each a ``name`` and its text as ``rule``, are not in force until ``UserRulesRestored``."""

    rules: list[dict[str, str]]
    purpose: str


@_event("rules restored")
class UserRulesRestored(RunEvent):
    """The lifted rules are in force again."""


@_event("monitor hung", "error")
class MonitorHung(RunEvent):
    """The monitor gave no sign of life for ``still_s``, and is killed."""

    still_s: float


@_event("monitor died", "error")
class MonitorDied(RunEvent):
    """The monitor has ended by itself, with this exit status."""

    status: int | None = None


# The monitor.


class MonitorEvent(RunEvent, kw_only=True):
    """An event of the monitor's process."""


@_event("monitor-started")
class MonitorStarted(MonitorEvent):
    """The monitor takes packets from the ``queue``."""

    queue: int
    mode: str
    pid: int


@_event("monitor-ended")
class MonitorEnded(MonitorEvent):
    """The monitor has written its counters. ``disturbed`` lists what disturbed the run."""

    packets: int
    disturbed: list[str]


@_event("every packet is queued")
class KernelPathRefused(MonitorEvent):
    """The kernel cannot forward and copy the packets of links without rules."""

    why: str


@_event("every packet is queued from now on", "warning")
class KernelPathEnded(MonitorEvent):
    """The kernel has stopped forwarding the packets of links without rules."""

    error: str


@_event("own-error", "error")
class MonitorFailed(MonitorEvent):
    """The monitor's own code raised an exception on a packet. Only the first is logged."""

    error: str
    traceback: str


@_event("script", "warning")
class ScriptNote(MonitorEvent):
    """A note of a rules file, or about one."""

    text: str


@_event("script-rejected", "warning")
class ScriptRejected(MonitorEvent):
    """A rules file was changed, and its new version cannot be used. The previous one stays in force."""

    path: str
    error: str


@_event("rule-failed", "warning")
class RuleFailed(MonitorEvent):
    """A user's rule raised an exception."""

    rule: str
    traceback: str


@_event("trigger-failed", "warning")
class TriggerFailed(MonitorEvent):
    """A trigger fired, and its rule was refused."""

    trigger: str
    error: str


@_event("node gets an unrecorded message")
class UnrecordedMessage(MonitorEvent):
    """The monitor is about to forge a ``kind`` of message, or to deliver one again. ``how`` says which."""

    how: str
    kind: str


# Requests to the monitor's control socket.


class Requested(MonitorEvent, kw_only=True):
    """The monitor has carried out a request of this ``author``."""

    author: str


@_event("clock-began")
class ClockBegan(Requested):
    """Second 0 of the faults' clock is ``at_ns``."""

    at_ns: int


@_event("kill-requested")
class KillRequested(Requested):
    """A user has had the monitor kill a node. The ``RuleSignalled`` of the rule ``name`` has the time."""

    node: str
    name: str = ""


@_event("start-requested")
class StartRequested(Requested):
    """A user wants a node back that a rule has killed."""

    node: str


@_event("flushed")
class PacketsFlushed(Requested):
    """Delayed packets were delivered at once."""

    packets: int


@_event("paused")
class RulesPaused(Requested):
    """All packets pass the rules."""


@_event("resumed")
class RulesResumed(Requested):
    """The rules act again."""


@_event("stop-asked")
class StopRequested(Requested):
    """The monitor is about to end."""


@_event("trigger-removed")
class TriggerRemoved(Requested):
    """The trigger with this name was removed."""

    name: str


@_event("messages-released")
class MessagesReleased(Requested):
    """The rule ``name`` has released messages. ``messages`` has the first of them."""

    name: str
    messages: list[Any]


@_event("messages-taken")
class MessagesTaken(Requested):
    """A program takes the messages of the Raft groups whose names begin with ``group``."""

    group: str


@_event("message-delivered-again")
class MessageRedelivered(Requested):
    """The recorded message with the number ``message`` was delivered to the node ``to``."""

    message: int
    to: str
    text: str

    def describe(self) -> str:
        """Return a few words for a timeline."""
        return f"message {self.message} was delivered again to {self.to}: {self.text}"


class RulesChanged(Requested, kw_only=True):
    """The active rules have changed. ``rules`` is their number afterwards."""

    rules: int


@_event("rule-added")
class RuleAdded(RulesChanged):
    """``rule`` is a line, an object, or the lines of those rules that had waited for a leader."""

    rule: Any
    name: str = ""


@_event("rules-added")
class RulesAdded(RulesChanged):
    """``rule`` lists lines or objects."""

    rule: list[Any]


@_event("rule-removed")
class RuleRemoved(RulesChanged):
    """The rule with this name was removed."""

    name: str


@_event("rules-set")
class RulesSet(RulesChanged):
    """All rules were replaced. ``items`` has the first of the new ones."""

    items: list[Any]


@_event("trigger-fired")
class TriggerFired(RulesChanged):
    """The rule of this trigger was added."""

    trigger: str


@_event("rules-healed")
class RulesHealed(RulesChanged):
    """All rules were removed, except those of rules files."""


@_event("rules-lifted")
class RulesLifted(RulesChanged):
    """Rules were removed until ``RulesRestored``."""


@_event("rules-restored")
class RulesRestored(RulesChanged):
    """The lifted rules were put back."""


@_event("scripts-loaded")
class ScriptsLoaded(RulesChanged):
    """A rules file that has changed was loaded again."""
