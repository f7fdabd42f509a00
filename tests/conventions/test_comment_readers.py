"""Only ``monitor/raft/treatment.py`` reads a packet's comment. Other code uses its fields, or ``action`` in SQL."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.extended

ROOT = Path(__file__).parents[2]
PARSER = ROOT / "monitor" / "raft" / "treatment.py"
WRITER = ROOT / "monitor" / "packets" / "pcapng_writer.py"  # it stores a user's comment apart from the monitor's line

_COMMENT = re.compile(r"\b(comment|verdict_comment|user_comment|treatment\.text|step\.text)\b")
_COLUMN = re.compile(r"\b(row|message|m)\['verdict'\]")
_SEARCHES = {"startswith", "endswith", "find", "count", "split", "partition", "removeprefix", "removesuffix"}
_SEARCHES |= {"search", "match", "fullmatch", "findall", "finditer", "sub", "replace"}
_IN_SQL = re.compile(
    r"\bverdict\s+(NOT\s+)?(LIKE|GLOB|REGEXP|IN)\b|\bverdict\s*(=|<>|!=)\s*'|\b(instr|substr)\(\S*verdict"
)
_IN_SCRIPTS = re.compile(
    r"\.test\([^)]*verdict|\bm\.verdict\)?\??\.(includes|startsWith|match|search|indexOf)|\bm\.verdict\s*[!=]=|"
    r"treatment\([^)]*(verdict|m\[14\])"
)


def find_readers(source: str) -> list[int]:
    """Return the lines of Python code that search or compare a comment, or that have SQL which does."""
    lines = []
    for node in ast.walk(ast.parse(source)):
        operands: list[ast.expr] = []
        if isinstance(node, ast.Compare) and not isinstance(node.ops[0], ast.Is | ast.IsNot):
            operands = [node.left, *node.comparators]
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in _SEARCHES:
            operands = [node.func.value, *node.args]
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and _IN_SQL.search(node.value):
            lines.append(node.lineno)

        texts = [ast.unparse(operand) for operand in operands if not isinstance(operand, ast.Constant)]
        if any(_COMMENT.search(text) or _COLUMN.search(text) for text in texts):
            lines.append(node.lineno)
    return lines


def _may_have_comments(source: str) -> bool:
    """Whether a module may handle packets or messages. Runs have a ``verdict`` too."""
    has_messages = "verdict" in source and re.search(
        r"FROM messages|database\.(query|store|reading)|analysis\.messages|message: sqlite3", source
    )
    return bool(has_messages) or "comment" in source or "treatment" in source


def test_only_the_parser_reads_a_comment():
    found = []
    for file in (
        file for room in ("monitor", "adapters", "driver", "examples") for file in (ROOT / room).rglob("*.py")
    ):
        source = file.read_text()
        if file not in (PARSER, WRITER) and _may_have_comments(source):
            found += [f"{file.relative_to(ROOT)}:{line}" for line in find_readers(source)]
    found += [str(file) for file in (ROOT / "driver").rglob("*.js") if _IN_SCRIPTS.search(file.read_text())]
    assert found == [], "use the fields of Treatment, or the column action"


@pytest.mark.parametrize(
    ("source", "reads"),
    [
        ('"forge" in comment', True),
        ("packet.comment.lower().startswith('drop')", True),
        ("PATTERN.search(row['verdict'] or '')", True),
        ("treatment.text == HELD", True),
        ("query = \"SELECT 1 FROM messages WHERE m.verdict NOT LIKE '%forge%'\"", True),
        ("comment is None or print(row['verdict'], comment)", False),
        ("treatment.has(Effect.FORGE) or row['action'] == 'drop'", False),
    ],
)
def test_a_reader_is_recognized(source, reads):
    assert bool(find_readers(source)) == reads


def test_a_reader_in_a_page_is_recognized():
    assert _IN_SCRIPTS.search("/forge/.test(m.verdict)")
    assert _IN_SCRIPTS.search("how: treatment(names[m[14]], m[15])")
    assert not _IN_SCRIPTS.search('`${m.verdict || "passed"}`')
