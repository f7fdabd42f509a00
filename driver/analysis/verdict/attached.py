"""Judges what ``raftmon monitor`` saw of a cluster that raftmon did not start. There is no history of clients."""

from __future__ import annotations

import math
from collections.abc import Iterator

from raftmon.driver.analysis.results.live_warnings import NO_PACKETS
from raftmon.driver.analysis.results.rule_outcomes import describe_interventions, is_encrypted
from raftmon.driver.analysis.verdict.experiment import check_experiment, collect_warnings
from raftmon.driver.analysis.verdict.wire import Invariants, unread_wire, wire_results
from raftmon.driver.checkers.availability.rule_windows import rule_windows
from raftmon.driver.checkers.base import Result, Valid, combine
from raftmon.driver.histories.history import History
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import NoteRow, Results
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.config import MONITOR_CONFIG_FILE
from raftmon.monitor.fidelity import Spoils, find_disturbances
from raftmon.monitor.packets.tls_share import ENCRYPTED
from raftmon.monitor.stored_counters import Counters

_NO_HISTORY = "what clients saw was not checked"


def judge_recording(folder: RunFolder) -> Results:
    """Return the results of an attached monitor. *Valid* means that its rules acted and Raft's invariants held."""
    counters = Recording(folder).counters
    config = folder.read(MONITOR_CONFIG_FILE)
    no_operations = History([])

    results = wire_results(folder, no_operations, workload="")
    if not results and counters:
        reason = _explain_missing_messages(counters, config.get("decode"))
        results.append(Result(Valid.UNKNOWN, Invariants.name, f"unknown: {reason}"))
    results += _check_fidelity(counters)
    results += check_experiment(no_operations, (), counters, requires_acts=True)

    return Results(
        valid=combine(results),
        began_ns=config.get("monotonic_ns"),
        notes=[NoteRow(topic="history", text=_NO_HISTORY)],
        checkers={result.checker: result.to_row() for result in results},
        monitor=counters,
        config={
            "attached": True,
            "system": config.get("decode"),
            "nodes": len(config.get("hosts", ())),
            "rules": config.get("rules"),
            "scripts": config.get("scripts"),
        },
        rule_windows=rule_windows(counters),
        disturbed=[
            disturbance.sentence
            for disturbance in find_disturbances(counters, math.inf)
            if disturbance.spoils is Spoils.TIMES
        ],
        interventions=describe_interventions(counters),
        warnings=collect_warnings((), counters, requires_acts=True),
    )


def _explain_missing_messages(counters: Counters, system: str | None) -> str:
    if not counters.packets:
        return NO_PACKETS
    if is_encrypted(counters):
        return f"Raft's invariants were not checked: {ENCRYPTED}"
    if system is None or not counters.record:
        return "Raft's invariants were not checked: that needs --system and --record"
    return unread_wire(counters, system) or "no Raft message was seen"


def _check_fidelity(counters: Counters) -> Iterator[Result]:
    """Yield an *unknown* result if the monitor's recording has gaps."""
    gaps = [gap for gap in find_disturbances(counters, math.inf) if gap.spoils is Spoils.RECORD]
    if gaps:
        sentence = "; ".join(gap.sentence for gap in gaps)
        yield Result(Valid.UNKNOWN, "fidelity", f"unknown: {sentence}")
