"""A sweep runs every cell of a matrix once. It can be resumed at any time, and ends with tables.

Its folder ``STORE/NAME/`` contains ``matrix.json``, ``ledger.sqlite`` (a row per run, added when it ends), and the
tables. The runs themselves are in the store like any others.
"""

from __future__ import annotations

import contextlib
import csv
import io
import json
import os
import re
import shlex
import shutil
import sqlite3
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import orjson
from rich.table import Table

from raftmon.driver.histories.outages import qualify
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.older_runs.config import read_peers
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, check_name, json_object
from raftmon.driver.trials.campaign import Workers
from raftmon.driver.trials.matrix import Cell, Matrix
from raftmon.driver.trials.single_run import COLUMNS, LEGEND, RunRow, choose_median, find_median_outage, row_of
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.format_versions import check_format, keep_copy
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers
from raftmon.setup.util.secret_variables import list_secrets, reveal_in_argument
from raftmon.setup.util.shell_commands import find_option_values

LEDGER_FORMAT = 4
"""The ``user_version`` of the database. In the first releases it was 0, with the same columns."""
CELL_COLUMNS: tuple[str, ...] = ("number", "system", "workload", "fault", "topology", "nodes", "seed")
_OLDER_COLUMN = {"history_ok": "ok", "call_p50_ms": "p50_ms", "call_p99_ms": "p99_ms"}
"""For each figure of a run's summary, the closest that formats 1 and 2 have."""
_TYPES = {str: "TEXT", int: "INTEGER", float: "REAL", bool: "INTEGER"}
_COLUMNS = {
    "key": "TEXT PRIMARY KEY",
    **{name: "INTEGER" if name in ("number", "nodes") else "TEXT" for name in CELL_COLUMNS},
    **{name: _TYPES[kind] for name, kind in COLUMNS.items()},
}


class Ledger:
    """The rows of one campaign. Each cell has at most one row. Only one process may write."""

    def __init__(self, path: Path) -> None:
        """Open or create the file. Missing columns are added, after a backup. Raises InputError if it is no ledger."""
        self._path = path
        self._is_protected = path.exists() and not (os.access(path, os.W_OK) and os.access(path.parent, os.W_OK))
        try:
            self._connection = _copy_into_memory(path) if self._is_protected else sqlite3.connect(path)
            self._connection.row_factory = sqlite3.Row
            self._create_or_migrate(path)
        except sqlite3.OperationalError as error:
            raise InputError(f"cannot use {path} ({error}): check its permissions and its disk") from error
        except sqlite3.Error as error:
            raise InputError(f"{path} is not a sweep's ledger ({error}): give --name another name") from error

    def _create_or_migrate(self, path: Path) -> None:
        """Create the table of runs, or add the columns that it lacks."""
        stored_format = self._connection.execute("PRAGMA user_version").fetchone()[0]
        check_format(path, stored_format, LEDGER_FORMAT)

        stored_columns = {row["name"] for row in self._connection.execute("PRAGMA table_info(runs)")}
        if not stored_columns:
            columns = ", ".join(f"{name} {kind}" for name, kind in _COLUMNS.items())
            self._change_format([f"CREATE TABLE runs ({columns})"])
            return
        if "key" not in stored_columns:
            raise InputError(f"{path} is not a sweep's ledger (its runs have no key): give --name another name")

        missing = [name for name in _COLUMNS if name not in stored_columns]
        if missing and not self._is_protected:
            keep_copy(self._connection, path, stored_format)
        # An interrupted migration of an earlier release may have added the columns, and kept the number.
        if missing or 0 < stored_format < LEDGER_FORMAT:
            self._change_format([f"ALTER TABLE runs ADD COLUMN {name} {_COLUMNS[name]}" for name in missing])

    def _change_format(self, statements: Sequence[str]) -> None:
        """Execute statements and set the format's number, in one transaction."""
        with self._connection:
            self._connection.execute("BEGIN")  # sqlite3 begins none for changes of the schema
            for statement in statements:
                self._connection.execute(statement)
            self._connection.execute(f"PRAGMA user_version = {LEDGER_FORMAT}")

    def _require_writable(self) -> None:
        if self._is_protected:
            raise InputError(
                f"{self._path} is write-protected, so no run can be added: make it and its folder writable"
            )

    def close(self) -> None:
        """Close the file."""
        self._connection.close()

    def done(self) -> set[str]:
        """Return the keys of the cells that have ended."""
        return {row["key"] for row in self._connection.execute("SELECT key FROM runs")}

    def add(self, cell: Cell, row: RunRow) -> bool:
        """Store a cell's row durably. Return False if it was there already."""
        self._require_writable()
        values = [cell.key, *(getattr(cell, name) for name in CELL_COLUMNS), *row.columns().values()]
        placeholders = ", ".join("?" * len(values))
        with self._connection:
            sql = f"INSERT OR IGNORE INTO runs ({', '.join(_COLUMNS)}) VALUES ({placeholders})"
            return self._connection.execute(sql, values).rowcount == 1

    def rows(self) -> list[dict[str, Any]]:
        """Return all rows, in the order of the cells."""
        rows = [dict(row) for row in self._connection.execute("SELECT * FROM runs ORDER BY number")]
        for row in rows:
            if row["history_ok"] is None and row["path"]:
                self._complete_older_row(row)
        return rows

    def _complete_older_row(self, row: dict[str, Any]) -> None:
        """Take what a row of an earlier format lacks from its run's results, unless they are gone."""
        store = self._path.parent.parent  # it may have moved since
        run = Path(row["path"])
        try:
            columns = row_of(Recording.open(store / run.parent.name / run.name).results).columns()
        except (InputError, OSError):
            return
        for name in ("outage_at_least", *_OLDER_COLUMN):
            if row[name] is None:
                row[name] = int(columns[name]) if isinstance(columns[name], bool) else columns[name]


def _copy_into_memory(path: Path) -> sqlite3.Connection:
    copy = sqlite3.connect(":memory:")
    with contextlib.closing(sqlite3.connect(path)) as stored:
        stored.backup(copy)
    return copy


MATRIX = "matrix.json"
PRIVATE_MATRIX = "private-matrix.json"
"""Takes the place of ``MATRIX`` in a sweep with a secret and a program, whose arguments may spell it in any way."""
KEEP = ("all", "failed", "thin")
"""Which files of a valid run are kept: all, none, or all except its packets and node data."""


class Sweep(Ledger):
    """A sweep on disk: its matrix, and the rows of the runs that have ended. ``peers`` was the default at its start."""

    def __init__(self, folder: Path, matrix: Matrix, peers: Peers = DEFAULT_PEERS) -> None:
        super().__init__(folder / "ledger.sqlite")
        self.folder = folder
        self.matrix = matrix
        self._kill_options = () if peers == DEFAULT_PEERS else ("--peers", peers)

    def missing(self) -> list[Cell]:
        """Return the cells that have not ended yet."""
        done = self.done()
        cells = (cell for cell in self.matrix.cells() if cell.key not in done)
        return [replace(cell, options=(*self._kill_options, *cell.options)) for cell in cells]

    def run(
        self, workers: Workers, store: Path, timeout_s: float, keep: str, say: Callable[[Cell, RunRow, str], None]
    ) -> None:
        """Run the missing cells. ``say`` gets each run that ended, and the estimated remaining time."""
        missing = self.missing()
        if missing:
            self._require_writable()
        done = 0
        began_s = time.monotonic()

        for cell, complete_row in workers.run(missing, store, timeout_s):
            row = thin(complete_row, keep)
            if self.add(cell, row):
                done += 1
                seconds_per_run = (time.monotonic() - began_s) / done
                left_s = seconds_per_run * (len(missing) - done)
                done_in_all = self.matrix.count - len(missing) + done
                say(cell, row, f"{done_in_all} of {self.matrix.count}, about {_format_duration(left_s)} left")


def _format_duration(seconds: float) -> str:
    if seconds < 90:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"


def open_sweep(store: Path, name: str | None, matrix: Matrix | None, *, resume: bool) -> Sweep:
    """Return the sweep with that name in the store. It is created if it is new.

    Without a name, it is named after its matrix. With ``resume`` it must exist, and the recorded matrix is used. Raises
    InputError if another matrix is given, or if the sweep exists and ``resume`` is false.
    """
    if name is None:
        if matrix is None:
            raise InputError("--resume needs --name, or the same lists as before, to know which sweep is meant")
        name = locate_sweep(store, "sweep", matrix).name
    check_name(name)

    folder = store / name
    path = folder / (PRIVATE_MATRIX if os.path.exists(folder / PRIVATE_MATRIX) else MATRIX)
    if not os.path.exists(path):
        if resume:
            raise InputError(f"there is no sweep {name} in {store} to resume: leave --resume out to start it")
        assert matrix is not None
        return _create_sweep(store, name, matrix)

    recorded, peers = _read_matrix(path)
    if matrix is not None and _identify(matrix.to_json()) != _identify(recorded.to_json()):
        raise InputError(f"the sweep {name} was begun with other lists (see {path}): give --name another name")
    if not resume:
        raise InputError(f"the sweep {name} is there already: --resume continues it, --name starts another")
    return Sweep(folder, recorded, peers)


def locate_sweep(store: Path, prefix: str, matrix: Matrix) -> Path:
    """Return the folder that is named after a matrix. With a secret, an earlier release may have had another digest."""
    folder = store / f"{prefix}-{matrix.digest}"
    if list_secrets() and not folder.exists():
        for path in store.glob(f"{prefix}-{'[0-9a-f]' * len(matrix.digest)}/{MATRIX}"):
            with DamageGuard(str(path)):
                if _identify(json_object(path)) == _identify(matrix.to_json()):
                    return path.parent
    return folder


def _identify(values: Mapping[str, Any]) -> str:
    """Return what is equal for equal matrices, whichever spellings of a secret a release has replaced by references."""
    options = list(values["options"])
    for index, before, command in find_option_values(options, "client"):
        options[index] = before + shlex.join(map(reveal_in_argument, shlex.split(command)))
    return json.dumps({**values, "options": options, "peers": None}, sort_keys=True)


def _read_matrix(path: Path) -> tuple[Matrix, Peers]:
    """Return the matrix of a sweep, and its kind of kill. Raises InputError if the file is damaged."""
    try:
        values = orjson.loads(path.read_bytes())
        lists = {name: value for name, value in values.items() if name != "peers"}
        return Matrix.from_json(lists, str(path)), read_peers(values)
    except (OSError, orjson.JSONDecodeError) as error:
        raise InputError(f"{path} cannot be read ({error}): remove that sweep, or give --name another name") from error


def _create_sweep(store: Path, name: str, matrix: Matrix) -> Sweep:
    """Create the folder of a new sweep. Raises InputError if it exists or cannot be written."""
    folder = store / name
    if folder.exists():
        raise InputError(f"{folder} exists and is not a sweep: give --name another name")

    is_private = list_secrets() and any(find_option_values(matrix.options, "client"))
    path = folder / (PRIVATE_MATRIX if is_private else MATRIX)
    try:
        folder.mkdir(parents=True)
        path.touch(mode=0o600 if is_private else 0o666)
        path.write_bytes(orjson.dumps({**matrix.to_json(), "peers": DEFAULT_PEERS}, option=orjson.OPT_INDENT_2))
    except OSError as error:
        raise InputError(f"the store {store} cannot be written ({error.strerror}): give --store another") from error
    return Sweep(folder, matrix)


def thin(row: RunRow, keep: str) -> RunRow:
    """Remove the parts of a valid run that ``keep`` excludes. Return the row, without ``path`` if nothing is left."""
    if row.verdict != "valid" or keep == "all" or not row.path:
        return row

    folder = RunFolder(Path(row.path))
    if not folder.is_run:
        return row

    if keep == "failed":
        folder.remove()
        return replace(row, path=None)
    folder.packets.unlink(missing_ok=True)
    shutil.rmtree(folder.path / "nodes", ignore_errors=True)
    return row


def exit_status(rows: Sequence[dict[str, Any]], count: int) -> int:
    """Return 0 if all runs are valid, 1 if one is invalid, else 2: some are unknown, failed or missing."""
    verdicts = [row["verdict"] for row in rows]
    if "invalid" in verdicts:
        return EXIT_INVALID
    return EXIT_VALID if len(rows) == count and set(verdicts) == {"valid"} else EXIT_UNKNOWN


_NOT_XML = re.compile(r"[^\t\n\r -\ud7ff\ue000-\ufffd]")  # characters that XML 1.0 does not allow
NAMES = (*CELL_COLUMNS, *COLUMNS)
_GROUP = ("system", "workload", "fault", "topology", "nodes")
_MEDIANS = (
    ("history_ok", "{:,.0f}"),
    ("call_p50_ms", "{:.1f} ms"),
    ("call_p99_ms", "{:.1f} ms"),
    ("longest_failover_ms", "{:,.0f} ms"),
    ("outage_ms", "{:,.0f} ms"),
    ("terms", "{:g}"),
)
_VERDICTS = ("valid", "invalid", "unknown", "error")


def summary_table(rows: Sequence[dict[str, Any]]) -> Table:
    """Return a table with a line per cell over all its seeds: verdicts, medians of availability, latency and terms."""
    groups: dict[tuple[Any, ...], list[dict[str, Any]]] = defaultdict(list)
    for row in rows:
        groups[tuple(row[name] for name in _GROUP)].append(row)

    # Only parameters that differ between runs get a column.
    varying = [name for name in _GROUP if len({row[name] for row in rows}) > 1] or ["system"]
    table = Table(caption=LEGEND, caption_justify="left", box=None, pad_edge=False, header_style="dim")
    for name in varying:
        table.add_column(name, overflow="fold")
    seen_verdicts = [verdict for verdict in _VERDICTS if any(row["verdict"] == verdict for row in rows)]
    for name in (*seen_verdicts, "ok", "p50", "p99", "failover", "outage", "terms"):
        table.add_column(name, justify="right")
    figures = list(_MEDIANS)
    if any(row.get("unsent") for row in rows):
        table.add_column("not sent", justify="right")
        figures.append(("unsent", "{:,.0f}"))

    for rows_of_cell in groups.values():
        medians = [_format_median(rows_of_cell, name, template) for name, template in figures]
        if any(text.endswith("*") for text in medians):
            table.caption = f"{LEGEND}\n* without the final reads, and from the planned start"

        labels = [str(rows_of_cell[0][name]) for name in varying]
        verdicts = [row["verdict"] for row in rows_of_cell]
        counts = [str(verdicts.count(verdict) or "–") for verdict in seen_verdicts]
        table.add_row(*labels, *counts, *medians)
    return table


def _format_median(rows: Sequence[Mapping[str, Any]], name: str, template: str) -> str:
    """Format a column's median. If the rows lack the column, its older relative is shown, with an asterisk."""
    for column, mark in ((name, ""), (_OLDER_COLUMN.get(name, name), "*")):
        if values := [row[column] for row in rows if row.get(column) is not None]:
            at_least = name == "outage_ms" and find_median_outage(rows)[1]
            return qualify(template.format(choose_median(values)), at_least=at_least) + mark
    return "–"


def csv_text(rows: Sequence[dict[str, Any]], names: Sequence[str] = NAMES, line_end: str = "\r\n") -> str:
    """Return the columns ``names`` of all rows as CSV (RFC 4180), with a header."""
    text = io.StringIO()
    writer = csv.DictWriter(text, names, extrasaction="ignore", lineterminator=line_end)
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue()


def write_parquet(rows: Sequence[dict[str, Any]], path: Path) -> None:
    """Write all rows as Parquet. Raises InputError if pyarrow is missing."""
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError as error:
        raise InputError("--parquet needs pyarrow: pip install pyarrow") from error
    table = pyarrow.table({name: [row[name] for row in rows] for name in NAMES})
    content = pyarrow.BufferOutputStream()  # pyarrow cannot write to a pipe
    pyarrow.parquet.write_table(table, content)
    write_whole(path, content.getvalue().to_pybytes())


def junit(rows: Sequence[Mapping[str, Any]], name: str) -> bytes:
    """Return a test suite with a case per run: invalid is a failure, no verdict an error, unknown is skipped."""
    suite = ET.Element(
        "testsuite",
        name=name,
        tests=str(len(rows)),
        failures=str(sum(row["verdict"] == "invalid" for row in rows)),
        errors=str(sum(row["verdict"] == "error" for row in rows)),
        skipped=str(sum(row["verdict"] == "unknown" for row in rows)),
        time=f"{sum(row['seconds'] or 0 for row in rows):.2f}",
    )

    for row in rows:
        case = ET.SubElement(
            suite,
            "testcase",
            classname=f"{row['system']}.{row['workload']}",
            name=row.get("name") or f"{row['fault']} {row['topology']} nodes={row['nodes']} seed={row['seed']}",
            time=f"{row['seconds'] or 0:.2f}",
        )
        kind = {"invalid": "failure", "error": "error", "unknown": "skipped"}.get(row["verdict"])
        if kind is not None:
            element = ET.SubElement(case, kind, message=_NOT_XML.sub("?", row["sentence"] or ""))
            element.text = f"run: {row['path'] or 'none'}"

    ET.indent(suite)
    text: bytes = ET.tostring(suite, encoding="utf-8")
    return b'<?xml version="1.0" encoding="utf-8"?>\n' + text + b"\n"
