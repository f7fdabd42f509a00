"""Finds the messages that reached a node with a term that their sender never stated, because a rule changed them.

The recording has each message as its sender wrote it. That is right for the sender's role, but its receiver reacts to
what it got: a leader that gets a rewritten or forged term steps down, and no recorded message shows why.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from typing import NamedTuple

from raftmon.driver.histories.operation import NEVER
from raftmon.monitor.raft.conformance.tampering import FORGED, REWRITTEN
from raftmon.monitor.raft.treatment import find_rewritten_term
from raftmon.monitor.stored_counters import Counters, RuleHitsRow, RuleWindowRow

_REWRITTEN = """
    SELECT id, time_ns, kind, source, target, reject, last_packet, verdict FROM messages
    WHERE time_ns BETWEEN ? AND ? AND target = ? AND grp = ? AND action IS NOT NULL
"""
_FORGED = "SELECT * FROM forged WHERE time_ns BETWEEN ? AND ? AND target = ? AND delivered"
_DELIVERY_NS = 1_000_000_000  # a forged message is dated by its arrival, when its rule may be spent already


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
    rules: tuple[str, ...]
    sent_id: int | None = None  # the row of a rewritten message


def list_altered(
    wire: sqlite3.Connection,
    counters: Counters,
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
            rules = _find_rules(counters, row, kind=row["kind"])
            yield AlteredMessage(received_ns, *fields, REWRITTEN, rules, row["id"])

    for row in wire.execute(_FORGED, (*period_ns, target)).fetchall():
        fields = (row["kind"], row["term"], row["source"], target, bool(row["reject"]), row["packet"])
        yield AlteredMessage(row["time_ns"], *fields, FORGED, _find_rules(counters, row))


def _find_rules(counters: Counters, message: sqlite3.Row, kind: str | None = None) -> tuple[str, ...]:
    """Return the rules that changed data, and that were in force and acted on a message's link and ``kind``."""
    names = []
    rules: list[RuleWindowRow | RuleHitsRow] = [*counters.rule_windows, *counters.rule_hits]
    for rule in rules:
        has_changed_data = rule.name in counters.rules and counters.rules[rule.name].changed
        was_in_force = rule.start_ns <= message["time_ns"] <= (rule.stop_ns or NEVER) + _DELIVERY_NS
        is_on_link = not rule.hit_links or f"{message['source']}->{message['target']}" in rule.hit_links
        is_on_kind = kind is None or not rule.hit_kinds or kind in rule.hit_kinds
        if has_changed_data and was_in_force and is_on_link and is_on_kind:
            names.append(rule.name)
    return tuple(dict.fromkeys(names))
