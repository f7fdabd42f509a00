"""Where the nodes' data is while a cluster is stepped or searched."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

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
