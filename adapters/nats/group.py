"""Provides the Raft group of the bucket (one of several), its leader and its term for scenarios on nats-server."""

from __future__ import annotations

import contextlib
import threading

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.scenarios.stage import Stage

_GROUP = "SELECT grp FROM messages WHERE grp LIKE 'S-%' AND kind = 'MsgApp' ORDER BY id LIMIT 1"
_LEADER = """SELECT source FROM messages
    WHERE grp = ?1 AND kind IN ('MsgApp', 'MsgHeartbeat') ORDER BY id DESC LIMIT 1"""
_TERM = """SELECT max(term) FROM messages
    WHERE grp = ?1 AND kind IN ('MsgApp', 'MsgHeartbeat') AND source = coalesce(?2, source)"""
LAST_DROPPED_INDEX = """SELECT max(last_index) FROM messages
    WHERE grp = ?1 AND source = ?2 AND kind = 'MsgApp' AND action IN ('drop', 'drop packet')"""
"""The last entry of a leader (?2) of a group (?1) whose append was dropped."""


def stream_group(stage: Stage) -> str:
    """The Raft group of the bucket's stream; something must have been written. Raises CouldNotSetUp."""
    return str(stage.until(lambda: stage.ask_wire(_GROUP), "an append of the bucket's stream on the wire"))


def leader_of(stage: Stage, group: str) -> str:
    """Return the sender of the group's latest append or heartbeat. A node's own report may be out of date."""
    return str(stage.ask_wire(_LEADER, group))


def led_term(stage: Stage, group: str, leader: str | None = None) -> int:
    """Return the newest term of the group in which this node, or any, was the leader."""
    return int(stage.ask_wire(_TERM, group, leader))


def step_down(stage: Stage, leader: str) -> None:
    """Ask a leader to give its place to another node, which JetStream chooses."""
    host = stage.inner.topology.host(leader)
    with contextlib.suppress(Definite, Indefinite):
        stage.inner.adapter.move_leader(host, host, 10.0)  # type: ignore[attr-defined]


def write_unacknowledged(stage: Stage, node: str) -> threading.Thread:
    """Begin a write through a node that will not be acknowledged, because rules drop or hold messages."""

    def write() -> None:
        with contextlib.suppress(Definite, Indefinite):
            stage.client(node, 3.0).write("x", "lost")

    thread = threading.Thread(target=write)
    thread.start()
    return thread
