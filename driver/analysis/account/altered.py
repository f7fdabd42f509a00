"""Finds the messages that reached a node with a term that their sender never stated, because a rule changed them.

The recording has each message as its sender wrote it. That is right for the sender's role, but its receiver reacts to
what it got: a leader that gets a rewritten or forged term steps down, and no recorded message shows why.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from typing import NamedTuple

from raftmon.monitor.raft.conformance.tampering import FORGED, REWRITTEN
from raftmon.monitor.raft.treatment import find_rewritten_term

_REWRITTEN = """
    SELECT id, time_ns, kind, source, target, reject, last_packet, verdict, rule
    FROM messages LEFT JOIN rewrites ON message = id
    WHERE time_ns BETWEEN ? AND ? AND target = ? AND grp = ? AND action IS NOT NULL
"""
_FORGED = "SELECT * FROM forged WHERE time_ns BETWEEN ? AND ? AND target = ? AND delivered"


class AlteredMessage(NamedTuple):
    """A message as its receiver got it. It was REWRITTEN or FORGED (``how``) by one of the ``rules``."""

    received_ns: int
    kind: str
    term: int
    source: str
    target: str
    reject: bool
    packet: int
    how: str
    rules: tuple[str, ...]  # several only if an older recording leaves a doubt
    sent_id: int | None = None  # the row of a rewritten message


def list_altered(
    wire: sqlite3.Connection,
    group: str,
    target: str,
    period_ns: tuple[int, int],
    find_received_ns: Callable[[int], int | None],
) -> Iterator[AlteredMessage]:
    """Yield the messages with a rewritten term, and the forged ones, that the monitor sent to a node in a period."""
    for row in wire.execute(_REWRITTEN, (*period_ns, target, group)).fetchall():
        term = find_rewritten_term(row["verdict"])
        if term is not None and (received_ns := find_received_ns(row["id"])) is not None:
            fields = (row["kind"], term, row["source"], target, bool(row["reject"]), row["last_packet"])
            yield AlteredMessage(received_ns, *fields, REWRITTEN, _list_rules(row), row["id"])

    for row in wire.execute(_FORGED, (*period_ns, target)).fetchall():
        fields = (row["kind"], row["term"], row["source"], target, bool(row["reject"]), row["packet"])
        yield AlteredMessage(row["time_ns"], *fields, FORGED, _list_rules(row))


def _list_rules(message: sqlite3.Row) -> tuple[str, ...]:
    return tuple(message["rule"].split("+")) if message["rule"] else ()
