"""What earlier releases stored beside their runs: ledgers and matrices.

``Ledger`` adds the columns that an older file lacks. Everything else that has changed is known only here.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.trials.matrix import Matrix
from raftmon.driver.tools.trials.rows import RunRow, summarize_results
from raftmon.setup.errors import InputError

CLOSEST_OLDER_COLUMN = {"history_ok": "ok", "call_p50_ms": "p50_ms", "call_p99_ms": "p99_ms"}
"""For each figure of a run's summary, the closest that the formats 1 and 2 have."""
_FORMER_FAULTS = {"leader-recovery": "leader-recovery(peers=resets)"}
"""The faults that earlier ledgers of ``raftmon compare`` spell differently."""


def complete_row(row: RunRow) -> RunRow:
    """Return a row of the formats 0 to 2 with the figures of its run's summary, unless the run is gone."""
    if row.history_ok is not None or row.ok is None or not row.path:
        return row
    try:
        recording = Recording.open(Path(row.path))
        if not recording.has_results:
            return row
        summary = summarize_results(recording.results)
    except (InputError, OSError):
        return row

    missing = [name for name in ("outage_at_least", *CLOSEST_OLDER_COLUMN) if getattr(row, name) is None]
    return replace(row, **{name: getattr(summary, name) for name in missing})


def upgrade_matrix(content: Mapping[str, Any]) -> dict[str, Any]:
    """Return the content of a ``matrix.json`` with ``peers``. Before that was recorded, kills were silent."""
    return {"peers": "silence", **content}


def spell_as_formerly(matrix: Matrix) -> Matrix:
    """Return a comparison's matrix as earlier releases wrote it. Its digest is the name of their folder."""
    return matrix.change(faults=tuple(_FORMER_FAULTS.get(fault, fault) for fault in matrix.faults))


def spell_as_today(fault: str) -> str:
    """Return today's spelling of a fault in the ledger of a comparison."""
    return next((today for today, former in _FORMER_FAULTS.items() if former == fault), fault)
