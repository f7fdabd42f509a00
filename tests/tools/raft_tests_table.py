"""Writes the table of docs/reference/raft-tests.md: the directed tests by topic, and the awkward states."""

from __future__ import annotations

import ast
from pathlib import Path

from raftmon.driver.testing.scripts.raft import test_awkward_states as awkward
from tests.tools.reference.markdown import format_names, format_table

_ROOT = Path(__file__).parents[2]
_TESTS = _ROOT / "driver" / "testing" / "scripts" / "raft"
_BEGIN = "<!-- `make docs` writes this table. -->\n\n"
_END = "\n\n## "
_STATES = (*awkward.DISAGREEMENTS, *awkward.HALF_CHANGES, *awkward.BROKEN_SNAPSHOTS, *awkward.BROKEN_HANDOVERS)


def write_tests(page: str) -> str:
    """Return the page with the current table."""
    introduction, _, rest = page.partition(_BEGIN)
    table = format_table(("topic", "tests"), map(_describe_topic, sorted(_TESTS.glob("test_*.py"))))
    return introduction + _BEGIN + table + rest[rest.index(_END) :]


def _describe_topic(path: Path) -> tuple[str, str]:
    if path.name == Path(awkward.__file__).name:
        names = [state.name for state in _STATES]
    else:
        functions = [node.name for node in ast.parse(path.read_text()).body if isinstance(node, ast.FunctionDef)]
        names = [name.removeprefix("test_") for name in functions if name.startswith("test_")]
    topic = path.stem.removeprefix("test_").replace("_", " ")
    return f"[{topic}](../../{path.relative_to(_ROOT)})", format_names(names)
