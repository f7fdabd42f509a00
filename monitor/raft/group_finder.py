"""Tells the Raft groups of a sharded server apart by a *clue*: a port, a part of a path, a header or a field.

A clue names groups if a node keeps getting the messages of leaders under two of its values in turn, and each value has
its own election or its own entries. A clue is ruled out if an election or a log under one value continues under
another, as with a port per peer or per kind of message. No property of Raft takes part in this decision.

Groups without any clue cannot be told apart. ``_Interleaving`` notices them, so that their messages accuse no node.
"""

from __future__ import annotations

import copy
import re
from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

from raftmon.monitor.raft.conformance.rules import ALL_RULES
from raftmon.monitor.raft.inferences import GROUPS, Inferences
from raftmon.monitor.raft.message import LEADER_KINDS, RaftMessage
from raftmon.setup.plugins.raft_wire import INFER, ONE_GROUP, PORT

Clues = Mapping[str, str]
"""The value of each clue in one message. The names are those of the setting ``group``, such as ``field range_id``."""

CLUES = "clues"
"""The key of ``RaftMessage.extra`` under which a codec passes its clues to the decoder."""
OWN_FIELD = "field group"
"""The clue of the field that is known to mean the group, whatever its name."""
CONNECTION = "connection"
"""The clue of last resort. It can show that there are groups, but names none, because each link has its own values."""
MAY_BE_GROUP = re.compile(r"(?i)group|shard|partition|region|tablet|cluster|\b(ring|range)")

_APPEND_RESPONSES = ("MsgAppResp", "MsgHeartbeatResp")
_SEND_GROUP = f'let the server send a field "group" (or add `group = "{ONE_GROUP}"` if there is one group)'
_OMITTED = "0"  # many encoders leave out a field that is zero
_NO_CLUE = ""  # no message has it, so its evidence is the past of any clue that appears later
_UNNAMED = "no clue"  # the subject of a doubt about groups that no clue separates
_MIN_TURNS = 5  # a deposed leader may send a few more messages
_MAX_EARLY_MESSAGES = 20_000
_MAX_EARLY_BYTES = 32 << 20
_MAX_CLUES = 64
_MAX_VALUES = 4096
_MAX_ENTRIES = 64
_PORT_FORMULAS = ("% 10", "% 100", "/ 1000", "/ 100", "/ 10", *(f"% {count}" for count in range(2, 17)))


def without_port(node: str) -> str:
    """Return a name that is the same whether the node listens or dials."""
    return node.rpartition(":")[0] or node


def _read_clue(clue: str, clues: Clues) -> str:
    """Return a clue's value in one message. The clue may be a formula such as ``port % 10``."""
    if clue.startswith(f"{PORT} "):
        _, sign, number = clue.split()
        quotient, remainder = divmod(int(clues.get(PORT, _OMITTED)), int(number))
        return str(remainder if sign == "%" else quotient)
    return clues.get(clue, _OMITTED)


@dataclass(slots=True)
class _Traffic:
    """What the messages with one value of a clue have shown."""

    reign: tuple[str, int] = ("", 0)  # the sender and the term of the latest message of a leader
    first_term: int = 0  # that had a leader
    log_end: int = 0  # the highest index in the messages of this reign
    turns: Counter[str] = field(default_factory=Counter)  # by node: leaders' messages after one with another value
    asked: dict[tuple[str, str], int] = field(default_factory=dict)  # the latest term, by candidate and voter
    entries: dict[tuple[int, int], int] = field(default_factory=dict)  # the hashes of the first, by index and term
    followers: set[str] = field(default_factory=set)  # the receivers that have responded with this value

    def is_independent_of(self, other: _Traffic) -> bool:
        """Whether the two have different leaders, separate elections of the same leader, or different entries."""
        has_own_election = bool(self.asked.items() & other.asked.items())
        has_own_entries = any(other.entries.get(place, digest) != digest for place, digest in self.entries.items())
        return self.reign != other.reign or has_own_election or has_own_entries


class _Evidence:
    """What is known about one clue. ``rivals`` are two values that alternate. ``is_proven``: they are two groups."""

    def __init__(self) -> None:
        self.traffic: dict[str, _Traffic] = defaultdict(_Traffic)
        self.rivals: tuple[_Traffic, ...] = ()
        self.is_proven = False
        self.is_ruled_out = False
        self._latest: dict[str, _Traffic] = {}  # of the last message of a leader, by its receiver

    def add(self, value: str, message: RaftMessage, source: str, target: str) -> None:
        """Learn from a message that has this value."""
        own = self.traffic[value]
        is_request = message.kind in LEADER_KINDS or message.kind in ("MsgVote", "MsgPreVote")
        # A proof is final, because faults leave gaps in what is recorded of each group.
        is_refuted = not self.is_proven and is_request and self._continues_another(own, message, source, target)
        if is_refuted or len(self.traffic) > _MAX_VALUES:
            self.is_ruled_out = True
            self.traffic.clear()
        elif message.kind == "MsgVote":
            own.asked[source, target] = message.term
        elif message.kind in LEADER_KINDS:
            self._add_leader_message(own, message, source, target)
        elif not is_request and source in own.turns:
            own.followers.add(source)

    def _continues_another(self, own: _Traffic, message: RaftMessage, source: str, target: str) -> bool:
        """Whether a request builds on an election or on entries that only had another value."""
        others = (other for other in self.traffic.values() if other is not own)
        if message.kind not in LEADER_KINDS:
            return not own.first_term and any(0 < other.first_term <= message.log_term for other in others)

        if own.reign == (source, message.term):
            ends = (other.log_end for other in others if other.reign == own.reign)
            return 0 < own.log_end < message.index <= max(ends, default=0)
        was_candidate = any(name == source and term >= message.term for (name, _), term in own.asked.items())
        return not was_candidate and any(other.asked.get((source, target)) == message.term for other in others)

    def _add_leader_message(self, own: _Traffic, message: RaftMessage, source: str, target: str) -> None:
        if own.reign != (source, message.term):
            own.reign = (source, message.term)
            own.first_term = own.first_term or message.term
            own.log_end = 0
        own.log_end = max(own.log_end, message.index + len(message.entries), message.snapshot_index)
        for entry in message.entries[: _MAX_ENTRIES - len(own.entries)]:
            own.entries[entry.index, entry.term] = hash(entry.data)

        other = self._latest.get(target, own)
        self._latest[target] = own
        own.turns[target] += other is not own
        # A value that only heartbeats have is no group.
        are_groups = (own.asked or own.entries) and (other.asked or other.entries)
        if other is not own and own.turns[target] >= _MIN_TURNS and are_groups:
            self.rivals = (own, other)
            self.is_proven = self.is_proven or own.is_independent_of(other)

    @property
    def names_groups(self) -> bool:
        """Whether each group has one value on all its members. Ports may also depend on the node."""
        return self.is_proven and all(len(rival.followers) > 1 for rival in self.rivals)

    @property
    def has_separate_elections(self) -> bool:
        """Whether two values each have an elected leader. The name of a sender or a receiver has several values too."""
        led = [traffic for traffic in self.traffic.values() if traffic.asked and traffic.first_term]
        return any(other.is_independent_of(led[0]) for other in led[1:])

    @property
    def do_leaders_meet(self) -> bool:
        """Whether the rivals have one leader, or two that hear leaders. A partition may give one group two leaders."""
        leaders = {rival.reign[0] for rival in self.rivals}
        return len(leaders) == 1 or leaders <= self._latest.keys()

    def find_port_formula(self) -> str:
        """Return the formula that makes the fewest groups of the ports, and keeps those of each node apart."""
        led = [(port, traffic) for port, traffic in self.traffic.items() if traffic.turns]

        def rate(formula: str) -> tuple[int, int]:
            named = [(_read_clue(formula, {PORT: port}), traffic) for port, traffic in led]
            listeners = {(group, node) for group, traffic in named for node in traffic.turns}
            return -len(listeners), len({(group, traffic.reign) for group, traffic in named})

        return min((PORT, *(f"{PORT} {formula}" for formula in _PORT_FORMULAS)), key=rate)


class _Interleaving:
    """Notices that the messages of one supposed group have two leaderships which exist side by side.

    A *reign* is a leader and its term. A node takes part in it when it leads, or accepts that leader's append. Bugs can
    give one group two leaders, and make followers alternate between them. But here the leaders too keep going back and
    forth between both reigns, and each time to an earlier term or commit index.
    """

    def __init__(self) -> None:
        self._offered: dict[tuple[str, str], tuple[int, int]] = {}  # the latest term and commit index, by link
        self._latest: dict[str, tuple[str, tuple[int, int]]] = {}  # by node: its leader, with term and commit index
        self._steps_back: dict[frozenset[tuple[str, int]], Counter[str]] = defaultdict(Counter)  # by pair of reigns

    def add(self, message: RaftMessage, source: str, target: str) -> bool:
        """Learn from a message, and return whether it completes the evidence of two groups."""
        if message.kind in ("MsgApp", "MsgHeartbeat") and len(self._offered) < _MAX_VALUES:
            leader = source
            progress = self._offered[source, target] = (message.term, message.commit)
        elif message.kind in _APPEND_RESPONSES and not message.reject and (target, source) in self._offered:
            leader = target
            progress = self._offered[target, source]
        else:
            return False

        last_leader, last_progress = self._latest.get(source, (leader, progress))
        self._latest[source] = (leader, progress)
        if progress >= last_progress:
            return False
        reigns = frozenset([(leader, progress[0]), (last_leader, last_progress[0])])
        if len(reigns) == 1:
            return False  # a leader's threads may overtake each other

        if len(self._steps_back) > _MAX_VALUES:
            self._steps_back.clear()
        steps_back = self._steps_back[reigns]
        steps_back[source] += 1
        alternating = {node for node, count in steps_back.items() if count >= _MIN_TURNS}
        return len(alternating) > 1 and {leader, last_leader} <= alternating


class GroupFinder:
    """Names the group of each message of one recording. ``setting`` is ``Codec.group``.

    The first messages come before the groups can be known. They are renamed then, and ``revision`` rises.
    ``may_rename`` is false once they are too many to keep.
    """

    def __init__(self, setting: str, inferences: Inferences) -> None:
        self.revision = 0
        self.may_rename = setting == INFER
        self._chosen: list[str] = [] if setting in (INFER, ONE_GROUP) else setting.split(" and ")
        self._inferences = inferences
        self._evidence: dict[tuple[str, str], _Evidence] = {}  # by a group, and a clue that may divide it further
        self._interleavings: dict[str, _Interleaving] = defaultdict(_Interleaving)  # by group
        self._clue_names: dict[str, None] = {}  # in the order of their preference
        self._early: list[tuple[RaftMessage, Clues]] = []
        self._early_count = 0
        self._early_bytes = 0
        self._own_values: set[str] = set()
        for clue in self._chosen:
            inferences.note(GROUPS, f"by {clue}")

    @property
    def has_early_messages(self) -> bool:
        """Whether some message so far may still get another group."""
        return bool(self._early)

    def name(self, clues: Clues) -> str:
        """Return the group of a message with these clues, as far as it is known."""
        return "/".join(_read_clue(clue, clues) for clue in self._chosen) or clues.get(OWN_FIELD, "")

    def is_named_by(self, clues: Clues) -> bool:
        """Whether these clues include all that name a group."""
        return all(clue.startswith(PORT) or clue in clues for clue in self._chosen or [OWN_FIELD])

    def add(self, message: RaftMessage, clues: Clues) -> None:
        """Set the group of a message, and learn from it."""
        if self.may_rename:
            self._early.append((message, clues))
        self._learn(message, clues)
        self.count_early(message)

    def count_early(self, message: RaftMessage) -> None:
        """Count a message toward the limits of ``may_rename``. Callers keep the messages of all systems."""
        self._early_count += 1
        self._early_bytes += message.size
        if self._early_count > _MAX_EARLY_MESSAGES or self._early_bytes > _MAX_EARLY_BYTES:
            self.may_rename = False
            self._early.clear()

    def _learn(self, message: RaftMessage, clues: Clues) -> None:
        group = message.group = self.name(clues)
        source = without_port(message.source or message.channel.source_address)
        target = without_port(message.target or message.channel.target_address)
        if source == target:
            return  # in a capture of one host, only the ports tell the nodes apart

        if self.may_rename and not self._chosen and message.kind in ("MsgVote", *LEADER_KINDS):
            self._own_values.add(group)
            if len(self._own_values) > 1:  # one of them may be an omitted zero, which needs a name
                self._choose(OWN_FIELD)
                return

        if len(self._clue_names) < _MAX_CLUES:
            self._clue_names.update(dict.fromkeys(clues))
        for clue in (*self._clue_names, _NO_CLUE):
            evidence = self._evidence.get((group, clue))
            if evidence is None and len(self._evidence) < _MAX_VALUES:
                omitted = self._evidence.get((group, _NO_CLUE), _Evidence())
                evidence = self._evidence[group, clue] = copy.deepcopy(omitted)
            if evidence is None or evidence.is_ruled_out:
                continue
            evidence.add(clues.get(clue, _OMITTED), message, source, target)
            if evidence.names_groups and self.may_rename:
                self._choose(clue)
                return
            self._update_doubt(group, clue, evidence)
        if len(self._interleavings) < _MAX_VALUES and self._interleavings[group].add(message, source, target):
            self._doubt_unnamed_groups(group)

    def _doubt_unnamed_groups(self, group: str) -> None:
        """Leave all properties undecided, unless the doubt about a clue does that with better advice."""
        if not any((group, clue) in self._inferences.doubts for clue in self._clue_names):
            reason = "the messages seem to be of several Raft groups, and nothing in them names their group"
            self._inferences.doubt(ALL_RULES, reason, _SEND_GROUP, subject=(group, _UNNAMED))

    def _choose(self, clue: str) -> None:
        """Name the groups by this clue too, and learn again from the first message on."""
        for subject in self._evidence:
            self._inferences.withdraw(subject)
        for group in self._interleavings:
            self._inferences.withdraw((group, _UNNAMED))
        self._evidence.clear()
        self._interleavings.clear()
        self._chosen.append(clue)
        self._inferences.note(GROUPS, f"by {clue}")
        self.revision += 1

        revision = self.revision
        for message, clues in self._early:
            if revision == self.revision:  # otherwise a further clue was chosen, and all messages have their names
                self._learn(message, clues)

    def _update_doubt(self, group: str, clue: str, evidence: _Evidence) -> None:
        """Leave all properties undecided while the messages of one group look like those of several."""
        # A name such as range_id is reason enough, because idle groups may send no heartbeats.
        has_groups = MAY_BE_GROUP.search(clue) and evidence.has_separate_elections
        is_in_doubt = bool(evidence.rivals or has_groups) and not evidence.is_ruled_out
        if is_in_doubt and clue == CONNECTION:
            has_better_advice = any((group, one) in self._inferences.doubts for one in self._clue_names if one != clue)
            is_in_doubt = evidence.is_proven and evidence.do_leaders_meet and not has_better_advice
        if not is_in_doubt:
            self._inferences.withdraw((group, clue))
            return
        setting = " and ".join([*self._chosen, evidence.find_port_formula() if clue == PORT else clue])
        reason = f"the messages seem to be of several Raft groups, which differ by {clue} and cannot be told apart"
        advice = f'add `group = "{setting}"` (or "{ONE_GROUP}" if there is one group)'
        if clue == CONNECTION:
            advice = _SEND_GROUP
        self._inferences.withdraw((group, _UNNAMED))
        self._inferences.widen_doubt(ALL_RULES, reason, advice, subject=(group, clue))
