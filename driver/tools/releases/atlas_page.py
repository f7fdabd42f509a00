"""The atlas as one page that needs nothing else, and as Markdown. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.report.templates import render
from raftmon.driver.escaping import is_web_address, markdown_code, markdown_link, markdown_table, markdown_text
from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.status import BugStatus, format_status, link_status
from raftmon.driver.tools.releases.tables import BAD, AtlasCell, AtlasRow, AtlasTable

_FACTS = ("needs", "control", "first with it", "first without it", "status")
_BUGS_LEGEND = (
    "A cell such as 2 of 3 counts the attempts that showed the bug. The status links to the fix, the report or the "
    "documentation. Not with TCP alone: no real network causes it. It needs raftmon to reorder or duplicate messages."
)
_FAULTS_LEGEND = (
    "Valid: clients saw what the system promises with these settings. Silent: the longest time without an answer to "
    "any client, the median of the runs. It includes the clients' timeouts, so the failover may be shorter. "
    "The other lines are from a single run."
)


def _about(table: AtlasTable) -> tuple[str, str]:
    """Return the legend of a table, and a sentence on how it was measured."""
    seconds = table.seconds
    if seconds < 2 * 60:
        took = f"{seconds:.0f} s"
    elif seconds < 2 * 3600:
        took = f"{seconds / 60:.0f} minutes"
    else:
        took = f"{seconds / 3600:.1f} hours"

    measured = "".join(f" {provenance}." for provenance in table.measured if provenance)
    return (
        _BUGS_LEGEND if table.system else _FAULTS_LEGEND,
        f"{counted(table.runs, 'run')}, which took {took} in total.{measured}",
    )


def _short(table: AtlasTable, column: str) -> str:
    """``2.12.6`` of ``nats@2.12.6`` where the table is about nats alone."""
    return column.partition("@")[2] if table.system else column


def _list_headings(table: AtlasTable, first: str) -> list[str]:
    """Return the headings of a table. ``first`` is that of its bugs."""
    heads = [first, *_FACTS] if table.system else ["system"]
    return heads + [_short(table, column) for column in table.columns]


def html(tables: Sequence[AtlasTable]) -> str:
    """The whole page."""
    return render(
        "tools/releases/web/atlas.html",
        tables=tables,
        anchor=lambda title: re.sub(r"\W+", "-", title.lower()).strip("-"),
        about=_about,
        heads=_list_headings,
        facts=_facts,
        short=_short,
        is_web_address=is_web_address,
    )


def _format_first_releases(row: AtlasRow) -> tuple[str, str]:
    """Return two texts: the first measured releases with the bug, and the first without it."""
    lifetime = row.since()
    if not lifetime.with_it:
        measured = any(cell.shown is not None for cell in row.cells.values())
        return ("none of these", "–") if measured else ("not known", "not known")

    introduced = list(lifetime.with_it)
    if lifetime.from_the_first:  # no older release was measured
        introduced[0] += " or earlier"
    return ", ".join(introduced), ", ".join(lifetime.without_it) or "none of these"


def _facts(row: AtlasRow) -> dict[str, str]:
    """Return what is known of a bug, by heading."""
    status = format_status(row.status or BugStatus.UNKNOWN, row.fixed_in, row.fixed)
    texts = (row.needs or "–", row.control or "–", *_format_first_releases(row), status)
    return dict(zip(_FACTS, texts, strict=True))


def markdown(tables: Sequence[AtlasTable]) -> str:
    """Return the tables as Markdown, without the details of cells. Documented promises follow each table."""
    lines = []
    for table in tables:
        heads = map(markdown_text, _list_headings(table, "command"))
        lines += [
            f"## {markdown_text(table.title)}",
            "",
            " ".join(map(markdown_text, _about(table))),
            "",
            *markdown_table([*heads], (_format_row(table, row) for row in table.rows)),
            "",
            *_notes(table),
            "",
        ]
    return "\n".join(lines)


def _format_row(table: AtlasTable, row: AtlasRow) -> list[str]:
    return [*_format_row_start(table, row), *_format_cells(table, row)]


def _format_cells(table: AtlasTable, row: AtlasRow) -> Iterator[str]:
    for cell in map(row.cells.get, table.columns):
        yield _format_cell(cell) if cell is not None else "–"


def _format_row_start(table: AtlasTable, row: AtlasRow) -> list[str]:
    """The first cells of a row: the system, or the command that shows a bug, and what is known of it."""
    if not table.system:
        return [markdown_text(row.name)]

    # The commands of a row differ only from --affected on, so the part before it represents them all.
    commands = (cell.command.partition(" --affected ")[0] for cell in row.cells.values())
    command = next((text for text in commands if text.startswith("raftmon reproduce ")), row.name)

    # The plain status is replaced by a link to its source.
    *facts, _status = _facts(row).values()
    source = row.fixed_source or row.status_source
    status = link_status(row.status or BugStatus.UNKNOWN, row.fixed_in, source, row.fixed)
    return [markdown_code(command), *map(markdown_text, facts), status]


def _notes(table: AtlasTable) -> Iterator[str]:
    """Yield a bullet per row: its description, the documented promise, and results that contradict a known fix."""
    for row in table.rows:
        about = f" {markdown_text(row.about)}." if row.about else ""
        source = markdown_link(row.promise_source, "documentation")
        promise = f" Promised: {markdown_text(row.promise)} {source}" if row.promise else ""
        disagrees = f" **{markdown_text(row.since().disagrees)}**" if table.system and row.since().disagrees else ""
        if about or promise or disagrees:
            yield f"- {markdown_code(row.name)}:{about}{promise}{disagrees}"


def _format_cell(cell: AtlasCell) -> str:
    text = f"**{markdown_text(cell.said)}**" if cell.means == BAD else markdown_text(cell.said)
    return "; ".join((text, *map(markdown_text, cell.facts)))
