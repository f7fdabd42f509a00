"""The way of docs/your-raft.md: from the TOML file to a broken rule, its fix and a green test."""

import shutil
from pathlib import Path

import pytest

from raftmon.adapters.described.description import KEYS
from raftmon.driver.histories.readers.formats import read_history
from tests.command_line import raftmon

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples" / "my-raft"
BUG = 'is_up_to_date = request["lastLogIndex"] >= self.last_index'
FIX = 'is_up_to_date = (request["lastLogTerm"], request["lastLogIndex"]) >= (self.log[-1]["term"], self.last_index)'
REFUSAL = '        if self.role != "leader":\n'
LOCAL_READ = """\
        if "value" not in command:
            return (200 if command["key"] in self.store else 404), self.store.get(command["key"])
"""


@pytest.fixture
def folder(tmp_path):
    return shutil.copytree(EXAMPLE, tmp_path / "my-raft")


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def test_the_page_has_the_file_the_fix_and_every_key():
    page = (ROOT / "docs" / "your-raft.md").read_text()
    parts = [(EXAMPLE / "my-raft.toml").read_text(), BUG, FIX, *(f"`{key}`" for key in KEYS)]
    assert [part for part in parts if part not in page] == []


@pytest.mark.servers
def test_the_rule_is_broken_until_the_bug_is_fixed(folder):
    command = ("test", "raft", "--system", "my-raft.toml", "-k", "no_vote_for_longer_older_log")
    broken = raftmon(*command, cwd=folder)
    assert broken.returncode == 1, broken.stdout + broken.stderr
    assert "MsgVoteResp" in broken.stdout

    edit(folder / "server.py", BUG, FIX)
    kept = raftmon(*command, cwd=folder)
    assert kept.returncode == 0, kept.stdout + kept.stderr
    assert "kept" in kept.stdout


@pytest.mark.servers
def test_a_star_acts_although_followers_never_talk_to_each_other(folder):
    edit(folder / "server.py", BUG, FIX)
    run = raftmon("test", "partition", "--system", "my-raft.toml", "-k", "gone and star", cwd=folder)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.servers
@pytest.mark.parametrize(("reads", "status"), [("linearizable", 1), ("local", 0)])
def test_stale_reads_are_allowed_only_if_the_file_says_so(folder, reads, status):
    edit(folder / "server.py", BUG, FIX)
    edit(folder / "server.py", REFUSAL, LOCAL_READ + REFUSAL)
    edit(folder / "my-raft.toml", "peer =", f'reads = "{reads}"\npeer =')

    options = ("--fault", "none", "--keys", 1, "--rate", 50, "--duration", 4)
    run = raftmon("run", "--system", "my-raft.toml", *options, cwd=folder)

    assert run.returncode == status, run.stdout + run.stderr
    history = read_history(folder / "store" / "latest")
    passed_on = [operation for operation in history if "served_by" in (operation.extra or {})]
    assert {operation.node == operation.extra["served_by"] for operation in passed_on} == {True}


@pytest.mark.servers
def test_a_node_that_does_not_start_shows_its_command_and_output(folder):
    (folder / "server.py").write_text("print('noise\\n' * 200)\nraise SystemExit('unknown flag')")
    run = raftmon("run", "--system", "my-raft.toml", cwd=folder)
    assert run.returncode != 0
    assert f"python3 {folder}/server.py " in run.stderr
    assert "unknown flag" in run.stderr
