"""Each page that the source names exists, and a message prints it under a path that the user can open."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.cli.commands import COMMANDS

ROOT = Path(__file__).parents[2]
PAGE = re.compile(r"(?<![\w./-])docs/[\w/-]+\.md")
TOPS = ("adapters", "driver", "examples", "monitor", "raftmon", "setup")
LOCATING_CALLS = {"locate", "kinds_of", "options.add", "parser.add"}
"""The others pass their texts to ``locate`` or ``locate_pages``."""


@pytest.fixture(scope="module")
def sources() -> dict[Path, str]:
    texts = {file: file.read_text() for top in TOPS for file in (ROOT / top).rglob("*.py")}
    return {file: text for file, text in texts.items() if PAGE.search(text)}


def find_bare_pages(node: ast.AST) -> Iterator[str]:
    """Yield the pages in strings that are neither docstrings nor located."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    if isinstance(node, ast.Call) and ast.unparse(node.func) in LOCATING_CALLS:
        return
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield from PAGE.findall(node.value)
    for child in ast.iter_child_nodes(node):
        yield from find_bare_pages(child)


def test_every_page_that_the_source_names_exists(sources):
    named = [(file, page) for file, text in sources.items() for page in PAGE.findall(text)]
    assert len(named) > 100
    assert [(file, page) for file, page in named if not (ROOT / page).is_file()] == []


@pytest.mark.slow
def test_no_message_names_a_page_as_if_the_user_were_in_the_checkout(sources):
    bare = [(file, page) for file, text in sources.items() for page in find_bare_pages(ast.parse(text))]
    assert bare == [], "write locate('docs/….md')"


@pytest.mark.slow
def test_help_texts_name_pages_that_can_be_opened_from_any_folder(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    main(["--help"])
    main(["list", "systems"])
    for command in COMMANDS:
        with pytest.raises(SystemExit):
            main([command, "--help"])

    text = capsys.readouterr().out
    assert PAGE.findall(text) == []
    assert text.count("/docs/") > 10
