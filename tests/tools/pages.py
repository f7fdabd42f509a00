"""Writes what a program can write of the docs: ``python -m tests.tools.pages`` (``make docs``).

``tests/tools/reference`` generates ``docs/reference/``. The pages in ``MADE`` have generated parts: the rules of
Raft and the tables of bugs.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tests.tools import bug_tables, raft_rules_table
from tests.tools.reference.pages import write_reference

ROOT = Path(__file__).parents[2]

MADE: dict[str, Callable[[str], str]] = {
    "reference/raft-tests.md": raft_rules_table.write_rules,
    "results/atlas.md": bug_tables.atlas,
    "results/atlas-bugs.md": bug_tables.reproduced,
    "results/atlas-releases.md": bug_tables.releases,
    "../README.md": bug_tables.readme,
}
"""By page, what it is to be, given what it is."""


def main() -> None:
    """Write them."""
    for name, made in MADE.items():
        page = ROOT / "docs" / name
        page.write_text(made(page.read_text()))

    write_reference()


if __name__ == "__main__":
    main()
