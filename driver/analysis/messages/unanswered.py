"""Finds the heartbeats that no round trip counts, because the follower did not answer."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from raftmon.driver.analysis.messages.extent import EVERYTHING, Extent
from raftmon.setup.util.numeric_order import sort_numerically

_MIN_NS = 1_000_000_000
_MIN_HEARTBEATS = 3


@dataclass(slots=True)
class _Silence:
    """Consecutive heartbeats of one term without a response."""

    term: int
    first_ns: int
    last_ns: int = 0
    heartbeats: int = 0
    is_over: bool = False

    @property
    def duration_ns(self) -> int:
        return self.last_ns - self.first_ns


def find_unanswered(connection: sqlite3.Connection, zero_ns: int, extent: Extent = EVERYTHING) -> list[dict[str, Any]]:
    """Return each link's longest series of unanswered heartbeats, if it lasts a second (docs/reference/formats.md)."""
    current: dict[tuple[str, str, str], _Silence] = {}  # by (group, leader, follower)
    series: dict[tuple[str, str, str], list[_Silence]] = defaultdict(list)
    for time_ns, group, kind, source, target, term in connection.execute(
        "SELECT time_ns, grp, kind, source, target, term FROM messages WHERE source <> target "
        "AND kind IN ('MsgHeartbeat', 'MsgHeartbeatResp', 'MsgAppResp') ORDER BY id"
    ):
        if kind != "MsgHeartbeat":
            if answered := current.pop((group, target, source), None):
                answered.is_over = True
            continue

        link = (group, source, target)
        silence = current.get(link)
        if silence is None or silence.term != term:
            silence = current[link] = _Silence(term, time_ns)
        silence.last_ns = time_ns
        silence.heartbeats += 1
        if silence.heartbeats == _MIN_HEARTBEATS:
            series[link].append(silence)

    longest = {}
    for (group, leader, follower), silences in series.items():
        within = [silence for silence in silences if extent.overlaps(silence.first_ns, silence.last_ns)]
        if within and extent.has_member(group, leader) and extent.has_member(group, follower):
            longest[group, leader, follower] = max(within, key=lambda silence: silence.duration_ns)
    return [
        {
            "from": leader,
            "to": follower,
            "group": group,
            "heartbeats": silence.heartbeats,
            "at_s": round((silence.first_ns - zero_ns) / 1e9, 6),
            "seconds": round(silence.duration_ns / 1e9, 6),
            "answered_again": silence.is_over,
        }
        for (group, leader, follower), silence in sort_numerically(longest.items())
        if silence.duration_ns >= _MIN_NS
    ]
