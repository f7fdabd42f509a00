"""Writes delays, rates, times and citations."""

from __future__ import annotations

from datetime import UTC, datetime

from raftmon.driver.analysis.health.columns.series import Citation, Interval
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_SHORTEST_MS = 0.1  # a capture's timestamps are no more exact


def format_delay(delay_s: float) -> str:
    """Return ``0.4 ms``, ``85 ms`` or ``2.5 s``."""
    delay_ms = delay_s * 1000
    if delay_s >= 1:
        return f"{delay_s:.1f} s"
    if delay_ms < _SHORTEST_MS:
        return f"under {_SHORTEST_MS} ms"
    return f"{delay_ms:.0f} ms" if delay_ms >= 10 else f"{delay_ms:.1f} ms"


def format_rate(bytes_per_s: float) -> str:
    """Return ``640 kbit/s`` or ``2.5 Mbit/s``."""
    kbits = bytes_per_s * 8 / 1000
    return f"{kbits / 1000:,.1f} Mbit/s" if kbits >= 1000 else f"{kbits:.0f} kbit/s"


def format_citation(citation: Citation) -> str:
    """Return ``212 times, first at packet 1840``."""
    if citation.times == 1:
        return f"packet {citation.packet}"
    return f"{citation.times:,} times, first at packet {citation.packet}"


def format_period(traffic: PeerTraffic, period: Interval) -> str:
    """Return ``from 2.0 s to 3.5 s`` or ``from 2.0 s to the end``."""
    end = "the end" if period.end_s >= traffic.period.end_s else f"{period.end_s:z.1f} s"
    return f"from {period.start_s:z.1f} s to {end}"


def format_time_of_day(traffic: PeerTraffic, period: Interval) -> str:
    """Return ``2026-03-01 10:42:07 to 10:42:31 UTC``. Empty for raftmon's own cluster, or an impossible time."""
    if traffic.run.is_own_cluster:
        return ""
    try:
        start, end = (datetime.fromtimestamp(traffic.zero_utc_ns / 1e9 + time_s, UTC) for time_s in period)
    except (OverflowError, ValueError, OSError):
        return ""
    day = "" if start.date() == end.date() else f"{end:%F} "
    return f"{start:%F %T} to {day}{end:%T} UTC"
