"""A TypeError or an AttributeError is usually a bug, so no handler that names one discards it for a whole block."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
MISTAKES = re.compile(r"\b(TypeError|AttributeError)\b")
PARSERS = [
    "adapters/etcd/traffic.py",
    "driver/tools/search/corpus.py",
    "monitor/raft/codecs/net_rpc.py",
    "monitor/recorder/run_notes.py",
]
"""Each has one block that does nothing but parse one line or message, which may have any shape."""


def find_hiding_blocks(source: str) -> Iterator[int]:
    """Yield the lines at which more than one statement is guarded, and the error is neither used nor raised."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.With):
            discarded = [item.context_expr for item in node.items]
        elif isinstance(node, ast.Try):
            silent = (each for each in node.handlers if not each.name and not isinstance(each.body[-1], ast.Raise))
            discarded = [each.type for each in silent if each.type]
        else:
            continue
        statements = sum(isinstance(inner, ast.stmt) for each in node.body for inner in ast.walk(each))
        if statements > 1 and any(MISTAKES.search(ast.unparse(each)) for each in discarded):
            yield node.lineno


@pytest.mark.slow
def test_no_block_hides_a_mistake():
    found = []
    for room in ("adapters", "driver", "monitor", "setup"):
        for file in (ROOT / room).rglob("*.py"):
            if MISTAKES.search(source := file.read_text()):
                found += [str(file.relative_to(ROOT)) for _ in find_hiding_blocks(source)]
    assert sorted(found) == PARSERS, "check the type, guard one statement, or use DamageGuard"
