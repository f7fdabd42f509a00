"""The generated reference matches the code, and the manual leads to every page."""

from __future__ import annotations

import re
from importlib import import_module
from pathlib import Path

import pytest

from raftmon.driver.analysis.exports.tables import TABLES, LoadedRun
from raftmon.driver.analysis.messages.formatting import CSV_COLUMNS
from raftmon.driver.cli.commands import command_module
from tests.tools.reference.commands import WITH_OPTIONS
from tests.tools.reference.markdown import format_docstring, format_table
from tests.tools.reference.pages import FOLDER, PAGES, generate_page

DOCS = FOLDER.parent


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_matches_the_code(name: str) -> None:
    assert (FOLDER / name).read_text().splitlines() == generate_page(name).splitlines(), "run: make docs"


def test_an_index_links_to_every_page() -> None:
    indexes = (DOCS / "README.md", FOLDER / "README.md")
    links = [(index, link) for index in indexes for link in re.findall(r"\]\(([^)#]+)", index.read_text())]
    linked = {(index.parent / link).resolve() for index, link in links}
    pages = {page.resolve() for page in DOCS.rglob("*.md") if page != indexes[0]}
    assert pages - linked == set(), "add them to docs/README.md or docs/reference/README.md"


def test_the_page_of_load_has_every_column_and_attribute() -> None:
    page = (FOLDER / "python-load.md").read_text()
    attributes = [name for name in vars(LoadedRun) if not name.startswith("_") and name != "rows"]
    names = {*attributes, *CSV_COLUMNS, *(column for columns in TABLES.values() for column in columns)}
    assert names - set(re.findall(r"`(\w+)`", page)) == set()


def test_no_page_sends_its_reader_to_pydoc() -> None:
    assert [page.name for page in DOCS.rglob("*.md") if re.search(r"pydoc|`help\(", page.read_text())] == []


@pytest.mark.parametrize("command", WITH_OPTIONS)
def test_every_option_of_the_help_has_a_row(command: str) -> None:
    """The row is in the command's own section, or in the section that it refers to for this option."""
    parser = import_module(command_module(command)).parser()
    in_help = set(re.findall(r"^  (--[\w-]+)", parser.format_help(), re.MULTILINE))
    page = (FOLDER / "commands.md").read_text()
    parts = (part.split("\n", 1) for part in page.split("\n## ")[1:])
    sections = {heading.lower().replace(" ", "-"): text for heading, text in parts}
    own = sections[f"raftmon-{command}"]
    row = re.compile(r"^\| `(--[\w-]+)", re.MULTILINE)

    in_rows = set(row.findall(own))
    for other, names in re.findall(r"See \[.+?\]\(#([\w-]+)\) for (.+)", own):
        in_rows |= set(re.findall(r"--[\w-]+", names)) & set(row.findall(sections[other]))
    assert in_rows == in_help


def test_definitions_and_examples_of_a_docstring_become_markdown() -> None:
    docstring = "Use::\n\n    f(<x>)\n\n``size``\n    in bytes,\n    of <file>\n``name``\n    see docs/rules.md"
    assert format_docstring(docstring) == (
        "Use:\n\n```text\nf(<x>)\n```\n\n- `size`: in bytes, of \\<file>\n- `name`: see [rules.md](../rules.md)"
    )


def test_a_cell_cannot_break_its_row() -> None:
    assert format_table(["option"], [["`a|b`\nc"]]).splitlines()[2] == r"| `a\|b`<br>c |"


def test_every_example_of_a_rule_is_listed() -> None:
    page = (DOCS / "rules.md").read_text()
    examples = (Path(__file__).parents[2] / "examples" / "rules").glob("*.py")
    assert [example.name for example in examples if example.name not in page] == []
