"""The rows of a ledger as a table for the terminal, as CSV, Parquet and JUnit, and as an exit status."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

from rich.table import Table

from raftmon.driver.histories.outages import qualify
from raftmon.driver.tools.trials.ledger import Entry
from raftmon.driver.tools.trials.matrix import CELL_COLUMNS
from raftmon.driver.tools.trials.older_ledgers import CLOSEST_OLDER_COLUMN
from raftmon.driver.tools.trials.rows import COLUMNS, LEGEND, RunRow, choose_median, find_median_outage
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.grouping import group_pairs

_NOT_XML = re.compile(r"[^\t\n\r -\ud7ff\ue000-\ufffd]")  # characters that XML 1.0 does not allow
NAMES = (*CELL_COLUMNS, *COLUMNS)
_GROUP = ("system", "workload", "fault", "topology", "nodes")  # the parts of ``Cell.combination``
_MEDIANS = (
    ("history_ok", "{:,.0f}"),
    ("call_p50_ms", "{:.1f} ms"),
    ("call_p99_ms", "{:.1f} ms"),
    ("longest_failover_ms", "{:,.0f} ms"),
    ("outage_ms", "{:,.0f} ms"),
    ("terms", "{:g}"),
)
_VERDICTS = ("valid", "invalid", "unknown", "error")


def exit_status(verdicts: Sequence[str], count: int) -> int:
    """Return 0 if all runs are valid, 1 if one is invalid, else 2: some are unknown, failed or missing."""
    if "invalid" in verdicts:
        return EXIT_INVALID
    return EXIT_VALID if len(verdicts) == count and set(verdicts) == {"valid"} else EXIT_UNKNOWN


def flatten_entry(entry: Entry) -> dict[str, Any]:
    """Return an entry's key and its values for ``NAMES``. As in the ledger's file, booleans are 0 and 1."""
    values = {"key": entry.cell.key, **{name: getattr(entry.cell, name) for name in CELL_COLUMNS}}
    for name, value in entry.row.columns().items():
        values[name] = int(value) if isinstance(value, bool) else value
    return values


def summary_table(entries: Sequence[Entry]) -> Table:
    """Return a table with a line per cell over all its seeds: verdicts, medians of availability, latency and terms."""
    groups = group_pairs((cell.combination, row) for cell, row in entries)

    # Only parameters that differ between runs get a column.
    varying = [name for name in _GROUP if len({getattr(cell, name) for cell, _ in entries}) > 1] or ["system"]
    table = Table(caption=LEGEND, caption_justify="left", box=None, pad_edge=False, header_style="dim")
    for name in varying:
        table.add_column(name, overflow="fold")
    seen_verdicts = [verdict for verdict in _VERDICTS if any(row.verdict == verdict for _, row in entries)]
    for name in (*seen_verdicts, "ok", "p50", "p99", "failover", "outage", "terms"):
        table.add_column(name, justify="right")
    figures = list(_MEDIANS)
    if any(row.unsent for _, row in entries):
        table.add_column("not sent", justify="right")
        figures.append(("unsent", "{:,.0f}"))

    for combination, rows_of_cell in groups.items():
        medians = [_format_median(rows_of_cell, name, template) for name, template in figures]
        if any(text.endswith("*") for text in medians):
            table.caption = f"{LEGEND}\n* without the final reads, and from the planned start"

        labels = [combination[_GROUP.index(name)] for name in varying]
        verdicts = [row.verdict for row in rows_of_cell]
        counts = [str(verdicts.count(verdict) or "–") for verdict in seen_verdicts]
        table.add_row(*labels, *counts, *medians)
    return table


def _format_median(rows: Sequence[RunRow], name: str, template: str) -> str:
    """Format a column's median. If the rows lack the column, its older relative is shown, with an asterisk."""
    for column, mark in ((name, ""), (CLOSEST_OLDER_COLUMN.get(name, name), "*")):
        if values := [value for row in rows if (value := getattr(row, column)) is not None]:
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
