"""One folder finds and opens the message database, and no two modules spell out the same query of it."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
OWNER = "monitor/raft/database/"
MAY_CONNECT = {
    "adapters/dqlite/requests.py": "a node's own database",
    "driver/tools/step/faults.py": "rewrites the times of a stepped run",
    "driver/tools/serve/query.py": "a campaign's ledger",
    "driver/storage/index.py": "the index of runs",
    "driver/storage/shared_messages.py": "a scratch copy",
    "driver/tools/trials/ledger.py": "a command's ledger",
    "setup/util/format_versions.py": "a backup of an index or a ledger",
}


def read_sources(pattern: str) -> Iterator[tuple[str, str]]:
    """Yield the path and the text of each source file that matches."""
    for room in ("adapters", "driver", "monitor", "setup"):
        for file in (ROOT / room).rglob("*.py"):
            if re.search(pattern, text := file.read_text()):
                yield str(file.relative_to(ROOT)), text


def test_one_module_knows_the_name_of_the_file():
    assert [name for name, _ in read_sources(r"""["'/]messages\.sqlite(-\w+)?["']""")] == [f"{OWNER}location.py"]


def test_other_modules_connect_only_for_a_listed_reason():
    names = {name for name, _ in read_sources(r"sqlite3\.connect\(") if not name.startswith(OWNER)}
    assert names == set(MAY_CONNECT), "use open_messages"


def test_the_clock_and_the_names_are_read_by_their_functions():
    pattern = r'(read_meta\(\S+\)|meta)(\.get\(|\[)"(wall_offset_ns|names)"|FROM meta\b'
    assert [name for name, _ in read_sources(pattern) if not name.startswith(OWNER)] == []


def test_no_two_modules_have_the_same_query():
    tables = r"FROM (messages|channels|entries|states|changes|violations)\b"
    modules = defaultdict(set)
    for name, text in read_sources(tables):
        if "/bugs/" in name or "/scripts/" in name:  # users copy these files, which query the public tables
            continue
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Constant) and re.search(f"(?s)SELECT.*{tables}", str(node.value)):
                modules[re.sub(r"\?\d", "?", " ".join(node.value.lower().split()))].add(name)
    assert len(modules) > 50
    assert {query: names for query, names in modules.items() if len(names) > 1} == {}, f"extend {OWNER}contents.py"
