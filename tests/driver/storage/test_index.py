import sqlite3
from pathlib import Path

import orjson
import pytest

from raftmon.driver.cli import main
from raftmon.driver.storage import index as run_list
from raftmon.driver.storage.index import select_runs
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.setup.errors import InputError


def recorded(store: Path, system: str, verdict: str | None, nodes: object = 3) -> str:
    run = RunFolder.create(store, f"{system}-register")
    run.save(CONFIG, {"config": {"system": system, "nodes": nodes, "workload": "register", "faults": "kill-leader"}})
    if verdict is not None:
        run.save(RESULTS, {"valid": verdict})
    return str(run.path)


def test_runs_are_chosen_by_what_they_were_and_how_they_ended(tmp_path: Path):
    wrong = recorded(tmp_path, "nats", "invalid")
    right = recorded(tmp_path, "nats", "valid", nodes=5)
    broken = recorded(tmp_path, "etcd", None)
    (tmp_path / "projects" / "app").mkdir(parents=True)
    (tmp_path / "projects" / "app" / CONFIG).write_text("{}")  # no run: it bears no mark

    def paths(where: str | None = None) -> list[str]:
        return [run["path"] for run in select_runs(tmp_path, where)]

    assert paths() == [wrong, right, broken]
    assert paths('verdict = "invalid" and system = "nats"') == [wrong]
    assert paths("nodes > 3 or verdict = none") == [right, broken]
    assert paths('not (system in ("nats", "etcd"))') == []
    assert paths('fault ~ "leader" and size_mb < 1000') == [wrong, right, broken]


def test_a_server_is_called_as_on_the_command_line(tmp_path: Path):
    for path in ("/home/me@work/.cache/raftmon/servers/nats@2.9.10/usr/sbin/nats-server", "/home/me@work/etcd"):
        RunFolder.create(tmp_path, "r").save(CONFIG, {"config": {"system": "nats", "server": path}})
    assert [run["server"] for run in select_runs(tmp_path)] == ["nats@2.9.10", "/home/me@work/etcd"]
    assert len(select_runs(tmp_path, 'server = "nats@2.9.10"')) == 1


def test_an_attempt_at_a_scenario_says_what_came_of_it_and_on_which_server(tmp_path: Path):
    for outcome in ("shown", "not shown", "could not be set up"):
        run = RunFolder.create(tmp_path, "reproduce-etcd-13766")
        run.save(CONFIG, {"config": {"system": "etcd"}, "server": "etcd@3.5.1"})
        run.save(RESULTS, {"valid": "unknown", "scenario": {"outcome": outcome}})
    assert [run["verdict"] for run in select_runs(tmp_path)] == ["shown", "not shown", "not set up"]
    assert len(select_runs(tmp_path, 'verdict = shown and server = "etcd@3.5.1"')) == 1


def test_a_field_that_is_none_is_named_and_values_of_other_kinds_are_null(tmp_path: Path):
    recorded(tmp_path, "etcd", "valid", nodes={"n": 1})
    with pytest.warns(RuntimeWarning, match=r"left out \$\.config\.nodes"):
        assert [run["nodes"] for run in select_runs(tmp_path)] == [None]
    with pytest.raises(InputError, match="expected one of path, name"):
        select_runs(tmp_path, "kind = x")
    with pytest.raises(InputError, match="column 11"):
        select_runs(tmp_path, "nodes = 3 ; DROP TABLE runs")


def test_the_command_prints_json_and_a_table_with_sizes(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    path = recorded(tmp_path, "nats", "invalid")
    assert main(["runs", "--store", str(tmp_path), "--where", "verdict = invalid", "--format", "json"]) == 0
    (found,) = orjson.loads(capsys.readouterr().out)
    assert (found["path"], found["verdict"]) == (path, "invalid")
    assert main(["runs", "--store", str(tmp_path)]) == 0
    said = capsys.readouterr().out
    assert path in said
    assert "1 run in" in said
    assert "MB" in said
    assert "kill-leader" in said


def test_the_index_is_kept_and_follows_what_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    first, second = recorded(tmp_path, "nats", "valid"), recorded(tmp_path, "etcd", "valid")
    assert len(select_runs(tmp_path)) == 2
    assert (tmp_path / run_list.INDEX).exists()
    looked: list[str] = []
    row = run_list._read_row
    monkeypatch.setattr(run_list, "_read_row", lambda run: looked.append(str(run.path)) or row(run))
    assert len(select_runs(tmp_path)) == 2
    assert looked == []  # nothing changed: no file of a run was read
    RunFolder(Path(first)).save(RESULTS, {"valid": "invalid"})
    assert [run["verdict"] for run in select_runs(tmp_path)] == ["invalid", "valid"]
    assert looked == [first]
    RunFolder(Path(second)).remove()
    assert [run["path"] for run in select_runs(tmp_path)] == [first]


def test_an_index_or_run_of_a_newer_raftmon_is_left_alone_and_told(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    recorded(tmp_path, "nats", "valid")
    RunFolder(Path(recorded(tmp_path, "etcd", "valid"))).save(CONFIG, {"format": 7, "config": {"system": "etcd"}})
    index = sqlite3.connect(tmp_path / run_list.INDEX)
    index.execute("PRAGMA user_version = 99")
    index.close()
    written = (tmp_path / run_list.INDEX).read_bytes()
    assert [(run["system"], run["verdict"]) for run in select_runs(tmp_path)] == [("nats", "valid"), (None, "newer")]
    told = capsys.readouterr().err
    assert "config.json is of format 7, and this raftmon reads formats up to 4" in told
    assert f"{run_list.INDEX} is of format 99, and this raftmon reads formats up to 3" in told
    assert (tmp_path / run_list.INDEX).read_bytes() == written


def test_an_index_that_is_none_or_cannot_be_written_costs_nothing(tmp_path: Path):
    recorded(tmp_path, "nats", "valid")
    (tmp_path / run_list.INDEX).write_bytes(b"no database at all, but a file of some length")
    assert len(select_runs(tmp_path)) == 1
    assert select_runs(tmp_path / "no-store") == []
