"""Builds of servers."""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftmon.setup.binaries.toolchains import Go

BUILDS = """
import sys
from pathlib import Path
from raftmon.setup.process.commands import step
step(["sh", "-c", "echo $$ > pid; exec sleep 600"], "build", Path(sys.argv[1]))
"""


def _runs(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_a_build_ends_with_whoever_asked_for_it(tmp_path: Path):
    with subprocess.Popen([sys.executable, "-c", BUILDS, tmp_path]) as asking:
        while not (tmp_path / "pid").exists() or not (tmp_path / "pid").read_text().strip():
            assert asking.poll() is None
            time.sleep(0.01)
        build = int((tmp_path / "pid").read_text())
        assert _runs(build)
        asking.kill()
    while _runs(build):
        time.sleep(0.01)


def test_flags_for_the_users_own_module_are_not_a_releases(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    go = tmp_path / "bin" / "go"
    go.parent.mkdir()
    go.write_text('#!/bin/sh\necho "$GOFLAGS"\n')
    go.chmod(0o755)
    monkeypatch.setenv("PATH", str(go.parent), prepend=os.pathsep)
    for given, kept in (
        ("-mod=vendor", "-modcacherw"),
        ("-trimpath -mod=vendor --modfile=x.mod -insecure", "-trimpath -insecure -modcacherw"),
        ("", "-modcacherw"),
    ):
        monkeypatch.setenv("GOFLAGS", given)
        assert Go(tmp_path)("show its flags", tmp_path, "build") == f"{kept}\n"


def test_packages_are_counted_with_the_flags_of_the_build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A file for other tags may import what was never fetched."""
    go = tmp_path / "bin" / "go"
    go.parent.mkdir()
    go.write_text(f'#!/bin/sh\necho "$*" >> {tmp_path}/asked\n')
    go.chmod(0o755)
    monkeypatch.setenv("PATH", str(go.parent), prepend=os.pathsep)
    Go(tmp_path).build("x", ".", tmp_path, ["-tags", "two"], tmp_path / "x")
    asked = (tmp_path / "asked").read_text().splitlines()
    assert asked == ["list -deps -tags two .", f"build -v -gcflags=all=-dwarf=false -tags two -o {tmp_path}/x ."]
