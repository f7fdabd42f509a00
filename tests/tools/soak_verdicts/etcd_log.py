"""What etcd's nodes logged about their roles at the level info. raftmon never reads that."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

_BECAME = re.compile(r"^(\w+) became (\S+) at term (\d+)")
_NEWER_TERM = re.compile(r"received a (\w+) message with higher term from (\w+) \[term: (\d+)\]")
_BALLOT = re.compile(
    r"\[logterm: (\d+), index: (\d+), vote: (\w+)\] (cast|rejected) (\w+) (?:for|from) (\w+) "
    r"\[logterm: (\d+), index: (\d+)\] at term (\d+)"
)
_CONFLICT = re.compile(r"found conflict at index (\d+) \[existing term: ([1-9]\d*)")
_CAUSES = {"quorum is not active": "no quorum", "received MsgTimeoutNow": "transfer", "starting an etcd": "restarted"}


@dataclass
class LoggedRole:
    """A role until the node logged its next. ``deposer`` is the kind, term and sender of what brought its term."""

    role: str
    term: int
    start_s: float
    cause: str
    deposer: tuple[str, int, str] | None
    stop_s: float = math.inf


class Ballot(NamedTuple):
    """A node's response to a candidate. A log is its last term and index, and ``term`` is the voter's."""

    time_s: float
    kind: str
    candidate: str
    term: int
    is_granted: bool
    own_log: tuple[int, int]
    candidate_log: tuple[int, int]
    voted_for: str | None


class Conflict(NamedTuple):
    """The first entry that a node replaced."""

    time_s: float
    entry: int
    term: int


@dataclass
class NodeLog:
    roles: list[LoggedRole] = field(default_factory=list)
    ballots: list[Ballot] = field(default_factory=list)
    conflicts: list[Conflict] = field(default_factory=list)
    snapshots_s: list[float] = field(default_factory=list)


def read_node_logs(folder: Path, began_wall_s: float) -> dict[str, NodeLog]:
    """Return the log of each node that states its roles in JSON, as etcd does from 3.5 on."""
    lines = {path.parent.name: list(_read_lines(path)) for path in folder.glob("nodes/*/stdout.log")}
    names = {match[1]: node for node, own in lines.items() for line in own if (match := _BECAME.match(line["msg"]))}
    return {node: _parse(lines[node], names, began_wall_s) for node in sorted(set(names.values()))}


def _read_lines(path: Path) -> Iterator[dict[str, Any]]:
    for text in path.read_text(errors="replace").splitlines():
        if text.startswith('{"level"') and text.endswith("}"):
            yield json.loads(text)


def _parse(lines: list[dict[str, Any]], names: dict[str, str], began_wall_s: float) -> NodeLog:
    log = NodeLog()
    cause, deposer = "", None
    for line in lines:
        text = line["msg"]
        time_s = datetime.fromisoformat(line["ts"]).timestamp() - began_wall_s
        cause = next((name for words, name in _CAUSES.items() if words in text), cause)
        if match := _NEWER_TERM.search(text):
            cause, deposer = "newer term", (match[1], int(match[3]), names.get(match[2], "?"))
        elif match := _BECAME.match(text):
            if log.roles:
                log.roles[-1].stop_s = time_s
            log.roles.append(LoggedRole(match[2], int(match[3]), time_s, cause, deposer))
            cause, deposer = "", None
        elif match := _BALLOT.search(text):
            logs = (int(match[1]), int(match[2])), (int(match[7]), int(match[8]))
            request = match[5], names.get(match[6], "?"), int(match[9])
            log.ballots.append(Ballot(time_s, *request, match[4] == "cast", *logs, names.get(match[3])))
        elif match := _CONFLICT.search(text):
            log.conflicts.append(Conflict(time_s, int(match[1]), int(match[2])))
        elif "restored snapshot [index" in text:
            log.snapshots_s.append(time_s)
    return log
