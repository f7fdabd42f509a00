"""Writes the tables of docs/reference/raft-tests.md: the rules in the directed tests' docstrings, and the states."""

from __future__ import annotations

import ast
from pathlib import Path

from raftmon.driver.testing.scripts.raft import test_awkward_states as awkward

_TESTS = Path(__file__).parents[2] / "driver" / "testing" / "scripts" / "raft"
_BEGIN = "<!-- written by `make docs` up to the limits -->\n"
_END = "\n## Limits"
_STATES = (
    (awkward.test_recovers_from_disagreement, awkward.DISAGREEMENTS),
    (awkward.test_recovers_from_half_change, awkward.HALF_CHANGES),
    (awkward.test_recovers_from_broken_snapshot, awkward.BROKEN_SNAPSHOTS),
    (awkward.test_recovers_from_broken_handover, awkward.BROKEN_HANDOVERS),
)


def write_rules(page: str) -> str:
    """Return the page with the current tables before its limits."""
    introduction, _, _ = page.partition(_BEGIN)
    topics = [path for path in sorted(_TESTS.glob("test_*.py")) if path.name != Path(awkward.__file__).name]
    tables = "".join(map(_describe_topic, topics)) + _describe_states()
    return introduction + _BEGIN + tables + page[page.index(_END) :]


def _describe_states() -> str:
    lines = ["", "### Awkward states", "", "| tests | rule |", "|---|---|"]
    for test, states in _STATES:
        names = ", ".join(f"`{state.name}`" for state in states)
        lines.append(f"| {names} | {test.__doc__} |")
    return "\n".join([*lines, ""])


def _describe_topic(path: Path) -> str:
    module = ast.parse(path.read_text())
    heading = path.stem.removeprefix("test_").replace("_", " ").capitalize()
    lines = ["", f"### {heading}", "", "| test | rule |", "|---|---|"]
    for node in module.body:
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            rule, _, _ = (ast.get_docstring(node) or "").partition("\n\n")
            lines.append(f"| `{node.name.removeprefix('test_')}` | {' '.join(rule.split())} |")
    return "\n".join([*lines, ""])
