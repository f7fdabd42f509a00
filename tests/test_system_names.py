"""A system is named in its own folder: the number of other files that name it may only fall."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftmon.setup.plugins.names import by_name

ROOT = Path(__file__).parents[1]
ROOMS = ("adapters", "driver", "monitor", "setup")
MOST = {"kafka": 12, "nats": 36, "zookeeper": 12, "etcd": 84}
"""System -> files outside its folder that name it, comments included. Lower the number when you have removed one."""


@pytest.mark.parametrize("system", MOST)
def test_the_files_that_name_a_system_only_get_fewer(system: str) -> None:
    files = [
        str(file.relative_to(ROOT))
        for room in ROOMS
        for suffix in ("py", "pyx", "pxd", "html")
        for file in (ROOT / room).rglob(f"*.{suffix}")
        if "scripts" not in file.parts and ROOT / "adapters" / system not in file.parents
    ]
    naming = sorted(file for file in files if system in (ROOT / file).read_text().lower().replace("antietcd", ""))
    assert len(naming) == MOST[system], naming


def test_what_a_row_names_is_there() -> None:
    rows = "".join(path.read_text() for path in ROOT.glob("adapters/*/__init__.py"))
    named = set(re.findall(r'"(raftmon[\w.]+:\w+)"', rows))
    assert len(named) > 30
    assert [name for name in sorted(named) if by_name(name) is None] == []
