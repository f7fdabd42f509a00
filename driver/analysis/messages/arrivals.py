"""Looks up whether and when a message reached its receiver. Its ``time_ns`` is only when the monitor saw it.

The recorder stores the fate of a message that was stopped. Any other message arrives after the delays of packet rules
and of the topology.
"""

from __future__ import annotations

import sqlite3
import sys
from bisect import bisect_left
from functools import cached_property
from pathlib import Path

import orjson

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.treatment import REMOVALS, Arrival, Fate, RuleEffect, parse_treatment
from raftmon.setup.util.events import PacketsFlushed, UserRulesLifted
from raftmon.setup.util.run_log import RunLog

_FATES = frozenset(Fate)


def may_be_stopped(arrival: str | None, delivered: int | None, action: str | None) -> bool:
    """Whether ``find_arrival`` may have a result for a row with these values. For most rows, this spares the call."""
    return arrival is not None or delivered == 0 or action is not None


def find_arrival(message: sqlite3.Row) -> Arrival | None:
    """Return the fate of a row of ``messages``, or None if nothing is known to have stopped the message."""
    if message["arrival"] in _FATES:
        return Arrival(Fate(message["arrival"]), message["late_ns"] or 0)
    if message["delivered"] is None:
        return None
    if message["action"] in REMOVALS:
        # The monitor delivers delayed and held messages itself, outside of the recorded stream.
        return Arrival(Fate.LOST if message["action"] == RuleEffect.DROP else Fate.UNKNOWN)
    return None if message["delivered"] else Arrival(Fate.UNKNOWN)


class Arrivals:
    """Looks up when messages arrived. ``log`` says when the monitor let delayed packets go before their time."""

    def __init__(self, connection: sqlite3.Connection, capture: Path | None, log: RunLog) -> None:
        self._connection = connection
        self._capture = capture
        self._log = log

    def find_time_ns(self, message: sqlite3.Row) -> int | None:
        """Return when a row of ``messages`` reached its receiver, or None if it is not known to have arrived."""
        seen_ns: int = message["time_ns"]
        arrival = find_arrival(message)
        if arrival is None:
            return self._delayed_until_ns.get(message["id"], seen_ns)
        return seen_ns + arrival.late_ns if arrival.fate is Fate.LATE else None

    @cached_property
    def _delayed_until_ns(self) -> dict[int, int]:
        """When the messages in delayed packets arrived, by id. No message overtakes an earlier one of its stream."""
        rows = self._connection.execute(
            "SELECT id, time_ns, channel, last_packet, verdict, action FROM messages WHERE channel IN "
            "(SELECT channel FROM messages WHERE action NOT IN (?, ?)) ORDER BY id",
            (RuleEffect.DROP_PACKET, RuleEffect.OTHER),
        )
        releases_ns = self._list_releases_ns()
        arrivals_ns = {}
        stream_free_ns: dict[int, int] = {}
        for ident, seen_ns, channel, packet, verdict, action in rows:
            due_ns = seen_ns
            if verdict is not None:
                due_ns += round(self._find_delay_ms(packet, verdict, action) * 1e6)
                due_ns = min(due_ns, releases_ns[bisect_left(releases_ns, seen_ns)])
            stream_free_ns[channel] = due_ns = max(due_ns, stream_free_ns.get(channel, 0))
            if due_ns > seen_ns:
                arrivals_ns[ident] = due_ns
        return arrivals_ns

    def _list_releases_ns(self) -> list[int]:
        """Return when the monitor let all delayed packets go before their time. The last item is later than all."""
        events = self._log.events
        releases_ns = [event.time_ns for event in events if isinstance(event, PacketsFlushed | UserRulesLifted)]
        return [*releases_ns, sys.maxsize]

    def _find_delay_ms(self, packet: int, verdict: str, action: str | None) -> float:
        treatment = parse_treatment(verdict)
        if action == RuleEffect.DELAY_PACKET and not treatment.has(RuleEffect.DELAY_PACKET):
            return self._captured_delays_ms.get(packet, 0.0)  # the database has only the comment of a user's verdict
        return treatment.delay_ms

    @cached_property
    def _captured_delays_ms(self) -> dict[int, float]:
        packets = () if self._capture is None else read_capture(self._capture)
        return {packet.number: parse_treatment(packet.comment).delay_ms for packet in packets if packet.comment}


def list_copies_ms(message: sqlite3.Row) -> list[float]:
    """Return how long after a row of ``messages`` each of its copies arrived."""
    if message["copies_ns"] is None:
        return []
    return [round(late_ns / 1e6, 3) for late_ns in orjson.loads(message["copies_ns"])]
