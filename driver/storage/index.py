"""What a store holds: one row a run, asked by the small language of ``--where``."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path
from typing import Any

from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results, ScenarioRow
from raftmon.driver.storage.run_folder import LIVE, RESULTS, RunFolder, list_runs
from raftmon.monitor.raft.database.where import NameCheck, parse_where
from raftmon.setup.binaries.servers import spec_of
from raftmon.setup.errors import InputError
from raftmon.setup.util.format_versions import check_format
from raftmon.setup.util.notices import notify_once

INDEX = ".runs.sqlite"
"""The index's file in the store; it can be removed at any time."""
_VERSION = 3

_TYPES = {
    "path": "text",
    "name": "text",
    "time": "text",
    "verdict": "text",
    "system": "text",
    "server": "text",
    "workload": "text",
    "fault": "text",
    "seed": "text",
    "nodes": "number",
    "duration": "number",
    "size_mb": "number",
}
FIELDS: tuple[str, ...] = tuple(_TYPES)
"""The fields of a run. ``verdict`` is valid, invalid or unknown, *live* while it goes on, *none* where it broke off; of
an attempt at a scenario *shown*, *not shown* or *not set up*; *newer* where this raftmon cannot read the run."""
_NEWER = "newer"
_NOT_SET_UP = "could not be set up"  # the outcome, which is long for a column


def select_runs(store: Path, where: str | None = None, check_name: NameCheck | None = None) -> list[dict[str, Any]]:
    """Return the runs of a store that satisfy ``where``, the oldest first. Raises InputError if it is invalid.

    Finished runs are cached in ``STORE/.runs.sqlite``, and read again if their results change. ``check_name`` is
    that of ``parse_where``.
    """
    fields = {name: (f"r.{name}", kind) for name, kind in _TYPES.items()}
    condition = parse_where(where, fields, check_name=check_name) if where else None
    connection = _open_index(store)
    try:
        try:
            _refresh(connection, store)
        except sqlite3.Error:
            # The disk is full, or the store belongs to another user.
            connection = _copy_to_memory(connection)
            _refresh(connection, store)

        columns = ", ".join(f"r.{name}" for name in FIELDS)
        sql = f"SELECT {columns} FROM runs r" + (f" WHERE {condition.sql}" if condition else "")
        rows = connection.execute(f"{sql} ORDER BY r.time, r.path", condition.parameters if condition else {})
        return [dict(row) for row in rows]
    finally:
        connection.close()


def _open_index(store: Path) -> sqlite3.Connection:
    """Return the index, created if it is missing or old, or in memory if the store is read-only or newer."""
    try:
        if store.is_dir():
            return _connect(str(store / INDEX))
    except sqlite3.Error:
        pass
    except InputError as error:
        notify_once(f"{error}; every run is looked at instead")
    return _connect(":memory:")


def _connect(target: str) -> sqlite3.Connection:
    """Return a connection to an index. Raises sqlite3.Error, or InputError if a newer raftmon created it."""
    connection = sqlite3.connect(target, timeout=5.0)
    try:
        connection.row_factory = sqlite3.Row
        version = connection.execute("PRAGMA user_version").fetchone()[0]
        check_format(Path(target), version, _VERSION)
        if version != _VERSION:
            connection.execute("DROP TABLE IF EXISTS runs")
            connection.execute(f"CREATE TABLE runs ({', '.join(FIELDS)}, seen_ns INTEGER, PRIMARY KEY (path))")
            connection.execute(f"PRAGMA user_version = {_VERSION}")
            connection.commit()
    except (sqlite3.Error, InputError):
        connection.close()
        raise
    return connection


def _copy_to_memory(index: sqlite3.Connection) -> sqlite3.Connection:
    """Close the index, and return a copy in memory with its readable rows."""
    copy = _connect(":memory:")
    with contextlib.closing(index), contextlib.suppress(sqlite3.Error):
        placeholders = ", ".join("?" for _ in (*FIELDS, "seen_ns"))
        copy.executemany(f"INSERT INTO runs VALUES ({placeholders})", map(tuple, index.execute("SELECT * FROM runs")))
    return copy


def _refresh(connection: sqlite3.Connection, store: Path) -> None:
    """Add new and changed runs to the index, and remove deleted ones.

    ``seen_ns`` is when a run's results were written. It is null for a run that must be read again each time, because it
    is unfinished or was recorded by a newer raftmon.
    """
    indexed = {row["path"]: row["seen_ns"] for row in connection.execute("SELECT path, seen_ns FROM runs")}
    present: set[str] = set()
    changed_rows = []
    for run in list_runs(store):
        path = str(run.path)
        present.add(path)
        seen_ns = _changed_ns(run)
        if seen_ns is None or indexed.get(path) != seen_ns:
            row = _read_row(run)
            changed_rows.append({**row, "seen_ns": None if row["verdict"] == _NEWER else seen_ns})

    placeholders = ", ".join(f":{name}" for name in (*FIELDS, "seen_ns"))
    with connection:
        connection.executemany(f"INSERT OR REPLACE INTO runs VALUES ({placeholders})", changed_rows)
        connection.executemany("DELETE FROM runs WHERE path = ?", [(path,) for path in indexed.keys() - present])


def _changed_ns(run: RunFolder) -> int | None:
    """Return when the results of a finished run were written, or None if the run is active or was interrupted."""
    try:
        modified_ns = (run.path / RESULTS).stat().st_mtime_ns
    except OSError:
        return None
    return None if (run.path / LIVE).exists() else modified_ns


def _read_row(run: RunFolder) -> dict[str, Any]:
    """Return a run's row. Values of a wrong type become null."""
    settings = StoredSettings()
    verdict = None
    try:
        settings = Recording(run).settings
    except InputError as error:  # a newer raftmon recorded the run
        verdict = _NEWER
        notify_once(str(error))

    values = {
        "system": settings.system or None,
        "workload": settings.workload if settings.system else None,
        "seed": settings.seed or None,
        "nodes": settings.nodes or None,
        "server": spec_of(settings.server) if settings.server else None,
        "fault": settings.faults or None,
        "duration": settings.duration_s or None,
        "path": str(run.path),
        "name": run.path.parent.name,
        "time": run.path.name,
        "verdict": verdict or _read_verdict(run),
        "size_mb": round(run.size_bytes / 1e6, 1),
    }
    kinds = {"text": str, "number": int | float}
    return {name: values[name] if isinstance(values[name], kinds[kind]) else None for name, kind in _TYPES.items()}


def _read_verdict(run: RunFolder) -> str:
    if run.is_live:
        return "live"
    recording = Recording(run)
    has_results = not (run.path / RESULTS).is_symlink() and recording.has_results
    return verdict_of(recording.results) if has_results else "none"


LIKE = {"shown": "invalid", "not shown": "valid", "not set up": "unknown"}
"""The verdict that an attempt at a scenario looks like."""


def attempt_words(scenario: ScenarioRow) -> list[str]:
    """Return the result of an attempt at a scenario (``scenario`` of results.json) in sentences."""
    sentences = [scenario.title, f"{scenario.outcome}: {scenario.sentence or 'nothing was seen'}"]
    sentences += [f"needs: {scenario.needs}"] if scenario.needs else []
    sentences += [f"forged: {message}" for message in scenario.forged]
    sentences += [f"root cause: {cause}" for cause in dict.fromkeys(scenario.blame)]
    return [sentence for sentence in sentences if sentence]


def verdict_of(results: Results) -> str:
    """Return the verdict of a run that has results, as described at FIELDS."""
    verdict = results.scenario.outcome if results.scenario else results.valid.value
    return "not set up" if verdict == _NOT_SET_UP else verdict or "none"
