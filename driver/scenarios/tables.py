"""Formats the results of ``raftmon reproduce``: as a table in a terminal, and as docs/atlas-bugs.md."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from rich.table import Table

from raftmon.driver.escaping import markdown_link, markdown_table, markdown_text
from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.loader import Loaded
from raftmon.driver.scenarios.runner import Reproduced, Side, to_reproduce
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.scenarios.status import format_status, link_report, link_status

Found = Sequence[tuple[Loaded, Reproduced]]
HEAD = """# Bugs that raftmon reproduces

`raftmon reproduce NAME` runs a scenario on an affected version and on a control. *m of n*: attempts that showed it.
*Not with TCP alone*: no real network causes it, only raftmon, which reorders or copies messages.
*Newest tried*: the newest release on which the bug was looked for. Later releases may behave differently.

The status links to its evidence:

- *fixed in*: these releases have the fix.
- *fix proposed*: a pull request exists, and no release is known to contain it.
- *reported*: the project has a report, and no fix is known.
- *not reported yet*: no report to the project is known. Its maintainers have not confirmed the bug.
- *documented behaviour*: the system breaks no promise. The scenario shows what its users have to expect.

"""
_FOUND_HEADING = "## Found with raftmon"
_KNOWN_HEADING = "## Reported, fixed or documented by others"
_COLUMNS = (
    "name",
    "what the client sees",
    "needs",
    "affected",
    "shown",
    "control",
    "shown",
    "status",
    "report",
    "newest tried",
)
_COLUMNS_TO_STATUS = _COLUMNS.index("status") + 1
_MEASURED = re.compile(r"^Measured on (.*?)\.?$", re.MULTILINE)
_AND = "; and on "
_NOT_MEASURED = "not measured"


class _Row(NamedTuple):
    """One scenario: the heading of its table, and its cells as Markdown in the order of ``_COLUMNS``."""

    heading: str
    cells: list[str]


def time_taken(found: Found) -> str:
    """Format the number of attempts and the sum of their times."""
    sides = _sides(found)
    seconds = sum(side.seconds for side in sides)
    took = f"{seconds / 60:.0f} minutes" if seconds >= 120 else f"{seconds:.0f} s"
    return f"{counted(sum(side.of for side in sides), 'attempt')}, {took} in all"


def results(found: Found) -> Table:
    """Return a table with a row per scenario."""
    table = Table(box=None, pad_edge=False, header_style="dim")
    for name in ("name", "affected", "shown", "control", "shown", "seconds"):
        table.add_column(name, justify="right" if name in ("shown", "seconds") else "left")
    for _, one in found:
        table.add_row(
            one.scenario.name,
            one.affected.version,
            _counts(one.affected) if one.affected.of else "–",
            one.control.label if one.control else "–",
            _counts(one.control) if one.control else "–",
            f"{sum(side.seconds for side in _sides([(_, one)])):.1f}",
        )
    return table


def listed(scenarios: Iterable[Loaded]) -> Table:
    """Return what ``raftmon reproduce --list`` prints into a file or a pipe: one line per scenario."""
    table = Table(box=None, pad_edge=False, header_style="dim")
    for name in ("name", "what", "needs", "affected", "control", "tried", "report", "status"):
        table.add_column(name, no_wrap=True)
    for loaded in scenarios:
        table.add_row(loaded.scenario.name, loaded.scenario.title, *(fact for _, fact in _facts(loaded)))
    return table


def described(scenarios: Iterable[Loaded]) -> Iterator[str]:
    """Yield the lines that ``raftmon reproduce --list`` prints on a terminal: a paragraph per scenario."""
    for loaded in scenarios:
        yield f"{loaded.scenario.name}: {loaded.scenario.title}"
        yield from (f"  {name:<9} {fact}" for name, fact in _facts(loaded))


def _facts(loaded: Loaded) -> Iterator[tuple[str, str]]:
    scenario, control = loaded.scenario, to_reproduce(loaded).control
    yield "needs", scenario.needs
    yield "affected", ", ".join(scenario.affected)
    yield "control", control.label if control else scenario.why_no_control or "–"
    yield "tried", f"up to {scenario.newest_tried}" if scenario.newest_tried else "–"
    yield "report", scenario.report or ("found with raftmon" if scenario.found_with_raftmon else "–")
    yield "status", format_status(scenario.status, scenario.fixed_in, scenario.fixed)


def format_report_cell(scenario: Scenario) -> str:
    """Return a Markdown link to the bug's original report, or else to the closest thing to one."""
    if scenario.report:
        return link_report(scenario.report)
    if scenario.related_report:
        return f"related: {link_report(scenario.related_report)}"
    return markdown_link(scenario.fixed_source, "the fix") or "–"


def page(found: Found, machine: str, there: str = "") -> str:
    """Return docs/atlas-bugs.md with these results. Rows of other scenarios are taken from ``there``, the old page.

    The page names the machines of those rows, too.
    """
    rows = _rows_of(there)
    for loaded, one in found:
        rows.pop(loaded.scenario.name, None)
        rows[one.scenario.name] = _row(loaded, one, _counts(one.affected), _counts(one.control) if one.control else "–")
    earlier = _MEASURED.search(there) if len(rows) > len(found) else None
    machines = [*(earlier[1].split(_AND) if earlier else ()), markdown_text(machine)]
    return _page(f"Measured on {_AND.join(dict.fromkeys(machines))}.", rows)


def renewed(there: str, known: Mapping[str, Loaded]) -> str:
    """Return the page ``there`` with its counts, but with the current texts of the ``known`` scenarios."""
    measured = _MEASURED.search(there)
    old = {known[name].scenario.name: row for name, row in _rows_of(there).items() if name in known}
    rows = {name: row for name, row in _rows_of(there).items() if name not in known}
    for loaded in known.values():
        one, name = to_reproduce(loaded), loaded.scenario.name
        row = rows[name] = _row(loaded, one, _NOT_MEASURED, _NOT_MEASURED if one.control else "–")
        for version in (3, 5) if name in old else ():
            if old[name].cells[version] == row.cells[version]:
                row.cells[version + 1] = old[name].cells[version + 1]
    return _page(measured[0] if measured else "", rows)


def _page(measured: str, rows: Mapping[str, _Row]) -> str:
    paragraphs = [measured] if measured else []
    for heading in (_FOUND_HEADING, _KNOWN_HEADING):
        cells = [row.cells for _, row in sorted(rows.items()) if row.heading == heading]
        if cells:
            paragraphs += [heading, "\n".join(markdown_table(_COLUMNS, cells))]
    return HEAD + "\n\n".join(paragraphs) + "\n"


def _row(loaded: Loaded, one: Reproduced, affected: str, control: str) -> _Row:
    scenario = loaded.scenario
    words = (
        scenario.name,
        scenario.seen,
        scenario.needs,
        one.affected.version,
        affected,
        one.control.label if one.control else scenario.why_no_control,
        control,
    )
    cells = [
        *map(markdown_text, words),
        link_status(scenario.status, scenario.fixed_in, scenario.status_source, scenario.fixed),
        format_report_cell(scenario),
        markdown_text(scenario.newest_tried or "–"),
    ]
    return _Row(_FOUND_HEADING if scenario.found_with_raftmon else _KNOWN_HEADING, cells)


def _rows_of(there: str) -> dict[str, _Row]:
    """Return the rows of a page by name.

    The rows of earlier versions end with the status. Some also lack what a bug needs, or have the seconds.
    """
    rows = {}
    heading = _KNOWN_HEADING
    for line in there.splitlines():
        if line in (_FOUND_HEADING, _KNOWN_HEADING):
            heading = line

        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if len(cells) == _COLUMNS_TO_STATUS + 1:
            del cells[-2]
        elif len(cells) == _COLUMNS_TO_STATUS - 1:
            cells.insert(_COLUMNS.index("needs"), "–")
        if len(cells) == _COLUMNS_TO_STATUS:
            cells += ["–"] * (len(_COLUMNS) - len(cells))

        if len(cells) == len(_COLUMNS) and re.fullmatch(r"(?!name$)[\w.-]*\w[\w.-]*", cells[0]):
            rows[cells[0]] = _Row(heading, cells)
    return rows


def _counts(side: Side) -> str:
    """``4 of 5``, and how many of them could not be set up."""
    broken = f" ({side.not_set_up} not set up)" if side.not_set_up else ""
    return f"{side.shown} of {side.of}{broken}"


def _sides(found: Found) -> list[Side]:
    return [side for _, one in found for side in (one.affected, one.control) if side is not None]
