"""Node data goes after a valid run, and keeps its content without its zeros after another."""

import os
from pathlib import Path

import pytest

from raftmon.driver.storage.node_data import tidy
from raftmon.driver.storage.run_folder import RunFolder


@pytest.fixture
def folder(tmp_path: Path) -> RunFolder:
    made = RunFolder.create(tmp_path / "store", "x")
    node = made.node("n1")
    (node / "stdout.log").write_text("hello")
    (node / "data" / "wal").mkdir(parents=True)
    (node / "data" / "wal" / "0.wal").write_bytes(b"entry" + bytes(8 << 20) + b"end")
    (node / "conf").write_text("x")
    return made


def blocks(path: Path) -> int:
    return path.stat().st_blocks * 512


def test_after_a_valid_run_only_what_the_nodes_said_is_left(folder: RunFolder) -> None:
    tidy(folder, valid=True, keep=False)
    assert [path.name for path in (folder.path / "nodes" / "n1").iterdir()] == ["stdout.log"]


@pytest.mark.parametrize(("valid", "keep"), [(False, False), (True, True)])
def test_otherwise_it_is_kept_without_its_zeros(folder: RunFolder, valid: bool, keep: bool) -> None:
    wal = folder.path / "nodes" / "n1" / "data" / "wal" / "0.wal"
    content, before = wal.read_bytes(), blocks(wal)
    tidy(folder, valid=valid, keep=keep)
    assert wal.read_bytes() == content
    assert blocks(wal) < before / 4


def test_an_interrupted_run_frees_the_space_that_its_nodes_only_reserved(folder: RunFolder) -> None:
    wal = folder.path / "nodes" / "n1" / "1.wal"
    with wal.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, 16 << 20)
        file.write(b"entry")
    os.utime(wal, ns=(1, 1))
    tidy(folder, valid=False, keep=False, hurry=True)
    assert wal.stat().st_mtime_ns == 1  # by which the next raftmon test tells it from a file of the user
    assert blocks(wal) < 4 << 20
    assert wal.read_bytes() == b"entry".ljust(16 << 20, b"\0")


def test_a_small_file_is_left_alone(folder: RunFolder) -> None:
    small = folder.path / "nodes" / "n1" / "small"
    small.write_bytes(bytes(100_000))
    before = blocks(small)
    tidy(folder, valid=False, keep=False)
    assert blocks(small) == before


def test_links_out_of_the_folder_are_not_followed(folder: RunFolder, tmp_path: Path) -> None:
    mine = tmp_path / "mine"
    mine.mkdir()
    (mine / "precious").write_text("x")
    (folder.path / "nodes" / "n1" / "away").symlink_to(mine)
    (folder.path / "nodes" / "n9").symlink_to(mine)
    tidy(folder, valid=True, keep=False)
    assert (mine / "precious").read_text() == "x"
