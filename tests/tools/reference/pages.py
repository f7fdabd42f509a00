"""The pages of ``docs/reference/`` that are generated completely."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from tests.tools.reference import commands, python_names, registries, systems
from tests.tools.reference.outline import OUTLINES

FOLDER = Path(__file__).parents[3] / "docs" / "reference"
_NOTICE = "<!-- `make docs` generates this page. -->"

PAGES: dict[str, Callable[[], Iterator[str]]] = {
    "commands.md": commands.describe_commands,
    "systems.md": systems.describe_systems,
    "faults.md": registries.describe_faults,
    "workloads.md": registries.describe_workloads,
    **{page: partial(python_names.describe_page, page) for page in OUTLINES},
}
"""By file name, the function that yields the page's paragraphs."""


def generate_page(name: str) -> str:
    """Return the text of a page."""
    return "\n\n".join([_NOTICE, *filter(None, PAGES[name]())]) + "\n"


def write_reference() -> None:
    """Write all pages."""
    FOLDER.mkdir(exist_ok=True)
    for name in PAGES:
        (FOLDER / name).write_text(generate_page(name))
