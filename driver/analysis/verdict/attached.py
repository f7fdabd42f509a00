"""Describes what ``raftmon monitor`` saw of a cluster that raftmon did not start. There is no history of clients."""

from __future__ import annotations

import math

from raftmon.driver.analysis.results.rule_outcomes import describe_interventions
from raftmon.driver.analysis.verdict.experiment import collect_warnings
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import NoteRow, Results
from raftmon.driver.storage.rule_faults import list_rule_windows
from raftmon.monitor.fidelity import Spoils, find_disturbances


def describe_attached(recording: Recording) -> Results:
    """Return the results of an attached monitor, all but its verdict."""
    counters = recording.counters
    monitor = recording.monitor_config
    disturbances = find_disturbances(counters, math.inf)
    return Results(
        began_ns=monitor.monotonic_ns,
        notes=[NoteRow(topic="history", text="what clients saw was not checked")],
        monitor=counters,
        settings=StoredSettings(
            attached=True,
            system=monitor.decode or "",
            nodes=len(monitor.hosts),
            rules=tuple(map(str, monitor.rules)),
            scripts=monitor.scripts,
        ),
        rule_windows=list_rule_windows(counters),
        disturbed=[disturbance.sentence for disturbance in disturbances if disturbance.spoils is Spoils.TIMES],
        interventions=describe_interventions(counters),
        warnings=collect_warnings((), counters, requires_acts=True),
    )
