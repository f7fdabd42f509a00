"""The triggers: one row per kind, the parser of ``when TRIGGER``, and the state that armed triggers compare."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftmon.monitor.raft.message import LEADER_KINDS, MessageHead
from raftmon.monitor.raft.tracker import NewestLeader
from raftmon.monitor.rules.conditions import ROLES, Links, Match, leaves
from raftmon.monitor.rules.conditions.messages import HeadTest, head_test
from raftmon.monitor.rules.language import parse_match
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

_FLOWING_NS = 1_000_000_000
_UNITS_NS = {"ms": 1_000_000, "s": 1_000_000_000, "m": 60_000_000_000}
_WHEN = re.compile(r"^\s*when\s+")
_TAIL = re.compile(r"\s+(?:(nth)\s+(\d+)|(within)\s+(\d+(?:\.\d+)?)(ms|s|m)|(repeat))\s*$")
_BEHIND = re.compile(r"(\S+)\s+is\s+catching\s+up(?:\s+by\s+(\d+))?$")
_TERM = re.compile(r"term\s*(>=|>|=)\s*(\d+)$")
_UP_TO_COLON = re.compile(r"""((?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[^:"'])*):(.*)""", re.DOTALL)
_DEFAULT_BEHIND = 100


@dataclass(slots=True)
class Occasion:
    """A message, and what the messages so far reveal about the cluster.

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
    for which it did not hold.
    """

    text: str
    kind: str
    happens: Happens
    node: str = ""
    nth: int = 1
    within_ns: int | None = None
    repeat: bool = False


@dataclass(frozen=True, slots=True)
class TriggerWord:
    """One kind of trigger: its name, its syntax, and what it does.

    ``parse(text, names)`` returns ``happens`` and ``node`` of a Trigger, or None if the text is of another kind. It
    raises InputError.
    """

    kind: str
    form: str
    help: str
    parse: Callable[[str, Sequence[str]], tuple[Happens, str] | None]


def _leader_changes(text: str, _names: Sequence[str]) -> tuple[Happens, str] | None:
    return (lambda now, _first: "leader" in now.changed, "") if re.fullmatch(r"leader\s+changes", text) else None


def _is_behind(text: str, names: Sequence[str]) -> tuple[Happens, str] | None:
    found = _BEHIND.fullmatch(text)
    if found is None:
        return None
    node, most = found[1], int(found[2] or _DEFAULT_BEHIND)
    if names and node not in names:
        raise InputError(f"unknown host {node!r} in the trigger {text!r} (available: {', '.join(names)})")

    def happens(now: Occasion, _first: bool) -> bool:
        if node not in (now.link.source, now.link.target):
            return False
        behind = now.last_index - now.match.get(node, now.last_index)
        return behind > most and now.now_ns - now.sent_ns.get(node, -_FLOWING_NS) < _FLOWING_NS

    return happens, node


def _term_reached(text: str, _names: Sequence[str]) -> tuple[Happens, str] | None:
    found = _TERM.fullmatch(text)
    if found is None:
        return None
    term = int(found[2]) + (found[1] == ">")
    # A term that was reached before the trigger was armed counts once, with the next message.
    return lambda now, first: ("term" in now.changed or first) and now.term >= term, ""


def message_seen(match: Match) -> Happens:
    """Return the condition of a trigger that waits for such a message."""
    tests: dict[Link, HeadTest] = {}

    def happens(now: Occasion, _first: bool) -> bool:
        if now.link not in tests:
            tests[now.link] = head_test(match.specialise(now.link))
        return tests[now.link](now.head)

    return happens


def _message(text: str, names: Sequence[str]) -> tuple[Happens, str]:
    try:
        match = parse_match(text, list(names))
        if match.stage != "message":
            raise InputError("it names no message")
        for leaf in leaves(match):
            if not isinstance(leaf, Links):
                head_test(leaf)
            elif roles := ROLES.intersection([*(leaf.sources or ()), *(leaf.targets or ())]).difference(names):
                raise InputError(f"a trigger cannot name the {min(roles)}: name the nodes, or leave out the link")
    except InputError as error:
        raise InputError(
            f"the trigger {text!r} cannot be read: write a message such as MsgSnap -> n3, leader changes, term > 5 or "
            f"n3 is catching up\n{error}"
        ) from error
    return message_seen(match), ""


TRIGGERS: tuple[TriggerWord, ...] = (
    TriggerWord("leader", "leader changes", "a different node leads than when the trigger was armed", _leader_changes),
    TriggerWord(
        "behind",
        "n3 is catching up by 100",
        "a node whose acknowledged index is behind by more than this (default 100) is sent entries or a snapshot",
        _is_behind,
    ),
    TriggerWord("term", "term > 5", "a message of such a term is seen; also >= and =", _term_reached),
    TriggerWord(  # the last row, for every text that no other row accepts
        "message",
        "MsgSnap -> n3",
        "such a message is seen (also MsgSnap from n3); any condition of the rule language that names a message",
        _message,
    ),
)


def triggers_help() -> str:
    """Return the help text: one line per trigger, and the options that may follow a trigger."""
    lines = [f"  when {row.form:<49}  {row.help}" for row in TRIGGERS]
    return "\n".join(["triggers (when TRIGGER: RULE; behind a trigger: nth 2, within 10s, repeat):", *lines])


def parse_trigger(text: str, names: Sequence[str]) -> Trigger:
    """Parse a trigger, with or without the initial ``when``. Raises InputError if it is invalid."""
    rest = _WHEN.sub("", text).strip()
    nth, within_ns, repeat = 1, None, False
    while (tail := _TAIL.search(rest)) is not None:
        if tail[1]:
            nth = int(tail[2])
        elif tail[6]:
            repeat = True
        else:
            within_ns = int(float(tail[4]) * _UNITS_NS[tail[5]])
        rest = rest[: tail.start()].strip()
    if not 1 <= nth <= 1 << 31:
        raise InputError(f"the trigger {text!r} waits for the {nth}th time: give nth 1 or more")
    kind, found = next((row.kind, found) for row in TRIGGERS if (found := row.parse(rest, names)) is not None)
    return Trigger(text, kind, *found, nth, within_ns, repeat)


def of_groups(text: str, names: Sequence[str], groups: str) -> str:
    """Restrict a trigger that waits for a message to the Raft groups whose names contain ``groups``."""
    if not groups or parse_trigger(text, names).kind != TRIGGERS[-1].kind:
        return text
    rest, tail = _WHEN.sub("", text).strip(), ""
    while (found := _TAIL.search(rest)) is not None:
        rest, tail = rest[: found.start()].strip(), f"{found[0]}{tail}"
    return f'({rest}) and group has "{groups}"{tail}'


def split_waiting(line: str) -> tuple[str, str] | None:
    """Return trigger and rule of a line ``when TRIGGER: RULE``, else None. Raises InputError without a rule."""
    if not line.lstrip().startswith("when "):
        return None
    parts = _UP_TO_COLON.match(line)  # a key in quotes may contain a colon
    if parts is None or not parts[2].strip():
        raise InputError(f"the line {line!r} lacks its rule: write when TRIGGER: RULE")
    return parts[1].strip(), parts[2].strip()


_MAX_ARMED = 1000


@dataclass(slots=True)
class Armed:
    """A trigger that waits, or has waited. Times are ns on the monitor's clock.

    ``fired_ns`` is the time of the packet that last fired it, and ``fired`` is how often it fired. ``reaction_ns`` is
    the time from that packet until its rule was in force (None without a rule, or before that).
    """

    name: str
    trigger: Trigger
    armed_ns: int
    on_fire: Callable[[Armed], None] | None = None
    seen: int = 0
    fired_ns: int | None = None
    message: str = ""
    reaction_ns: int | None = None
    expired: bool = False
    fired: int = 0
    holds: bool = False  # for a trigger with a node: whether it held for the last message of this node

    def to_json(self) -> dict[str, Any]:
        """Return the trigger for the control socket. ``state`` is waiting, fired or expired."""
        done = self.fired and not self.trigger.repeat
        return {
            "name": self.name,
            "trigger": self.trigger.text,
            "state": "fired" if done else "expired" if self.expired else "waiting",
            "seen": self.seen,
            "fired": self.fired,
            "fired_ns": self.fired_ns,
            "message": self.message,
            "reaction_ms": None if self.reaction_ns is None else self.reaction_ns / 1e6,
        }

    def happens(self, now: Occasion) -> bool:
        """Whether the trigger occurs with the current message."""
        happens, node = self.trigger.happens(now, not self.seen), self.trigger.node
        if not node or not self.trigger.repeat:
            return happens
        if node not in (now.link.source, now.link.target):
            return False
        before, self.holds = self.holds, happens
        return happens and not before


class TriggerWatch:
    """All triggers of a monitor, with the state of the cluster that they need. Feed it only while ``waiting``."""

    def __init__(self) -> None:
        self.armed: dict[str, Armed] = {}
        self._waiting: list[Armed] = []
        self._newest = NewestLeader()
        self._now = Occasion()

    @property
    def leader(self) -> str | None:
        """The last known leader, according to the messages that were read. None while no trigger waits."""
        return self._newest.node if self._waiting else None

    @property
    def waiting(self) -> bool:
        """Whether any trigger waits."""
        return bool(self._waiting)

    def arm(self, trigger: Trigger, now_ns: int, on_fire: Callable[[Armed], None] | None = None) -> Armed:
        """Arm a trigger. Raises InputError if too many are already waiting."""
        if len(self._waiting) >= _MAX_ARMED:
            raise InputError(f"{_MAX_ARMED} triggers wait already, the most there can be")
        while len(self.armed) >= 2 * _MAX_ARMED:
            self.armed.pop(next(iter(self.armed)))
        number = len(self.armed) + 1
        while f"t{number}" in self.armed:
            number += 1
        if not self._waiting:  # the state may be outdated, because no message was read while no trigger waited
            self._newest, self._now = NewestLeader(), Occasion()
        one = self.armed[f"t{number}"] = Armed(f"t{number}", trigger, now_ns, on_fire)
        self._waiting.append(one)
        return one

    def disarm(self, name: str) -> bool:
        """Remove a trigger, whatever its state. Return whether it existed."""
        one = self.armed.pop(name, None)
        if one in self._waiting:
            self._waiting.remove(one)
        return one is not None

    def expire(self, now_ns: int) -> None:
        """End the wait of triggers whose time is over."""
        for one in list(self._waiting):
            within_ns = one.trigger.within_ns
            if within_ns is not None and now_ns - one.armed_ns > within_ns:
                one.expired = True
                self._waiting.remove(one)

    def feed(self, link: Link, head: MessageHead, now_ns: int) -> None:
        """Process the header of a message on a link."""
        now = self._now
        now.link, now.head, now.now_ns, now.changed = link, head, now_ns, self._learn(link, head, now_ns)
        self.expire(now_ns)
        for one in list(self._waiting):
            if one.happens(now):
                one.seen += 1
                if one.seen % one.trigger.nth == 0:
                    one.fired_ns = now_ns
                    one.fired += 1
                    one.message = f"{head.kind} {link} term {head.term} index {head.index}"
                    if not one.trigger.repeat:
                        self._waiting.remove(one)
                    if one.on_fire is not None:
                        one.on_fire(one)

    def _learn(self, link: Link, head: MessageHead, now_ns: int) -> frozenset[str]:
        """Update the state of the cluster from a message. Return which of ``leader`` and ``term`` changed."""
        now, changed = self._now, set()
        term = head.term or 0
        if term > now.term and head.kind not in ("MsgPreVote", "MsgPreVoteResp"):
            now.term = term
            changed.add("term")
        if head.kind in LEADER_KINDS and term:
            before = self._newest.node
            if self._newest.heard(link.source, term) and before not in (None, link.source):
                changed.add("leader")
                now.match.clear()
        if head.kind == "MsgApp" and head.index is not None:
            if head.entries != 0:
                now.sent_ns[link.target] = now_ns
            now.last_index = max(now.last_index, head.index + (head.entries or 0), head.commit or 0)
        elif head.kind == "MsgSnap":
            now.sent_ns[link.target] = now_ns
        elif head.kind == "MsgAppResp" and head.index is not None:
            now.match[link.source] = head.index
        return frozenset(changed)
