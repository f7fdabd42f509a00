"""Stores a run's diagnosis beside its results, as ``diagnosis.json``, because it takes long to compute.

Another version of raftmon may find other causes, so it computes its own. Reading a run never changes its folder. The
copy of a private run does not get the file (``shared_copy.py``), and is diagnosed by what may be shared.
"""

from __future__ import annotations

import contextlib
from weakref import WeakKeyDictionary

import msgspec

from raftmon.driver.analysis.health.record import Diagnosis
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.records import read_whole_record
from raftmon.setup.version import read_version

DIAGNOSIS_FILE = "diagnosis.json"

_computed: WeakKeyDictionary[Recording, Diagnosis] = WeakKeyDictionary()


class _StoredDiagnosis(msgspec.Struct):
    """The content of the file."""

    raftmon_version: str
    source_bytes: dict[str, int]  # by file. Commands must report a source that was removed or cut off since
    diagnosis: Diagnosis


def save_diagnosis(folder: RunFolder, diagnosis: Diagnosis) -> None:
    """Store the diagnosis of a run that has ended, unless it found nothing to examine or the disk is full."""
    if not (diagnosis.examined or diagnosis.is_skipped):  # a failure to read the recording may be temporary
        return
    stored = _StoredDiagnosis(read_version() or "", _measure_sources(folder), diagnosis)
    content = msgspec.to_builtins(stored, enc_hook=lambda number: number.item())  # some numbers are numpy's
    with contextlib.suppress(OSError):
        folder.save(DIAGNOSIS_FILE, content)


def read_stored_diagnosis(recording: Recording) -> Diagnosis | None:
    """Return the stored diagnosis. None if it is missing, damaged, of another version, or about other files."""
    if not recording.has_own_messages:
        return None
    stored = read_whole_record(recording.folder.path / DIAGNOSIS_FILE, _StoredDiagnosis)
    if stored is None or stored.raftmon_version != read_version():
        return None
    return stored.diagnosis if stored.source_bytes == _measure_sources(recording.folder) else None


def load_diagnosis(recording: Recording, *, any_size: bool = False) -> Diagnosis:
    """Return ``diagnose_if_readable``. It is computed only if it is not stored, and then once for a recording."""
    diagnosis = _computed.get(recording) or read_stored_diagnosis(recording)
    if diagnosis is None or (any_size and diagnosis.is_skipped):
        from raftmon.driver.analysis.health.diagnose import diagnose_if_readable

        diagnosis = _computed[recording] = diagnose_if_readable(recording, any_size=any_size)
    return diagnosis


def _measure_sources(folder: RunFolder) -> dict[str, int]:
    sizes = {}
    for path in (folder.packets, folder.messages, folder.history):
        with contextlib.suppress(OSError):
            sizes[path.name] = path.stat().st_size
    return sizes
