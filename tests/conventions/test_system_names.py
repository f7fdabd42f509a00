"""Each ``module:name`` in the declaration of a system can be imported."""

from __future__ import annotations

import re
from pathlib import Path

from raftmon.setup.plugins.names import by_name

ROOT = Path(__file__).parents[2]


def test_what_a_row_names_is_there() -> None:
    rows = "".join(path.read_text() for path in ROOT.glob("adapters/*/__init__.py"))
    named = set(re.findall(r'"(raftmon[\w.]+:\w+)"', rows))
    assert len(named) > 30
    assert [name for name in sorted(named) if by_name(name) is None] == []
