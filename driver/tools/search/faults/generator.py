"""Schedules of faults: drawn at random, or made by changing a schedule that was worth keeping."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from raftmon.driver.run.faults.schedule import PlannedFault, schedule_text
from raftmon.driver.workloads.registry import workload_kind
from raftmon.monitor.raft.message import STEADY_KINDS

POOL: tuple[tuple[str, Mapping[str, str]], ...] = (
    # nodes that lose their memory or unsynced data: all, or most of them
    ("power-cut", {"node": "all"}),
    ("restart-all", {}),
    ("power-cut", {"node": "majority"}),
    ("kill-all", {}),
    ("restart-majority", {}),
    ("kill-majority", {}),
    # the leader, and operations of the API under load
    ("kill-leader", {}),
    ("power-cut", {"node": "leader"}),
    ("compact", {"every": "200ms"}),
    ("defragment", {"node": "all", "every": "200ms"}),
    ("restart-leader", {}),
    ("pause-leader", {}),
    ("full-partition", {}),
    ("halves", {}),
    ("move-leader", {}),
    ("member-replace", {}),
    # other nodes, other links
    *((f"pause-{which}", {}) for which in ("all", "majority")),
    ("bridge", {}),
    ("one-way", {}),
    ("partial-partition", {}),
    ("full-partition-one", {}),
    ("jam", {}),
    ("deaf", {}),
    ("mute", {}),
    ("power-cut", {"node": "one"}),
    *((f"{verb}-{which}", {}) for which in ("minority", "one", "follower") for verb in ("kill", "restart", "pause")),
    ("member-remove", {}),
    ("compact", {}),
    ("defragment", {"node": "leader"}),
    # single messages and packets
    *(("hold-messages", {"kind": kind}) for kind in ("MsgApp", "MsgAppResp", "MsgVote", "MsgVoteResp", "MsgHeartbeat")),
    *(("lose-messages", {"kind": kind}) for kind in ("MsgApp", "MsgAppResp", "MsgVoteResp")),
    ("stutter", {}),
    ("cut", {"links": "n1->n2"}),
    ("cut", {"links": "n2<->n3"}),
    ("slow-links", {"delay": "50ms"}),
    ("slow-links", {"delay": "300ms"}),
    ("lossy-links", {"loss": "30%"}),
    ("duplicated-packets", {"share": "50%"}),
    ("reordered-packets", {"share": "30%"}),
)
"""(fault, options) of all schedules. Faults that a cluster does not support are left out. The hardest come first."""

TRIGGERS = ("leader changes", "MsgVote", "MsgVoteResp", "MsgPreVote", "MsgSnap", "MsgApp nth 100", "MsgAppResp nth 300")
"""Triggers of faults, for systems whose messages the monitor decodes live."""

_MIN_FAULT_S = 0.05
_MAX_FAULT_S = 2.0
MAX_FAULTS = 4
_STEP_S = 0.05
_SHARE_REVERSED = 0.3  # of the mutations of links
_ROLES = ("leader", "follower", "one")
_MUTATIONS = (
    *("move", "move", "stretch", "replace kind", "add", "remove", "borrow", "repeat"),
    *("add trigger", "add trigger", "shift trigger", "retarget"),
)
"""Mutations that are listed twice are drawn twice as often."""


@dataclass(frozen=True, slots=True)
class Schedule:
    """The faults of one trial, which takes ``seconds``. ``mutated`` is whether it was made from another schedule."""

    faults: tuple[PlannedFault, ...]
    seconds: float
    mutated: bool = field(default=False, compare=False)

    @property
    def text(self) -> str:
        """Format the schedule as for ``--fault``."""
        return schedule_text(self.faults)

    def to_json(self) -> dict[str, Any]:
        """Return the schedule as JSON for the corpus."""
        return {"faults": [fault.to_json() for fault in self.faults]}

    @classmethod
    def reader(cls, seconds: float) -> Callable[[Mapping[str, Any]], Schedule]:
        """Return a function that parses JSON from the corpus into schedules of this length."""
        return lambda value: cls(tuple(PlannedFault(**fault) for fault in value["faults"]), seconds)


def _shift_trigger(when: str, step: int) -> str:
    """Return the trigger for one message later or earlier (``nth``, counted from 1)."""
    text, _, number = when.partition(" nth ")
    moved = int(number or 1) + step
    return f"{text} nth {moved}" if moved > 1 else text


def _shuffle_links(links: str, nodes: Sequence[str], random: Random) -> str:
    """Return the links with other nodes, or with the opposite direction."""
    if random.random() < _SHARE_REVERSED:
        return re.sub(r"(\w+)->(\w+)", r"\2->\1", links)

    new_names = dict(zip(nodes, random.sample(list(nodes), len(nodes)), strict=True))
    return re.sub(r"\w+", lambda name: new_names[name.group()], links)


@dataclass(slots=True)
class FaultGenerator:
    """Draws schedules of ``seconds`` from ``pool``.

    ``triggers`` are texts of ``@when``, which a fault may have instead of a time. ``nodes`` are the ends of links. With
    ``deal``, the pool is used like a shuffled deck of cards: every kind is drawn once before any is repeated, and the
    first kinds come early. Random draws would leave out a third of fifty kinds in fifty draws.
    """

    pool: Sequence[tuple[str, Mapping[str, str]]]
    seconds: float
    random: Random
    triggers: Sequence[str] = ()
    nodes: Sequence[str] = ("n1", "n2", "n3")
    deal: bool = False
    _deck: list[tuple[str, Mapping[str, str]]] = field(default_factory=list)

    def fresh(self) -> Schedule:
        """Return a new schedule with one to three faults."""
        count = self.random.choice((1, 1, 2, 2, 3))
        return self._build_schedule([self._draw_fault() for _ in range(count)])

    def mutated(self, parent: Schedule, other: Schedule | None = None) -> Schedule:
        """Return ``parent`` with one to three changes. One may be a fault taken from ``other``."""
        faults = list(parent.faults)
        for _ in range(self.random.choice((1, 1, 2, 3))):
            self._mutate_once(faults, other)

        faults = self._ensure_timed_fault(faults[:MAX_FAULTS] or [self._draw_fault()])
        return replace(self._build_schedule(faults), mutated=True)

    def _mutate_once(self, faults: list[PlannedFault], other: Schedule | None) -> None:
        """Apply one random mutation to ``faults``, in place. A mutation that is impossible changes nothing."""
        if not faults:
            faults.append(self._draw_fault())
            return

        index = self.random.randrange(len(faults))
        fault = faults[index]
        lasting_s = fault.stop_s - fault.start_s
        mutation = self.random.choice(_MUTATIONS)
        if mutation == "shift trigger" and fault.when is None:
            mutation = "add trigger"

        if mutation == "move":
            faults[index] = self._move_to(fault, fault.start_s + self.random.gauss(0, 0.3))
        elif mutation == "stretch":
            factor = self.random.choice((0.3, 0.6, 1.5, 3.0))
            faults[index] = self._move_to(fault, fault.start_s, lasting_s * factor)
        elif mutation == "replace kind":
            name, options = self._draw_kind()
            faults[index] = replace(fault, name=name, options=dict(options))
        elif mutation == "add":
            faults.append(self._draw_fault())
        elif mutation == "remove" and len(faults) > 1:
            faults.pop(index)
        elif mutation == "add trigger" and self.triggers:
            trigger = self.random.choice(self.triggers)
            faults[index] = replace(fault, start_s=0.0, stop_s=min(lasting_s, self.seconds / 2), when=trigger)
        elif mutation == "shift trigger":
            faults[index] = replace(fault, when=_shift_trigger(fault.when or "", self.random.choice((-1, 1))))
        elif mutation == "retarget":
            faults[index] = replace(fault, options=self._retarget(fault.options))
        elif mutation == "borrow" and other is not None and other.faults:
            faults.append(self.random.choice(other.faults))
        elif mutation == "repeat":
            faults.append(self._move_to(fault, fault.stop_s + _STEP_S))

    def _retarget(self, options: Mapping[str, str]) -> dict[str, str]:
        """Return the options with other nodes, links and roles."""
        new_options = dict(options)
        for option, value in options.items():
            if option == "links":
                new_options[option] = _shuffle_links(value, self.nodes, self.random)
            elif option in ("node", "where"):
                new_options[option] = self.random.choice(_ROLES)

        is_fault_of_messages = "kind" in options
        if is_fault_of_messages and "where" not in options:
            new_options["where"] = self.random.choice(_ROLES)
        return new_options

    def _ensure_timed_fault(self, faults: list[PlannedFault]) -> list[PlannedFault]:
        """Return the faults. If all wait for an election, which only a fault causes, the first one gets a time."""
        # Messages of the steady kinds, such as appends, come without any fault.
        one_begins_anyway = any(fault.when is None or fault.when.split()[0] in STEADY_KINDS for fault in faults)
        if one_begins_anyway:
            return faults

        first, *others = faults
        return [self._move_to(first, start_s=self.random.uniform(0.1, 1.0)), *others]

    def _draw_kind(self) -> tuple[str, Mapping[str, str]]:
        """Return the name and options of a random fault. If ``deal`` is set, all kinds come once before any repeats."""
        if not self.deal:
            return self.random.choice(self.pool)

        if not self._deck:
            # Shuffle only a little, so that the hard faults at the start of the pool still come early.
            spread = len(self.pool) / 10
            ranks = {index: index + self.random.gauss(0, spread) for index in range(len(self.pool))}
            last_first = sorted(ranks, key=lambda index: ranks[index], reverse=True)  # the deck is drawn from its end
            self._deck = [self.pool[index] for index in last_first]
        return self._deck.pop()

    def _draw_fault(self) -> PlannedFault:
        name, options = self._draw_kind()
        start_s = self.random.uniform(0.1, self.seconds - _MIN_FAULT_S)
        lasting_s = self.random.choice((0.1, 0.3, 0.6, 1.0, 1.5)) * self.random.uniform(0.5, 1.5)
        return self._move_to(PlannedFault(name, 0.0, lasting_s, dict(options)), start_s)

    def _move_to(self, fault: PlannedFault, start_s: float, lasting_s: float | None = None) -> PlannedFault:
        """Return the fault with a new start, and optionally a new length. Both are clamped to fit into the trial."""
        lasting_s = fault.stop_s - fault.start_s if lasting_s is None else lasting_s
        lasting_s = min(max(lasting_s, _MIN_FAULT_S), _MAX_FAULT_S, self.seconds - _STEP_S)
        start_s = min(max(start_s, _STEP_S), self.seconds - lasting_s)
        start_s = round(int(start_s / _STEP_S) * _STEP_S, 3)  # down to a multiple of the step
        return replace(fault, start_s=start_s, stop_s=round(start_s + lasting_s, 3), when=None)

    def _build_schedule(self, faults: Sequence[PlannedFault]) -> Schedule:
        kept = sorted(faults[:MAX_FAULTS], key=lambda fault: (fault.start_s, fault.name))
        return Schedule(tuple(kept), self.seconds)


def keeps_warm(name: str) -> bool:
    """Whether trials of this workload can share a cluster, because the workload's keys can have a prefix."""
    return "prefix" in workload_kind(name).parameters()
