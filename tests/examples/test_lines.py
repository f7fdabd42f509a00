"""The servers of the line protocol in other languages: each serves clients, and keeps what it acknowledged."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.support.command_line import raftmon
from tests.support.go_programs import GO_SETTINGS

FOLDER = Path(__file__).parents[2] / "examples" / "lines"
PROGRAMS = {"js": "node", "java": "javac", "go": "go"}


def test_the_servers_are_short() -> None:
    assert all(len(path.read_text().splitlines()) <= 165 for path in FOLDER.iterdir() if path.is_file())


@pytest.mark.servers
@pytest.mark.parametrize("language", PROGRAMS)
def test_clients_and_nodes_understand_each_other(language: str, tmp_path: Path) -> None:
    if shutil.which(PROGRAMS[language]) is None:
        pytest.skip(f"there is no {PROGRAMS[language]} here")
    system = ["--system", FOLDER / "line_system.py", "--system-option", f"run={language}"]
    plan = ["--fault", "restart-n1@1s..2s", "--duration", 3, "--rate", 100, "--keys", 1]
    done = raftmon("run", *system, *plan, "--store", tmp_path, env=os.environ | GO_SETTINGS)
    assert done.returncode == 0, done.stdout + done.stderr
    (results,) = tmp_path.glob("*/*/results.json")
    found = json.loads(results.read_text())
    assert found["valid"] == "valid"
    assert all(found["operations"][f]["ok"] for f in ("read", "write", "cas"))
