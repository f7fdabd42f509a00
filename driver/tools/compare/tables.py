"""The results of experiments as CSV and as Markdown. Pure."""

from __future__ import annotations

import csv
import io
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import asdict

from raftmon.driver.escaping import markdown_table
from raftmon.driver.histories.outages import OUTAGE_MS, qualify
from raftmon.driver.tools.compare.published import EXPERIMENTS, MEASURES, ExperimentResult, Measurements
from raftmon.driver.tools.trials.rows import choose_median
from raftmon.setup.errors import InputError
from raftmon.setup.util.grouping import group_pairs

_FIRST_COLUMNS = ("scenario", "system", "round", "verdict", *MEASURES, "why", "run")  # all releases have these
COLUMNS = (*_FIRST_COLUMNS, "busy_percent", "outage_at_least", "longest_outage_ms")
BEGIN = "<!-- compared: begin -->"
END = "<!-- compared: end -->"
Cells = dict[tuple[str, str], list[Measurements]]


def by_cell(rows: Iterable[ExperimentResult]) -> Cells:
    """Return the results by (scenario, system)."""
    return group_pairs(((row.scenario, row.system), row.measured) for row in rows if row.measured is not None)


def format_seconds(length_ms: float) -> str:
    """Format a length as a number of seconds. A short one gets a further digit, so that it does not read as none."""
    return f"{length_ms / 1000:.2f}" if 0 < length_ms < OUTAGE_MS else f"{length_ms / 1000:.1f}"


def spread(values: Sequence[float], *, seconds: bool = False, style: str = "g") -> str:
    """Format the median, with the range if the values differ: ``1.9 (1.2–2.4)``. ``seconds``: convert ms to s."""
    if not values:
        return "–"
    numbers = (choose_median(values), min(values), max(values))
    median, lowest, highest = (format_seconds(number) if seconds else f"{number:{style}}" for number in numbers)
    return median if lowest == highest else f"{median} ({lowest}–{highest})"


def cell(runs: Sequence[Measurements], name: str) -> str:
    """Format one measure of several runs for a table."""
    text = spread([getattr(run, name) for run in runs], seconds=name.endswith("_ms"))
    if name == "whole_outage_ms":
        return qualify(text, at_least=any(run.is_lower_bound for run in runs))
    return qualify(text, at_least=name == "outage_after_ms" and any(run.outage_at_least for run in runs))


def write_csv(rows: Iterable[ExperimentResult]) -> str:
    """Return CSV with a header and one line per run. Times are in ms."""
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(COLUMNS)

    for row in rows:
        measured = asdict(row.measured) if row.measured else {}
        numbers = [measured.get(name, "") for name in MEASURES]
        rounded = [round(number, 1) if isinstance(number, float) else number for number in numbers]
        busy = "" if row.busy_percent is None else round(row.busy_percent)
        outage = [measured.get("outage_at_least"), measured.get("longest_outage_ms")]
        writer.writerow([row.scenario, row.system, row.round, row.verdict, *rounded, row.why, row.run, busy, *outage])
    return out.getvalue()


def read_csv(text: str, where: str) -> list[ExperimentResult]:
    """Return the rows that ``write_csv`` wrote. Raises InputError with the line number if the text is invalid."""
    reader = csv.DictReader(io.StringIO(text))
    names = tuple(reader.fieldnames or ())
    if len(names) < len(_FIRST_COLUMNS) or names != COLUMNS[: len(names)]:
        raise InputError(f"{where} is not a table of raftmon compare: give --csv a new file")

    rows = []
    for line_number, row in enumerate(reader, 2):
        try:
            measured = Measurements.from_json(row) if row["outage_ms"] else None
            round_number = int(row["round"])
            busy = float(row["busy_percent"]) if row.get("busy_percent") else None
        except (KeyError, TypeError, ValueError) as error:
            raise InputError(f"{where}, line {line_number}: {error}") from error
        rows.append(
            ExperimentResult(
                row["scenario"], row["system"], round_number, row["verdict"], measured, row["why"], row["run"], busy
            )
        )
    return rows


def list_axes(rows: Sequence[ExperimentResult]) -> tuple[list[str], list[str]]:
    """Return the scenarios in the order of ``EXPERIMENTS``, and the systems in the order of the rows."""
    rank = {experiment.name: index for index, experiment in enumerate(EXPERIMENTS)}
    scenarios = sorted({row.scenario for row in rows}, key=lambda name: rank.get(name, len(rank)))
    return scenarios, list(dict.fromkeys(row.system for row in rows))


def markdown(rows: Sequence[ExperimentResult], machine: str, picture: str | None = None) -> str:
    """Return the table in Markdown, with median outages and terms. The CSV file has everything else."""
    cells = by_cell(rows)
    scenarios, systems = list_axes(rows)
    most_runs = max(map(len, cells.values()), default=1)

    lines = [f"{machine} Medians of 1 to {most_runs} runs.{_describe_load(rows)}", ""]
    if picture:
        lines += [f"![How long clients had no answer, by scenario and system]({picture})", ""]
    lines += [
        "**Longest time without an answer to any client, in seconds, while cut / after the heal; terms gained in all**",
        "",
    ]

    table_rows = []
    for scenario in scenarios:
        results = [_format_medians(cells.get((scenario, system), []), rows, scenario, system) for system in systems]
        table_rows.append((f"`{scenario}`", *results))
    return "\n".join([*lines, *markdown_table(["", *systems], table_rows)]) + "\n"


def _format_medians(runs: Sequence[Measurements], rows: Sequence[ExperimentResult], scenario: str, system: str) -> str:
    """Return the table cell of a scenario and system: "outage while cut / outage after the heal; terms gained".

    ``runs`` are the cell's measurements. ``rows`` are all attempts, including those that could not be set up.
    """
    attempts = [row for row in rows if (row.scenario, row.system) == (scenario, system)]
    if not runs:
        return "not set up" if attempts else "–"

    during_ms = statistics.median(run.outage_ms for run in runs)
    after_ms = statistics.median(run.outage_after_ms for run in runs)
    terms = statistics.median(run.terms + run.terms_after for run in runs)
    warning = " (*invalid*)" if any(row.verdict == "invalid" for row in attempts) else ""
    after = qualify(format_seconds(after_ms), at_least=any(run.outage_at_least for run in runs))
    return f"{format_seconds(during_ms)} / {after}; {terms:g}{warning}"


def _describe_load(rows: Sequence[ExperimentResult]) -> str:
    """Return a sentence on how busy the machine was during the runs, or "" if that was not measured."""
    percentages = [row.busy_percent for row in rows if row.busy_percent is not None]
    if not percentages:
        return ""
    return (
        f" In {len(percentages)} of the {len(rows)} runs it was noted how busy the machine was: some process waited "
        f"for a processor {spread([round(percent) for percent in percentages])} % of the time."
    )


def in_page(page: str, text: str) -> str:
    """Return a page with the text between its markers replaced. Raises InputError if it has no markers."""
    before, has_begin, rest = page.partition(BEGIN)
    _old, has_end, after = rest.partition(END)
    if not has_begin or not has_end:
        raise InputError(f"the page has no lines {BEGIN} and {END} between which the tables would go")
    return f"{before}{BEGIN}\n{text}{END}{after}"
