"""Reads a run as tables of operations, messages and events, with seconds from the first operation.

The rows are plain values, CSV or Parquet files, or pandas data frames for notebooks (``raftmon.load(run)``).
"""

from __future__ import annotations

import contextlib
import csv
import itertools
import sqlite3
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import orjson

from raftmon.driver.analysis.messages.formatting import CSV_COLUMNS
from raftmon.driver.analysis.messages.whole_entries import WholeEntries
from raftmon.driver.histories.history import NEVER, OUTCOMES
from raftmon.driver.quantities import counted
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.output_kinds import has_content
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results_writer import format_results
from raftmon.driver.storage.run_folder import CONFIG, find_run
from raftmon.monitor.raft.message import text_of as message_text
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.atomic_write import written_whole
from raftmon.setup.util.json_lines import json_lines
from raftmon.setup.util.records import DamageWarning

if TYPE_CHECKING:
    from raftmon.driver.analysis.logs.grid import LogGrid

OPERATION_COLUMNS = ("at_s", "latency_ms", "process", "node", "host", "f", "key", "value", "outcome", "error")
MESSAGE_COLUMNS = (
    "at_s", "kind", "source", "target", "term", "log_term", "log_index", "commit_index", "entries", "first_index",
    "last_index", "reject", "grp", "verdict", "delivered", "last_packet", "size",
)  # fmt: skip
ENTRY_COLUMNS = (
    "at_s", "message", "leader", "group", "log_index", "term", "op", "key", "value", "value_size", "request", "detail",
)  # fmt: skip
_ENTRIES = """
    SELECT time_ns, MIN(m.id), source, grp, e.log_index, e.term, operation, key, value, value_size, request_id, detail,
        position, part
    FROM (SELECT *, position - MIN(position) OVER (PARTITION BY message, log_index) AS place FROM entries) e
    JOIN messages m ON m.id = e.message WHERE kind = 'MsgApp' GROUP BY grp, e.log_index, e.term, place, part
    ORDER BY grp, e.log_index, e.term, place, part
"""
"""The entries that nats-server sends together share one index, so their ``place`` tells them apart."""
EVENT_COLUMNS = ("at_s", "component", "event", "node", "sentence", "fields")
TABLES = {"operations": OPERATION_COLUMNS, "messages": MESSAGE_COLUMNS, "events": EVENT_COLUMNS}
"""Every table with its columns.

``at_s`` is in seconds (negative before the first operation). ``latency_ms`` is null if an operation never ended.
``value`` and ``key`` are JSON unless they are text. ``fields`` is a JSON object.
"""


@dataclass(frozen=True, slots=True)
class RunRows:
    """The rows of one run. Raises InputError if the folder's config.json is missing or unreadable."""

    recording: Recording

    def __post_init__(self) -> None:
        if self.recording.config == Config():
            raise InputError(f"{self.recording.folder.path} has no {CONFIG} that can be read: name a run's folder")

    def operations(self) -> Iterator[tuple[Any, ...]]:
        """Yield rows of ``OPERATION_COLUMNS`` in the order of their calls, none if there is no history."""
        if not self.recording.folder.history.exists():
            return
        columns = self.recording.history.columns
        zero_ns = self.recording.zero_ns
        for row in range(len(columns)):
            call_ns = int(columns.call_ns[row])
            return_ns = int(columns.return_ns[row])
            node, host = columns.places[int(columns.place[row])]
            yield (
                (call_ns - zero_ns) / 1e9,
                None if return_ns == NEVER else (return_ns - call_ns) / 1e6,
                int(columns.process[row]),
                node,
                host,
                columns.f_names[int(columns.f[row])],
                text_of(columns.keys.objects[int(columns.key[row])]),
                text_of(columns.value[row]),
                OUTCOMES[int(columns.outcome[row])].value,
                text_of(columns.rare.get(row, {}).get("error")),
            )

    def messages(self) -> Iterator[tuple[Any, ...]]:
        """Yield rows of ``MESSAGE_COLUMNS`` in recorded order. Raises RaftmonError if the database cannot be read."""
        with _read_messages(self.recording) as record:
            zero_ns = self.recording.zero_ns
            query = f"SELECT time_ns, {', '.join(MESSAGE_COLUMNS[1:])} FROM messages ORDER BY id"
            for time_ns, *rest in record.execute(query):
                yield ((time_ns - zero_ns) / 1e9, *rest)

    def entries(self) -> Iterator[tuple[Any, ...]]:
        """Yield rows of ``ENTRY_COLUMNS`` by group, index and term. Raises as ``messages`` does."""
        with _read_messages(self.recording) as record:
            rows = record.execute(_ENTRIES).fetchall()
            long_values = self._read_long_values(rows)
        for time_ns, message, *head, value, size, request, detail, position, part in rows:
            value = long_values.get((message, position, part), value)
            text = None if value is None else message_text(value)
            yield (time_ns - self.recording.zero_ns) / 1e9, message, *head, text, size, request, detail

    def _read_long_values(self, rows: Sequence[sqlite3.Row]) -> dict[tuple[int, int, int], bytes | None]:
        """Return the values that are cut in rows of ``_ENTRIES``, by message, position and part.

        One that the packets lack is None, with a warning: a search of its beginning would pass for one of the whole.
        """
        entries = WholeEntries(self.recording)
        cut = [(row[1], row["position"], row["part"]) for row in rows if row["value_size"] > len(row["value"] or b"")]
        values: dict[tuple[int, int, int], bytes | None] = {}
        for message, places in itertools.groupby(sorted(cut), itemgetter(0)):
            operations = entries.read_operations(message)
            values |= {place: None if operations is None else operations[place[1:]].value for place in places}
        if missing := sum(value is None for value in values.values()):
            text = f"raftmon left out {counted(missing, 'value')} that it cannot read from the run's packets"
            warnings.warn(text, DamageWarning, stacklevel=1)
        return values

    def events(self) -> Iterator[tuple[Any, ...]]:
        """Yield rows of ``EVENT_COLUMNS`` from events.jsonl. Lines that are incomplete or have no time are left out."""
        zero_ns = self.recording.zero_ns
        for event in json_lines(self.recording.folder.events):
            if not isinstance(event.get("time_ns"), int):
                continue
            at_s = (event.pop("time_ns") - zero_ns) / 1e9
            columns = [text_of(event.pop(name, None)) for name in ("component", "event", "node", "sentence")]
            yield (at_s, *columns, orjson.dumps(event).decode())

    def table(self, name: str) -> Iterator[tuple[Any, ...]]:
        """Return the rows of one of ``TABLES``."""
        rows: Iterator[tuple[Any, ...]] = getattr(self, name)()
        return rows

    def records(self, name: str) -> Iterator[dict[str, Any]]:
        """Yield the same rows as dicts."""
        for row in self.table(name):
            yield dict(zip(TABLES[name], row, strict=True))

    def faults(self) -> Iterator[tuple[int, FaultRecord, int]]:
        """Yield (number from 1, record, end in ns) for each started fault. The run's end ends all."""
        results = self.recording.results
        for number, fault in enumerate(results.faults, 1):
            if fault.has_begun:
                yield number, fault, fault.stop_ns or results.ended_ns or fault.start_ns


@contextlib.contextmanager
def _read_messages(recording: Recording) -> Iterator[sqlite3.Connection]:
    """Yield a run's messages to a block. Raises RaftmonError if they cannot be read."""
    try:
        yield recording.messages
    except sqlite3.Error as error:
        raise RaftmonError(f"{recording.database} cannot be read: {error}") from error


def text_of(value: Any) -> str | None:
    """Return texts and None unchanged, and anything else as JSON."""
    if value is None or isinstance(value, str):
        return value
    return orjson.dumps(value, default=str, option=orjson.OPT_NON_STR_KEYS).decode()


_BATCH = 50_000
_FORMULA = ("=", "+", "-", "@", "\t", "\r")
"""Spreadsheets calculate texts that begin like this (OWASP, "CSV Injection")."""


def write_tables(rows: RunRows, folder: Path, form: str, *, quote_formulas: bool = False) -> dict[Path, int]:
    """Write a file for each of ``TABLES``: ``csv`` (RFC 4180) or ``parquet``. Return the number of rows of each.

    With ``quote_formulas``, texts that a spreadsheet would calculate get an apostrophe in front. Raises InputError if a
    file exists, if ``folder`` cannot be created or pyarrow is missing, and what ``written_whole`` raises.
    """
    paths = {name: _target(folder, f"{name}.{form}") for name in TABLES}
    written = {}
    with contextlib.ExitStack() as drafts:  # all tables or none, because a second call would refuse the first table
        for name, path in paths.items():
            partial = drafts.enter_context(written_whole(path))
            columns = TABLES[name]
            if form == "parquet":
                written[path] = _write_parquet(partial, columns, rows.table(name))
            else:
                written[path] = _write_csv(partial, columns, rows.table(name), quote_formulas=quote_formulas)
    return written


def _write_csv(path: Path, columns: Sequence[str], table: Iterator[tuple[Any, ...]], *, quote_formulas: bool) -> int:
    """Write a header and the rows, and return the number of rows."""
    count = 0
    with path.open("w", newline="", encoding="utf-8", errors="backslashreplace") as file:
        writer = csv.writer(file)
        writer.writerow(columns)
        for row in table:
            writer.writerow(map(_quoted, row) if quote_formulas else row)
            count += 1
    return count


def _quoted(cell: Any) -> Any:
    return f"'{cell}" if isinstance(cell, str) and cell.startswith(_FORMULA) else cell


_FLOATS = ("at_s", "latency_ms")
_INTEGERS = (
    "process", "term", "log_term", "log_index", "commit_index", "entries", "first_index", "last_index", "last_packet",
    "reject", "delivered", "size",
)  # fmt: skip


def _write_parquet(path: Path, columns: Sequence[str], table: Iterator[tuple[Any, ...]]) -> int:
    """Write the rows in batches, and return their number. Raises InputError if pyarrow is missing."""
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError as error:
        raise InputError("--parquet needs pyarrow: pip install pyarrow") from error

    types = dict.fromkeys(_FLOATS, pyarrow.float64()) | dict.fromkeys(_INTEGERS, pyarrow.int64())
    schema = pyarrow.schema([(column, types.get(column, pyarrow.string())) for column in columns])
    count = 0
    with pyarrow.parquet.ParquetWriter(path, schema) as writer:
        while batch := list(itertools.islice(table, _BATCH)):
            by_column = zip(*batch, strict=True)
            arrays = [pyarrow.array(cells, type=field.type) for cells, field in zip(by_column, schema, strict=True)]
            writer.write_table(pyarrow.Table.from_arrays(arrays, schema=schema))
            count += len(batch)
    return count


def _target(folder: Path, name: str) -> Path:
    """Create the folder, and return the path of a new file in it. Raises InputError if the file exists."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise InputError(f"the folder {folder} cannot be made ({error.strerror}): name another") from error
    path = folder / name
    if has_content(path):
        raise InputError(f"{path} exists: name an empty folder, or remove it")
    return path


@dataclass(frozen=True)
class LoadedRun:
    """A run. ``operations``, ``messages``, ``entries`` and ``events`` are data frames, read at the first access."""

    path: Path

    @property
    def rows(self) -> RunRows:
        """The run's rows as plain values."""
        return RunRows(Recording.open(self.path))

    @property
    def results(self) -> dict[str, Any]:
        """The content of results.json."""
        recording = Recording.open(self.path)
        return format_results(recording.results) if recording.has_results else {}

    @property
    def config(self) -> dict[str, Any]:
        """The run's configuration."""
        return msgspec.json.decode(msgspec.json.encode(self.rows.recording.settings), type=dict[str, Any])

    @property
    def verdict(self) -> str:
        """*valid*, *invalid* or *unknown*."""
        return Recording.open(self.path).results.valid.value

    @cached_property
    def operations(self) -> Any:
        """The clients' operations.

        Columns: ``at_s``, ``latency_ms``, ``process``, ``node``, ``host``, ``f``, ``key``, ``value``, ``outcome``,
        ``error``.
        """
        return self._frame("operations")

    @cached_property
    def messages(self) -> Any:
        """The Raft messages that nodes sent: ``at_s``, ``kind``, ``source``, ``target``, ``term``, …

        It also has the columns of ``raftmon messages --format csv``, such as ``from``, ``index`` and ``arrival``.
        """
        pandas = _import_pandas()
        columns = list(dict.fromkeys((*MESSAGE_COLUMNS, *CSV_COLUMNS)))
        recording = self.rows.recording
        if not recording.database.exists():
            return pandas.DataFrame([], columns=columns)

        from raftmon.driver.analysis.exports.message_frame import read_frame  # it needs pandas

        with _read_messages(recording):
            return read_frame(recording)[columns]

    @cached_property
    def entries(self) -> Any:
        """The log entries that leaders sent, each once, with a row for each of its operations.

        Columns: ``at_s``, ``message`` (the id) and ``leader`` of its first append, ``group``, ``log_index``, ``term``,
        ``op``, ``key``, ``value``, ``value_size``, ``request``, ``detail``.
        """
        return _import_pandas().DataFrame(list(self.rows.entries()), columns=list(ENTRY_COLUMNS))

    def logs_at(self, seconds: float | None = None, group: str | None = None) -> LogGrid:
        """Return each node's log at a time, by default at the end, as ``raftmon messages --logs-at`` draws it."""
        from raftmon.driver.analysis.logs.reading import read_logs

        with _read_messages(recording := self.rows.recording):
            return read_logs(recording, seconds, group)

    @cached_property
    def events(self) -> Any:
        """The run's events: ``at_s``, ``component``, ``event``, ``sentence``, …"""
        return self._frame("events")

    def _frame(self, name: str) -> Any:
        return _import_pandas().DataFrame(list(self.rows.table(name)), columns=list(TABLES[name]))


def _import_pandas() -> Any:
    try:
        import pandas
    except ImportError as error:
        raise InputError("data frames need pandas: pip install pandas") from error
    return pandas


def load(run: str | Path | None = None, store: str | Path = "store") -> LoadedRun:
    """Return a run, selected by its folder or a part of its name. The default is the newest one in ``store``.

    Raises InputError if there is none.
    """
    loaded = LoadedRun(find_run(None if run is None else str(run), Path(store)).path)
    loaded.rows  # noqa: B018  # raises InputError now if this is not a run folder
    return loaded
