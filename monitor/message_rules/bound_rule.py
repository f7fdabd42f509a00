"""The messages that rules hold or remember, that a user's program takes, and the elections that rules cause.

Leaders and nodes of a later term ignore a forged MsgTimeoutNow. A rule that forges it counts as having acted when the
node that received it requests votes.
"""

from __future__ import annotations

import itertools
import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import orjson

from raftmon.monitor.message_rules.triggers import ArmedTrigger, Trigger, TriggerWatch, message_seen, parse_trigger
from raftmon.monitor.raft.message import LEADER_KINDS, MessageHead
from raftmon.monitor.rules.actions.decision import Order
from raftmon.monitor.rules.actions.kinds import Forge, Replay
from raftmon.monitor.rules.conditions import Links, Never, both, either
from raftmon.monitor.rules.conditions.messages import KindIs
from raftmon.monitor.rules.rule import Rule, RuleGate, RuleSet
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

HOLDS_TOO_MANY = "it already held as many messages as a rule can hold"


@dataclass(slots=True, eq=False)
class KeptMessage:
    """A message that a rule holds or remembers, with its time (ns), link and header.

    ``item`` is what the stage needs to deliver it, besides the header. If an agent delivers the message, that is a
    snapshot's database or None. Otherwise it is (direction of the stream, the message's bytes). ``lost`` means that it
    will never be delivered. ``gate`` is the rule that keeps it. It ``was_given`` if a program has had it delivered.
    """

    since_ns: int
    link: Link
    head: MessageHead
    item: Any = None
    lost: bool = False
    gate: RuleGate | None = None
    was_given: bool = False

    def report_failure(self, reason: str) -> None:
        """Count that the rule's action on this message failed; see ``RuleGate.could_not_act``."""
        if self.gate is not None:
            self.gate.could_not_act(reason)

    def to_json(self, rule: str) -> dict[str, object]:
        """Return the message for the control socket."""
        head = self.head
        return {
            "rule": rule,
            "link": str(self.link),
            "kind": head.kind,
            "term": head.term,
            "index": head.index,
            "since_ns": self.since_ns,
        }


@dataclass(slots=True, eq=False)
class BoundRule:
    """One rule on one link. ``held`` are the messages that it holds, in order."""

    gate: RuleGate
    test: Callable[[MessageHead], bool]
    held: deque[KeptMessage] = field(default_factory=deque)
    waits_since_ns: int = 0  # for an occasion to forge its message
    order: Order = field(default_factory=Order)  # of the messages that it delays


_MAX_REPLAYS = 100  # the number of different replays that functions may return


def trigger_of(action: Replay, names: tuple[str, ...]) -> Trigger:
    """Return the trigger of an action, which is armed again each time. Raises InputError if it is invalid."""
    return parse_trigger(f"{action.when} repeat", names)


@dataclass(frozen=True, slots=True)
class _ReplayBuffer:
    """The messages that a rule delivers again when its trigger fires."""

    rule: Rule
    trigger: ArmedTrigger
    messages: deque[KeptMessage]


class Replays:
    """The current rules that replay messages. ``deliver`` is called in order for each message to deliver again.

    ``replayed`` names the current and former rules that have delivered a message again.
    """

    def __init__(self, watch: TriggerWatch, deliver: Callable[[KeptMessage], None]) -> None:
        self.replayed: set[str] = set()
        self._watch = watch
        self._deliver = deliver
        self._names: tuple[str, ...] = ()
        self._buffers: dict[tuple[str, Replay], _ReplayBuffer] = {}  # by the rule's name and the action

    def load(self, rules: RuleSet, now_ns: int) -> None:
        """Load the current rules. A rule that was there before keeps the messages that it remembers."""
        self._names = rules.names
        current = {rule.name: rule for rule in rules}
        for key, buffer in list(self._buffers.items()):
            if current.get(buffer.rule.name) != buffer.rule:
                del self._buffers[key]
                self._watch.disarm(buffer.trigger.name)

        for rule in rules:
            if isinstance(rule.action, Replay):
                self._ensure_buffer(rule, rule.action, now_ns)

    def _ensure_buffer(self, rule: Rule, action: Replay, now_ns: int) -> _ReplayBuffer:
        """Return the buffer of this action, whose trigger is armed at first use."""
        key = (rule.name, action)
        if key not in self._buffers:
            messages: deque[KeptMessage] = deque(maxlen=action.last)
            replay = partial(self._replay, rule.name, messages)
            trigger = self._watch.arm(trigger_of(action, self._names), now_ns, replay)
            self._buffers[key] = _ReplayBuffer(rule, trigger, messages)
        return self._buffers[key]

    def keep(self, rule: Rule, action: Replay, message: KeptMessage) -> None:
        """Remember a message. If there are too many, the oldest is removed. ``action`` may be a function's result."""
        if (rule.name, action) in self._buffers or len(self._buffers) < _MAX_REPLAYS:
            self._ensure_buffer(rule, action, message.since_ns).messages.append(message)
            # A function's trigger is armed only now, after the other triggers have seen this message.
            if message.head.kind in LEADER_KINDS and message.head.term:
                self._watch.assume_leader(message.link.source, message.head.term, message.head.group)

    def _replay(self, rule: str, messages: deque[KeptMessage], _armed: ArmedTrigger) -> None:
        while messages:
            self.replayed.add(rule)
            self._deliver(messages.popleft())


_ELECTION_WINDOW_NS = 2_000_000_000
"""An election that starts later than this after the message has another cause."""
_ASKS_FOR_VOTES = either(KindIs("MsgVote"), KindIs("MsgPreVote"))


class ForgedElections:
    """Waits for the elections that forged messages cause.

    Call ``load`` before links are bound to the rules, so that every link is observed. Report each forged message with
    ``forged``. With ``at_once``, messages are forged as soon as their rules take effect, so it need not wait any
    longer, except for rules with a time.
    """

    def __init__(self, watch: TriggerWatch, *, at_once: bool) -> None:
        self._watch = watch
        self._within_ns = _ELECTION_WINDOW_NS if at_once else None
        self._armed: dict[tuple[str, str], tuple[Rule, ArmedTrigger]] = {}  # by the rule's name and the target
        self._forged: dict[tuple[str, str], tuple[RuleGate, int]] = {}

    def load(self, rules: RuleSet, now_ns: int) -> None:
        """Watch for the elections that rules which forge MsgTimeoutNow may cause, and forget removed rules."""
        current = {rule.name: rule for rule in rules}
        for key, (rule, armed) in list(self._armed.items()):
            if current.get(rule.name) != rule:
                del self._armed[key]
                self._watch.disarm(armed.name)
                self._forged.pop(key, None)

        for rule in rules:
            if isinstance(rule.action, Forge) and rule.action.kind == "MsgTimeoutNow":
                for target in targets(rule, rules.names):
                    if (rule.name, target) not in self._armed:
                        self._watch_for_election(rule, target, now_ns)

    def _watch_for_election(self, rule: Rule, target: str, now_ns: int) -> None:
        """Arm a trigger that fires when ``target`` asks any node for a vote."""
        starts_later = rule.after_ms or rule.from_ms is not None
        within_ns = None if starts_later else self._within_ns
        vote_request = both(Links(sources=frozenset((target,)), targets=None), _ASKS_FOR_VOTES)
        text = f"{target} asks for votes"
        trigger = Trigger(text, "message", message_seen(vote_request), within_ns=within_ns, repeat=True)

        key = (rule.name, target)
        armed = self._watch.arm(trigger, now_ns, partial(self._on_vote_request, key))
        self._armed[key] = (rule, armed)

    def forged(self, gate: RuleGate, link: Link, action: Forge, now_ns: int) -> None:
        """Record that a rule has sent its message on a link. MsgTimeoutNow counts when the target asks for votes."""
        key = (gate.name, link.target)
        if action.kind != "MsgTimeoutNow" or key not in self._armed:
            gate.acted(0, now_ns)
        else:
            self._forged[key] = gate, now_ns

    def _on_vote_request(self, key: tuple[str, str], armed: ArmedTrigger) -> None:
        """Count a forged MsgTimeoutNow as effective if its receiver asks for votes soon after it."""
        if key in self._forged:
            gate, forged_ns = self._forged.pop(key)
            if (armed.fired_ns or 0) - forged_ns < _ELECTION_WINDOW_NS:
                gate.acted(0, forged_ns)
            self._watch.disarm(armed.name)


def targets(rule: Rule, names: Iterable[str]) -> list[str]:
    """Return the hosts to which another of these hosts could send a message that matches the rule."""
    links = (Link(source, target) for source, target in itertools.permutations(names, 2))
    return sorted({link.target for link in links if not isinstance(rule.match.specialise(link), Never)})


_MAX_HELD = 20_000  # messages
_MAX_UNSENT_BYTES = 64 << 20  # bytes that have not been reported yet

Send = Callable[[bytes], int]
"""Sends as much as possible without waiting, and returns the number of bytes."""


class MessageTable:
    """The messages that a program holds. ``deliver`` delivers one. Call all methods on the loop's thread.

    The program reads one line of JSON per message. It may read slowly: lines that do not fit into the connection's
    buffer follow with the next message. If too many lines wait, or the connection breaks, all messages are delivered,
    and new ones pass again. If more than 20,000 messages are held, the oldest is discarded.
    """

    def __init__(self, deliver: Callable[[KeptMessage], None]) -> None:
        self._deliver = deliver
        self.on_lost: Callable[[KeptMessage], None] = lambda _message: None
        self._send: Send | None = None  # writes to the program that takes the messages, if there is one
        self._group = ""  # the prefix of the Raft groups whose messages it takes
        self._takes = True
        self.records_fates = False  # whether the recording shows taken messages as held, and then as delivered or lost
        self._kept: dict[int, KeptMessage] = {}  # by number, the oldest first
        self._unsent: deque[bytes] = deque()  # lines that did not fit into its connection yet
        self._unsent_bytes = 0
        self._last_number = 0

    @property
    def open(self) -> bool:
        """Whether a program holds the table."""
        return self._send is not None

    def __len__(self) -> int:
        return len(self._kept)

    def begin(
        self, send: Send, answer: bytes, group: str = "", *, takes: bool = True, records_fates: bool = False
    ) -> None:
        """Take messages of the Raft groups whose names begin with ``group``, after ``answer`` was sent.

        With ``takes=False``, only stops are reported. Raises InputError if another program holds the table.
        """
        if self._send is not None:
            raise InputError("another program already takes the messages: end it first")
        self._send = send
        self._group = group
        self._takes = takes
        self.records_fates = records_fates
        self._send_line(answer)

    def end(self, send: Send | None = None) -> None:
        """Deliver everything in order, and let messages pass. Do nothing if ``send`` is not that of the holder."""
        if self._send is None or (send is not None and send is not self._send):
            return

        self._send = None
        self._unsent.clear()
        self._unsent_bytes = 0
        while self._kept:
            self._deliver(self._kept.pop(next(iter(self._kept))))

    def wants(self, head: MessageHead) -> bool:
        """Whether a message should be taken."""
        return self._send is not None and self._takes and head.group.startswith(self._group)

    def take(self, message: KeptMessage) -> None:
        """Keep a complete message, and report it."""
        if self._send is None:  # the program has just ended
            self._deliver(message)
            return

        self._last_number += 1
        self._kept[self._last_number] = message
        if len(self._kept) > _MAX_HELD:
            self.lose([next(iter(self._kept))])
        self._send_line(orjson.dumps(_describe_taken(self._last_number, message)) + b"\n")

    def report_stop(self, rule: str, packet_ns: int, done_ns: int) -> None:
        """Report that a rule stopped all nodes, with the number of the message that caused it. That message follows."""
        if self._send is not None:
            stop = {"stopped": rule, "at": self._last_number + 1, "packet_ns": packet_ns, "done_ns": done_ns}
            self._send_line(orjson.dumps(stop) + b"\n")

    def give(self, number: int, *, keep: bool = False) -> None:
        """Deliver a message. With ``keep``, it can be delivered again. Raises InputError if it is not held."""
        message = self._kept.get(number)
        if message is None:
            raise InputError(f"message {number} is not held: it was given or lost, or never taken")
        if not keep:
            del self._kept[number]
        message.was_given = True
        self._deliver(message)

    def lose(self, numbers: Iterable[int] | None = None) -> int:
        """Discard these messages, or all, and return their number."""
        before = len(self._kept)
        for number in list(self._kept) if numbers is None else numbers:
            if (message := self._kept.pop(number, None)) is not None:
                message.lost = True
                self.on_lost(message)
                if not message.was_given:
                    message.head.report_delivery(time.monotonic_ns(), has_arrived=False)
        return before - len(self._kept)

    def _send_line(self, line: bytes) -> None:
        """Send a line to the program without blocking. If it has gone or lags too far, stop taking messages."""
        self._unsent.append(line)
        self._unsent_bytes += len(line)
        if self.continue_reports() > _MAX_UNSENT_BYTES:
            self.end()

    def continue_reports(self) -> int:
        """Send as much of the waiting lines as the connection takes, and return how many bytes still wait."""
        while self._unsent and self._send is not None:
            line = self._unsent[0]
            try:
                sent = self._send(line)
            except BlockingIOError:
                sent = 0
            except OSError:
                self.end()
                break

            self._unsent_bytes -= sent
            if sent < len(line):
                self._unsent[0] = line[sent:]
                break
            self._unsent.popleft()
        return self._unsent_bytes


def _describe_taken(number: int, message: KeptMessage) -> dict[str, Any]:
    """Return a taken message as the JSON object that its program receives. Unknown fields are zero or empty."""
    head = message.head
    return {
        "message": number,
        "source": message.link.source,
        "target": message.link.target,
        "kind": head.kind,
        "term": head.term or 0,
        "log_term": head.log_term or 0,
        "index": head.index or 0,
        "entries": head.entries or 0,
        "commit": head.commit or 0,
        "context": (head.context or b"").hex(),
        "carrier": head.carrier,
        "group": head.group,
        "raw": (head.raw or b"").hex(),
        "reject": bool(head.reject),
        "time_ns": message.since_ns,
    }
