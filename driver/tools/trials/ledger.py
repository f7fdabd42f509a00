"""The ledger of a command: a SQLite file with a row for each trial that has ended.

A command may run for hours, so it must be able to go on after an interruption. The runs' folders seem to be enough for
that. But ``raftmon clean`` removes them, the store may move, and a trial that failed early has no folder. So each row
is written here as soon as it is known, and has all that the command's decision and its table need.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import hashlib
import os
import sqlite3
import typing
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

import msgspec

from raftmon.driver.tools.trials.matrix import CELL_COLUMNS, Cell
from raftmon.driver.tools.trials.older_ledgers import complete_row
from raftmon.driver.tools.trials.rows import JSON_COLUMNS, RunRow
from raftmon.driver.tools.trials.trial import Trial
from raftmon.driver.tools.trials.trial_pool import AnyTrial, TrialPool
from raftmon.setup.errors import InputError, is_full
from raftmon.setup.util.format_versions import check_format, keep_copy

LEDGER_FORMAT = 6
"""The ``user_version`` of the database. Each format has added columns. In the first releases the number was 0."""


def _list_columns(record_type: type[msgspec.Struct]) -> dict[str, str]:
    """Return SQLite's type for each field of a record."""
    sql_types = {int: "INTEGER", bool: "INTEGER", float: "REAL"}
    columns = {}
    for field in msgspec.structs.fields(record_type):
        value_type, *_ = typing.get_args(field.type) or [field.type]  # int of ``int | None``
        columns[field.name] = sql_types.get(value_type, "TEXT")
    return columns


_COLUMNS = {"key": "TEXT PRIMARY KEY", **_list_columns(Cell), **_list_columns(RunRow), "plan": "TEXT"}
del _COLUMNS["options"]  # they may contain a secret


class Entry(NamedTuple):
    """A trial that has ended. Its cell has no options."""

    cell: Cell
    row: RunRow


class Ledger:
    """The rows of one series, at most one for each cell. The file is in a folder of the store."""

    def __init__(self, path: Path, *, part: str = "", read_only: bool = False) -> None:
        """Open or create the file, and lock it or its ``part``. Missing columns are added, after a backup.

        A ledger that is ``read_only`` is neither locked nor changed. Raises InputError if it is in use, or no ledger.
        """
        self.path = path
        self.plan: str | None = None
        """A digest of all trials of the command. It is stored with each new row, so that ``--resume`` finds them."""
        self._store = path.parent.parent
        is_writable = os.access(path, os.W_OK) and os.access(path.parent, os.W_OK)
        self._is_protected = read_only or (path.exists() and not is_writable)

        with contextlib.ExitStack() as stack:
            if not self._is_protected:
                stack.enter_context(lock_ledger(path, part))
            try:
                self._connection = _copy_into_memory(path) if self._is_protected else sqlite3.connect(path)
                stack.callback(self._connection.close)
                self._connection.row_factory = sqlite3.Row
                self._create_or_migrate()
            except sqlite3.OperationalError as error:
                raise InputError(f"cannot use {path} ({error}): check its permissions and its disk") from error
            except sqlite3.Error as error:
                raise InputError(f"{path} is not a ledger of raftmon ({error}): remove it") from error
            self._resources = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the file, and release its lock."""
        self._resources.close()

    def select_missing(self, trials: Iterable[AnyTrial], *, retry: str = "") -> list[AnyTrial]:
        """Return the trials without a row, or with the verdict ``retry``. Raises InputError if no row can be added."""
        done = {key for (key,) in self._connection.execute("SELECT key FROM runs WHERE verdict != ?", (retry,))}
        missing = [trial for trial in trials if trial.cell.key not in done]
        if missing:
            self._require_writable()
        return missing

    def complete(self, trials: Sequence[Trial], pool: TrialPool) -> Iterator[Entry]:
        """Yield an entry for each trial: first the stored ones, then the others, which are executed and added.

        A stored trial that ended with an error is executed again.
        """
        missing = self.select_missing(trials, retry="error")
        stored_keys = {trial.cell.key for trial in trials} - {trial.cell.key for trial in missing}
        yield from (entry for entry in self.read_entries() if entry.cell.key in stored_keys)
        for trial, row in pool.map(missing):
            self.add(trial.cell, row)
            yield Entry(trial.cell, row)

    def add(self, cell: Cell, row: RunRow) -> None:
        """Store a cell's row durably. It replaces only the row of a trial that was repeated after a failure."""
        self._require_writable()
        values = {"key": cell.key, **{name: getattr(cell, name) for name in CELL_COLUMNS}, **row.columns()}
        values |= {name: msgspec.json.encode(getattr(row, name)).decode() for name in JSON_COLUMNS}
        values["plan"] = self.plan
        placeholders = ", ".join(f":{name}" for name in values)
        with self._connection:
            self._connection.execute(f"REPLACE INTO runs ({', '.join(values)}) VALUES ({placeholders})", values)

    def list_plans(self) -> dict[str, str | None]:
        """Return the ``plan`` of each row, by the key of its cell."""
        return dict(self._connection.execute("SELECT key, plan FROM runs").fetchall())

    def read_entries(self) -> list[Entry]:
        """Return all rows, in the order of their cells. Raises InputError if one is damaged."""
        try:
            rows = self._connection.execute("SELECT * FROM runs ORDER BY number, rowid")
            return [self._parse(dict(values)) for values in rows]
        except msgspec.DecodeError as error:
            raise InputError(f"{self.path} has a damaged row ({error}): remove that file, and start again") from error

    def _parse(self, values: dict[str, Any]) -> Entry:
        for name in JSON_COLUMNS:
            values[name] = msgspec.json.decode(values[name] or "{}")
        if values["path"]:
            # The store may have moved, or the command may have run in another folder.
            run = Path(values["path"])
            in_store = self._store / run.parent.name / run.name
            values["path"] = str(in_store if in_store.is_dir() else run)

        row = msgspec.convert(values, RunRow, strict=False)  # SQLite has no booleans
        return Entry(msgspec.convert(values, Cell), complete_row(row))

    def _create_or_migrate(self) -> None:
        """Create the table of runs, or add the columns that it lacks."""
        stored_format = self._connection.execute("PRAGMA user_version").fetchone()[0]
        check_format(self.path, stored_format, LEDGER_FORMAT)

        stored_columns = {row["name"] for row in self._connection.execute("PRAGMA table_info(runs)")}
        if not stored_columns:
            columns = ", ".join(f"{name} {kind}" for name, kind in _COLUMNS.items())
            self._change_format([f"CREATE TABLE IF NOT EXISTS runs ({columns})"])
            return
        if "key" not in stored_columns:
            raise InputError(f"{self.path} is not a ledger of raftmon (its runs have no key): remove it")

        missing = [name for name in _COLUMNS if name not in stored_columns]
        if missing and not self._is_protected:
            keep_copy(self._connection, self.path, stored_format)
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
            raise InputError(f"{self.path} is write-protected, so no run can be added: make it and its folder writable")


def _copy_into_memory(path: Path) -> sqlite3.Connection:
    copy = sqlite3.connect(":memory:")
    with contextlib.closing(sqlite3.connect(path)) as stored:
        stored.backup(copy)
    return copy


@contextlib.contextmanager
def lock_ledger(path: Path, part: str = "") -> Iterator[None]:
    """Keep other commands out of a ledger, or out of a ``part`` of its rows. Raises InputError if it is in use.

    The lock is on a file beside it, because on NFS a lock on the ledger itself would conflict with SQLite's own.
    """
    lock_path = path.with_name(f".{path.name}{part and '.'}{part}.lock")
    with contextlib.ExitStack() as stack:
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            lock = stack.enter_context(lock_path.open("a"))
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # released by the kernel, however the command ends
        except BlockingIOError:
            raise InputError(
                f"another command is making these runs in {path.parent.parent}: wait for it, or give --store another"
            ) from None
        except OSError as error:
            if is_full(error):
                raise
            if error.errno not in (errno.EACCES, errno.EROFS):  # a write-protected ledger can still be read
                raise InputError(
                    f"the store {path.parent.parent} cannot be written ({error.strerror}): give --store another"
                ) from error
        yield


def digest_trials(trials: Iterable[Trial], servers: Iterable[str]) -> str:
    """Return a short name for a command's trials. It changes with their options, and with a server's binary."""
    identity = [[trial.cell.options for trial in trials], list(map(identify_server, servers))]
    return hashlib.sha256(msgspec.json.encode(identity)).hexdigest()[:8]


def identify_server(server: str) -> str:
    """Return a server's name in a ledger. That of a binary has a digest, because it may be rebuilt."""
    if "/" in server and Path(server).is_file():
        return f"{server} {hashlib.sha256(Path(server).read_bytes()).hexdigest()[:16]}"
    return server
