"""``raftmon test`` removes only what an invocation that has ended marked at that very path."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
import zipfile
from pathlib import Path

import pytest

from raftmon.adapters import file_check
from raftmon.driver.analysis.exports.archive import pack
from raftmon.driver.storage.run_folder import REPLACEABLE, RunFolder, list_runs
from raftmon.driver.testing.reporting.kept_runs import (
    compact_abandoned,
    mark_replaceable,
    open_invocation,
    remove_replaceable,
    seal,
)
from raftmon.setup.util.waiting import eventually
from tests.driver.testing.projects import run_project
from tests.support.command_line import command_line, raftmon

ENDED = ".test-0123456789abcdef.lock"
LOG = b"entries" + bytes(4 << 20)


def make_run(store: Path, invocation: str = ENDED, *, is_finished: bool = True) -> Path:
    folder = RunFolder.create(store, "test-one")
    mark_replaceable(folder, invocation)
    folder.save("config.json", {})
    (folder.node("n1") / "wal").write_bytes(LOG)
    (folder.node("n1") / "stdout.log").write_text("started")
    if is_finished:
        folder.save("results.json", {"valid": "valid"})
        seal(folder)
    return folder.path


@pytest.mark.parametrize("is_finished", [True, False], ids=["passed", "killed"])
def test_a_marked_run_is_removed_and_counted_although_it_was_read(tmp_path, is_finished):
    run = make_run(tmp_path, is_finished=is_finished)
    (run / "report.html").write_text("drawn later")
    (tmp_path / ENDED).touch()

    (line,) = remove_replaceable(tmp_path).describe()
    assert line.startswith("removed 1 run of an earlier raftmon test")
    assert not list(tmp_path.iterdir())
    assert not list(remove_replaceable(tmp_path).describe())


@pytest.mark.parametrize("name", [value for name, value in vars(file_check).items() if name.endswith("_FILE")])
def test_what_the_check_of_a_toml_file_has_written_is_not_the_users(tmp_path, name):
    run = make_run(tmp_path)
    (run / name).write_text("status")
    seal(RunFolder(run))
    assert remove_replaceable(tmp_path).removed == 1


def test_the_runs_of_an_invocation_stay_until_it_has_ended(tmp_path):
    with open_invocation(tmp_path) as invocation:
        run = make_run(tmp_path, invocation)
        for _ in range(2):
            remove_replaceable(tmp_path)
            assert run.exists()
    remove_replaceable(tmp_path)
    assert not run.exists()


def test_copies_and_moved_runs_stay(tmp_path):
    store = tmp_path / "store"
    original = make_run(store)
    copy = shutil.copytree(original, store / "baseline" / original.name)
    moved = make_run(store).rename(original.with_name("20260101T000000.000000Z"))
    restored = make_run(store)
    shutil.copytree(restored, tmp_path / "backup")
    shutil.rmtree(restored)
    (tmp_path / "backup").rename(restored)
    other_store = shutil.copytree(store, tmp_path / "other", symlinks=True)

    assert remove_replaceable(other_store).removed == 0
    assert remove_replaceable(store).removed == 1
    assert {run.path for run in list_runs(store)} == {copy, moved, restored}


def test_an_exported_run_has_no_mark(tmp_path):
    pack(RunFolder(make_run(tmp_path)), tmp_path / "run.zip")
    with zipfile.ZipFile(tmp_path / "run.zip") as archive:
        names = {Path(name).name for name in archive.namelist()}
    assert "results.json" in names
    assert REPLACEABLE not in names


@pytest.mark.parametrize("is_finished", [True, False], ids=["passed", "killed"])
@pytest.mark.parametrize("name", ["notes.txt", ".notes", "plots/lag.png", "nodes/n1/notes.log", "nodes/n1/wal"])
def test_a_run_with_a_file_of_the_user_stays(tmp_path, name, is_finished):
    run = make_run(tmp_path, is_finished=is_finished)
    (run / name).parent.mkdir(exist_ok=True)
    (run / name).write_text("mine")
    os.utime(run / name, (time.time() + 5,) * 2)

    (line,) = remove_replaceable(tmp_path).describe()
    assert line == f"kept {run}, because files were added or changed in it"
    assert not list(remove_replaceable(tmp_path).describe())
    assert (run / name).read_text() == "mine"


@pytest.mark.parametrize("text", ["the next raftmon test removes this run, unless you delete this file\n", "", "{}"])
def test_a_mark_of_an_older_version_removes_nothing(tmp_path, text):
    run = make_run(tmp_path)
    (run / REPLACEABLE).write_text(text)
    remove_replaceable(tmp_path)
    assert run.exists()


def test_an_invocation_removes_the_data_of_its_interrupted_tests(tmp_path):
    with open_invocation(tmp_path) as invocation:
        own = make_run(tmp_path, invocation, is_finished=False)
        other = make_run(tmp_path, is_finished=False)
    assert os.listdir(own / "nodes" / "n1") == ["stdout.log"]
    assert (other / "nodes" / "n1" / "wal").exists()
    assert remove_replaceable(tmp_path).removed == 2


def test_a_killed_test_that_nobody_may_remove_gives_its_space_back(tmp_path):
    log = make_run(tmp_path, is_finished=False) / "nodes" / "n1" / "wal"
    os.utime(log, (1, 1))
    compact_abandoned(tmp_path)
    assert log.stat().st_mtime == 1
    assert log.stat().st_blocks * 512 < len(LOG) / 10
    assert log.read_bytes() == LOG


@pytest.mark.servers
@pytest.mark.extended
def test_the_next_invocation_removes_a_killed_test_and_not_what_pytest_kept(tmp_path):
    text = "def test_write(cluster):\n    cluster.recorded('n1').write('x', 1)\n"
    assert run_project(tmp_path, text, "--raftmon-keep=all", "--nodes=1").returncode == 0
    (kept,) = list_runs(tmp_path / "store")

    command = command_line("test", "restart", "-k", "rolling-restart")
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as killed:
        try:
            (log, *_) = eventually(lambda: list(tmp_path.glob("store/*/*/clients")), "clients", 120)
        finally:
            killed.send_signal(signal.SIGKILL)
    eventually(lambda: not RunFolder(log.parent).is_held, "the end of the sandbox")

    ended = raftmon("test", "sanity", "-k", "cas-of", "--nodes", "1", cwd=tmp_path)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "removed 1 run of an earlier raftmon test" in ended.stdout
    assert not log.parent.exists()
    assert kept.is_run
