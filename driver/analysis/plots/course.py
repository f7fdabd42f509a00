"""Reduces a run to what a plot shows of it. The result is small, so a ledger can keep it after the run is gone."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.plots.bins import OperationBins, bin_operations
from raftmon.driver.analysis.results.statistics import work_ended_ns
from raftmon.driver.storage.recording import Recording

_MAX_BINS = 120
_SHORTEST_BIN_S = 0.5  # a shorter bin of a slow run has so few calls that its throughput is only noise


class PlotMark(NamedTuple):
    """A labelled period, or a moment if both times are equal."""

    start_s: float
    stop_s: float
    label: str = ""


class Course(msgspec.Struct, frozen=True, kw_only=True):
    """A run while its clients worked, in seconds from their first call.

    ``faults`` has each fault, or each of its cuts. ``leaders`` are the elections that were won, and ``candidacies_s``
    those that were lost, as the messages first showed them.
    """

    operations: OperationBins
    faults: tuple[PlotMark, ...] = ()
    leaders: tuple[PlotMark, ...] = ()
    candidacies_s: tuple[float, ...] = ()


def measure_course(recording: Recording) -> Course | None:
    """Return the course of a finished run, or None if no clients worked. Raises InputError for a damaged history."""
    results = recording.results
    began_ns = results.began_ns
    ended_ns = work_ended_ns(results.settings, results)
    if began_ns is None or ended_ns is None or ended_ns <= began_ns or not len(recording.history):
        return None

    def to_seconds(time_ns: int | None) -> float:
        return round(((ended_ns if time_ns is None else time_ns) - began_ns) / 1e9, 3)

    faults = []
    for fault in recording.faults:
        if fault.has_acted and not fault.is_setup:
            for start_ns, stop_ns in fault.repeated_cuts or [fault.period]:
                if start_ns < ended_ns and (stop_ns or ended_ns) > began_ns:
                    faults.append(PlotMark(to_seconds(start_ns), to_seconds(stop_ns), fault.name))

    raft = recall_raft(recording)
    leaders = []
    for leader in raft.leaders:
        if began_ns <= leader.latest_ns <= ended_ns:
            at_s = to_seconds(leader.latest_ns)
            leaders.append(PlotMark(at_s, at_s, f"{leader.node}, term {leader.term}"))
    lost = [each.candidacy for each in raft.elections if each.victory is None and each.candidacy.group == raft.group]

    duration_s = (ended_ns - began_ns) / 1e9
    if 0 < recording.settings.duration_s - duration_s < _SHORTEST_BIN_S:  # the last call ends a moment before the plan
        duration_s = recording.settings.duration_s
    bin_count = min(_MAX_BINS, max(round(duration_s / _SHORTEST_BIN_S), 1))
    return Course(
        operations=bin_operations(recording.history.columns, began_ns, bin_count, (0.0, duration_s)),
        faults=tuple(faults),
        leaders=tuple(leaders),
        candidacies_s=tuple(to_seconds(each.latest_ns) for each in lost if began_ns <= each.latest_ns <= ended_ns),
    )
