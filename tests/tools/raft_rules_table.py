"""Writes the tables of rules in docs/raft-tests.md from the docstrings of the directed tests."""

from __future__ import annotations

import ast
from pathlib import Path

_TESTS = Path(__file__).parents[2] / "driver" / "testing" / "scripts" / "raft"
_BEGIN = "<!-- written by `make docs` from here on -->\n"


def write_rules(page: str) -> str:
    """Return the page with the current tables at its end."""
    introduction, _, _ = page.partition(_BEGIN)
    return introduction + _BEGIN + "".join(map(_describe_topic, sorted(_TESTS.glob("test_*.py"))))


def _describe_topic(path: Path) -> str:
    module = ast.parse(path.read_text())
    lines = ["", f"### {path.stem.removeprefix('test_').capitalize()}", "", "| test | rule |", "|---|---|"]
    for node in module.body:
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            rule, _, _ = (ast.get_docstring(node) or "").partition("\n\n")
            lines.append(f"| `{node.name.removeprefix('test_')}` | {' '.join(rule.split())} |")
    return "\n".join([*lines, ""])
