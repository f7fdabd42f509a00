"""Puts instances, holders and leases on the time axis, for ``raftmon timeline`` and for the report."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterator
from typing import Any

from raftmon.driver.analysis.applications.holders import LockTenure, collect_tenures, find_conflicts
from raftmon.driver.analysis.messages.milestones import LeaseSpan, find_leases
from raftmon.driver.analysis.timeline_row import TimelineRow
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.quantities import counted
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import RaftmonError

_LISTED_TENURES = 20
_DRAWN_BARS = 2_000
_DRAWN_ACTIONS = 10_000


def read_leases(recording: Recording) -> list[LeaseSpan]:
    """Return the leases of a run that had keys, or none if its messages cannot be read."""
    with contextlib.suppress(RaftmonError, sqlite3.Error):
        return find_leases(recording.messages)
    return []


def list_application_lines(recording: Recording, *, verbose: bool) -> Iterator[TimelineRow]:
    """Yield the applications' rows of the timeline. Unless ``verbose``, only the first tenures are listed."""
    events = recording.applications
    for event in events:
        if event.text:
            yield TimelineRow(event.time_ns, "app", f"{event.instance} {event.text}")

    tenures = collect_tenures(events)
    for number, tenure in enumerate(tenures):
        if number == _LISTED_TENURES and not verbose:
            yield TimelineRow(tenure.start_ns, "app", "further lines about holders are left out; -v prints all")
            break
        actions = counted(len(tenure.actions), "action")
        yield TimelineRow(tenure.start_ns, "app", f"{tenure.label} HOLDS {tenure.lock}")
        yield TimelineRow(tenure.stop_ns, "app", f"{tenure.label} acts on {tenure.lock} for the last time ({actions})")

    for conflict in find_conflicts(tenures):
        yield TimelineRow(conflict.time_ns, "BROKEN", f"two holders: {conflict.describe()}")


def build_application_story(recording: Recording, notes: list[str]) -> dict[str, Any]:
    """Return the bars of ``holders`` and ``leases``, and the ``conflicts``, with times in seconds."""
    events = recording.applications
    if not events:
        return {}

    def to_seconds(time_ns: int | None) -> float | None:
        return None if time_ns is None else round((time_ns - recording.zero_ns) / 1e9, 4)

    tenures = collect_tenures(events)
    conflicts = find_conflicts(tenures)
    leases = read_leases(recording)
    if max(len(tenures), len(leases)) > _DRAWN_BARS:
        notes.append(f"only the first {_DRAWN_BARS:,} holders and leases are drawn (raftmon timeline -v lists all)")

    # Of a long run, only every n-th action is drawn.
    step = len(events) // _DRAWN_ACTIONS + 1
    holder_bars = [
        {
            "lane": _name_lane(tenure),
            "start": to_seconds(tenure.start_ns),
            "stop": to_seconds(tenure.stop_ns),
            "text": f"{tenure.label} holds {tenure.lock}",
            "marks": [to_seconds(action.time_ns) for action in tenure.actions[::step]],
        }
        for tenure in tenures[:_DRAWN_BARS]
    ]
    lease_bars = [
        {
            "lane": f"leases {lane + 1}",
            "start": to_seconds(lease.start_ns),
            "stop": to_seconds(lease.stop_ns),
            "text": lease.text,
            "short": lease.name,
        }
        for lane, lease in _assign_lanes(leases[:_DRAWN_BARS])
    ]
    conflict_marks = [
        {"lane": _name_lane(conflict.stale), "t": to_seconds(conflict.time_ns), "text": conflict.describe()}
        for conflict in conflicts
    ]
    return {"holders": holder_bars, "leases": lease_bars, "conflicts": conflict_marks}


def _name_lane(tenure: LockTenure) -> str:
    return f"{tenure.instance}: {tenure.lock}"


def _assign_lanes(leases: list[LeaseSpan]) -> Iterator[tuple[int, LeaseSpan]]:
    """Yield each lease with the first lane that is free when it begins."""
    busy_until_ns: dict[int, int] = {}
    for lease in leases:
        free_lanes = (lane for lane, until_ns in busy_until_ns.items() if until_ns <= lease.start_ns)
        lane = next(free_lanes, len(busy_until_ns))
        busy_until_ns[lane] = lease.stop_ns or NEVER
        yield lane, lease
