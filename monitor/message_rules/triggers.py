"""The triggers: one row per kind, the parser of ``when TRIGGER``, and the state that armed triggers compare."""

from __future__ import annotations

import itertools
import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmon.monitor.message_rules.interest import kinds_read_whole
from raftmon.monitor.raft.cluster_state import NewestLeader
from raftmon.monitor.raft.message import LEADER_KINDS, MessageHead
from raftmon.monitor.rules.conditions import ROLES, Links, Match, leaves
from raftmon.monitor.rules.conditions.messages import HeadTest, head_test
from raftmon.monitor.rules.language import parse_match
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link
from raftmon.setup.util.durations import parse_duration

_RECENTLY_SENT_NS = 1_000_000_000
_WHEN = re.compile(r"^\s*when\s+")
_TRAILING_OPTION = re.compile(r"\s+(?:nth\s+(?P<nth>\d+)|within\s+(?P<time>\d\S*)|(?P<repeat>repeat))\s*$")
_BEHIND = re.compile(r"(\S+)\s+is\s+catching\s+up(?:\s+by\s+(\d+))?$")
_TERM = re.compile(r"term\s*(>=|>|=)\s*(\d+)$")
_UP_TO_COLON = re.compile(r"""((?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[^:"'])*):(.*)""", re.DOTALL)
_DEFAULT_BEHIND = 100


@dataclass(slots=True)
class Occasion:
    """A message, and what the messages so far reveal about its Raft group.

    - ``link``, ``head``, ``now_ns``: the current message
    - ``changed``: which of ``leader`` and ``term`` changed with it
    - ``term``: the highest term seen; ``last_index``: the last log index that leaders sent
    - ``match``: each node's last acknowledged index; ``sent_ns``: when entries or a snapshot were last sent to it
    """

    link: Link = field(default_factory=lambda: Link("", ""))
    head: MessageHead = field(default_factory=lambda: MessageHead("", ""))
    now_ns: int = 0
    changed: frozenset[str] = frozenset()
    term: int = 0
    last_index: int = 0
    match: dict[str, int] = field(default_factory=dict)
    sent_ns: dict[str, int] = field(default_factory=dict)


Happens = Callable[[Occasion, bool], bool]
"""Whether a trigger occurs with this message, given the occasion and whether it has not occurred yet."""


@dataclass(frozen=True, slots=True)
class Trigger:
    """A trigger, see ``parse_trigger``. ``kind`` is that of its row in ``TRIGGERS``.

    If it has a ``node``, it holds for many messages of this node. When armed again, it then fires only after a message
    for which it did not hold. Messages of the ``whole_kinds`` must be complete before it can decide.
    """

    text: str
    kind: str
    happens: Happens
    node: str = ""
    nth: int = 1
    within_ns: int | None = None
    repeat: bool = False
    whole_kinds: frozenset[str] = frozenset()


class TriggerCondition(NamedTuple):
    """The fields of a ``Trigger`` that depend on its kind."""

    happens: Happens
    node: str = ""
    whole_kinds: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class TriggerWord:
    """One kind of trigger: its name, its syntax, and what it does.

    ``parse(text, names)`` returns the condition, or None if the text is of another kind. It raises InputError.
    """

    kind: str
    form: str
    help: str
    parse: Callable[[str, Sequence[str]], TriggerCondition | None]


def _parse_leader_change(text: str, _names: Sequence[str]) -> TriggerCondition | None:
    if not re.fullmatch(r"leader\s+changes", text):
        return None
    return TriggerCondition(lambda now, _first: "leader" in now.changed)


def _parse_catching_up(text: str, names: Sequence[str]) -> TriggerCondition | None:
    """Parse ``n3 is catching up [by 100]`` into a condition and its node. None for any other text."""
    match = _BEHIND.fullmatch(text)
    if match is None:
        return None
    node, lag_text = match.groups()
    max_lag = int(lag_text or _DEFAULT_BEHIND)
    if names and node not in names:
        raise InputError(f"unknown host {node!r} in the trigger {text!r} (available: {', '.join(names)})")

    def happens(occasion: Occasion, _first: bool) -> bool:
        """Whether the node's acknowledged index is too far behind, and it was sent entries in the last second."""
        if node not in (occasion.link.source, occasion.link.target):
            return False
        lag = occasion.last_index - occasion.match.get(node, occasion.last_index)
        is_being_sent_to = occasion.now_ns - occasion.sent_ns.get(node, -_RECENTLY_SENT_NS) < _RECENTLY_SENT_NS
        return lag > max_lag and is_being_sent_to

    return TriggerCondition(happens, node)


def _parse_term(text: str, _names: Sequence[str]) -> TriggerCondition | None:
    """Parse ``term > 5`` into a condition. None for any other text."""
    match = _TERM.fullmatch(text)
    if match is None:
        return None

    operator, number = match.groups()
    min_term = int(number) + 1 if operator == ">" else int(number)

    def happens(occasion: Occasion, first: bool) -> bool:
        # A term that was reached before the trigger was armed counts once, with the next message.
        return ("term" in occasion.changed or first) and occasion.term >= min_term

    return TriggerCondition(happens)


def message_seen(match: Match) -> Happens:
    """Return the condition of a trigger that waits for such a message."""
    tests: dict[Link, HeadTest] = {}

    def happens(occasion: Occasion, _first: bool) -> bool:
        if occasion.link not in tests:
            tests[occasion.link] = head_test(match.specialise(occasion.link))
        return tests[occasion.link](occasion.head)

    return happens


def _parse_message(text: str, names: Sequence[str]) -> TriggerCondition:
    """Parse a filter such as ``MsgSnap -> n3`` into a condition. Raises InputError."""
    try:
        match = parse_match(text, list(names))
        if match.stage != "message":
            raise InputError("it names no message")
        for leaf in leaves(match):
            if not isinstance(leaf, Links):
                head_test(leaf)  # raises if the condition does not apply to messages
                continue

            link_ends = {*(leaf.sources or ()), *(leaf.targets or ())}
            roles = (ROLES & link_ends) - set(names)  # "leader" and "follower", unless hosts have these names
            if roles:
                raise InputError(f"a trigger cannot name the {min(roles)}: name the nodes, or leave out the link")
    except InputError as error:
        raise InputError(
            f"the trigger {text!r} cannot be read: write a message such as MsgSnap -> n3, leader changes, term > 5 or "
            f"n3 is catching up\n{error}"
        ) from error
    return TriggerCondition(message_seen(match), whole_kinds=kinds_read_whole(match))


TRIGGERS: tuple[TriggerWord, ...] = (
    TriggerWord(
        "leader", "leader changes", "a different node leads than when the trigger was armed", _parse_leader_change
    ),
    TriggerWord(
        "behind",
        "n3 is catching up by 100",
        "a node whose acknowledged index is behind by more than this (default 100) is sent entries or a snapshot",
        _parse_catching_up,
    ),
    TriggerWord("term", "term > 5", "a message with a matching term is seen. You can also use >= and =", _parse_term),
    TriggerWord(  # the last row, for every text that no other row accepts
        "message",
        "MsgSnap -> n3",
        "a matching message is seen. Any condition on messages works, such as MsgSnap from n3",
        _parse_message,
    ),
)


def triggers_help() -> str:
    """Return the help text: one line per trigger, and the options that may follow a trigger."""
    lines = [f"  when {row.form:<49}  {row.help}" for row in TRIGGERS]
    return "\n".join(["triggers (when TRIGGER: RULE; after a trigger: nth 2, within 10s, repeat):", *lines])


def parse_trigger(text: str, names: Sequence[str]) -> Trigger:
    """Parse a trigger, with or without the initial ``when``. Raises InputError if it is invalid."""
    rest = _WHEN.sub("", text).strip()
    nth = 1
    within_ns = None
    repeat = False
    # Strip the options "nth 2", "within 10s" and "repeat" from the end.
    while (tail := _TRAILING_OPTION.search(rest)) is not None:
        if tail["nth"]:
            nth = int(tail["nth"])
        elif tail["repeat"]:
            repeat = True
        elif (within := parse_duration(tail["time"], "ns")) is not None:
            within_ns = int(within)
        else:
            raise InputError(f"the trigger {text!r} has no duration after within: write 500ms or 10s")
        rest = rest[: tail.start()].strip()
    if not 1 <= nth <= 1 << 31:
        raise InputError(f"the trigger {text!r} waits for the {nth}th time: give nth 1 or more")

    for row in TRIGGERS:
        parsed = row.parse(rest, names)
        if parsed is not None:
            happens, node, whole_kinds = parsed
            return Trigger(text, row.kind, happens, node, nth, within_ns, repeat, whole_kinds)
    raise AssertionError("the last kind of trigger accepts every text, or raises InputError")


def of_groups(text: str, names: Sequence[str], groups: str) -> str:
    """Restrict a trigger that waits for a message to the Raft groups whose names contain ``groups``."""
    if not groups or parse_trigger(text, names).kind != "message":
        return text

    # Options such as "nth 2" must stay at the end.
    rest = _WHEN.sub("", text).strip()
    options = ""
    while (option := _TRAILING_OPTION.search(rest)) is not None:
        rest = rest[: option.start()].strip()
        options = f"{option[0]}{options}"
    return f'({rest}) and group has "{groups}"{options}'


def split_waiting(line: str) -> tuple[str, str] | None:
    """Return trigger and rule of a line ``when TRIGGER: RULE``, else None. Raises InputError without a rule."""
    if not line.lstrip().startswith("when "):
        return None
    parts = _UP_TO_COLON.match(line)  # a key in quotes may contain a colon
    trigger, rule = ("", "") if parts is None else parts.groups()
    if not rule.strip():
        raise InputError(f"the line {line!r} lacks its rule: write when TRIGGER: RULE")
    return trigger.strip(), rule.strip()


_MAX_ARMED = 1000


@dataclass(slots=True)
class ArmedTrigger:
    """A trigger that waits, or has waited. Times are ns on the monitor's clock.

    ``fired_ns`` is the time of the packet that last fired it, and ``fired`` is how often it fired. ``reaction_ns`` is
    the time from that packet until its rule was in force (None without a rule, or before that).
    """

    name: str
    trigger: Trigger
    armed_ns: int
    on_fire: Callable[[ArmedTrigger], None] | None = None
    rule: str | dict[str, Any] | None = None  # as it was given
    seen: int = 0
    fired_ns: int | None = None
    message: str = ""
    reaction_ns: int | None = None
    expired: bool = False
    fired: int = 0
    was_passed: bool = False  # whether it has occurred during raftmon's set-up, which does not count
    holds: dict[str, bool] = field(default_factory=dict)  # by Raft group: whether it held for its node's last message

    def to_json(self) -> dict[str, Any]:
        """Return the trigger for the control socket. ``state`` is waiting, fired or expired."""
        if self.fired and not self.trigger.repeat:
            state = "fired"
        elif self.expired:
            state = "expired"
        else:
            state = "waiting"

        return {
            "name": self.name,
            "trigger": self.trigger.text,
            "state": state,
            "seen": self.seen,
            "fired": self.fired,
            "fired_ns": self.fired_ns,
            "message": self.message,
            "reaction_ms": None if self.reaction_ns is None else self.reaction_ns / 1e6,
        }

    def happens(self, now: Occasion) -> bool:
        """Whether the trigger occurs with the current message."""
        happens = self.trigger.happens(now, not (self.seen or self.was_passed))
        node = self.trigger.node
        if not node or not self.trigger.repeat:
            return happens
        if node not in (now.link.source, now.link.target):
            return False

        # A repeating trigger about a node fires only when its condition begins to hold.
        held_before = self.holds.get(now.head.group)
        self.holds[now.head.group] = happens
        return happens and not held_before


class TriggerWatch:
    """All triggers of a monitor, with the state of the cluster that they need. Feed it only while ``waiting``.

    No trigger fires while it ``is_suspended``.
    """

    def __init__(self) -> None:
        self.armed: dict[str, ArmedTrigger] = {}
        self.is_suspended = False
        self._waiting: list[ArmedTrigger] = []
        self._numbers = itertools.count(1)  # no name is used again, because its former owner may still disarm it
        self._newest: dict[str, NewestLeader] = defaultdict(NewestLeader)  # by Raft group
        self._group = ""  # whose leader counts; empty for any
        self._occasions: dict[str, Occasion] = defaultdict(Occasion)  # by Raft group

    @property
    def leader(self) -> str | None:
        """The last known leader, according to the messages that were read.

        None while no trigger waits, and if there are several Raft groups.
        """
        leaders = [newest.node for newest in list(self._newest.values())]
        return leaders[0] if self._waiting and len(leaders) == 1 else None

    @property
    def waiting(self) -> bool:
        """Whether any trigger waits."""
        return bool(self._waiting)

    def needs_whole(self, kind: str) -> bool:
        """Whether a waiting trigger asks for more of such a message than its beginning."""
        return any(kind in armed.trigger.whole_kinds for armed in self._waiting)

    def arm(self, trigger: Trigger, now_ns: int, on_fire: Callable[[ArmedTrigger], None] | None = None) -> ArmedTrigger:
        """Arm a trigger. Raises InputError if too many are already waiting."""
        if len(self._waiting) >= _MAX_ARMED:
            raise InputError(f"{_MAX_ARMED} triggers wait already, which is the maximum")
        if len(self.armed) >= 2 * _MAX_ARMED:  # it also lists triggers that have fired or expired
            waiting = {armed.name for armed in self._waiting}
            del self.armed[next(name for name in self.armed if name not in waiting)]

        if not self._waiting:  # the state may be outdated, because no message was read while no trigger waited
            self._newest.clear()
            self._group = ""
            self._occasions.clear()
        name = f"t{next(self._numbers)}"
        armed = self.armed[name] = ArmedTrigger(name, trigger, now_ns, on_fire)
        self._waiting.append(armed)
        return armed

    def assume_leader(self, node: str, term: int, group: str = "") -> None:
        """Begin with this leader, unless one is known. Call it after ``arm``: the leader may never send again.

        From then on, the leaders of other Raft groups do not count.
        """
        self._group = group
        if self._newest[group].node is None:
            self._newest[group].heard(node, term)

    def disarm(self, name: str) -> bool:
        """Remove a trigger, whatever its state. Return whether it existed."""
        armed = self.armed.pop(name, None)
        if armed in self._waiting:
            self._waiting.remove(armed)
        return armed is not None

    def expire(self, now_ns: int) -> None:
        """End the wait of triggers whose time is over."""
        for armed in list(self._waiting):
            within_ns = armed.trigger.within_ns
            if within_ns is not None and now_ns - armed.armed_ns > within_ns:
                armed.expired = True
                self._waiting.remove(armed)

    def feed(self, link: Link, head: MessageHead, now_ns: int) -> None:
        """Process the header of a message on a link."""
        occasion = self._occasions[head.group]
        occasion.link = link
        occasion.head = head
        occasion.now_ns = now_ns
        occasion.changed = self._learn(link, head, now_ns)

        self.expire(now_ns)
        for armed in list(self._waiting):
            if self.is_suspended:
                armed.was_passed |= armed.happens(occasion)
            elif armed.happens(occasion):
                armed.seen += 1
                if armed.seen % armed.trigger.nth == 0:
                    armed.fired_ns = now_ns
                    armed.fired += 1
                    armed.message = f"{head.kind} {link} term {head.term} index {head.index}"
                    if not armed.trigger.repeat:
                        self._waiting.remove(armed)
                    if armed.on_fire is not None:
                        armed.on_fire(armed)

    def _learn(self, link: Link, head: MessageHead, now_ns: int) -> frozenset[str]:
        """Update the state of its Raft group from a message. Return which of ``leader`` and ``term`` changed."""
        state = self._occasions[head.group]
        changed = set()
        term = head.term or 0
        if term > state.term and head.kind not in ("MsgPreVote", "MsgPreVoteResp"):
            state.term = term
            changed.add("term")

        if head.kind in LEADER_KINDS and term and self._group in ("", head.group):
            old_leader = self._newest[head.group].node
            if self._newest[head.group].heard(link.source, term) and old_leader not in (None, link.source):
                changed.add("leader")
                state.match.clear()

        # Track how far each follower is behind, for the trigger "is catching up".
        if head.kind == "MsgApp" and head.index is not None:
            if head.entries != 0:
                state.sent_ns[link.target] = now_ns
            state.last_index = max(state.last_index, head.index + (head.entries or 0), head.commit or 0)
        elif head.kind == "MsgSnap":
            state.sent_ns[link.target] = now_ns
        elif head.kind == "MsgAppResp" and head.index is not None:
            state.match[link.source] = head.index
        return frozenset(changed)
