"""What a run knows beyond its packets."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from raftmon.driver.analysis.account.reading import list_freezes
from raftmon.driver.analysis.results.outages import recall_incidents
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.incidents import Incident
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.util.run_log import RunLog


@dataclass(frozen=True)
class RunRecords:
    """The records of a run or an attached monitor. For a capture, all are empty."""

    log: RunLog = field(default_factory=RunLog)
    injections: Sequence[FaultRecord] = ()
    incidents: Sequence[Incident] | None = None  # None without clients
    is_own_cluster: bool = False  # raftmon started the nodes, so they share this machine
    disturbances: Sequence[str] = ()  # as the verdict states them
    monitor_delay_s: float = 0.0  # the longest; 0 if it was not measured
    counters: Counters = field(default_factory=Counters)
    freezes: Sequence[tuple[int, int]] = ()  # see ``list_freezes``


def read_run(recording: Recording) -> RunRecords:
    """Return the records in a recording's folder."""
    if not recording.has_folder:
        return RunRecords()
    results = recording.results
    incidents = recall_incidents(recording, results)
    counters = results.monitor
    stall_s = counters.stalls_ms.get("monitor", 0) / 1e3
    packet_s = counters.own_time_us.max / 1e6
    wait_s = counters.load.wait_ms.max / 1e3 if counters.load else 0
    log = recording.log
    return RunRecords(
        log=log,
        injections=[fault for fault in recording.faults if fault.has_acted],
        incidents=incidents if incidents or results.operations else None,
        is_own_cluster=bool(results.settings.system) and not recording.is_attached,
        disturbances=results.disturbed,
        monitor_delay_s=max(stall_s, packet_s, wait_s),
        counters=counters,
        freezes=list_freezes(log, counters),
    )
