"""The example of a system on hashicorp/raft: rules act on its messages, and its log is compared with its clients."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftmon.setup.binaries.servers import resolve
from tests.support.open_ended_runs import run_operations

SYSTEM = Path(__file__).parents[2] / "examples" / "systems" / "speaks_raft.py"


def test_it_is_short() -> None:
    assert len(SYSTEM.read_text().splitlines()) <= 70


@pytest.mark.servers
@pytest.mark.parametrize("codec", [[], ["--codec", "hashicorp-raft"], ["--codec", SYSTEM]])
def test_its_messages_are_ruled(tmp_path: Path, codec: list[str]) -> None:
    server = ["--system", SYSTEM, "--server", resolve("hashicorp-raft").path]
    done = run_operations(200, *server, *codec, "--rule", "AppendEntries drop 5%", cwd=tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    results = tmp_path / "store" / "latest" / "results.json"
    found = json.loads(results.read_text())
    assert found["valid"] == "valid"
    assert json.loads((results.parent / "monitor.json").read_text())["rules"]["r1"]["hits"] > 0
    assert ("wire" in found["checkers"]) is (codec[-1:] == [SYSTEM]), "entries are compared where they are read"
