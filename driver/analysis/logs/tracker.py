"""Follows each node's log through the messages of one Raft group.

Only what a node sends proves what it has, whether that arrives or not: a request for a vote has the end of its log, an
append has a leader's entries, and an acknowledgement says that the follower's log equals the leader's up to an index.
What a node receives only casts doubt. Until it answers an append, it may have taken the entries or not.

A log is kept as the beginning of one leader's log (``entry_terms.py``), so a message costs the same in any log.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.analysis.account.record import Role
from raftmon.driver.analysis.logs.entry_terms import EntryTerms, find_term
from raftmon.driver.analysis.logs.grid import LogGrid, NodeLog
from raftmon.monitor.raft.treatment import Fate, RuleEffect

_MAX_UNANSWERED = 64
_RESPONSES = {"MsgApp": "MsgAppResp", "MsgHeartbeat": "MsgHeartbeatResp"}


@dataclass(slots=True)
class _Append:
    """An unanswered message with the entries after ``previous`` up to ``last``."""

    term: int
    previous: int
    last: int
    commit: int = 0
    arrival_ns: float = 0
    is_snapshot: bool = False


@dataclass(slots=True)
class _Node:
    """A node has the first ``length`` entries of the leader of ``source_term``."""

    role: str = Role.UNKNOWN
    term: int = 0
    source_term: int = 0
    length: int = 0
    is_open: bool = True
    commit: int = 0
    snapshot: int = 0
    shown_term: int = 0  # of the newest message that showed its log. Those of earlier terms have waited somewhere
    led_term: int = 0
    candidacy_term: int = 0
    match: tuple[int, int] = (0, 0)  # the term and the index of its highest acknowledgement
    is_restarted: bool = False  # and has not shown its log since
    appends: list[_Append] = field(default_factory=list)
    heartbeats: deque[tuple[int, int]] = field(default_factory=deque)  # the term and commit index of unanswered ones
    offers: dict[str, tuple[int, int]] = field(default_factory=dict)  # by leader: its last term, and the highest index
    forgeries: deque[Mapping[str, Any]] = field(default_factory=lambda: deque(maxlen=_MAX_UNANSWERED))  # unanswered


class LogTracker:
    """Takes messages in the order of the recording, as the objects of ``raftmon messages --format json``.

    Unless it ``sees_all_links``, a node may have got entries from a leader with which it is never seen to talk.
    """

    def __init__(self, *, sees_all_links: bool = True) -> None:
        self.terms = EntryTerms()
        self.nodes: dict[str, _Node] = {}
        self.leader = (0, "")  # the newest term with a leader, and that leader
        self._sees_all_links = sees_all_links

    def _get_node(self, name: str) -> _Node:
        if name not in self.nodes:
            self.nodes[name] = _Node()
        return self.nodes[name]

    def set_role(self, name: str, role: str, term: int) -> None:
        """Give a node a role. Any role after ``down`` means that it was restarted."""
        node = self._get_node(name)
        if node.role == Role.DOWN and role != Role.DOWN:
            node.is_restarted = True
            node.heartbeats.clear()
            if node.source_term == node.led_term and node.is_open:
                self._doubt_own_entries(node)
        node.role, node.term = role, term

    def _doubt_own_entries(self, node: _Node) -> None:
        """A leader may send its entries before it stores them, so a crash may lose those that it has not committed."""
        spans = self.terms.list_spans(node.led_term)
        inherited = spans[-1][0] - 1 if spans and spans[-1][1] == node.led_term else node.length
        kept = min(max(inherited, node.commit), node.length)
        node.appends.insert(0, _Append(node.led_term, kept, node.length))
        node.length = kept

    def forget(self, name: str) -> None:
        """Note that a node has lost data, or was given other data."""
        node = self._get_node(name)
        self.nodes[name] = _Node(node.role, node.term)

    def feed(self, message: Mapping[str, Any]) -> None:
        """Add a message."""
        kind = message["kind"]
        if not message["from"] or not message["to"]:
            return
        sender, receiver = self._get_node(message["from"]), self._get_node(message["to"])
        if message["action"] == RuleEffect.FORGE:  # it has no entries, so it changes no log
            if kind in _RESPONSES and message["arrival"] != Fate.LOST:
                receiver.forgeries.append(message)
        elif forgery := next((each for each in sender.forgeries if self._may_answer(message, each)), None):
            sender.forgeries.remove(forgery)  # this says nothing about the leader's own messages
        elif message["action"] == RuleEffect.REWRITE:  # its sender did not write this
            if kind in ("MsgApp", "MsgSnap"):
                self._offer(receiver, message)
        elif kind in ("MsgApp", "MsgHeartbeat", "MsgSnap"):
            self._lead(sender, message)
            self._offer(receiver, message)
        elif kind in ("MsgVote", "MsgPreVote"):
            self._campaign(sender, message)
        elif kind == "MsgHeartbeatResp":
            self._answer_heartbeat(sender, message)
        elif kind == "MsgAppResp" and message["reject"]:
            self._reject(sender, message)
        elif kind == "MsgAppResp" and message["index"]:
            self._accept(sender, message)

    def _may_answer(self, response: Mapping[str, Any], forgery: Mapping[str, Any]) -> bool:
        if (response["kind"], response["to"]) != (_RESPONSES[forgery["kind"]], forgery["from"]):
            return False
        if response["term"] == forgery["term"] > self.leader[0]:  # no real leader has sent anything in that term
            return True
        return bool(
            forgery["kind"] == "MsgHeartbeat" or response["reject"] or response["index"] in (0, forgery["index"])
        )

    def _lead(self, node: _Node, message: Mapping[str, Any]) -> None:
        term = message["term"]
        entries = [(message["log_term"], message["index"])]
        entries += [(operation["term"], operation["index"]) for operation in message["operations"]]
        if not term or entries[-1][0] > term:  # some servers send an old term with the entries of their next leader
            return
        self.terms.add(term, message["snapshot_term"] or 0, message["snapshot_index"] or 0)
        previous = (0, 0)
        for entry in entries:
            self.terms.add(term, *entry)
            if previous[0] < entry[0]:
                self.terms.add(entry[0], *previous)
            previous = entry

        self.leader = max(self.leader, (term, message["from"]))
        if term < node.shown_term or (term == node.led_term and node.is_restarted):
            return
        if term != node.led_term:
            self._begin_to_lead(node, term)
        if node.source_term == term and node.is_open:  # else it has since shown where its log ends
            node.length = max(node.length, _find_last_index(message), message["commit"])
        node.commit = max(node.commit, message["commit"])

    def _begin_to_lead(self, node: _Node, term: int) -> None:
        if node.candidacy_term == term:
            self.terms.add(term, self._find_own_term(node, node.length), node.length)
            self.terms.add(term, term, node.length + 1)
        else:
            node.length = min(node.length, node.commit)
        node.source_term = node.led_term = node.shown_term = term
        node.is_open, node.is_restarted = True, False
        node.appends.clear()

    def _offer(self, node: _Node, message: Mapping[str, Any]) -> None:
        term, last = message["term"], _find_last_index(message)
        node.offers[message["from"]] = max(node.offers.get(message["from"], (0, 0)), (term, last))
        if message["arrival"] == Fate.LOST or term < max(node.shown_term, node.term):
            return
        if node.role == Role.DOWN and not message["arrival"]:
            return
        if not last:
            if message["kind"] == "MsgHeartbeat" and len(node.heartbeats) < _MAX_UNANSWERED:
                node.heartbeats.append((term, message["commit"]))
            return

        is_snapshot = message["kind"] == "MsgSnap"
        previous, commit = (0, last) if is_snapshot else (message["index"], message["commit"])
        _queue(node, _Append(term, previous, last, commit, find_arrival_ns(message), is_snapshot))

    def _campaign(self, node: _Node, message: Mapping[str, Any]) -> None:
        term, end = message["term"], (message["log_term"], message["index"])
        self.terms.add(end[0], *end)
        is_vote = message["kind"] == "MsgVote"
        if is_vote:
            is_outdated = term <= node.shown_term
        else:  # the term of a pre-vote does not show when it was written
            is_behind = end < (self._find_own_term(node, node.length), node.length) and not node.is_restarted
            is_outdated = is_behind or term < node.shown_term or term == node.led_term
        if is_outdated:
            return

        if is_vote:
            node.shown_term = node.candidacy_term = term
        if is_vote or node.is_restarted:
            node.appends = [append for append in node.appends if append.term >= term]
        if self.terms.count_common(node.source_term, end[0], end[1]) < end[1] or end[1] > node.length or not end[0]:
            node.source_term = end[0]
        node.length = end[1]
        node.commit, node.snapshot = min(node.commit, node.length), min(node.snapshot, node.length)
        node.is_open = node.is_restarted = False

    def _answer_heartbeat(self, node: _Node, message: Mapping[str, Any]) -> None:
        while node.heartbeats and node.heartbeats[0][0] < message["term"]:
            node.heartbeats.popleft()
        if node.heartbeats and node.heartbeats[0][0] == message["term"]:
            term, commit = node.heartbeats.popleft()
            if node.match[0] == term:
                node.commit = max(node.commit, min(commit, node.match[1]))

    def _reject(self, node: _Node, message: Mapping[str, Any]) -> None:
        """Take back the oldest append that the node may refuse. If it had to accept all, it has lost entries."""
        term, _ = node.offers.get(message["to"], (0, 0))
        if message["term"] not in (0, term):
            return
        arrived = [each for each in node.appends if each.term == term and each.arrival_ns <= message["time_ns"]]
        common = self._count_common(node, term)
        if refused := next((each for each in node.appends if each.term == term and each.previous > common), None):
            node.appends.remove(refused)
        elif arrived and message["reject_hint"] < node.length:
            self.forget(message["from"])

    def _accept(self, node: _Node, message: Mapping[str, Any]) -> None:
        index = message["index"]
        offered_term, offered_index = node.offers.get(message["to"], (0, 0))
        term = message["term"] or offered_term
        if term < node.shown_term:
            return
        if term != offered_term or index > offered_index:
            # Its append is not recorded, or the server answers with the end of its own log, whatever that holds.
            if (term, index) > node.match:
                _queue(node, _Append(term, 0, index))
            return

        has_entry = index <= self._count_common(node, term)
        if answered := _take_answered(node, term, index):
            node.commit = max(node.commit, min(answered.commit, index))
            if answered.is_snapshot and not has_entry:
                node.snapshot = index
        if not has_entry:
            # A conflict removes the rest of a log. If the terms are unknown, so is whether there was one.
            own, new = self._find_own_term(node, index), find_term(self.terms.list_spans(term), index)
            node.is_open = (node.is_open or index < node.length) and not (own and new)
            node.source_term, node.length = term, index
        if find_term(self.terms.list_spans(term), index) == term:  # only this leader can have sent it later entries
            node.appends = [append for append in node.appends if append.term >= term]
            node.is_open = False
        node.match = max(node.match, (term, index))
        node.shown_term, node.is_restarted = term, False

    def _find_own_term(self, node: _Node, index: int) -> int:
        return find_term(self.terms.list_spans(node.source_term), index) if index <= node.length else 0

    def _count_common(self, node: _Node, term: int) -> int:
        """Return up to which index a node's log is known to equal that of a leader."""
        if node.source_term == term:
            return node.length
        common = self.terms.count_common(node.source_term, term, node.length)
        return max(common, min(node.match[1], node.length) if node.match[0] == term else 0)

    def read(self, name: str, now_ns: float = math.inf) -> NodeLog:
        """Return what is known of a node. A message that arrives after ``now_ns`` casts no doubt yet."""
        node = self.nodes[name]
        proven = possible = node.length
        for append in node.appends:
            common = self._count_common(node, append.term)
            if append.last <= common or append.arrival_ns >= now_ns:
                continue
            if append.previous <= common or self._may_accept(node, append, possible, is_certain=proven == node.length):
                proven, possible = min(proven, max(common, node.commit)), max(possible, append.last)

        is_open = node.is_open
        term, leader = self.leader
        if not self._sees_all_links and node.shown_term < term and leader not in node.offers:
            proven, is_open = min(proven, max(self._count_common(node, term), node.commit)), True
        spans = self.terms.list_spans(node.source_term)
        return NodeLog(name, node.role, node.term, node.commit, node.snapshot, proven, possible, is_open, spans)

    def _may_accept(self, node: _Node, append: _Append, possible: int, *, is_certain: bool) -> bool:
        """Whether a log may have the entry before an append. If it ``is_certain``, no other append has changed it."""
        if append.previous > possible:
            return node.is_open
        own = self._find_own_term(node, append.previous) if is_certain else 0
        return not own or find_term(self.terms.list_spans(append.term), append.previous) in (0, own)

    def read_grid(self, now_ns: float = math.inf) -> LogGrid:
        """Return ``read`` of all nodes."""
        return LogGrid(self.read(name, now_ns) for name in self.nodes)


def find_arrival_ns(message: Mapping[str, Any]) -> float:
    """Return from when on a message may have reached its receiver. That is never while the monitor keeps it."""
    if message["arrival"] == Fate.UNKNOWN and message["action"] in (RuleEffect.HOLD, RuleEffect.DELAY):
        return math.inf
    return int(message["time_ns"] + round((message["late_ms"] or 0) * 1e6))


def _find_last_index(message: Mapping[str, Any]) -> int:
    return int(message["snapshot_index"] or message["last_index"] or message["index"])


def _queue(node: _Node, append: _Append) -> None:
    """Add an unanswered append. If there are too many, it joins the newest, which then proves less."""
    if len(node.appends) < _MAX_UNANSWERED or node.appends[-1].term != append.term:
        node.appends.append(append)
        return
    newest = node.appends[-1]
    newest.previous, newest.last = min(newest.previous, append.previous), max(newest.last, append.last)
    newest.arrival_ns = min(newest.arrival_ns, append.arrival_ns)
    newest.is_snapshot = append.is_snapshot


def _take_answered(node: _Node, term: int, index: int) -> _Append | None:
    """Remove and return the oldest append that an acknowledgement fits. Earlier ones that bring nothing more go too."""
    ends = [(append.term, append.last) for append in node.appends]
    position = ends.index((term, index)) if (term, index) in ends else len(ends)
    earlier, later = node.appends[:position], node.appends[position:]
    node.appends = [append for append in earlier if append.term != term or append.last > index] + later[1:]
    return later[0] if later else None
