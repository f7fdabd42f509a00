"""Where the nodes' data is while a cluster is stepped or searched."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.driver.run.cluster import tmpfs
from raftmon.driver.run.cluster.tmpfs import nodes_in_memory
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util import notices


def test_little_shared_memory_is_named_and_the_disk_is_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(notices, "_said", set())
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=64 << 20))  # a container's
    for name in ("one", "two"):
        folder = RunFolder.create(tmp_path, name)
        with nodes_in_memory(folder):
            assert not (folder.path / "nodes").is_symlink()
    said = capfd.readouterr().err
    assert said.count("/dev/shm has 67 MB free, and they need 1074 MB (in a container: --shm-size=4g)") == 1


@pytest.fixture
def memory(tmp_path, monkeypatch):
    path = tmp_path.resolve() / "memory"
    path.mkdir()
    monkeypatch.setattr(tmpfs, "_MEMORY", path)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1 << 30))
    return path


@pytest.mark.parametrize("keep", [False, True])
def test_the_memory_is_freed_and_the_data_are_copied_on_request(tmp_path, memory, read_notices, keep):
    folder = RunFolder.create(tmp_path, "run")

    with nodes_in_memory(folder, keep=keep):
        assert folder.node("n1").resolve().is_relative_to(memory)

    assert [path.name for path in (folder.path / "nodes").iterdir()] == ["n1"] * keep
    assert list(memory.iterdir()) == []
    assert read_notices() == []


def test_a_run_that_was_removed_meanwhile_stays_removed(tmp_path, memory):
    folder = RunFolder.create(tmp_path, "run")

    with nodes_in_memory(folder, keep=True):
        folder.remove()

    assert not folder.path.exists()


def test_a_failed_copy_is_reported_with_its_last_error(tmp_path, memory, monkeypatch, read_notices):
    (tmp_path / "cp").write_text("#!/bin/sh\nprintf 'cp: first\\ncp: no space\\n' >&2\nexit 1\n")
    (tmp_path / "cp").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    with nodes_in_memory(RunFolder.create(tmp_path, "run"), keep=True):
        pass

    assert read_notices() == ["the nodes' data is kept in part: no space"]
