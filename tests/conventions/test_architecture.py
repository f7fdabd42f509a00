"""docs/architecture.md draws the tree that is there, and everything is imported by its public name."""

from __future__ import annotations

import ast
import importlib
import importlib.util
import re
from pathlib import Path

import pytest

from raftmon.driver.cli.commands import COMMANDS, command_module
from tests.support.manual_pages import list_written_pages

ROOT = Path(__file__).parents[2]
ROOMS = ("monitor", "adapters", "driver", "setup", "examples")
PUBLIC = sorted(file.stem for file in (ROOT / "raftmon").glob("[a-z]*.py"))


def drawn_tree() -> set[str]:
    """Return the folders that docs/architecture.md draws: the top ones, and those below them (``driver/run``)."""
    text = (ROOT / "docs" / "architecture.md").read_text().split("## The tree\n")[1].split("\n## ")[0]
    drawn, top = set(), ""
    for indent, names in re.findall(r"^    ( *)((?:[a-z_]+/ *)+)", text, re.MULTILINE):
        folders = names.replace("/", "").split()
        top = top if indent else folders[0]
        drawn |= {f"{top}/{name}" for name in folders} if indent else {top}
    return drawn


def test_the_tree_in_the_docs_is_the_tree_that_is_there():
    there = {"raftmon", *ROOMS}
    for room in ("driver", "monitor", "setup"):
        there |= {f"{room}/{file.parent.name}" for file in (ROOT / room).glob("*/*") if file.suffix in (".py", ".go")}
    drawn = drawn_tree()
    changes = f"add {sorted(there - drawn)}, remove {sorted(drawn - there)}"
    assert drawn == there, f"docs/architecture.md, section 'The tree': {changes}"


def test_every_folder_with_modules_is_a_package():
    """Wheels and import contracts leave out a folder without ``__init__.py``."""
    folders = {file.parent for room in ROOMS if room != "examples" for file in (ROOT / room).rglob("*.py")}
    missing = [str(folder.relative_to(ROOT)) for folder in folders if not (folder / "__init__.py").is_file()]
    assert missing == [], "add an __init__.py whose docstring says what the folder holds"


def test_the_files_that_the_docs_lead_through_are_there():
    text = (ROOT / "docs" / "architecture.md").read_text()
    named = re.findall(rf"`((?:{'|'.join(ROOMS)})/[\w/]+\.py)`", text)
    assert len(named) > 20
    assert [name for name in named if not (ROOT / name).is_file()] == []


def test_the_tour_has_the_sizes_and_the_starting_points_of_its_files():
    text = (ROOT / "docs" / "architecture.md").read_text()
    rows = re.findall(r"^\| `(\S+\.py)` \| (\d+) \| `(\w+)` \|", text, re.MULTILINE)
    for name, lines, start in rows:
        source = (ROOT / name).read_text()
        assert int(lines) == pytest.approx(source.count("\n"), rel=0.2), name
        assert re.search(rf"(def|class) {start}\b", source), f"{name} has no {start}"

    (totals,) = re.findall(r"These (\d+) files have about (\d+) of the (\d+) lines", text.replace(",", ""))
    files, tour_lines, all_lines = map(int, totals)
    sources = [file for room in ROOMS if room != "examples" for file in (ROOT / room).rglob("*.py")]
    assert files == len(rows)
    assert tour_lines == pytest.approx(sum(int(lines) for _, lines, _ in rows), rel=0.1)
    assert all_lines == pytest.approx(sum(file.read_bytes().count(b"\n") for file in sources), rel=0.1)


def test_the_package_holds_a_link_to_each_room_and_its_public_modules_alone():
    entries = {entry.name: entry for entry in (ROOT / "raftmon").iterdir() if entry.name != "__pycache__"}
    assert set(entries) == {
        *ROOMS,
        "docs",
        "CHANGELOG.md",
        "__init__.py",
        "__main__.py",
        "py.typed",
        *(f"{name}.py" for name in PUBLIC),
    }
    if (ROOT / "raftmon" / "monitor").is_symlink():  # an unpacked sdist holds the folders themselves
        for room in ROOMS:
            assert entries[room].resolve() == ROOT / room
    text = importlib.import_module("raftmon").__doc__
    assert text is not None
    assert [name for name in PUBLIC if f"raftmon.{name}" not in text] == []


@pytest.mark.slow
def test_nothing_imports_a_room_by_another_name_than_raftmon():
    wrong = []
    pattern = re.compile(rf"^\s*(from|import) ({'|'.join(ROOMS)}|scripts)\b", re.MULTILINE)
    for room in (*ROOMS, "tests", "raftmon"):
        for file in (ROOT / room).rglob("*.py"):
            if not file.resolve().is_relative_to(ROOT / room) or not pattern.search(file.read_text()):
                continue
            wrong += [f"{file}:{line}" for line, top in _imports(file) if top in (*ROOMS, "scripts")]
    assert wrong == []
    pages = [*list_written_pages(), ROOT / "README.md", ROOT / "CONTRIBUTING.md"]
    assert [page.name for page in pages if pattern.search(page.read_text())] == []


def _imports(file: Path) -> list[tuple[int, str]]:
    found = []
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Import):
            found += [(node.lineno, alias.name.split(".")[0]) for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.level == 0 and node.module:
            found.append((node.lineno, node.module.split(".")[0]))
    return found


def _find_imported_commands(source: str) -> set[str]:
    """Return the commands whose modules a file of driver/cli imports, in any form."""
    imported = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            imported |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            module = importlib.util.resolve_name("." * node.level + (node.module or ""), "raftmon.driver.cli")
            imported |= {module, *(f"{module}.{alias.name}" for alias in node.names)}
    return {name for name in COMMANDS if command_module(name) in imported}


def test_no_command_can_call_the_parser_of_another():
    offenders = {}
    for file in [*ROOT.glob("driver/cli/*.py"), *ROOT.glob("driver/tools/**/*.py")]:
        if commands := _find_imported_commands(file.read_text()):
            offenders[file.name] = commands
    assert offenders == {}, "call a function with a typed configuration; put shared options into a separate module"


@pytest.mark.parametrize(
    ("source", "commands"),
    [
        ("from raftmon.driver.tools.search.commands import search", {"search"}),
        ("from raftmon.driver.cli.run import parser as run_parser", {"run"}),
        ("def main():\n    import raftmon.driver.tools.releases.commands.change_check", {"change-check"}),
        ("from . import listing", {"list"}),
        ("from raftmon.driver.cli.run_options import config_of", set()),
    ],
)
def test_the_import_of_a_command_is_recognized(source, commands):
    assert _find_imported_commands(source) == commands


def test_every_private_method_of_a_network_is_called():
    """An override stays behind unnoticed if its base class inlines or renames the method."""
    networks = list(ROOT.glob("adapters/*/network.py"))
    bases = [*ROOT.glob("driver/tools/search/messages/*.py"), *ROOT.glob("driver/testing/stepping/*.py")]
    callers = "".join(file.read_text() for file in [*networks, *bases])
    methods = {name for file in networks for name in re.findall(r"^    def (_[a-z]\w*)\(self", file.read_text(), re.M)}
    assert methods
    assert methods - set(re.findall(r"\.(_\w+)", callers)) == set()
