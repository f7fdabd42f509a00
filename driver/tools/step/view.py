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

from raftmon.driver.analysis.account.present import read_present
from raftmon.driver.analysis.logs.grid import LogGrid
from raftmon.driver.analysis.logs.reading import read_logs
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.stepping.steps import AGAIN, DO, GIVE, LOSE
from raftmon.monitor.control.client import TakenMessage
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import InputError

_TERM = re.compile(r"(?<= t)[1-9]\d*(?= |$)")
_ELECTION = re.compile(r"(n\d+) n\d+ Msg(?:Pre)?Vote t(\d+)")
_LEFT_OUT = re.compile(r"Msg(?:PreVote|PreVoteResp|Heartbeat|HeartbeatResp)(?: |$)")
_READ = re.compile(r" r\d+(?: |$)")
_STAND = f"{DO} stand "
_FORGED = 2  # by how much the term rises when a timer is made to run out


class RepeatableSteps(NamedTuple):
    """``steps`` with the effect of each, and the messages that should be in flight (``there``) after them."""

    steps: list[tuple[str, str]]
    there: list[str]


class _ForcedElections:
    """Translates the terms of a session into those that arise if each election is forced by a step ``do stand``."""

    def __init__(self) -> None:
        self._translated_terms = {0: 0}
        self._newest_term = 0
        self._forced_candidate = ""  # until its first request for votes

    def force(self, candidate: str) -> None:
        """Note a step ``do stand``."""
        self._newest_term += _FORGED
        self._forced_candidate = candidate

    def missing_steps(self, messages: str) -> list[tuple[str, str]]:
        """Return a step ``do stand NODE`` for each new election in these messages that a node's own timer began.

        Steps are pairs with an empty effect. Each new election's term is mapped to the term that it has if forced.
        """
        steps = []
        for candidate, term in _ELECTION.findall(messages):
            if int(term) in self._translated_terms:
                continue
            if candidate != self._forced_candidate:
                self.force(candidate)
                steps.append((f"{_STAND}{candidate}", ""))
            self._translated_terms[int(term)] = self._newest_term
            self._forced_candidate = ""
        return steps

    def translate(self, text: str) -> str:
        """Return the text with translated terms."""
        return _TERM.sub(lambda term: str(self._translated_terms.get(int(term[0]), term[0])), text)


def make_repeatable(steps: Sequence[str], trace: Sequence[str], there: Sequence[str] = ()) -> RepeatableSteps:
    """Convert a session's steps so that a replay does not depend on the nodes' timers.

    Each election that began by itself gets a step that forces it, and terms are renumbered to match. ``trace`` has the
    effect of each step, and ``there`` the messages in flight at the end.
    """
    elections = _ForcedElections()
    converted: list[tuple[str, str]] = []

    for step, effect in zip(steps, trace, strict=True):
        if step.startswith(_STAND):
            elections.force(step.removeprefix(_STAND))
        converted += elections.missing_steps(step)
        elections_after = elections.missing_steps(effect)  # this learns the terms of the effect

        happens_anyway = step.startswith((GIVE, AGAIN, LOSE)) and comes_anyway(step)
        if not happens_anyway:
            converted.append((elections.translate(step), elections.translate(effect)))
        converted += elections_after

    converted += elections.missing_steps("; ".join(there))
    return RepeatableSteps(converted, [elections.translate(name) for name in there])


def comes_anyway(name: str) -> bool:
    """Whether nodes send this message without a step: pre-votes, and heartbeats that no read waits for."""
    return _LEFT_OUT.search(name) is not None and not _READ.search(name)


def swap_leader(steps: Iterable[str], before: str, now: str) -> list[str]:
    """Return the steps with the node names ``before`` and ``now`` exchanged."""
    names = {before: now, now: before}
    return [re.sub(r"\bn\d+\b", lambda name: names.get(name[0], name[0]), step) for step in steps]


def difference(then: Sequence[str], now: Sequence[str]) -> str | None:
    """Describe which messages and responses are missing or new. None if there are none."""
    sides = {"missing": Counter(then) - Counter(now), "new": Counter(now) - Counter(then)}
    return "; ".join(f"{what}: {', '.join(sorted(names.elements()))}" for what, names in sides.items() if names) or None


_FATES = {GIVE: "arrived", LOSE: "lost", AGAIN: "again"}


def draw_diagram(came: Sequence[str], came_at: Sequence[int], steps: Sequence[str]) -> dict[str, list[dict[str, Any]]]:
    """Return the diagram for a page: ``arrows`` are messages, ``marks`` are other steps, such as a crash.

    ``came`` has the names of all messages as they came, ``came_at`` the number of steps before each. An arrow has
    ``name``, ``kind``, ``source``, ``target``, ``sent``, ``ended`` (a step; None in flight) and ``fate``.
    """
    arrows: list[dict[str, Any]] = []
    in_flight: defaultdict[str, deque[dict[str, Any]]] = defaultdict(deque)
    first_arrows: dict[str, dict[str, Any]] = {}
    for name, sent_at in zip(came, came_at, strict=False):
        source, target, kind = name.split()[:3]
        arrow = {
            "name": name,
            "kind": kind,
            "source": source,
            "target": target,
            "sent": sent_at,
            "ended": None,
            "fate": "in flight",
        }
        arrows.append(arrow)
        in_flight[name].append(arrow)
        first_arrows.setdefault(name, arrow)

    # A step on a message ends its arrow, and a copy gets a second arrow. Every other step is a mark.
    marks = []
    for number, step in enumerate(steps, 1):
        verb, _, name = step.partition(" ")
        if verb == AGAIN and name in first_arrows:
            arrows.append({**first_arrows[name], "ended": number, "fate": _FATES[verb]})
        elif verb in _FATES and in_flight[name]:
            in_flight[name].popleft().update(ended=number, fate=_FATES[verb])
        elif verb not in _FATES:
            nodes = [word for word in step.split() if re.fullmatch(r"n\d+", word)]
            marks.append({"at": number, "node": nodes[0] if nodes else "", "text": step.removeprefix("do ")})

    # Hide periodic messages that no step has touched.
    visible = [arrow for arrow in arrows if arrow["ended"] is not None or not comes_anyway(arrow["name"])]
    return {"arrows": visible, "marks": marks}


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
        if not self.alive:
            state = f"down (was {state})"
        return f"{self.name}  {state}{group}"


def read_grids(folder: Path, groups: str) -> dict[str, LogGrid]:
    """Return the logs of each Raft group with the prefix ``groups``, if its messages show any."""
    grids = {}
    with contextlib.suppress(sqlite3.OperationalError), open_messages(folder) as record:  # nothing was recorded yet
        recording = Recording.open(folder)
        for (group,) in record.execute("SELECT DISTINCT grp FROM states WHERE instr(grp, ?) = 1", (groups,)):
            with contextlib.suppress(InputError):
                grids[group] = read_logs(recording, group=group)
    return grids


def nodes_now(folder: Path, alive: Collection[str], groups: str = "") -> list[NodeView]:
    """Return the nodes of Raft groups with the prefix ``groups``, once all messages sent by now are recorded."""
    caught_up(folder, _PATIENCE_S)
    grids = read_grids(folder, groups)
    views = []
    with (
        contextlib.suppress(sqlite3.OperationalError),  # nothing was recorded yet
        open_messages(folder) as record,
    ):
        present = read_present(Recording.open(folder))
        # ZooKeeper's elections appear as a second group. Show each of its nodes once, by the newest message.
        is_one_cluster = {node.group for node in present} == _ONE_CLUSTER
        newest_group = dict(record.execute(_LATEST)) if is_one_cluster else {}

        for node in present:
            is_outdated = newest_group.get(node.name, node.group) != node.group
            if is_outdated or not node.group.startswith(groups):
                continue

            vote = record.execute(_VOTE, (node.name, node.term, node.group, is_one_cluster)).fetchone()
            log = grids[node.group].get(node.name) if node.group in grids else None
            view = NodeView(
                node.name,
                alive=node.name in alive,
                role=node.role.value,
                term=node.term,
                vote=vote[0] if vote else None,
                log=node.match if log is None else log.last_index,
                commit=node.commit if log is None else log.commit,
                group="" if groups or is_one_cluster else node.group,
            )
            views.append(view)
    return views


def describe_message(message: TakenMessage) -> str:
    """Format a message: ``n1->n2 MsgApp term 3 index 12 1 entry``. Terms and indexes are absolute."""
    words = [f"{message.source}->{message.target} {message.kind}"]
    if message.term:
        words.append(f"term {message.term}")
    if message.index:
        words.append(f"index {message.index}")
    if message.entries:
        words.append("1 entry" if message.entries == 1 else f"{message.entries} entries")

    result = "refused" if message.reject else _ANSWERS.get(message.kind)
    if result:
        words.append(f"({result})")
    return " ".join(words)
