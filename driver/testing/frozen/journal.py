"""What happened in a frozen cluster, in an order that is the same in every run."""

from __future__ import annotations

import bisect
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any

from raftmon.driver.analysis.sequences.node_notes import NodeNote
from raftmon.driver.testing.fixtures.recorded_messages import Message
from raftmon.monitor.control.client import TakenMessage
from raftmon.monitor.raft.treatment import STEPPING, Fate, RuleEffect
from raftmon.setup.util.numeric_order import sort_numerically

HeldByRule = Mapping[str, Any]
"""An item of ``MonitorClient.held``."""


class Outcome(StrEnum):
    """What a step did with a message. The values are the transcript's words."""

    DELIVERED = ""
    DROPPED = "dropped"
    COPIED = "copy"
    LOST = "lost"  # with a node that crashed
    HIDDEN = "hidden"  # lost while a random timer ran out, and not in the transcript
    IN_FLIGHT = "in flight"


@dataclass(slots=True, eq=False)
class HeldMessage:
    """A message that the monitor has taken. ``id`` is that in the recording, or 0 until it is found there."""

    taken: TakenMessage
    id: int = 0
    outcome: Outcome = Outcome.IN_FLIGHT
    has_arrived: bool = False  # itself or as a copy


@dataclass(slots=True)
class Step:
    """An act of the test, and its consequences.

    ``handled`` are the messages that it has delivered or discarded. ``sent`` are those that the nodes sent in
    reaction, and ``ruled`` the ids of those whose fate a rule decided. ``released`` are the ids of earlier ones that
    a rule has held until this step. A step that ``is_hidden`` depends on a random timer, so of the ``ruled`` messages
    only those of ``shown_kinds`` are in the transcript.
    """

    began_ns: int
    notes: list[NodeNote] = field(default_factory=list)
    handled: list[tuple[HeldMessage, Outcome]] = field(default_factory=list)
    lives: list[NodeNote] = field(default_factory=list)  # the ends and starts of nodes
    sent: list[HeldMessage] = field(default_factory=list)
    ruled: list[int] = field(default_factory=list)
    released: list[int] = field(default_factory=list)
    answers: list[NodeNote] = field(default_factory=list)
    picture: Sequence[str] = ()  # further lines of the transcript
    is_hidden: bool = False
    shown_kinds: Sequence[str] = ()


class Journal:
    """The steps so far, and the messages ``in_flight``, the oldest first. ``messages`` has the recorded ones by id.

    Unless links ``keep_order``, a link may have several connections, and simultaneous messages pass them in any order.
    """

    def __init__(self, *, keep_order: bool) -> None:
        self.steps: list[Step] = []
        self.in_flight: list[HeldMessage] = []
        self.messages: dict[int, Message] = {}
        self.held: dict[int, HeldMessage] = {}  # by id
        self._keeps_order = keep_order
        self._early: list[Message] = []  # recorded before the monitor's report of them was read
        self._unmatched: defaultdict[tuple[str, str, str], deque[HeldMessage]] = defaultdict(deque)

    def begin_step(self, now_ns: int) -> Step:
        """Append a step, and return it."""
        self.steps.append(Step(now_ns))
        return self.steps[-1]

    def add_sent(self, messages: list[TakenMessage]) -> None:
        """Put the messages of the current step in flight, ordered by their links."""
        sent = [HeldMessage(message) for message in messages]
        for held in sent:
            self._unmatched[held.taken.source, held.taken.target, held.taken.kind].append(held)
        ranks = _rank_nodes(messages)
        sent.sort(key=lambda held: self._make_key(held.taken, ranks))
        self.steps[-1].sent += sent
        self.in_flight += sent

    def _make_key(self, message: TakenMessage | Message, ranks: dict[str, int]) -> tuple[object, ...]:
        link = (ranks[message.source], ranks[message.target])
        if self._keeps_order:
            return link
        return (*link, message.term, message.kind, message.index, message.entries, message.commit)

    def handle(self, held: HeldMessage, outcome: Outcome) -> None:
        """Note what the current step does with a message."""
        self.steps[-1].handled.append((held, outcome))
        held.has_arrived |= outcome in (Outcome.DELIVERED, Outcome.COPIED)
        if outcome is not Outcome.COPIED:
            held.outcome = outcome
            self.in_flight.remove(held)

    def add_recorded(self, messages: Iterable[Message]) -> None:
        """Add new messages of the recording. Each is a held one, or else a rule has decided its fate."""
        early, self._early = self._early, []
        for message in (*early, *messages):
            self.messages[message.id] = message
            waiting = self._unmatched[message.source, message.target, message.kind]
            is_held = STEPPING in (message.rule or "")
            if is_held and not waiting:
                self._early.append(message)
            elif is_held:
                held = next((held for held in waiting if held.taken.time_ns == message.time_ns), waiting[0])
                waiting.remove(held)
                held.id = message.id
                self.held[message.id] = held
            elif position := bisect.bisect_right(self.steps, message.time_ns, key=lambda step: step.began_ns):
                self.steps[position - 1].ruled.append(message.id)

    @property
    def is_recorded(self) -> bool:
        """Whether every held message was found in the recording."""
        return not any(self._unmatched.values())

    def read_message(self, held: HeldMessage) -> Message:
        """Return a held message with its fate so far. A step that asked the recording would have to wait for it."""
        message = self.messages[held.id]
        if held.outcome is Outcome.IN_FLIGHT and not held.has_arrived:
            return message
        fate = {"delivered": held.has_arrived, "arrival": Fate.LATE if held.has_arrived else Fate.LOST}
        return replace(message, delivered=held.has_arrived, fields={**message.fields, **fate})

    def find_released(self, before: Sequence[HeldByRule], after: Iterable[HeldByRule]) -> list[Message]:
        """Return the recorded messages that rules held ``before``, and no longer hold ``after``."""
        # Only what was held before counts, because a node may have answered a released message already.
        gone = Counter(map(_identify, before)) - Counter(map(_identify, after))
        released_counts = Counter(queue for queue, _since_ns in gone.elements())
        held_counts = Counter(queue for queue, _since_ns in map(_identify, before))

        holds = [message for message in self.messages.values() if message.action == RuleEffect.HOLD]
        found = []
        for (rule, link, kind), count in released_counts.items():
            alike = [each for each in holds if (f"{each.source}->{each.target}", each.kind) == (link, kind)]
            alike = [each for each in alike if rule in each.rule.split("+")]
            found += alike[-held_counts[rule, link, kind] :][:count]  # a rule releases its oldest messages first
        return sorted(found, key=lambda message: message.id)

    def list_released(self, step: Step) -> list[Message]:
        """Return the messages that rules have released in a step, ordered by their links."""
        return self._sort_by_links(step.released)

    def list_ruled(self, step: Step) -> list[Message]:
        """Return the messages of a step whose fate a rule decided, ordered by their links."""
        return self._sort_by_links(step.ruled)

    def _sort_by_links(self, ids: Iterable[int]) -> list[Message]:
        messages = [self.messages[number] for number in ids]
        ranks = _rank_nodes(messages)
        return sorted(messages, key=lambda message: self._make_key(message, ranks))

    def list_sent(self, step: Step) -> list[Message]:
        """Return all messages that the nodes sent in a step."""
        return [*map(self.read_message, step.sent), *self.list_ruled(step)]


def _identify(message: HeldByRule) -> tuple[tuple[str, str, str], int]:
    """Return the queue in which a message waits, and since when."""
    return (message["rule"], message["link"], message["kind"]), message["since_ns"]


def _rank_nodes(messages: Iterable[TakenMessage | Message]) -> dict[str, int]:
    nodes = {node for message in messages for node in (message.source, message.target)}
    return {node: rank for rank, node in enumerate(sort_numerically(nodes))}
