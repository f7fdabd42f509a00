"""Reads data for the pages: campaigns of a store (sweeps, explorations), and SQL queries on a run's records.

Time, memory and rows of a query are limited. ``python -m raftmon.driver.tools.serve.query`` is its process.
"""

from __future__ import annotations

import contextlib
import csv
import signal
import sqlite3
import subprocess
import sys
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from raftmon.driver.analysis.exports.tables import OPERATION_COLUMNS, RunRows
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.limits import limit_memory
from raftmon.setup.process.python_child import end_with_parent, module_command

MAX_CAMPAIGNS = 500
MAX_TRIALS = 20_000


class CurvePoint(NamedTuple):
    """A row of an exploration's ``curve.csv``. ``states`` counts all states reached so far."""

    number: int
    seconds: float
    states: int
    new_states: int
    failing: str
    schedule: str


class Campaign(NamedTuple):
    """A campaign's folder. ``kind`` is sweep or exploration, ``changed_s`` when it was last changed (POSIX seconds)."""

    name: str
    kind: str
    changed_s: float


def campaigns(store: Path) -> list[Campaign]:
    """Return the store's sweeps and explorations, the latest first. Empty if the store cannot be read."""
    stored = []
    with contextlib.suppress(OSError):
        for folder in sorted(store.iterdir()):
            for name, kind in (("ledger.sqlite", "sweep"), ("curve.csv", "exploration")):
                path = folder / name
                if not folder.is_symlink() and path.is_file() and not path.is_symlink():
                    stored.append(Campaign(folder.name, kind, path.stat().st_mtime))
    return sorted(stored, key=lambda campaign: -campaign.changed_s)[:MAX_CAMPAIGNS]


def sweep_rows(folder: Path) -> tuple[list[dict[str, Any]], int]:
    """Return the first rows of a sweep, and the number of all. Raises InputError if it is unreadable."""
    path = folder / "ledger.sqlite"
    try:
        with contextlib.closing(sqlite3.connect(f"{path.resolve().as_uri()}?mode=ro", uri=True, timeout=1.0)) as ledger:
            ledger.row_factory = sqlite3.Row
            rows = ledger.execute(f"SELECT * FROM runs ORDER BY number LIMIT {MAX_TRIALS}")
            return [dict(row) for row in rows], ledger.execute("SELECT COUNT(*) FROM runs").fetchone()[0]
    except sqlite3.Error as error:
        raise InputError(f"{path} cannot be read ({error})") from error


def explorations(folder: Path) -> list[list[CurvePoint]]:
    """Return the trials of each exploration in a folder's ``curve.csv``. Raises InputError if it is unreadable."""
    groups: list[list[CurvePoint]] = []
    try:
        with (folder / "curve.csv").open(newline="", encoding="utf-8", errors="replace") as file:
            for row in islice(csv.reader(file), MAX_TRIALS + 1):
                with contextlib.suppress(ValueError):  # the heading, and a torn last line
                    number, seconds, states, new_states, failing, schedule, *_ = row
                    trial = CurvePoint(int(number), float(seconds), int(states), int(new_states), failing, schedule)
                    # Each exploration numbers its trials from the start.
                    if not groups or trial.number <= groups[-1][-1].number:
                        groups.append([])
                    groups[-1].append(trial)
    except OSError as error:
        raise InputError(f"{folder} cannot be read ({error.strerror})") from error
    return groups


MAX_ROWS = 1000
MAX_S = 5.0
_READING_S = 60.0
_MAX_BYTES = 256 << 20
_ALLOWED = {sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION, sqlite3.SQLITE_RECURSIVE}
_REFUSED_FUNCTIONS = {"load_extension", "readfile", "writefile", "edit", "fts3_tokenizer"}
_MAX_TEXT = 500


class QueryResult(NamedTuple):
    """Columns, rows (texts are cut at 500 characters), and whether there are more rows."""

    columns: list[str]
    rows: list[tuple[Any, ...]]
    more: bool


def ask(rows: RunRows, sql: str) -> QueryResult:
    """Return the result of a SELECT on ``operations`` and, if messages were recorded, ``messages``, ``entries``, …

    The query runs in its own process, because a function of SQLite cannot be interrupted. Raises InputError if the text
    is not a valid SELECT, or if it takes more than 5 s or 256 MB.
    """
    request = orjson.dumps({"run": str(rows.recording.folder.path), "sql": sql, "most_s": MAX_S})
    try:
        process = subprocess.run(
            module_command(__name__),
            input=request,
            capture_output=True,
            timeout=_READING_S + MAX_S,
            check=False,
            preexec_fn=end_with_parent,
        )
    except subprocess.TimeoutExpired as error:
        raise InputError(f"the run's history cannot be read within {_READING_S:g} s") from error

    if process.returncode == -signal.SIGALRM:
        raise _refusal(f"it took longer than {MAX_S:g} s")
    if process.returncode < 0 or b"MemoryError" in process.stderr:
        raise _refusal(f"it took more than {_MAX_BYTES >> 20} MB")
    if process.returncode:
        raise RaftmonError(f"the query could not be run: {process.stderr.decode(errors='replace')[-400:]}")

    response = orjson.loads(process.stdout)
    if "error" in response:
        raise InputError(response["error"])
    return QueryResult(response["columns"], [tuple(row) for row in response["rows"]], response["more"])


def _refusal(why: str) -> InputError:
    return InputError(f"the query cannot be answered: {why}")


def main() -> None:
    """Execute the request on standard input, and print the result as JSON."""
    request = orjson.loads(sys.stdin.buffer.read())
    try:
        response = _execute(RunRows(Recording.open(Path(request["run"]))), request["sql"], request["most_s"])._asdict()
    except RaftmonError as error:
        response = {"error": str(error)}
    sys.stdout.buffer.write(orjson.dumps(response))


def _execute(rows: RunRows, sql: str, most_s: float) -> QueryResult:
    """Load the run's operations into a temporary table, and run the user's query with limited time and memory."""
    with contextlib.closing(rows.recording.open_messages()) as connection:
        connection.row_factory = None
        connection.execute("PRAGMA temp_store = MEMORY")
        connection.execute(f"CREATE TEMP TABLE operations ({', '.join(OPERATION_COLUMNS)})")
        placeholders = ", ".join("?" * len(OPERATION_COLUMNS))
        connection.executemany(f"INSERT INTO operations VALUES ({placeholders})", rows.operations())
        connection.commit()

        connection.set_authorizer(_authorize)
        limit_memory(_MAX_BYTES)
        signal.setitimer(signal.ITIMER_REAL, most_s)  # ends the process
        try:
            cursor = connection.execute(sql)
            # One row beyond the limit shows whether there are more.
            selected = [tuple(map(_format_value, row)) for row in islice(cursor, MAX_ROWS + 1)]
        except MemoryError as error:
            raise _refusal(f"it took more than {_MAX_BYTES >> 20} MB") from error
        except (sqlite3.Error, sqlite3.Warning, ValueError) as error:
            raise _refusal(str(error)) from error
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)

    columns = [name for name, *_ in cursor.description or ()]
    return QueryResult(columns, selected[:MAX_ROWS], more=len(selected) > MAX_ROWS)


def _authorize(action: int, first: str | None, second: str | None, _database: str | None, _trigger: str | None) -> int:
    function = second if action == sqlite3.SQLITE_FUNCTION else None
    if action not in _ALLOWED or (function or "").lower() in _REFUSED_FUNCTIONS:
        return sqlite3.SQLITE_DENY
    return sqlite3.SQLITE_OK


def _format_value(value: Any) -> Any:
    if isinstance(value, bytes):
        value = value.hex()
    return value[:_MAX_TEXT] if isinstance(value, str) else value


if __name__ == "__main__":
    main()
