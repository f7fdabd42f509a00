"""A recorded run may be somebody else's: its code runs only where it is trusted, its values are checked."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.cli import main
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import replayed
from raftmon.driver.storage.config import update_config
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.setup.binaries.servers import cache_folder
from raftmon.setup.errors import InputError


def recorded(folder: Path, **values: Any) -> RunFolder:
    run = RunFolder.create(folder / "store", "theirs")
    run.save(CONFIG, {"config": {**RunConfig().to_json(), **values}})
    return run


@pytest.mark.parametrize(
    "values",
    [
        {"scripts": ["/tmp/evil.py"]},
        {"system": "/tmp/evil.py"},
        {"workload": "/tmp/evil.py"},
        {"system": "/tmp/evil.py:Mine"},
        {"codecs": ["/tmp/evil.py"]},
        {"faults": "halves@1s..2s,/tmp/evil.py(a=1)@3s..4s"},
        {"server": "/tmp/evil"},
        {"options": {"server": "/tmp/evil"}},
        {"server": str(cache_folder() / ".." / ".." / "evil")},
    ],
)
def test_code_is_named_and_runs_only_where_it_is_trusted(values: dict[str, Any], tmp_path: Path):
    run = recorded(tmp_path, **values)
    with pytest.raises(InputError, match=r"evil.*--trust"):
        replayed(run, trusted=False)
    assert replayed(run, trusted=True).seed == "0"


def test_a_scenario_s_run_is_played_again_by_reproduce(tmp_path: Path):
    run = RunFolder.create(tmp_path / "store", "reproduce-nats-cas")
    run.save(CONFIG, {"config": {"system": "nats"}, "scenario": "nats-cas", "where": "nats-cas"})
    with pytest.raises(InputError, match="raftmon reproduce nats-cas"):
        replayed(run, trusted=True)


def test_a_run_without_code_needs_no_trust(tmp_path: Path):
    server = str(cache_folder() / "etcd@3.4.23" / "usr" / "bin" / "etcd")
    config = replayed(recorded(tmp_path, server=server, seed="7", rules=["n1->n2 drop"]), trusted=False)
    assert (config.seed, config.server, config.rules) == ("7", server, ("n1->n2 drop",))


@pytest.mark.parametrize(
    ("values", "field"),
    [
        ({"nodes": "3"}, "nodes"),
        ({"nodes": True}, "nodes"),
        ({"seed": 5}, "seed"),
        ({"scripts": "x.py"}, "scripts"),
        ({"rules": [1]}, "rules"),
        ({"options": []}, "options"),
        ({"duration_s": None}, "duration_s"),
    ],
)
def test_a_value_of_another_kind_is_named(values: dict[str, Any], field: str, tmp_path: Path):
    with pytest.raises(InputError, match=rf"no run of raftmon writes: .*\.config\.{field}"):
        replayed(recorded(tmp_path, **values), trusted=True)


@pytest.mark.parametrize("content", [[], {"config": {}}, {}, "text"])
def test_a_configuration_that_is_none_is_said(content: Any, tmp_path: Path):
    run = RunFolder.create(tmp_path / "store", "theirs")
    run.save(CONFIG, content)
    with pytest.raises(InputError, match=r"no config\.json that can be read"):
        replayed(run, trusted=True)


def test_the_name_of_a_recorded_run_is_not_believed(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    run = recorded(tmp_path, system="memory", faults="none", name="../../elsewhere")
    assert main(["run", "--replay", str(run.path), "--store", str(tmp_path / "mine")]) == 64
    assert "../../elsewhere" in capsys.readouterr().err
    assert not (tmp_path / "mine").exists()


@pytest.mark.parametrize(
    ("workload", "recorded_parameters", "options"),
    [
        ("register", {"keys": 5, "reads": 0.5, "writes": 0.25, "cas": 0.25}, {}),
        (
            "register",
            {"keys": 5, "reads": 0.9, "writes": 0.05, "cas": 0.05},
            {"reads": 0.9, "writes": 0.05, "cas": 0.05},
        ),
        (
            "lock",
            {"locks": 1, "guard": "stored", "ttl_s": 2.0, "hold_ms": 2.0},
            {"locks": 1, "guard": "stored", "long": 0.0},
        ),
        ("watch", {"keys": 5, "session_s": 1.0}, {"slow": 0.0}),
    ],
)
def test_the_workload_has_the_parameters_of_the_plan_and_not_todays_defaults(
    workload: str, recorded_parameters: dict[str, Any], options: dict[str, Any], tmp_path: Path
):
    run = recorded(tmp_path, workload=workload)
    update_config(run, workload=recorded_parameters)
    config = replayed(run, trusted=False)
    assert config.workload_parameters() == {**RunConfig(workload=workload).workload_parameters(), **options}
    assert replayed(recorded(tmp_path, workload=workload), trusted=False).workload_options == ()


def test_a_parameter_that_was_given_and_would_be_another_today_is_given_once(tmp_path: Path):
    run = recorded(tmp_path, workload_options=["reads = 0.4", "writes=0.25"])
    update_config(run, workload={"reads": 0.7, "gone": 1})
    assert replayed(run, trusted=False).workload_options == ("writes=0.25", "reads=0.7")
