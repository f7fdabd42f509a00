"""The one record of a fault: who caused it, what it did to which nodes and links, when, and with which evidence.

A cluster suffers from many things: the faults of a schedule, the steps of a test, the user's rules, clicks on the live
page, and the delays of a topology. They begin in different places, so the obvious way is a record for each. But every
reader asks all of them the same question, namely what was in force at some time on some node. With several records, a
reader that forgets one kind blames the server for what a rule did.

So all of them are a ``FaultRecord``. The injector fills one in while its fault begins and heals, results.json stores
it, and ``Recording.faults`` completes it with the signals and rules that carry its id.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import StrEnum
from typing import NamedTuple

import msgspec

from raftmon.setup.util.mechanisms import Mechanism

_LONGEST_TITLE = 70
_HALTING = frozenset({Mechanism.KILL, Mechanism.PAUSE, Mechanism.LOSS})


class FaultOwner(StrEnum):
    """Who caused a fault."""

    PLAN = "plan"  # a schedule, such as that of --fault
    TEST = "test"  # a cut or a ``fault`` block of a test, or the user at its prompt
    STEP = "step"  # a single signal or rule of a test or a search, which only the events record
    RULE = "rule"
    CLICK = "click"
    TOPOLOGY = "topology"  # also the rules of --leader


class InForce(NamedTuple):
    """A time in which a fault was in force without a break. ``stop_ns`` is None if it never ended."""

    start_ns: int
    stop_ns: int | None


class CutPeriod(NamedTuple):
    """A time in which one node was halted, or all packets in a direction between two hosts were lost."""

    start_ns: int
    stop_ns: int | None
    ends: frozenset[str]


class ReceiptRow(msgspec.Struct, frozen=True):
    """Whether a fault had its effect (*confirmed*, *mismatch* or *inconclusive*), and the evidence."""

    verdict: str = ""
    sentence: str = ""

    def __str__(self) -> str:
        return ": ".join(filter(None, (self.verdict, self.sentence)))


class FaultRecord(msgspec.Struct):
    """A fault, a step of a test or a rule. Times are CLOCK_MONOTONIC, or None if that point was not reached."""

    name: str
    in_force_ns: int | None = None  # its first act
    stop_ns: int | None = None
    did: str | None = None  # describes its effect; None if it had none, because it was unavailable or failed
    id: str = ""  # which its signals and rules carry
    owner: FaultOwner = FaultOwner.PLAN

    # What was asked for.
    options: dict[str, str] = {}
    planned_s: tuple[float, float] = (0.0, 0.0)
    when: str | None = None  # its trigger
    is_named: bool = False  # the user asked for it, and it is no default or random one
    hard: str = ""  # what it requires of a system, as in ``FaultKind``
    option: str = ""  # that made this rule of the topology, such as --link-loss

    # What it acted on.
    nodes: tuple[str, ...] = ()
    links: tuple[str, ...] = ()  # such as ``n1->n2``; of a rule, those on which it dropped every packet
    hit_links: tuple[str, ...] = ()  # on which a rule had an effect
    kinds: frozenset[str] = frozenset()  # of the messages on which it acted; empty if unknown
    hits: int | None = None  # only a rule has them

    # How it acted, and its size.
    mechanisms: frozenset[str] = frozenset()  # empty if it may have any effect
    delay_s: float | None = None  # if it only delays
    wait_ns: int = 0  # how long a slow disk delays each call
    peers: str | None = None  # what the other nodes saw of its first kill
    at_sender: bool = False  # its dropped packets never reached the monitor
    is_leaky: bool = False  # packets could pass this rule, because it was paused or came after an ``accept``
    is_in_monitor: bool = False  # rules carry it out, so a pause of the rules interrupts it

    # Its course. Between ``requested_ns`` and its first act, it may have waited for a leader.
    triggered_ns: int | None = None  # when the packet of its trigger reached the monitor
    trigger_message: str | None = None
    reaction_ms: float | None = None  # from that packet to its first act
    requested_ns: int | None = msgspec.field(default=None, name="start_ns")
    leader_witness: str | None = None  # the source that named the leader: ``wire`` or ``status``
    completed_ns: int | None = None  # when its start returned, for example after the exit of a node
    in_force: tuple[InForce, ...] = ()  # empty if it had no break
    cuts: tuple[CutPeriod, ...] = ()
    ended_early: bool = False  # the user ended it by removing its rules, as ``raftmon ctl heal`` does
    ends_with_hit: bool = False  # it is a rule that stayed in force, and ``stop_ns`` is its last hit

    # Why it did not take place.
    unavailable: str | None = None
    never_due: bool = False  # the run ended before its time
    lacked_leader: bool = False
    error: str | None = None
    heal_timed_out: bool = False  # ``error`` only states that its thread did not end in time

    # The evidence of its effect.
    receipt: ReceiptRow | None = None
    has_own_receipt: bool = False  # without a method ``receipt``, an inconclusive receipt says nothing about the fault
    met_nothing: bool = False

    # How the cluster took it. Terms are those at its start and at its end.
    health_before: bool | None = None
    health_after: bool | None = None
    recovered_ms: float | None = None
    terms: tuple[int, int] | None = None
    terms_at_least: bool = False  # a node that was cut off may have been in a higher term
    leader_terms: tuple[int, int] | None = None

    def __hash__(self) -> int:
        return hash((self.id, self.name))

    @property
    def has_begun(self) -> bool:
        """Whether it acted, or failed in its start, when it may have acted already."""
        return (self.in_force_ns, self.requested_ns) != (None, None) and bool(self.did or not self.unavailable)

    @property
    def has_acted(self) -> bool:
        """False if its start failed, or if it had no effect."""
        needs_target = self.links or (self.kills and not self.nodes)
        return bool(self.did) and self.hits != 0 and not (needs_target and self.verdict == "inconclusive")

    @property
    def is_setup(self) -> bool:
        """Whether it is a rule of the topology or of ``--leader``."""
        return self.owner is FaultOwner.TOPOLOGY

    @property
    def is_rule(self) -> bool:
        """Whether it is a rule of the user, who may have added it by a click."""
        return self.owner in (FaultOwner.RULE, FaultOwner.CLICK)

    @property
    def is_rule_signal(self) -> bool:
        """Whether it is the kills or the pauses of one node by a rule."""
        return self.is_rule and not self.is_in_monitor

    @property
    def kills(self) -> bool:
        """Whether it ended the processes of its nodes."""
        return Mechanism.KILL in self.mechanisms

    @property
    def verdict(self) -> str:
        """The verdict of its receipt, or an empty text."""
        return self.receipt.verdict if self.receipt else ""

    @property
    def label(self) -> str:
        """Its name in a sentence. The user knows a rule of the topology only by its option."""
        return self.option or self.name

    @property
    def sentence(self) -> str:
        """What it did, or how its start failed."""
        return self.did or self.error or ""

    @property
    def quote(self) -> str:
        """Its name, and what it did."""
        if self.is_rule or self.is_setup or self.sentence == self.name:  # a rule's sentence is made with its name
            return self.sentence
        return f"{self.name}: {self.sentence}"

    @property
    def title(self) -> str:
        """What it did, or its name if that is long."""
        return self.sentence if len(self.sentence) <= _LONGEST_TITLE else self.label

    @property
    def start_ns(self) -> int:
        """When a fault that ``has_begun`` first acted."""
        return self.in_force_ns or self.requested_ns or 0

    @property
    def periods(self) -> tuple[InForce, ...]:
        """When it was in force: within its window, until it was healed, and while the rules were not paused."""
        return self.in_force or (InForce(self.start_ns, self.stop_ns),)

    @property
    def period(self) -> InForce:
        """The one period that every output gives it. A fault that halts or cuts ends with that, not with its heal."""
        cuts_once = 0 < len(self.cuts) == len({cut.ends for cut in self.cuts})
        parts = self.cuts if cuts_once and self.mechanisms and self.mechanisms <= _HALTING else self.periods
        stops_ns = [part.stop_ns for part in parts if part.stop_ns]
        return InForce(min(self.start_ns, parts[0].start_ns), max(stops_ns) if len(stops_ns) == len(parts) else None)

    @property
    def repeated_cuts(self) -> tuple[InForce, ...]:
        """The period of each cut of an intermittent or paused fault. Empty for other faults."""
        return self.periods if self.cuts and len(self.periods) > 1 else ()

    @property
    def affected_links(self) -> frozenset[str]:
        """The links to which it was confined. Empty if it was not."""
        return frozenset((*self.links, *self.hit_links))

    @property
    def affected_nodes(self) -> frozenset[str]:
        """Its nodes, and the ends of its links. Empty if it may have affected any node."""
        return frozenset(self.nodes).union(*(link.split("->") for link in self.affected_links))

    def spares(self, link: tuple[str, str]) -> bool:
        """Whether it acts on other links only."""
        links = self.affected_links
        return bool(links) and links.isdisjoint(("->".join(link), "->".join(link[::-1])))

    def may_act(self, nodes: Iterable[str], mechanisms: Collection[str]) -> bool:
        """Whether it can affect one of some nodes, by one of the mechanisms if any are given."""
        if self.mechanisms and mechanisms and self.mechanisms.isdisjoint(mechanisms):
            return False
        affected = self.affected_nodes
        return not affected or not affected.isdisjoint(nodes)

    def overlaps(self, start_ns: int, stop_ns: int) -> bool:
        """Whether it was in force at some time in a period."""
        return self.start_ns < stop_ns and start_ns <= (self.stop_ns or stop_ns)
