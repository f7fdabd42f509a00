"""Writes a transcript: a line for each message, halt, candidacy, victory and step-down.

It has nothing that differs between two runs by chance: no times, packet numbers or ids, no heartbeats without news
(``idle.py``), and no order of arrival (``rounds.py``). Which node wins the first election, and after how many terms, is
chance too. So nodes are named by their first role, and terms and indexes count from the first line.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any

from raftmon.driver.analysis.messages.formatting import format_operations
from raftmon.driver.analysis.sequences.idle import Message, drop_idle
from raftmon.driver.analysis.sequences.node_notes import NodeNote, interleave
from raftmon.driver.analysis.sequences.rounds import Round, group_rounds
from raftmon.driver.escaping import neutral
from raftmon.monitor.raft.message import LEADER_KINDS, name_group
from raftmon.monitor.raft.treatment import Fate, RuleEffect

_CANDIDATE_KINDS = ("MsgVote", "MsgPreVote")
_FOLLOWER_KINDS = ("MsgAppResp", "MsgHeartbeatResp", "MsgVoteResp")
_EFFECTS = {
    RuleEffect.DROP: "dropped",
    RuleEffect.HOLD: "held",
    RuleEffect.DELAY: "delayed",
    RuleEffect.REWRITE: "rewritten",
    RuleEffect.DUPLICATE: "duplicated",
    RuleEffect.FORGE: "forged",
}


@dataclass(frozen=True, kw_only=True)
class TranscriptOptions:
    """What a transcript keeps of the recording, although it may differ between runs, or be private."""

    keeps_names: bool = False
    keeps_numbers: bool = False
    keeps_idle: bool = False
    keeps_order: bool = False
    keeps_data: bool = True  # the keys and values of entries


def format_transcript(
    messages: Iterable[Message], notes: Iterable[NodeNote] = (), options: TranscriptOptions | None = None
) -> Iterator[str]:
    """Yield the lines. ``messages`` are the objects of ``raftmon messages --format json``. Both are ordered by time."""
    options = options or TranscriptOptions()
    recorded = list(messages)
    shown = recorded if options.keeps_idle else drop_idle(recorded)
    items = list(interleave(shown, notes))
    rounds = group_rounds(items)

    first_leaders = _find_first_leaders(recorded)
    names = {} if options.keeps_names else _name_by_role(first_leaders, rounds)
    writer = TranscriptWriter(names, options)
    for heartbeat in first_leaders:
        yield from writer.write_roles(heartbeat)
    for item in items if options.keeps_order else _sort_rounds(rounds, names):
        if isinstance(item, NodeNote):
            yield writer.write_note(item)
        else:
            yield from writer.write_roles(item)
            yield writer.write_message(item, describe_fate(item))


def _find_first_leaders(messages: Sequence[Message]) -> list[Message]:
    """Return a message of each group's leader, if that led before the first vote. It may send only idle heartbeats."""
    first: dict[str, Message] = {}
    for message in messages:
        if message["kind"] == "MsgVote" or message["kind"] in LEADER_KINDS:
            first.setdefault(message["group"], message)
    return [message for message in first.values() if message["kind"] != "MsgVote"]


def _name_by_role(first_leaders: Sequence[Message], rounds: Sequence[Round | NodeNote]) -> dict[str, str]:
    """Name the nodes L1, C1, F1, F2, … by their first role. Those with one role are ordered by what they did."""
    letters = {message["from"]: "L" for message in first_leaders}
    deeds: dict[str, list[tuple[Any, ...]]] = defaultdict(list, {node: [] for node in letters})
    for number, item in enumerate(rounds):
        if isinstance(item, NodeNote):
            deeds[item.node].append((number, item.predicate))
            continue
        for message in (*item.requests, *item.responses):
            kind = message["kind"]
            is_candidate = kind in _CANDIDATE_KINDS and not first_leaders
            letters.setdefault(message["from"], "L" if kind in LEADER_KINDS else "C" if is_candidate else "F")
            for end in ("from", "to"):
                deeds[message[end]].append((number, kind, end, describe_fate(message), message["reject"]))

    counts: Counter[str] = Counter()
    names = {}
    for node in sorted(filter(None, deeds), key=deeds.__getitem__):
        letter = letters.get(node, "F")
        counts[letter] += 1
        names[node] = f"{letter}{counts[letter]}"
    return names


def _sort_rounds(rounds: Sequence[Round | NodeNote], names: Mapping[str, str]) -> Iterator[Message | NodeNote]:
    """Yield the notes, and the requests and then the responses of each round, by their links."""

    def name_link(message: Message) -> list[str]:
        return [names.get(message[end], message[end] or "") for end in ("from", "to")]

    for item in rounds:
        if isinstance(item, NodeNote):
            yield item
            continue
        yield from sorted(item.requests, key=name_link)
        yield from sorted(item.responses, key=name_link)


def describe_fate(message: Message) -> str:
    """Return a word for what a rule did to a message, or an empty text."""
    if message["action"] in _EFFECTS:
        return _EFFECTS[message["action"]]
    return {Fate.LOST: "lost", Fate.LATE: "late", Fate.UNKNOWN: "may be lost"}.get(message["arrival"], "")


class TranscriptWriter:
    """Words the lines in their order. The first term of a group becomes 1, and its first index 0."""

    def __init__(self, names: Mapping[str, str], options: TranscriptOptions) -> None:
        self._names = names
        self._options = options
        self._zeros: dict[tuple[str, str], int] = {}
        self._led_terms: dict[tuple[str, str], int] = {}  # by (group, node), while it leads
        self._announced: set[tuple[str, str, str, int]] = set()

    def _name(self, node: str | None) -> str:
        return neutral(self._names.get(node or "", node or "?"))

    def _count(self, group: str, scale: str, number: int) -> str:
        if self._options.keeps_numbers:
            return str(number)
        if not number:
            return "none"
        return str(number - self._zeros.setdefault((group, scale), number - 1 if scale == "term" else number))

    def _name_entry(self, group: str, term: int, index: int) -> str:
        counted_index = self._count(group, "index", index)
        return f"{self._count(group, 'term', term)}/{counted_index}" if term else counted_index

    def write_start(self, leader: str, term: int, index: int) -> str:
        """Return the first line of the group without a name, and count from this term and index."""
        self._zeros |= {("", "term"): term - 1, ("", "index"): index}
        self._led_terms["", leader] = term
        self._announced.add(("", leader, "leads", term))
        return f"{self._name(leader)} leads term 1"

    def write_note(self, note: NodeNote) -> str:
        """Return the line of a note."""
        if note.ends_process:
            self._led_terms = {key: term for key, term in self._led_terms.items() if key[1] != note.node}
        return f"{self._name(note.node)} {note.predicate}"

    def write_roles(self, message: Message) -> Iterator[str]:
        """Yield the changes of its sender's role that a message is the first to show."""
        group, node, kind, term = message["group"], message["from"], message["kind"], message["term"]
        if message["action"] in (RuleEffect.FORGE, RuleEffect.REWRITE):
            return
        shows_role = kind in (*_CANDIDATE_KINDS, *_FOLLOWER_KINDS, *LEADER_KINDS)
        if shows_role and term > self._led_terms.get((group, node), term):
            del self._led_terms[group, node]
            yield f"{self._name(node)} has stepped down{name_group(group, 'in')}"

        verb = "leads" if kind in LEADER_KINDS else "campaigns in" if kind == "MsgVote" else ""
        if verb and term and (group, node, verb, term) not in self._announced:
            self._announced.add((group, node, verb, term))
            if verb == "leads":
                self._led_terms[group, node] = term
            yield f"{self._name(node)} {verb} term {self._count(group, 'term', term)}{name_group(group)}"

    def write_message(self, message: Message, fate: str) -> str:
        """Return the line of a message. ``fate`` is empty if it simply arrived."""
        group = message["group"]
        words = [f"{self._name(message['from'])}->{self._name(message['to'])}", message["kind"]]
        if group:
            words.append(f"group {group}")
        if message["term"]:
            words.append(f"term {self._count(group, 'term', message['term'])}")
        words += self._describe_position(message)
        if message["commit"]:
            words.append(f"commit {self._count(group, 'index', message['commit'])}")
        if message["kind"] in ("MsgHeartbeat", "MsgHeartbeatResp") and message["context"]:
            words.append("for a read")
        words += self._describe_entries(message)
        if fate:
            words.append(f"[{fate}]")
        return neutral(" ".join(words))

    def _describe_position(self, message: Message) -> Iterator[str]:
        group, kind, index = message["group"], message["kind"], message["index"]
        if kind in ("MsgVoteResp", "MsgPreVoteResp"):
            yield "refused" if message["reject"] else "granted"
        elif message["snapshot_index"]:
            yield f"snapshot {self._name_entry(group, message['snapshot_term'], message['snapshot_index'])}"
        elif message["reject"]:
            yield f"rejected index {self._count(group, 'index', index)}"
            yield f"hint {self._count(group, 'index', message['reject_hint'])}"
            if message["log_term"]:
                yield f"log term {self._count(group, 'term', message['log_term'])}"
        elif kind in _CANDIDATE_KINDS:
            yield f"last {self._name_entry(group, message['log_term'], index)}"
        elif kind == "MsgApp" or (kind == "MsgHeartbeat" and index):
            yield f"prev {self._name_entry(group, message['log_term'], index)}"
        elif index:
            yield f"index {self._count(group, 'index', index)}"

    def _describe_entries(self, message: Message) -> Iterator[str]:
        group, operations = message["group"], message["operations"]
        spans = []
        for term, own in itertools.groupby((each for each in operations if each["index"]), key=itemgetter("term")):
            indexes = [each["index"] for each in own]
            ends = dict.fromkeys((indexes[0], indexes[-1]))
            spans.append("..".join(self._name_entry(group, term, index) for index in ends))
        if spans:
            yield f"entries {', '.join(spans)}"
        if operations:
            yield f"({format_operations(list(map(self._generalize, operations)), complete=False)})"

    def _generalize(self, operation: Mapping[str, Any]) -> dict[str, Any]:
        """Return an operation without the ids of requests, leases and members, which are in its detail."""
        general = {"op": operation["op"], "key": None, "value": None, "detail": None, "member": None}
        if operation["op"] == "conf_change":
            change = (operation["detail"] or "").partition(" ")[0]
            return general | {"detail": change, "member": self._names.get(operation["member"], operation["member"])}
        return general | {name: operation[name] for name in ("key", "value") if self._options.keeps_data}
