"""The results of experiments as CSV, as Markdown and as an SVG picture. Pure."""

from __future__ import annotations

import csv
import html
import io
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import asdict

from raftmon.driver.escaping import markdown_table
from raftmon.driver.scenarios.experiments.published import EXPERIMENTS, MEASURES, ExperimentResult, Measured
from raftmon.setup.errors import InputError

COLUMNS = ("scenario", "system", "round", "verdict", *MEASURES, "why", "run", "busy_percent")
BEGIN, END = "<!-- compared: begin -->", "<!-- compared: end -->"
Cells = dict[tuple[str, str], list[Measured]]


def by_cell(rows: Iterable[ExperimentResult]) -> Cells:
    """Return the results by (scenario, system)."""
    found: Cells = {}
    for row in rows:
        if row.measured is not None:
            found.setdefault((row.scenario, row.system), []).append(row.measured)
    return found


def spread(values: Sequence[float], *, seconds: bool = False) -> str:
    """Format the median, with the range if the values differ: ``1.9 (1.2 to 2.4)``. ``seconds``: convert ms to s."""
    shown = [
        f"{value / 1000:.1f}" if seconds else f"{value:g}"
        for value in (statistics.median(values), min(values), max(values))
    ]
    return shown[0] if shown[1] == shown[2] else f"{shown[0]} ({shown[1]} to {shown[2]})"


def cell(runs: Sequence[Measured], name: str) -> str:
    """Format one measure of several runs for a table."""
    return spread([getattr(one, name) for one in runs], seconds=name.endswith("_ms")) if runs else "–"


def write_csv(rows: Iterable[ExperimentResult]) -> str:
    """Return CSV with a header and one line per run. Times are in ms."""
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(COLUMNS)
    for row in rows:
        measured = asdict(row.measured) if row.measured else {}
        numbers = [measured.get(name, "") for name in MEASURES]
        shown = [round(one, 1) if isinstance(one, float) else one for one in numbers]
        busy = "" if row.busy_percent is None else round(row.busy_percent)
        writer.writerow([row.scenario, row.system, row.round, row.verdict, *shown, row.why, row.run, busy])
    return out.getvalue()


def read_csv(text: str, where: str) -> list[ExperimentResult]:
    """Return the rows that ``write_csv`` wrote. Raises InputError with the line number if the text is invalid."""
    reader = csv.DictReader(io.StringIO(text))
    if tuple(reader.fieldnames or ()) not in (COLUMNS, COLUMNS[:-1]):  # the last column was added later
        raise InputError(f"{where} is no table of raftmon compare: give --csv a new file")
    rows = []
    for number, row in enumerate(reader, 2):
        try:
            measured = Measured.from_json(row) if row["outage_ms"] else None
            place = int(row["round"])
            busy = float(row["busy_percent"]) if row.get("busy_percent") else None
        except (KeyError, TypeError, ValueError) as error:
            raise InputError(f"{where}, line {number}: {error}") from error
        rows.append(
            ExperimentResult(
                row["scenario"], row["system"], place, row["verdict"], measured, row["why"], row["run"], busy
            )
        )
    return rows


def _ordered(rows: Sequence[ExperimentResult]) -> tuple[list[str], list[str]]:
    known = [one.name for one in EXPERIMENTS]
    scenarios = sorted({row.scenario for row in rows}, key=lambda name: known.index(name) if name in known else 99)
    return scenarios, list(dict.fromkeys(row.system for row in rows))


def markdown(rows: Sequence[ExperimentResult], machine: str, picture: str | None = None) -> str:
    """Return the table for docs/scenarios.md, with median outages and terms. The CSV file has everything else."""
    cells, (scenarios, systems) = by_cell(rows), _ordered(rows)
    lines = [f"{machine} Medians of 1 to {max(map(len, cells.values()), default=1)} runs.{_busy(rows)}", ""]
    if picture:
        lines += [f"![How long clients had no answer, by scenario and system]({picture})", ""]
    lines += [
        "**Longest time without an answer to any client, in seconds, while cut / after the heal; terms gained in all**",
        "",
    ]
    shown = (
        (f"`{scenario}`", *(_result(cells.get((scenario, system), []), rows, scenario, system) for system in systems))
        for scenario in scenarios
    )
    return "\n".join([*lines, *markdown_table(["", *systems], shown)]) + "\n"


def _result(runs: Sequence[Measured], rows: Sequence[ExperimentResult], scenario: str, system: str) -> str:
    of = [row for row in rows if (row.scenario, row.system) == (scenario, system)]
    if not runs:
        return "not set up" if of else "–"
    during, after = (statistics.median(getattr(one, name) for one in runs) for name in ("outage_ms", "outage_after_ms"))
    terms = statistics.median(one.terms + one.terms_after for one in runs)
    wrong = " (*invalid*)" if any(row.verdict == "invalid" for row in of) else ""
    return f"{during / 1000:.1f} / {after / 1000:.1f}; {terms:g}{wrong}"


def _busy(rows: Sequence[ExperimentResult]) -> str:
    known = [row.busy_percent for row in rows if row.busy_percent is not None]
    if not known:
        return ""
    return (
        f" In {len(known)} of the {len(rows)} runs it was noted how busy the machine was: some process waited for a "
        f"processor {spread([round(one) for one in known])} % of the time."
    )


def in_page(page: str, text: str) -> str:
    """Return a page with the text between its markers replaced. Raises InputError if it has no markers."""
    start, found, rest = page.partition(BEGIN)
    _old, closed, end = rest.partition(END)
    if not found or not closed:
        raise InputError(f"the page has no lines {BEGIN} and {END} between which the tables would go")
    return f"{start}{BEGIN}\n{text}{END}{end}"


LEFT, ROW, HEAD, GAP, BAR = 150, 30, 78, 14, 9
DURING, AFTER, LINE = "#b3402e", "#e0a030", "#555"


def picture(rows: Sequence[ExperimentResult], cut_s: float) -> str:
    """Return a chart with a column per system and a row per scenario.

    Each cell has two bars with the same scale: the median outage while links were cut, and after the heal. A thin line
    shows the range.
    """
    cells = by_cell(rows)
    scenarios = list(dict.fromkeys(row.scenario for row in rows))
    systems = list(dict.fromkeys(row.system for row in rows))
    width = max(110, 900 // max(len(systems), 1))
    most_ms = max([cut_s * 1000, *(one.outage_ms for runs in cells.values() for one in runs)])
    scale = (width - GAP) / most_ms
    parts = [_words(12, 18, "Longest time without an answer to any client (median; line: least to most)", "title")]
    parts.append(f'<rect x="12" y="27" width="12" height="9" fill="{DURING}"/>' + _words(28, 35, "while links are cut"))
    parts.append(f'<rect x="152" y="27" width="12" height="9" fill="{AFTER}"/>' + _words(168, 35, "after the heal"))
    parts.append(_words(270, 35, f"full width: {most_ms / 1000:.1f} s"))
    for column, system in enumerate(systems):
        x = LEFT + column * width
        name, _, version = system.partition("@")
        parts.append(_words(x, HEAD - 20, name, "system") + _words(x, HEAD - 7, version))
        parts.append(f'<line x1="{x}" x2="{x}" y1="{HEAD}" y2="{HEAD + ROW * len(scenarios)}" stroke="#ccc"/>')
    for line, scenario in enumerate(scenarios):
        y = HEAD + line * ROW
        parts.append(_words(12, y + 18, scenario))
        for column, system in enumerate(systems):
            runs = cells.get((scenario, system), [])
            x = LEFT + column * width
            if not runs:
                parts.append(_words(x + 4, y + 18, "–"))
                continue
            during, after = [one.outage_ms for one in runs], [one.outage_after_ms for one in runs]
            title = f"{scenario}, {system}: {len(runs)} runs"
            parts.append(_bar(x, y + 4, during, scale, DURING, f"{title}, while cut"))
            parts.append(_bar(x, y + 15, after, scale, AFTER, f"{title}, after the heal"))
    full = LEFT + width * len(systems) + 12, HEAD + ROW * len(scenarios) + 12
    style = (
        "text{font:11px system-ui,sans-serif;fill:#222}.title{font-size:13px;font-weight:600}.system{font-weight:600}"
    )
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {full[0]} {full[1]}" role="img">'
        f"<title>How long clients had no answer, by scenario and system</title><style>{style}</style>"
        f'<rect width="{full[0]}" height="{full[1]}" fill="#fff"/>{"".join(parts)}</svg>\n'
    )


def _words(x: float, y: float, text: str, kind: str = "") -> str:
    shown = f' class="{kind}"' if kind else ""
    return f'<text x="{x:g}" y="{y:g}"{shown}>{html.escape(text)}</text>'


def _bar(x: float, y: float, values_ms: Sequence[float], scale: float, color: str, title: str) -> str:
    median = statistics.median(values_ms)
    least, most = x + min(values_ms) * scale, x + max(values_ms) * scale
    return (
        f'<rect x="{x:g}" y="{y:g}" width="{max(median * scale, 1):.1f}" height="{BAR}" fill="{color}">'
        f"<title>{html.escape(title)}: {median / 1000:.2f} s</title></rect>"
        f'<line x1="{least:.1f}" x2="{most:.1f}" y1="{y + BAR / 2:g}" y2="{y + BAR / 2:g}" stroke="{LINE}"/>'
    )
