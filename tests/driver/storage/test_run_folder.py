from __future__ import annotations

import contextlib
import io
import os
import re
import shutil
import stat
from pathlib import Path

import psutil
import pytest

from raftmon.driver.cli import main
from raftmon.driver.storage.run_folder import CONFIG, LIVE, MARK, RunFolder, check_name, find_run, list_runs
from raftmon.setup.errors import InputError
from tests.support.results import read_results


def made(store: Path, name: str = "etcd") -> RunFolder:
    """A run that is over: nobody holds its folder."""
    folder = RunFolder(RunFolder.create(store, name).path)
    folder.save(CONFIG, {})
    return folder


def test_latest_points_at_the_newest_run(tmp_path: Path):
    made(tmp_path)
    second = made(tmp_path)
    assert find_run(None, tmp_path).path == second.path.resolve()
    assert (tmp_path / "latest").readlink() == Path("etcd") / second.path.name


def test_two_drivers_with_one_pid_set_latest_at_the_same_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Each sandbox has pids of its own, so that they are no names for files in a store that sandboxes share."""
    names = set()
    real = Path.symlink_to

    def symlink_to(link: Path, target: str) -> None:
        assert link.name not in names
        names.add(link.name)
        real(link, target)

    monkeypatch.setattr(Path, "symlink_to", symlink_to)
    for _ in range(3):
        made(tmp_path)
    assert len(names) == 3


def test_latest_goes_back_to_the_run_before_when_the_newest_is_removed(tmp_path: Path):
    first = made(tmp_path)
    made(tmp_path, "nats").remove()
    assert find_run(None, tmp_path).path == first.path.resolve()


def test_a_node_s_folder_is_absolute_since_its_programs_may_work_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.chdir(tmp_path)
    folder = RunFolder.create(Path("store"), "mine").node("n1")
    monkeypatch.chdir("/")
    assert folder.is_dir()
    assert folder.is_relative_to(tmp_path)


def test_what_is_saved_is_whole_and_comes_back(tmp_path: Path):
    folder = made(tmp_path)
    folder.save("results.json", {"valid": "valid", 1: [2, None]})
    assert folder.load("results.json") == {"valid": "valid", "1": [2, None]}
    assert not list(folder.path.glob("*.partial"))


def test_what_is_missing_or_torn_is_none(tmp_path: Path):
    folder = made(tmp_path)
    (folder.path / "results.json").write_text('{"valid":')
    assert folder.load("results.json") is None
    assert folder.load("nothing.json") is None


def test_a_store_that_cannot_be_written_is_named_with_what_to_do(tmp_path: Path):
    (tmp_path / "file").write_text("")
    with pytest.raises(InputError, match=r"the store .*file/store cannot be written .*give --store a folder"):
        RunFolder.create(tmp_path / "file" / "store", "etcd")


def test_an_empty_store_says_how_to_make_a_run(tmp_path: Path):
    with pytest.raises(InputError, match="start one with `raftmon run`"):
        find_run(None, tmp_path)


def test_a_run_is_found_by_a_part_of_its_name_if_only_one_fits(tmp_path: Path):
    first, second = made(tmp_path), made(tmp_path, "nats")
    assert find_run("nats/", tmp_path).path == second.path
    assert find_run(first.path.name, tmp_path).path == first.path
    with pytest.raises(InputError, match="2 runs in"):
        find_run("T", tmp_path)


def test_a_whole_name_selects_its_newest_run(tmp_path: Path):
    _, replayed, _ = made(tmp_path, "stale"), made(tmp_path, "stale"), made(tmp_path, "other")
    assert find_run("stale", tmp_path).path == replayed.path


def test_a_part_of_a_name_selects_the_newest_run_of_one_test(tmp_path: Path, capsys):
    made(tmp_path, "test-late_vote").save("results.json", {"test": {"name": "late_vote"}})
    unfinished, _ = made(tmp_path, "test-late_vote"), made(tmp_path, "other")
    assert find_run("late_vote", tmp_path).path == unfinished.path
    assert capsys.readouterr() == ("", f"raftmon: 'late_vote' matches 2 runs; taking the newest, {unfinished.path}\n")


def test_two_tests_whose_runs_have_one_name_are_not_taken_for_repetitions(tmp_path: Path):
    for name in ("vote[a b]", "vote[a/b]"):
        made(tmp_path, "test-vote-a-b").save("results.json", {"test": {"name": name}})
    with pytest.raises(InputError, match="2 runs in"):
        find_run("vote", tmp_path)


@pytest.mark.parametrize("command", ["ctl heal --run vote", "exec --run vote n1 true"])
def test_a_command_that_changes_something_does_not_guess_its_run(command: str, tmp_path: Path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for _ in range(2):
        made(tmp_path / "store", "test-vote")
    assert main(command.split()) == 64
    assert "2 runs in" in capsys.readouterr().err


def test_a_whole_name_wins_over_a_part_of_another_name(tmp_path: Path):
    exact = made(tmp_path, "buf")
    made(tmp_path, "buf2")
    assert find_run("buf", tmp_path).path == exact.path


def test_the_run_of_a_test_is_found_by_the_title_that_was_printed(tmp_path: Path):
    for title in ("isolate leader", "isolate leader and follower"):
        made(tmp_path, f"test-{len(title)}").save("results.json", {"test": {"title": title}})
    assert read_results(find_run("isolate-leader", tmp_path))["test"]["title"] == "isolate leader"


def _clean(store, keep=0):
    """How many runs were removed, and how many left alone since they are live."""
    told = io.StringIO()
    with contextlib.redirect_stdout(told):
        assert main(["clean", "--keep", str(keep), "--store", str(store)]) == 0
    removed = re.search(r"removed (\d+)", told.getvalue())
    return int(removed[1]) if removed else 0, told.getvalue().count("kept, since it is live")


def test_clean_keeps_the_newest_and_leaves_strangers_alone(tmp_path: Path):
    for _ in range(3):
        newest = made(tmp_path)
    (tmp_path / "etcd" / "notes").mkdir()
    (tmp_path / "etcd" / "notes" / "mine.txt").write_text("keep")
    assert _clean(tmp_path, keep=1) == (2, 0)
    assert [run.path for run in list_runs(tmp_path)] == [newest.path]
    assert _clean(tmp_path) == (1, 0)
    assert not (tmp_path / "latest").is_symlink()
    assert (tmp_path / "etcd" / "notes" / "mine.txt").read_text() == "keep"


def test_a_folder_with_a_config_of_its_own_is_no_run(tmp_path: Path):
    project = tmp_path / "projects" / "app"
    (project / "src").mkdir(parents=True)
    (project / CONFIG).write_text("{}")
    assert list(list_runs(tmp_path)) == []
    assert _clean(tmp_path) == (0, 0)


OLDEST = {
    "config": {"system": "etcd", "workload": "register", "seed": "1", "faults": "none"},
    "monotonic_ns": 1,
    "wall_ns": 2,
    "format": 1,
}


def without_mark(store: Path, config: object) -> RunFolder:
    run = made(store)
    (run.path / MARK).unlink()
    run.save(CONFIG, config)
    return run


def test_a_run_without_a_mark_is_known_by_its_configuration(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    older, newest = without_mark(tmp_path, OLDEST), made(tmp_path)
    assert [run.path for run in list_runs(tmp_path)] == [older.path, newest.path]
    assert find_run(older.path.name, tmp_path).path == older.path
    (tmp_path / "latest").unlink()  # as in a store that was copied
    assert find_run(None, tmp_path).path == newest.path
    assert main(["clean", "--yes", "--store", str(tmp_path)]) == 0
    told = capsys.readouterr().out
    assert f"{older.path.name}  (no mark)" in told
    assert f"{newest.path.name}\n" in told
    assert not older.path.exists()


@pytest.mark.parametrize("changed", [{"format": 2}, {"format": "1"}, {"config": {"system": "etcd"}}, {"wall_ns": None}])
def test_a_folder_with_another_configuration_and_no_mark_is_no_run(changed: dict[str, object], tmp_path: Path):
    folder = without_mark(tmp_path, OLDEST | changed)
    assert list(list_runs(tmp_path)) == []
    assert _clean(tmp_path) == (0, 0)
    assert folder.path.is_dir()


def test_a_run_that_a_newer_raftmon_recorded_is_refused_with_both_numbers(tmp_path: Path):
    run = made(tmp_path)
    run.save(CONFIG, OLDEST | {"format": 5})
    with pytest.raises(InputError, match="is of format 5, and this raftmon reads formats up to 4"):
        find_run(run.path.name, tmp_path)


def test_symbolic_links_to_runs_are_not_followed(tmp_path: Path):
    elsewhere = made(tmp_path / "other")
    store = tmp_path / "store"
    (store / "etcd").mkdir(parents=True)
    (store / "etcd" / "linked").symlink_to(elsewhere.path)
    (store / "all").symlink_to(elsewhere.path.parent)
    (store / "etcd" / "marked").mkdir()
    (store / "etcd" / "marked" / MARK).symlink_to(elsewhere.path / MARK)
    assert list(list_runs(store)) == []
    assert elsewhere.path.is_dir()


def test_a_live_run_stays_and_a_stale_mark_of_life_is_recognised(tmp_path: Path):
    live, dead = made(tmp_path), made(tmp_path)
    me = psutil.Process()
    live.save(LIVE, {"outer_pid": me.pid, "started": me.create_time()})
    dead.save(LIVE, {"outer_pid": me.pid, "started": me.create_time() - 1000})
    assert _clean(tmp_path) == (1, 1)
    assert [run.path for run in list_runs(tmp_path)] == [live.path]


def test_what_somebody_works_on_stays_though_it_has_no_sandbox(tmp_path: Path):
    held = RunFolder.create(tmp_path, "memory")
    assert _clean(tmp_path) == (0, 1)
    del held
    assert _clean(tmp_path) == (1, 0)


def test_a_name_that_is_a_link_to_elsewhere_is_refused(tmp_path: Path):
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "store").mkdir()
    (tmp_path / "store" / "evil").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(InputError, match=r"store/evil is a symbolic link"):
        RunFolder.create(tmp_path / "store", "evil")
    assert not any((tmp_path / "elsewhere").iterdir())


def test_a_run_s_folder_is_its_owner_s_alone(tmp_path: Path):
    assert stat.S_IMODE(made(tmp_path).path.stat().st_mode) == 0o700


@pytest.mark.parametrize("name", ["kill-n(n=1)", "bridge@500ms..1s,kill-n(n=1)", "loss 2%", "Läufe", "x" * 100])
def test_a_run_can_be_named_after_its_fault(name: str, tmp_path: Path):
    folder = RunFolder.create(tmp_path, name)
    folder.save(CONFIG, {})
    assert find_run(name, tmp_path).path == folder.path


@pytest.mark.parametrize(
    "name", ["../x", "a/b/c", ".", "..", ".x", "latest", "", " ", "a ", "a\nb", "\u202eb", "-rf", "x" * 101, "界" * 90]
)
def test_a_name_that_is_no_plain_name_is_refused(name: str, tmp_path: Path):
    with pytest.raises(InputError, match="is not a valid name for a run"):
        check_name(name)
    with pytest.raises(InputError, match="is not a valid name for a run"):
        RunFolder.create(tmp_path, name)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_a_store_whose_folders_come_and_go_or_may_not_be_read_has_no_runs():
    assert list(list_runs(Path("/proc"))) == []


def test_a_file_that_its_process_removes_meanwhile_is_no_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Seen with a warm cluster of ``raftmon explore``: its monitor, ending, took its socket away."""
    folder = made(tmp_path)
    real = os.unlink

    def unlink(path: str, **place: int) -> None:
        real(path, **place)
        if path == CONFIG:
            raise FileNotFoundError(path)

    monkeypatch.setattr(os, "unlink", unlink)
    folder.remove()
    assert not folder.path.exists()


def test_a_store_that_somebody_removed_meanwhile_is_no_error(tmp_path: Path):
    folder = made(tmp_path / "store")
    shutil.rmtree(tmp_path / "store")
    folder.remove()
    assert not folder.path.exists()


def test_files_that_vanish_while_a_run_is_measured_do_not_count(tmp_path: Path, monkeypatch):
    folder = made(tmp_path)
    size_bytes = folder.size_bytes
    shared_memory = folder.path / "messages.sqlite-shm"
    shared_memory.write_bytes(b"x" * 8192)
    data = folder.path / "data"
    data.mkdir()
    lstat = Path.lstat

    def remove_and_lstat(path):
        shared_memory.unlink(missing_ok=True)
        shutil.rmtree(data, ignore_errors=True)
        return lstat(path)

    monkeypatch.setattr(Path, "lstat", remove_and_lstat)
    assert folder.size_bytes == size_bytes
