"""``raftmon search`` on a real etcd: what it finds is a scenario file, and faults in time are another way to search."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import orjson
import pytest

from raftmon.driver.cli import main
from raftmon.driver.scenarios.loader import load_scenario

pytestmark = [pytest.mark.net, pytest.mark.servers]


def found(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    value = orjson.loads(capsys.readouterr().out)
    assert isinstance(value, dict)
    return value


def test_a_known_bug_is_found_and_known(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    command = "search --server etcd@3.4.23 --copies 0.4 --seed 4 --minutes 5 --shrink 0.01 --json -o found.py"
    assert main(command.split()) == 1
    searched = found(capsys)
    (one,) = [one for one in searched["found"] if "file" in one]
    assert (one["verdict"], one["file"]) == ("known as etcd-copied-read", "found.py")
    assert one["beyond_tcp"] == "messages come twice"
    scenario = load_scenario("found.py").scenario
    assert scenario.affected == ("etcd@3.4.23",)
    assert scenario.needs.startswith("not with TCP alone: messages come twice; ")
    states = (Path(searched["corpus"]) / "states.txt").read_text().split()
    assert searched["new"] == len(states) > 10


def test_faults_in_time_share_the_corpus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["search", "--faults", "kill-leader", "--minutes", "0.01", "--json"]) == 0
    searched = found(capsys)
    assert (searched["trials"], searched["found"]) == (1, [])
    assert searched["corpus"] == "store/explore-etcd-register"
