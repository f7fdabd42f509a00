"""The view of a stopped cluster: the nodes' states, the messages in flight, and a space-time diagram of the steps.

See Lamport, "Time, Clocks, and the Ordering of Events in a Distributed System", 1978. Steps replace time.
"""

from __future__ import annotations

import contextlib
import re
import sqlite3
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.search.messages.steps import AGAIN, DO, GIVE, LOSE
from raftmon.monitor.control.client import TakenMessage
from raftmon.monitor.raft.database.query import cluster_now
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.leader_board import caught_up

_TERM = re.compile(r"(?<= t)[1-9]\d*(?= |$)")
_ELECTION = re.compile(r"(n\d+) n\d+ Msg(?:Pre)?Vote t(\d+)")
_LEFT_OUT = re.compile(r"Msg(?:PreVote|PreVoteResp|Heartbeat|HeartbeatResp)(?: |$)")
_READ = re.compile(r" r\d+(?: |$)")
_STAND = f"{DO} stand "
_FORGED = 2  # by how much the term rises when a timer is made to run out


class Repeatable(NamedTuple):
    """``steps`` with the effect of each, and the messages that should be in flight (``there``) after them."""

    steps: list[tuple[str, str]]
    there: list[str]


def repeatable(steps: Sequence[str], trace: Sequence[str], there: Sequence[str] = ()) -> Repeatable:
    """Convert steps for a player that forces every election. ``there`` are the messages in flight at the end."""
    terms, newest, stood, found = {0: 0}, 0, "", list[tuple[str, str]]()

    def renamed(text: str) -> str:
        return _TERM.sub(lambda term: str(terms.get(int(term[0]), int(term[0]))), text)

    def elected(text: str) -> list[str]:
        """Return the node whose election timer expired, according to these messages."""
        nonlocal newest, stood
        by_itself = []
        for candidate, term in _ELECTION.findall(text):
            if int(term) not in terms:
                if stood != candidate:
                    newest += _FORGED
                    by_itself.append(candidate)
                terms[int(term)], stood = newest, ""
        return by_itself

    for step, led in zip(steps, trace, strict=True):
        if step.startswith(_STAND):
            newest, stood = newest + _FORGED, step.removeprefix(_STAND)
        before = elected(step)
        found += [(f"{_STAND}{node}", "") for node in before]
        after = elected(led)
        if not (step.startswith((GIVE, AGAIN, LOSE)) and comes_anyway(step)):
            found.append((renamed(step), renamed(led)))
        found += [(f"{_STAND}{node}", "") for node in after]
    found += [(f"{_STAND}{node}", "") for node in elected("; ".join(there))]
    return Repeatable(found, [renamed(one) for one in there])


def comes_anyway(name: str) -> bool:
    """Whether nodes send this message without a step: pre-votes, and heartbeats that no read waits for."""
    return _LEFT_OUT.search(name) is not None and not _READ.search(name)


def with_leader(steps: Iterable[str], before: str, now: str) -> list[str]:
    """Return the steps with the node names ``before`` and ``now`` exchanged."""
    names = {before: now, now: before}
    return [re.sub(r"\bn\d+\b", lambda name: names.get(name[0], name[0]), step) for step in steps]


def difference(then: Sequence[str], now: Sequence[str]) -> str | None:
    """Describe which messages and responses are missing or new. None if there are none."""
    sides = {"missing": Counter(then) - Counter(now), "new": Counter(now) - Counter(then)}
    return "; ".join(f"{what}: {', '.join(sorted(names.elements()))}" for what, names in sides.items() if names) or None


_ENDS = {GIVE: "arrived", LOSE: "lost", AGAIN: "again"}


def drawn(came: Sequence[str], came_at: Sequence[int], steps: Sequence[str]) -> dict[str, list[dict[str, Any]]]:
    """Return the diagram for a page: ``arrows`` are messages, ``marks`` are other steps, such as a crash.

    ``came`` has the names of all messages as they came, ``came_at`` the number of steps before each. An arrow has
    ``name``, ``kind``, ``source``, ``target``, ``sent``, ``ended`` (a step; None in flight) and ``fate``.
    """
    arrows: list[dict[str, Any]] = []
    open_ones: defaultdict[str, deque[dict[str, Any]]] = defaultdict(deque)
    first: dict[str, dict[str, Any]] = {}
    for name, at in zip(came, came_at, strict=False):
        source, target, kind = name.split()[:3]
        arrow = {
            "name": name,
            "kind": kind,
            "source": source,
            "target": target,
            "sent": at,
            "ended": None,
            "fate": "in flight",
        }
        arrows.append(arrow)
        open_ones[name].append(arrow)
        first.setdefault(name, arrow)
    marks = []
    for number, step in enumerate(steps, 1):
        verb, _, name = step.partition(" ")
        if verb == AGAIN and name in first:
            arrows.append({**first[name], "ended": number, "fate": _ENDS[verb]})
        elif verb in _ENDS and open_ones[name]:
            open_ones[name].popleft().update(ended=number, fate=_ENDS[verb])
        elif verb not in _ENDS:
            nodes = [word for word in step.split() if word[0] == "n" and word[1:].isdecimal()]
            marks.append({"at": number, "node": nodes[0] if nodes else "", "text": step.removeprefix("do ")})
    chosen = [one for one in arrows if one["ended"] is not None or not comes_anyway(one["name"])]
    return {"arrows": chosen, "marks": marks}


_VOTE = (
    "SELECT CASE kind WHEN 'MsgVote' THEN source ELSE target END FROM messages WHERE source = ? AND term = ? AND "
    "(grp = ? OR ?) AND (kind = 'MsgVote' OR kind = 'MsgVoteResp' AND reject = 0) ORDER BY id LIMIT 1"
)
_ANSWERS = {"MsgVoteResp": "granted", "MsgPreVoteResp": "granted", "MsgAppResp": ""}
_PATIENCE_S = 60.0  # on a busy machine the recorder is late
_LATEST = "SELECT node, grp FROM states WHERE rowid IN (SELECT MAX(rowid) FROM states GROUP BY node)"
_ONE_CLUSTER = {"", "election"}
"""ZooKeeper uses separate connections for elections. The newest message on either kind shows a node's state."""


@dataclass(frozen=True, slots=True)
class NodeView:
    """A node's state by its messages. ``vote`` is None if it has not voted in ``term``. ``group`` may be empty."""

    name: str
    alive: bool
    role: str
    term: int
    vote: str | None
    log: int
    commit: int
    group: str = ""

    def __str__(self) -> str:
        group = f"  in {self.group}" if self.group else ""
        vote = "" if self.vote is None else f"  voted for {self.vote}"
        state = f"{self.role:9}  term {self.term}  log to {self.log}, committed {self.commit}{vote}"
        return f"{self.name}  {state if self.alive else f'down (was {state})'}{group}"


def nodes_now(folder: Path, alive: Collection[str], groups: str = "") -> list[NodeView]:
    """Return the nodes of Raft groups with the prefix ``groups``, once all messages sent by now are recorded."""
    caught_up(folder, _PATIENCE_S)
    found = []
    with (
        contextlib.suppress(sqlite3.OperationalError),  # nothing was recorded yet
        contextlib.closing(open_store(folder / "messages.sqlite")) as record,
    ):
        states = cluster_now(record)
        latest = dict(record.execute(_LATEST)) if states.keys() == _ONE_CLUSTER else {}
        for group, state in states.items():
            if not group.startswith(groups):
                continue
            for name, node in sorted(state["nodes"].items()):
                if latest.get(name, group) != group:
                    continue
                vote = record.execute(_VOTE, (name, node["term"], group, bool(latest))).fetchone()
                found.append(
                    NodeView(
                        name,
                        name in alive,
                        node["role"],
                        node["term"],
                        vote[0] if vote else None,
                        node["match"],
                        node["commit"],
                        "" if groups or latest else group,
                    )
                )
    return sorted(found, key=lambda node: (node.group, node.name))


def is_beat(message: TakenMessage) -> bool:
    """Whether the message is a heartbeat or its response, and no read waits for it."""
    return message.kind in ("MsgHeartbeat", "MsgHeartbeatResp") and not message.context


def words_of(message: TakenMessage) -> str:
    """Format a message: ``n1->n2 MsgApp term 3 index 12 1 entry``. Terms and indexes are absolute."""
    words = [f"{message.source}->{message.target} {message.kind}"]
    if message.term:
        words.append(f"term {message.term}")
    if message.index:
        words.append(f"index {message.index}")
    if message.entries:
        words.append("1 entry" if message.entries == 1 else f"{message.entries} entries")
    if result := "refused" if message.reject else _ANSWERS.get(message.kind):
        words.append(f"({result})")
    return " ".join(words)
