"""The record of a run's ``results.json`` and ``facts.json`` (docs/reference/formats.md).

Some things only the live run can observe, such as whether a quorum answered after the heal. These are the
``RunFacts``. A verdict is made later, from the facts and the recorded files, and perhaps by another process. The
obvious design has a class for results that were just computed, and a dictionary for those that are read from the file.
But then each reader needs both forms, and the two descriptions of the file drift apart.

So there is one record. ``Results`` are the facts and all that was concluded from them, in one flat object as in the
file. ``Recording.results`` reads the record, and ``results_writer`` writes it. Times that end in ``_ns`` are
CLOCK_MONOTONIC.
"""

from __future__ import annotations

import enum
from typing import Any

from msgspec import Struct, field
from msgspec.structs import fields

from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.exemption import Exemption
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.final_check import FinalCheck
from raftmon.driver.storage.incidents import Incident
from raftmon.driver.storage.valid import Valid
from raftmon.monitor.stored_counters import Counters


class LeaderAt(Struct, frozen=True, omit_defaults=True):
    """The leader at some time. ``term`` is 0 if the system has none, ``group`` the Raft group if there are several."""

    leader: str
    term: int
    group: str = ""


class FinalReads(Struct, frozen=True, omit_defaults=True):
    """The reads through each node after the last heal."""

    wanted: int  # through each node
    made: int  # the responses of the node with the fewest
    unread: int  # the reads that no node answered
    by_node: dict[str, int] = {}  # the responses of each node
    error: str = ""  # the first failure
    advice: str = ""  # what the system's file lacks


NO_FINAL_READS = FinalReads(wanted=0, made=0, unread=0)


class ExitKind(enum.StrEnum):
    """How a program of a node has ended, if that is not what a fault, a rule or a test asked for."""

    BY_ITSELF = "by itself"
    CRASH_IN_STOP = "crash in a stop"
    HANG_IN_STOP = "hang in a stop"
    UNDECLARED_CODE_IN_STOP = "undeclared code in a stop"

    @property
    def is_crash(self) -> bool:
        """Whether users see it as a crash. Only the verdict can judge the others."""
        return self in (ExitKind.BY_ITSELF, ExitKind.CRASH_IN_STOP)


class ExitRow(Struct, frozen=True):
    """Such an end of a node's server, whose ``program`` is the node's name, or of a program beside it.

    In a stop, ``at_ns`` is the time of SIGTERM, and ``grace_s`` the time until SIGKILL. The program ``stayed_down`` if
    its node was not started again. It ``has_crashed`` unless it is known to have ended without a fatal signal or a
    crash report.
    """

    node: str
    program: str
    at_ns: int
    exit_code: int | None
    how: ExitKind
    grace_s: float
    stayed_down: bool
    has_crashed: bool = True


class ConnectionWaitRow(Struct, frozen=True):
    """A time in which the programs on a client host tried to reach a node, and none replied."""

    host: str
    start_ns: int
    stop_ns: int
    at_least: bool  # no reply came until the end
    is_outage: bool  # meanwhile no host had a reply or a working connection


class ActionsOfTest(Struct, kw_only=True):
    """What a test did that a run never does. ``analysis/verdict/preconditions.py`` says what follows for the checks."""

    ran_workload: bool = False  # clients worked until their final reads
    expects_no_service: bool = False  # they began with ``at_least=0``, and no operation succeeded
    has_failed: bool = False  # the test's own code did not pass
    given_rules: list[str] = []  # the names of the rules that came from the command line, and not from the test
    undone_periods_ns: list[tuple[int, int]] = []  # from a backup to its restore
    forced_ns: int = 0  # when a node first started with one of the adapter's ``forcing_flags``


class RunFacts(Struct, kw_only=True):
    """What only the live run can observe. The facts are saved however the run ends. None: it did not get that far."""

    began_ns: int | None = None  # the call of the clients' first operation
    ended_ns: int | None = None  # the end of their last one
    leader_before: LeaderAt | None = None
    leader_after: LeaderAt | None = None
    health_before: bool | None = None  # whether a quorum responded
    health_after: bool | None = None
    clients: FleetStats = field(default_factory=FleetStats)
    deaths: list[str] = []  # a sentence for each node that exited by itself
    exits: list[ExitRow] = []
    not_serving: dict[str, float] = {}  # the seconds for which each running voter was awaited in vain
    final_check: FinalCheck | None = None
    running: list[str] | None = None  # the nodes that ran after the final reads
    final_reads: FinalReads = NO_FINAL_READS
    interrupted: bool = False  # a signal ended the work early
    faults: list[FaultRecord] = []
    lifted_rules: list[str] | None = None  # the user's rules that were lifted at ``ended_ns``; None if all stayed
    connection_waits: list[ConnectionWaitRow] = []
    out_of_space: bool = False  # a nearly full disk ended the work early
    requires_acts: bool = False  # a named fault or a given rule that had no effect makes the run *unknown*
    test_actions: ActionsOfTest | None = field(default=None, name="liberties")  # only the run of a test has them
    unrecorded_keys: list[str] = []  # keys, as text, that a client changed whose calls are not in the history
    doubtful_keys: list[str] = []  # keys that such a client may have changed
    settled_checks: list[str] = []  # those whose evidence is not in the recording, so that only a stored result counts

    @property
    def stayed_down(self) -> list[ExitRow]:
        """The programs that ended by themselves, and were not started again."""
        return [row for row in self.exits if row.stayed_down and row.how is ExitKind.BY_ITSELF]

    def list_facts(self) -> dict[str, Any]:
        """Return the facts by name, as arguments for ``Results``."""
        return {name: getattr(self, name) for name in RunFacts.__struct_fields__}


STORED_FACTS = tuple(fact.encode_name for fact in fields(RunFacts))
"""The keys of the facts in ``results.json`` and ``facts.json``."""


class CheckerRow(Struct, frozen=True):
    """A checker's ``Result``. ``sentence`` is composed of ``valid``, ``text``, ``remedy`` and ``extent``."""

    valid: Valid
    checker: str
    sentence: str = ""
    text: str = ""
    remedy: str = ""
    extent: str = ""
    seconds: float = 0.0
    details: dict[str, Any] = {}
    advice: list[str] = []
    counterexample: dict[str, Any] | None = None


class KnownBugRow(Struct, frozen=True):
    """A ``KnownBug`` that fits an anomaly and the servers' versions. ``link`` is empty if it has no report."""

    name: str
    title: str
    link: str
    fixed_in: list[str]


class Explanation(Struct, frozen=True):
    """The explanation of the anomaly that ``checker`` found."""

    checker: str
    anomaly: str = ""  # the checker's sentence
    blame: str = ""  # the sentence about the cause
    clients: tuple[str, ...] = ()  # the results that clients got
    wire: tuple[str, ...] = ()  # what was proposed and committed, and which messages arrived twice
    nodes: tuple[str, ...] = ()  # what each node stores, and what its disk kept over a restart
    known: str = ""  # the sentence that names the ``known_bugs``
    rule_only: bool = False  # ``blame`` only repeats the broken property of Raft
    messages: tuple[str, ...] = ()  # those that broke the rule
    finding: str = ""  # the short form of ``anomaly``
    has_cause: bool = True
    repeats: str = ""  # the checker that found the same anomaly first
    known_bugs: tuple[KnownBugRow, ...] = ()


class NoteRow(Struct, frozen=True):
    """A limit of what was checked, which changes no verdict. ``topic`` is the label of its line in the summary."""

    topic: str
    text: str


class OutageRow(Struct, omit_defaults=True):
    """A time in which no operation succeeded. With ``node``, it is about the operations that were sent to that node."""

    start_s: float
    ms: float
    at_least: bool  # it had not ended when the clients stopped, so ``ms`` is a lower bound
    during: dict[str, float]  # how many of its ms lie in each fault
    timeout_ms: float | None = None  # the clients' timeout, if the outage ended with their first request after it
    outlasted: str | None = None  # a fault that was healed ``after_heal_ms`` before the end
    after_heal_ms: float | None = None
    next_fault: str | None = None  # a fault that began after that heal, and before the end
    backoff_ms: float | None = None  # from that heal to TCP's next retransmission between the node and a leader
    node: str | None = None
    halted_ms: float | None = None  # in which the node was down or paused
    failover_ms: float | None = None  # until a new leader first committed an entry


class OperationCounts(Struct, frozen=True, omit_defaults=True):
    """The operations of one function by their outcome, without the final reads."""

    ok: int
    fail: int
    info: int
    latency_ms: dict[str, float]  # p50, p99 and max of the ok operations; empty if there are none
    lost_races: int = 0  # those of ``fail`` that found another value than expected
    last_errors: int = 0  # the calls after the last answered one, if other functions were served meanwhile
    last_error: str = ""  # the most common error of those


class OverlapRow(Struct, frozen=True):
    """A ``LeaderOverlap``: two nodes that were leaders at the same time."""

    nodes: tuple[str, str]
    terms: tuple[int, int]
    group: str
    start_ns: int
    stop_ns: int
    witness: str
    ms: float
    sentence: str


class TestRow(Struct, kw_only=True):
    """The test that made a run."""

    name: str = ""
    title: str = ""  # as ``raftmon test`` shows it
    outcome: str = ""  # what ``raftmon test`` says
    own_outcome: str = ""  # how the test's own code ended
    rule: str = ""
    statement: str = ""  # the beginning of the test's docstring
    finding: str = ""  # why its own code did not pass
    evidence: list[str] = []  # further lines, such as the messages that broke ``rule``
    known_bugs: list[KnownBugRow] = []  # those that the server showed
    crashed: list[str] = []  # the programs whose end the test did not expect
    is_checked: bool = True  # false if the test was broken off, so that no checker can judge its run
    left_out: list[str] = []  # the checkers that cannot judge its run


class ScenarioRow(Struct, kw_only=True):
    """The result of an attempt of ``raftmon reproduce``. Its times are UNIX times."""

    name: str = ""
    title: str = ""
    needs: str | None = None
    sources: list[str] = []
    outcome: str = ""
    sentence: str | None = None
    mistake: bool = False  # the user's file raised an exception
    missing: str = ""  # a server that has to be installed first
    seconds: float = 0.0
    run: str = ""
    began_s: float = 0.0
    ended_s: float = 0.0
    blame: list[str] = []
    forged: list[str] = []  # such as "MsgTimeoutNow from n1 to n3"


class Results(RunFacts, kw_only=True):
    """The facts of a run, and what was concluded from them. A run that failed has only its facts and its ``error``."""

    valid: Valid = Valid.UNKNOWN
    error: str | None = None
    reasons: list[str] = []  # why the verdict is *unknown*, and other problems of the run
    checkers: dict[str, CheckerRow] = {}
    explanations: list[Explanation] = []
    exemptions: list[Exemption] = []
    verdicts: dict[str, Valid] = {}  # on the ``cluster`` and the ``application``, if the run had one

    # These change no verdict.
    notes: list[NoteRow] = []
    warnings: list[str] = []  # rules and faults without effect, and a missed rate
    interventions: list[str] = []  # rules that changed data, or killed or paused a node
    disturbed: list[str] = []  # why the monitor or raftmon's own clients influenced the times

    # What was measured.
    operations: dict[str, OperationCounts] = {}
    latency_ms: dict[str, float] = {}
    incidents: list[Incident] | None = None  # None if they were not computed
    write_incidents: list[Incident] = []  # in which only the writes failed
    outages: list[OutageRow] = []  # of the whole cluster
    node_outages: list[OutageRow] = []
    longest_failover_ms: float | None = None
    leaders_at_once: list[OverlapRow] = []
    rule_windows: list[FaultRecord] = []  # the rules that were active for a part of the run
    monitor: Counters = field(default_factory=Counters)

    # What made the run.
    settings: StoredSettings = field(name="config", default_factory=StoredSettings)
    test: TestRow | None = None
    scenario: ScenarioRow | None = None
    experiment: dict[str, Any] | None = None  # the figures of ``raftmon compare --scenarios``

    @property
    def sentences(self) -> list[str]:
        """The sentence of each checker, and the notes. Assumptions that hold are not worth a sentence."""
        sentences = []
        for name, row in self.checkers.items():
            if name != "assumptions" or row.valid is not Valid.YES:
                sentences.append(row.sentence)
        return sentences + [note.text for note in self.notes]

    def details(self, checker: str) -> dict[str, Any]:
        """Return the details of a checker's result. Empty if the checker did not run."""
        return self.checkers[checker].details if checker in self.checkers else {}
