"""A server that stores its writes outside its data folder is named, and no other one."""

import os
from types import SimpleNamespace

import pytest

from raftmon.adapters.file_check import KEY_PREFIX
from raftmon.driver.run.cluster.data_folders import DataFolders
from raftmon.setup.util.marked_values import mark_value

WRITE = mark_value(f"{KEY_PREFIX}1", 0)


def make_folders(root, files, pids=()):
    nodes = {name: SimpleNamespace(log=root / name / "stdout.log", pids=pids) for name in ("n1", "n2")}
    folders = DataFolders(nodes, root / "project")
    given = {"n1/files/a.conf": "x", "n1/data/a.conf": "x", "project/store/run/events.jsonl": WRITE}
    for name, text in (given | files).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return folders


@pytest.mark.parametrize(
    ("files", "is_unused", "is_shared"),
    [
        ({}, True, False),
        ({"project/state/1.json": WRITE}, True, True),
        ({"project/debug.log": "started"}, True, False),
        ({"project/debug.log": WRITE, "n1/data/wal/1": ""}, False, False),
        ({"n1/data/a.conf": WRITE}, False, False),
    ],
)
def test_only_writes_in_place_of_the_data_folder_are_shared(tmp_path, files, is_unused, is_shared):
    folders = make_folders(tmp_path, files)
    assert bool(folders.describe_unused()) == is_unused
    assert bool(folders.describe_shared()) == is_shared


def test_a_file_of_an_earlier_run_is_not_named(tmp_path):
    folders = make_folders(tmp_path, {"project/1.json": WRITE})
    os.utime(tmp_path / "project/1.json", (0, 0))
    assert not folders.describe_shared()


def test_an_open_file_is_found_anywhere(tmp_path):
    folders = make_folders(tmp_path, {"elsewhere/journal": WRITE}, pids=[os.getpid()])
    assert not folders.describe_shared()
    with (tmp_path / "elsewhere/journal").open("a"):
        assert f"share the folder {tmp_path / 'elsewhere'}:" in folders.describe_shared()
        assert "n1 and n2 opened" in folders.describe_open_file()
