"""Runs the five steps on a recording. docs/reference/causes.md describes their evidence."""

from __future__ import annotations

import sqlite3

from raftmon.driver.analysis.health.explanation.condition import assess
from raftmon.driver.analysis.health.observations.detectors import observe
from raftmon.driver.analysis.health.record import Diagnosis
from raftmon.driver.analysis.health.visibility.reading import read_clusters
from raftmon.driver.analysis.health.visibility.run import read_run
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.health.words.diagnosis import write_diagnosis
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import InputError

LARGE_CAPTURE_BYTES = 64 << 20
_EXAMINED_BYTES = 200  # of a packet. A large payload takes hardly any time
_TOO_LARGE = "the members' health, because the recording is large: `raftmon explain` examines it"
_NO_TRAFFIC = "the members' health, because the recording has no traffic between members"


def diagnose(recording: Recording, *, any_size: bool = False) -> Diagnosis:
    """Return the findings of a recording. Raises InputError if its capture cannot be read.

    A large run is skipped without ``any_size``, so that its report and its timeline do not have to wait.
    """
    is_skipped = not any_size and _is_large_run(recording)
    if not is_skipped and (clusters := read_clusters(recording)):
        return diagnose_clusters(clusters, recording.zero_ns)
    incidents = list(read_run(recording).incidents or ())
    unseen = [_TOO_LARGE if is_skipped else _NO_TRAFFIC]
    return Diagnosis(unseen=unseen, zero_ns=recording.zero_ns, is_skipped=is_skipped, incidents=incidents)


def diagnose_clusters(clusters: list[PeerTraffic], zero_ns: int) -> Diagnosis:
    """Return the findings for the result of ``read_clusters``."""
    if not clusters:
        return Diagnosis(unseen=[_NO_TRAFFIC], zero_ns=zero_ns)
    return write_diagnosis([assess(traffic, observe(traffic)) for traffic in clusters])


def _is_large_run(recording: Recording) -> bool:
    if not recording.has_folder or recording.capture is None:
        return False
    results = recording.results
    size = recording.capture.stat().st_size
    packets = results.monitor.packets or size
    return bool(min(size, packets * _EXAMINED_BYTES) > LARGE_CAPTURE_BYTES)


def diagnose_if_readable(recording: Recording, *, any_size: bool = False) -> Diagnosis:
    """Return ``diagnose``. A damaged recording has no findings, and its diagnosis says so."""
    try:
        return diagnose(recording, any_size=any_size)
    except (InputError, sqlite3.DatabaseError) as error:
        return Diagnosis(unseen=[f"the members' health, because the recording cannot be read: {error}"])
