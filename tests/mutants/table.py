"""Formats a complete measurement as the tables of tests/mutants/results.md."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from tests.mutants.bugs import BUGS
from tests.mutants.trials import COMMANDS, Detection, Trial

_END = "<!-- end -->"


def format_table(heading: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table in Markdown."""
    lines = [f"| {' | '.join(cells)} |" for cells in (heading, *rows)]
    lines.insert(1, "|---" * len(heading) + "|")
    return "\n".join(lines)


def format_tables(trials: Sequence[Trial], *, only_totals: bool = False) -> str:
    """Return the totals of each command, and a row per bug. Raises KeyError if a command lacks the trial of a bug."""
    detections = {(trial.command, trial.bug): trial.detection for trial in trials}
    commands = list(dict.fromkeys(trial.command for trial in trials))

    totals = []
    for command in commands:
        counts = Counter(detections[command, name] for name in BUGS)
        title = f"`raftmon {' '.join(COMMANDS[command])}`"
        totals.append([title, *(str(counts[detection]) for detection in Detection)])

    rows = []
    for bug in BUGS.values():
        cells = [detections[command, bug.name].value for command in commands]
        rows.append([f"`{bug.name}`: {bug.description}", bug.section, f"`{bug.test}`", *cells])

    summary = format_table([f"of {len(BUGS)} bugs", *Detection], totals)
    if only_totals:
        return summary
    return summary + "\n\n" + format_table(["bug", "section", "directed test", *commands], rows)


def format_marker(section: str) -> str:
    """Return the comment with which a section's tables begin."""
    return f"<!-- written by make mutants{section and ': '}{section} -->"


def replace_tables(page: str, tables: str, section: str = "") -> str:
    """Return the page with new tables between the markers of a section. Raises ValueError if a marker is missing."""
    begin = format_marker(section)
    start = page.index(begin) + len(begin)
    return f"{page[:start]}\n{tables}\n{page[page.index(_END, start) :]}"
