"""No command runs code because a recorded run names it, unless the user trusts who recorded it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.cli import main
from raftmon.driver.run.config import RunConfig
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder

PLAYED = {
    "system": "FILE",
    "workload": "FILE:Mine",
    "topology": "FILE:place",
    "scripts": ["FILE"],
    "codecs": ["FILE"],
    "faults": "FILE(a=1)@3s..4s",
    "server": "PROGRAM",
    "options": {"server": "PROGRAM"},
    "servers": {"n1": "PROGRAM"},
    "server_flags": ["--loadmodule", "PROGRAM"],
}
"""What a run names that is played again."""
PLAYING = ("replay", "run --replay", "shrink", "bisect --run")


@pytest.fixture
def foreign(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """``foreign(config, **beside)`` makes such a run in ./store; what it names leaves a file ``ran`` if it runs."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "theirs.py").write_text(f"open({str(tmp_path / 'ran')!r}, 'w').close()\n")
    (tmp_path / "server").write_text(f"#!/bin/sh\ntouch {tmp_path}/ran\n")
    (tmp_path / "server").chmod(0o755)

    def named(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: named(one) for key, one in value.items()}
        if isinstance(value, list):
            return [named(one) for one in value]
        return value.replace("FILE", str(tmp_path / "theirs.py")).replace("PROGRAM", str(tmp_path / "server"))

    def made(config: dict[str, Any], **beside: Any) -> RunFolder:
        run = RunFolder.create(tmp_path / "store", "theirs")
        run.save(CONFIG, {"config": {**RunConfig().to_json(), **named(config)}, "nodes": {}, **named(beside)})
        run.save(RESULTS, {"valid": "invalid", "began_ns": 1, "checkers": {"register": {"valid": "invalid"}}})
        run.history.write_bytes(
            b'{"index":0,"time_ns":5,"process":0,"type":"invoke","f":"read","key":"k","value":null}\n'
            b'{"index":1,"time_ns":9,"process":0,"type":"ok","f":"read","key":"k","value":null}\n'
        )
        return run

    return made


@pytest.mark.parametrize("command", PLAYING)
@pytest.mark.parametrize("name", PLAYED)
def test_what_a_run_names_is_not_played_again_without_trust(
    foreign: Any, name: str, command: str, tmp_path: Path, capfd: Any
) -> None:
    foreign({name: PLAYED[name]})
    assert main([*command.split(), "latest"]) == 64
    assert "give --trust if you trust the run's source" in capfd.readouterr().err
    assert not (tmp_path / "ran").exists()


def test_a_scenario_of_the_run_s_own_is_not_played_without_trust(foreign: Any, tmp_path: Path, capfd: Any) -> None:
    foreign({}, where="FILE")
    assert main(["bisect", "--run", "latest"]) == 64
    assert "theirs.py" in capfd.readouterr().err
    assert not (tmp_path / "ran").exists()
    assert main(["bisect", "--run", "latest", "--trust"]) == 64
    assert "is not a scenario" in capfd.readouterr().err
    assert (tmp_path / "ran").exists()


@pytest.mark.parametrize("command", ["check", "explain"])
def test_a_checker_of_the_run_s_own_is_not_asked_without_trust(
    foreign: Any, command: str, tmp_path: Path, capfd: Any
) -> None:
    foreign({}, promises={"register": "FILE:Mine"})
    assert main([command, "latest"]) == 64
    assert "give --trust" in capfd.readouterr().err
    assert not (tmp_path / "ran").exists()
    assert main([command, "latest", "--trust"]) == 64
    assert "has nothing named 'Mine'" in capfd.readouterr().err
    assert (tmp_path / "ran").exists()


@pytest.mark.parametrize("command", ["check", "explain", "timeline", "messages", "export --zip x.zip", "runs"])
def test_what_only_reads_a_run_runs_nothing(foreign: Any, command: str, tmp_path: Path) -> None:
    foreign(PLAYED, promises={"register": "counted-registers"}, where="FILE", scenario="FILE")
    words = command.split()
    main([words[0], *([] if words[0] == "runs" else ["latest"]), *words[1:]])
    assert not (tmp_path / "ran").exists()
