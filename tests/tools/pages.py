"""Writes what a program can write of the docs: ``python -m tests.tools.pages`` (``make docs``).

``tests/tools/reference`` generates ``docs/reference/``. The pages in ``MADE`` have generated parts: the directed tests,
the lists of checkers and anomalies, and the tables of bugs.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tests.tools import bug_page, raft_tests_table
from tests.tools.reference.pages import write_reference
from tests.tools.reference.registries import write_checkers

ROOT = Path(__file__).parents[2]

MADE: dict[str, Callable[[str], str]] = {
    "reference/checkers.md": write_checkers,
    "reference/raft-tests.md": raft_tests_table.write_tests,
    "results/atlas-bugs.md": bug_page.write_bugs,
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
