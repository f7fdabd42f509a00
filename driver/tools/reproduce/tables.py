"""Formats the results of ``raftmon reproduce``: as a table in a terminal, and as the page of ``--markdown``."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from rich.console import JustifyMethod
from rich.table import Table

from raftmon.driver.escaping import markdown_link, markdown_table, markdown_text
from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.loader import LoadedScenario
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.scenarios.status import format_status, link_report, link_status
from raftmon.driver.tools.trials.scenario_runner import Reproductions, ScenarioResult, VersionResult, to_reproduce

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
_KERNEL = re.compile(r"^Linux \S+, ")
_MEASURED = re.compile(r"^Measured on (?P<machines>.*?)\.?$", re.MULTILINE)
_AND = "; and on "


class _Row(NamedTuple):
    """One scenario: the heading of its table, and its cells as Markdown in the order of ``_COLUMNS``."""

    heading: str
    cells: list[str]


def time_taken(reproductions: Reproductions) -> str:
    """Format the number of attempts and the sum of their times."""
    sides = _list_sides(reproductions)
    seconds = sum(side.seconds for side in sides)
    took = f"{seconds / 60:.0f} minutes" if seconds >= 120 else f"{seconds:.0f} s"
    return f"{counted(sum(side.of for side in sides), 'attempt')}, {took} in all"


def results(reproductions: Reproductions) -> Table:
    """Return a table with a row per scenario."""
    table = Table(box=None, pad_edge=False, header_style="dim")
    for name in ("name", "affected", "shown", "control", "shown", "seconds"):
        justify: JustifyMethod = "right" if name in ("shown", "seconds") else "left"
        table.add_column(name, justify=justify, overflow="fold", no_wrap=name == "name")

    for loaded, result in reproductions:
        table.add_row(
            result.scenario.name,
            result.affected.version,
            _format_counts(result.affected) if result.affected.of else "–",
            result.control.label if result.control else "–",
            _format_counts(result.control) if result.control else "–",
            f"{sum(side.seconds for side in _list_sides([(loaded, result)])):.1f}",
        )
    return table


def tabulate_scenarios(scenarios: Iterable[LoadedScenario]) -> Table:
    """Return what ``raftmon reproduce --list`` prints into a file or a pipe: one line per scenario."""
    table = Table(box=None, pad_edge=False, header_style="dim")
    for name in ("name", "what", "needs", "affected", "control", "tried", "report", "status"):
        table.add_column(name, no_wrap=True)
    for loaded in scenarios:
        table.add_row(loaded.scenario.name, loaded.scenario.title, *(fact for _, fact in _list_facts(loaded)))
    return table


def describe_scenarios(scenarios: Iterable[LoadedScenario]) -> Iterator[str]:
    """Yield the lines that ``raftmon reproduce --list`` prints on a terminal: a paragraph per scenario."""
    for loaded in scenarios:
        yield f"{loaded.scenario.name}: {loaded.scenario.title}"
        yield from (f"  {name:<9} {fact}" for name, fact in _list_facts(loaded))


def _list_facts(loaded: LoadedScenario) -> Iterator[tuple[str, str]]:
    """Yield a (label, text) pair for each fact that ``raftmon reproduce --list`` shows about a scenario."""
    scenario = loaded.scenario
    control = to_reproduce(loaded).control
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


def page(reproductions: Reproductions, machine: str, old_page: str = "") -> str:
    """Return the page of ``--markdown`` with these results. Rows of other scenarios are taken from ``old_page``.

    The page names the hardware of those rows, too.
    """
    rows = _parse_rows(old_page)
    for loaded, result in reproductions:
        rows.pop(loaded.scenario.name, None)
        control_count = _format_counts(result.control) if result.control else "–"
        rows[result.scenario.name] = _make_row(loaded, result, _format_counts(result.affected), control_count)

    machines: list[str] = []
    has_old_rows = len(rows) > len(reproductions)
    old_machines_line = _MEASURED.search(old_page)
    if has_old_rows and old_machines_line:
        machines = old_machines_line["machines"].split(_AND)
    machines.append(markdown_text(_KERNEL.sub("", machine)))
    return _format_page(f"Measured on {_AND.join(dict.fromkeys(machines))}.", rows)


def _format_page(measured: str, rows: Mapping[str, _Row]) -> str:
    """Return the Markdown page: its introduction, the sentence on where it was ``measured``, and the tables."""
    paragraphs = [measured] if measured else []
    for heading in (_FOUND_HEADING, _KNOWN_HEADING):
        cells = [row.cells for _, row in sorted(rows.items()) if row.heading == heading]
        if cells:
            paragraphs += [heading, "\n".join(markdown_table(_COLUMNS, cells))]
    return HEAD + "\n\n".join(paragraphs) + "\n"


def _make_row(loaded: LoadedScenario, result: ScenarioResult, affected_count: str, control_count: str) -> _Row:
    """Return a scenario's row of the Markdown table. The counts are texts such as "4 of 5"."""
    scenario = loaded.scenario
    plain_cells = (
        scenario.name,
        scenario.seen,
        scenario.needs,
        result.affected.version,
        affected_count,
        result.control.label if result.control else scenario.why_no_control,
        control_count,
    )
    cells = [
        *map(markdown_text, plain_cells),
        link_status(scenario.status, scenario.fixed_in, scenario.status_source, scenario.fixed),
        format_report_cell(scenario),
        markdown_text(scenario.newest_tried or "–"),
    ]
    return _Row(_FOUND_HEADING if scenario.found_with_raftmon else _KNOWN_HEADING, cells)


def _parse_rows(old_page: str) -> dict[str, _Row]:
    """Return the rows of the Markdown tables on a page, by the scenario's name in their first cell."""
    rows = {}
    heading = _KNOWN_HEADING
    for line in old_page.splitlines():
        if line in (_FOUND_HEADING, _KNOWN_HEADING):
            heading = line

        # Split at bars that are not escaped.
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        _upgrade_old_row(cells)

        # The pattern excludes the header and the line below it.
        if len(cells) == len(_COLUMNS) and re.fullmatch(r"(?!name$)[\w.-]*\w[\w.-]*", cells[0]):
            rows[cells[0]] = _Row(heading, cells)
    return rows


def _upgrade_old_row(cells: list[str]) -> None:
    """Give a table row that an earlier raftmon wrote today's columns, in place. Its length reveals its format."""
    if len(cells) == _COLUMNS_TO_STATUS + 1:
        del cells[-2]  # the former column "seconds"
    elif len(cells) == _COLUMNS_TO_STATUS - 1:
        cells.insert(_COLUMNS.index("needs"), "–")

    # All earlier formats ended with the status.
    if len(cells) == _COLUMNS_TO_STATUS:
        cells += ["–"] * (len(_COLUMNS) - len(cells))


def _format_counts(side: VersionResult) -> str:
    """``4 of 5``, and how many of them could not be set up."""
    broken = f" ({side.not_set_up} not set up)" if side.not_set_up else ""
    return f"{side.shown} of {side.of}{broken}"


def _list_sides(reproductions: Reproductions) -> list[VersionResult]:
    return [side for _, result in reproductions for side in (result.affected, result.control) if side is not None]
