"""The records of an account. Times are on the clock of the message database."""

from __future__ import annotations

import itertools
from bisect import bisect_right
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.analysis.account.bursts import Burst, select_between
from raftmon.driver.analysis.anomalies.evidence import LeaderOverlap
from raftmon.driver.analysis.messages.links import Contact, LinkHold
from raftmon.driver.histories.outage import Outage
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.setup.util.events import MemberChanged
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import RunLog

MOMENT_NS = 100_000_000
"""Bounds that are closer than this are stated as one time."""
TRIPS_PER_CALL = 10
"""Over links, in a healthy cluster. A follower's read takes six, and four more if it waits for the read before it."""
_MIN_VACANCY_NS = 500_000_000
_CLOCKS_NS = 1_000_000  # between the capture's times and those of the rules


class Role(StrEnum):
    """What a node is in its Raft group."""

    LEADER = "leader"
    CANDIDATE = "candidate"
    PRE_CANDIDATE = "pre-candidate"
    FOLLOWER = "follower"
    DOWN = "down"
    SUPERSEDED = "superseded"  # another node leads a newer term, and nothing shows that this one has noticed
    UNKNOWN = "unknown"  # its messages show only its term


class Reason(StrEnum):
    """Why a node took a role."""

    START = "start"  # a candidate, before the recording has a leader or just after its own start
    SILENCE = "silence"  # a candidate whose election timer ran out
    TRANSFER = "transfer"  # a candidate that the leader chose
    ELECTED = "elected"
    NEWER_TERM = "newer term"  # a leader received one of ``RoleChange.deposers``
    NO_QUORUM = "no quorum"  # a leader gave up by itself, and no majority was answering it
    RESIGNED = "resigned"  # a leader gave up by itself
    FOLLOWS = "follows"  # it answered the leader of its term, or a candidate
    ENDED = "ended"
    RESTARTED = "restarted"
    UNKNOWN = "unknown"


class Deposer(NamedTuple):
    """A message that tells a leader of a newer term. One of ``rules`` may have rewritten or forged it (``how``)."""

    kind: str
    term: int
    source: str
    how: str = ""
    rules: tuple[str, ...] = ()

    @property
    def alteration(self) -> str:
        """Such as ``rewritten by rule r1``. Empty for a message that arrived as it was sent."""
        return f"{self.how} by rule {' or '.join(self.rules)}" if self.rules else self.how


@dataclass(kw_only=True, slots=True)
class RoleChange:
    """A node took a role between ``earliest_ns`` and ``latest_ns``, and still had it at ``last_sign_ns``.

    For a role that only waiting messages show, ``last_sign_ns`` is ``earliest_ns``.
    """

    group: str
    node: str
    role: Role
    term: int
    earliest_ns: int
    latest_ns: int
    last_sign_ns: int
    reason: Reason = Reason.UNKNOWN
    packet: int | None = None
    ends: RoleChange | None = None  # the leadership that ends with this change
    deposers: tuple[Deposer, ...] = ()  # several if they arrived together
    unheard_since_ns: int | None = None  # since when a leader had not heard a majority, or a candidate a leader

    @property
    def is_dated(self) -> bool:
        """Whether the bounds amount to one time."""
        return self.latest_ns - self.earliest_ns <= MOMENT_NS

    def make_next(self, role: Role, earliest_ns: int, latest_ns: int, reason: Reason = Reason.UNKNOWN) -> RoleChange:
        """Return the node's next change in this term, which no message shows. It ends this one if that led."""
        return RoleChange(
            group=self.group,
            node=self.node,
            role=role,
            term=self.term,
            earliest_ns=earliest_ns,
            latest_ns=latest_ns,
            last_sign_ns=earliest_ns,
            reason=reason,
            ends=self if self.role is Role.LEADER else None,
        )


class KnownRole(NamedTuple):
    """What is known of a node from a time on."""

    group: str
    node: str
    since_ns: int
    term: int
    role: Role


class TermStart(NamedTuple):
    """A node entered a term between two times."""

    term: int
    earliest_ns: int
    latest_ns: int


class DatedElection(NamedTuple):
    """A candidacy, from its last round of pre-votes on. ``winner`` is the leadership of its term."""

    candidacy: RoleChange
    start_ns: int
    voters: tuple[str, ...]
    winner: RoleChange | None
    lost_voters: tuple[str, ...] = ()  # whose votes did not arrive while it was a candidate

    @property
    def victory(self) -> RoleChange | None:
        """The leadership that this candidate won, or None."""
        return self.winner if self.winner is not None and self.winner.node == self.candidacy.node else None


class LogEnd(NamedTuple):
    """The last entry of a log. Raft compares logs in this order."""

    term: int
    entry: int


@dataclass(frozen=True, kw_only=True, slots=True)
class VoteRefusal:
    """A voter's first refusal of a candidate in a term. Its grounds are None unless messages show them."""

    group: str
    time_ns: int
    packet: int
    voter: str
    candidate: str
    term: int
    is_pre_vote: bool
    candidate_log: LogEnd
    longer_log: LogEnd | None  # the voter's reaches at least this far
    voted_for: str | None
    leader: str | None  # that had won this term or a later one
    voter_term: int


class Replacement(NamedTuple):
    """A node gave up its entries of ``term`` for those of ``leader``. It may have had more, which it never sent."""

    group: str
    earliest_ns: int
    latest_ns: int
    packet: int
    node: str
    term: int
    first_entry: int
    last_entry: int
    leader: str


class TcpStall(NamedTuple):
    """A stream of messages stood still until TCP's retransmission at ``stop_ns``."""

    source: str
    target: str
    previous_try_ns: int
    stop_ns: int
    packet: int = 0

    def spans(self, heal_ns: int) -> bool:
        """Whether TCP had last tried before a heal, and tried again after it."""
        return self.previous_try_ns - _CLOCKS_NS <= heal_ns < self.stop_ns


class Packets(NamedTuple):
    """What the packets show beyond their messages. ``stalls`` are by their end, and ``contacts`` by node."""

    stalls: Sequence[TcpStall] = ()
    contacts: Mapping[str, Sequence[Contact]] = {}
    holds: Sequence[LinkHold] | None = None  # None without the packets


class Tenure(NamedTuple):
    """The time in which a leader had a majority of the ``voters``. ``end`` is the change of its role, if any."""

    node: str
    term: int
    start_ns: int
    stop_ns: int
    voters: Collection[str]
    end: RoleChange | None = None
    packet: int = 0
    earliest_ns: int = 0  # if ``start_ns`` is only an upper bound


@dataclass(frozen=True, kw_only=True)
class RaftAccount:
    """What became of the nodes. Each node's ``roles`` are in the order in which it had them."""

    group: str = ""  # through which the clients' writes go
    roles: Sequence[RoleChange] = ()
    elections: Sequence[DatedElection] = ()
    refusals: Sequence[VoteRefusal] = ()  # in the order of time
    replacements: Sequence[Replacement] = ()
    overlaps: Sequence[LeaderOverlap] = ()
    first_commits_ns: dict[int, int] = field(default_factory=dict)  # by term of ``group``
    terms: Sequence[TermStart] = ()  # of ``group``
    waits_ns: dict[int, int] = field(default_factory=dict)  # see ``SendBacklog``
    tenures: Sequence[Tenure] = ()  # of ``group``
    bursts: Sequence[Burst] = ()  # of ``group``
    vacancies: Sequence[tuple[int, int]] = ()  # in which ``group`` held elections, and had no leader
    others: Sequence[RaftAccount] = ()  # the same account for each other group
    has_several_groups: bool = False

    def measure_vacancy_ns(self, since_ns: int, until_ns: int) -> int:
        """Return the length of the longest of ``vacancies`` within a period, or 0."""
        shared_ns = (min(stop_ns, until_ns) - max(start_ns, since_ns) for start_ns, stop_ns in self.vacancies)
        return max([0, *shared_ns])

    def find_leaderless_group(self, since_ns: int, until_ns: int) -> RaftAccount | None:
        """Return the account of the group that was longest without a leader in a period, or None.

        A group that is stuck is never the busiest. Every group lacks a leader for a moment when it is created or moved.
        """
        longest = max([self, *self.others], key=lambda raft: raft.measure_vacancy_ns(since_ns, until_ns))
        return longest if longest.measure_vacancy_ns(since_ns, until_ns) >= _MIN_VACANCY_NS else None

    def select_group(self, group: str) -> RaftAccount:
        """Return the account of one of ``others``, or else this one."""
        return next((raft for raft in self.others if raft.group == group), self)

    @property
    def leaders(self) -> list[RoleChange]:
        """The leaderships of ``group`` in the order of time."""
        own = (each for each in self.roles if each.group == self.group and each.role is Role.LEADER)
        return sorted(own, key=lambda each: each.latest_ns)

    @cached_property
    def silent_candidacies(self) -> dict[int, RoleChange]:
        """The roles that nodes of ``group`` took because they heard no leader, by their time."""
        own = (role for role in self.roles if role.group == self.group)
        return {role.latest_ns: role for role in own if role.reason is Reason.SILENCE}

    def list_known_roles(self) -> Iterator[KnownRole]:
        """Yield the roles of each node in turn. Between the bounds of a change, its role is unknown."""
        for (group, node), own in itertools.groupby(self.roles, key=lambda each: (each.group, each.node)):
            term = time_ns = 0
            for change in own:
                if not change.is_dated:
                    yield KnownRole(group, node, max(time_ns, change.earliest_ns), term, Role.UNKNOWN)
                term = change.term
                time_ns = max(time_ns, change.latest_ns)
                may_be_over = not change.is_dated and change.role is not Role.FOLLOWER and change.last_sign_ns < time_ns
                yield KnownRole(group, node, time_ns, term, Role.UNKNOWN if may_be_over else change.role)

    def find_newest_term(self, time_ns: int) -> int:
        """Return the highest term that a node of ``group`` is known to have entered by a time, or 0."""
        return max((each.term for each in self.terms if each.latest_ns <= time_ns), default=0)

    def find_possible_term(self, time_ns: int) -> int:
        """Return the highest term that a node may have entered by a time, while its messages waited or were lost."""
        return max((each.term for each in self.terms if each.earliest_ns <= time_ns), default=0)

    def find_leader(self, time_ns: int) -> str | None:
        """Return the node that led ``group`` with a majority at a time."""
        tenure = self.find_last_tenure(time_ns)
        return tenure.node if tenure and time_ns < tenure.stop_ns else None

    def find_last_tenure(self, time_ns: int) -> Tenure | None:
        """Return the last tenure that had begun by a time."""
        position = bisect_right(self.tenures, time_ns, key=lambda each: each.start_ns)
        return self.tenures[position - 1] if position else None

    def select_elections(self, since_ns: int, until_ns: int) -> Iterator[DatedElection]:
        """Yield the elections of ``group`` that began in a period."""
        within = select_between(self.elections, since_ns, until_ns, key=lambda each: each.start_ns)
        return (election for election in within if election.candidacy.group == self.group)

    def find_end(self, leadership: RoleChange) -> RoleChange | None:
        """Return the change that ended a leadership, or None."""
        return next((each for each in self.roles if each.ends is leadership), None)


@dataclass(frozen=True, kw_only=True)
class Account:
    """What happened in a run. The seconds of outages count from ``zero_ns``."""

    zero_ns: int = 0
    raft: RaftAccount = field(default_factory=RaftAccount)
    log: RunLog = field(default_factory=RunLog)
    faults: Sequence[FaultRecord] = ()
    members: Collection[str] = ()  # they are taken to vote unless the messages say who does
    client_hosts: Collection[str] = ()
    freezes: Sequence[tuple[int, int]] = ()  # see ``list_freezes``
    capture: Path | None = None
    election_timeout_s: float = 2.0  # the longest. This is etcd's, for a recording that states none
    has_gaps: bool = False
    """Whether the recording may lack messages, so that a silence in ``raft`` proves nothing."""

    def locate(self, outage: Outage) -> tuple[int, int]:
        """Return the start and the end of an outage."""
        return self.zero_ns + round(outage.start_s * 1e9), self.zero_ns + round(outage.end_s * 1e9)

    def list_in_force(self, mechanism: Mechanism, start_ns: int, stop_ns: int) -> list[FaultRecord]:
        """Return the faults with a mechanism that acted, and were in force at some time in a period."""
        alike = (each for each in self.faults if mechanism in each.mechanisms and each.has_acted)
        return [each for each in alike if each.overlaps(start_ns, stop_ns)]

    def list_voters(self, time_ns: int) -> list[str]:
        """Return the nodes that had a vote at a time. The run's own changes are more exact than the messages."""
        tenure = self.raft.find_last_tenure(time_ns)
        has_vote: dict[str, bool] = {}
        for change in self.member_changes:
            if change.time_ns <= time_ns:
                has_vote[change.node] = change.role == "voter"
            else:
                has_vote.setdefault(change.node, change.role == "removed")
        nodes = {*(tenure.voters if tenure else self.members), *has_vote}
        return sorted(node for node in nodes if has_vote.get(node, True))

    @cached_property
    def latency_ns(self) -> int:
        """The longest delay of a link in the topology."""
        return round(max((fault.delay_s or 0 for fault in self.faults if fault.is_setup), default=0) * 1e9)

    @cached_property
    def member_changes(self) -> list[MemberChanged]:
        """Those that the run made."""
        return self.log.select(MemberChanged)
