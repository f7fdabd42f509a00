"""Describes what ``raftmon monitor`` saw of a cluster that raftmon did not start. There is no history of clients."""

from __future__ import annotations

import math

from raftmon.driver.analysis.results.rule_outcomes import describe_interventions
from raftmon.driver.analysis.verdict.experiment import collect_warnings
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import NoteRow, Results
from raftmon.driver.storage.rule_faults import list_rule_windows
from raftmon.monitor.config import MONITOR_CONFIG_FILE
from raftmon.monitor.fidelity import Spoils, find_disturbances


def describe_attached(recording: Recording) -> Results:
    """Return the results of an attached monitor, all but its verdict."""
    counters = recording.counters
    config = recording.folder.read(MONITOR_CONFIG_FILE)
    disturbances = find_disturbances(counters, math.inf)
    return Results(
        began_ns=config.get("monotonic_ns"),
        notes=[NoteRow(topic="history", text="what clients saw was not checked")],
        monitor=counters,
        config={
            "attached": True,
            "system": config.get("decode"),
            "nodes": len(config.get("hosts", ())),
            "rules": config.get("rules"),
            "scripts": config.get("scripts"),
        },
        rule_windows=list_rule_windows(counters),
        disturbed=[disturbance.sentence for disturbance in disturbances if disturbance.spoils is Spoils.TIMES],
        interventions=describe_interventions(counters),
        warnings=collect_warnings((), counters, requires_acts=True),
    )
