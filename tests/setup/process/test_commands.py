"""A long step says how far it is, and why it failed."""

from __future__ import annotations

import os
from types import SimpleNamespace

import psutil
import pytest

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process import commands
from raftmon.setup.process.commands import run_with_progress
from raftmon.setup.util.waiting import eventually


def run(script, tmp_path, said=None):
    run_with_progress(["sh", "-c", script], "build it", tmp_path, os.environ, lambda *far: (said or []).append(far))


def test_its_lines_are_counted_while_it_runs(monkeypatch, tmp_path):
    monkeypatch.setattr(commands, "SAY_S", 0.05)
    said = [(-1, 0.0)]
    run(f"echo a >&2; echo b >&2; until [ -e {tmp_path}/go ]; do sleep 0.05; touch {tmp_path}/go; done", tmp_path, said)
    assert [lines for lines, _ in said] == sorted(lines for lines, _ in said)
    assert said[-1][0] <= 2


def test_why_it_failed_is_told(tmp_path):
    with pytest.raises(RaftmonError, match="cannot build it: one two undefined: raft"):
        run("echo one >&2; echo two >&2; echo 'undefined: raft' >&2; exit 1", tmp_path)


@pytest.mark.slow
def test_a_full_disk_ends_it_with_all_that_it_started(monkeypatch, tmp_path):
    monkeypatch.setattr(commands, "SAY_S", 0.01)
    started = tmp_path / "started"

    def disk_usage(_folder):
        return SimpleNamespace(free=0 if started.exists() and started.read_text().endswith("\n") else 1 << 30)

    monkeypatch.setattr(commands.shutil, "disk_usage", disk_usage)
    with pytest.raises(RaftmonError, match="is full: make room"):
        run(f"sleep 600 & echo $! > {started}; wait", tmp_path)
    eventually(lambda: not psutil.pid_exists(int(started.read_text())), "the child to end")


def test_what_takes_too_long_is_ended(monkeypatch, tmp_path):
    monkeypatch.setattr(commands, "SAY_S", 0.01)
    monkeypatch.setattr(commands, "_LONGEST_S", 0.02)
    with pytest.raises(RaftmonError, match="it took longer than"):
        run("exec sleep 600", tmp_path)
