"""Says where raftmon itself disturbed the times, or its clients did not deliver the load that was asked for."""

from __future__ import annotations

from raftmon.driver.checkers.assumptions import disturbances_of
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.monitor.fidelity import Spoils
from raftmon.setup.util.run_log import RunLog

_TOLERATED_SHARE = 0.01
"""Of the planned operations. The last few are often due while their clients wait for a response."""


def describe_disturbed_times(recording: Recording) -> list[str]:
    """Return why the measured times are partly those of the monitor or of the clients. Empty if nothing shows that."""
    disturbances = disturbances_of(recording.history, recording.counters)
    of_monitor = [disturbance.sentence for disturbance in disturbances if disturbance.spoils is Spoils.TIMES]
    return of_monitor + describe_stalls(recording.log, recording.facts.began_ns)


def describe_stalls(log: RunLog, began_ns: int | None) -> list[str]:
    """Return a clause on the stalls of the clients that no fault had paused. Empty if there were none."""
    stalls = [stall for stall in log.client_stalls if not stall.is_injected]
    if not stalls:
        return []

    longest = max(stalls, key=lambda stall: stall.stop_ns - stall.start_ns)
    text = f"raftmon's own clients on {longest.host} stalled for {(longest.stop_ns - longest.start_ns) / 1e9:.1f} s"
    if began_ns is not None:
        text += f" at {max(0, longest.start_ns - began_ns) / 1e9:.1f} s"
    if len(stalls) > 1:
        text += f", the longest of {len(stalls):,} stalls"
    return [f"{text} (use fewer clients, a lower rate or a less busy machine)"]


def describe_unsent(counts: FleetStats, settings: StoredSettings, *, is_disturbed: bool) -> list[str]:
    """Return a warning if the clients missed the run's rate."""
    unsent = counts.unsent
    planned = unsent + counts.ok + counts.fail + counts.info + counts.open
    if not settings.rate or unsent <= _TOLERATED_SHARE * planned:
        return []

    about = "about " if settings.arrival == "poisson" else ""
    text = f"only {planned - unsent:,} of {about}{planned:,} planned operations were sent"
    if is_disturbed:
        return [f"{text}, and raftmon itself was too slow: lower --rate"]
    option = "--threads" if (settings.name or "").startswith("reckon-") else "--clients"
    return [f"{text}, because their clients were busy: raise {option}, or lower --rate"]


def select_warnings(results: Results) -> list[str]:
    """Return the warnings to show. That of a missed rate is left out if the clients missed it during incidents."""
    warnings, settings = results.warnings, results.settings
    if not warnings or not settings.rate:
        return warnings

    counts = results.clients
    used_nodes = min(settings.nodes, settings.clients) or 1
    waited_s = sum(each.ms / 1000 / (used_nodes if each.node else 1) for each in results.incidents or ())
    if counts.unsent > waited_s * settings.rate:
        return warnings
    explained = describe_unsent(counts, settings, is_disturbed=bool(results.disturbed))
    return [each for each in warnings if each not in explained]
