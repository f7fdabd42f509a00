"""``raftmon bisect`` on a repository: into the merge that did it; and as the script of ``git bisect run``."""

import subprocess
import sys
from collections import Counter

import pytest

from raftmon.driver.cli import main
from raftmon.driver.tools.releases import builds
from tests.support.fake_trials import attempt_row, fake_attempts

pytestmark = pytest.mark.extended

SHOWN, NOT = "shown", "not shown"
SCENARIO = """
from raftmon.scenario import Scenario

SCENARIO = Scenario("late", "nats", "a title", "seen", "needs", affected=("nats@2.12.1",))


def play(stage):
    return None
"""
BUILD = (
    "--build",
    "mkdir -p out && test ! -e broken && cp server.sh out/nats && chmod +x out/nats",
    "--binary",
    "out/nats",
)


def _git(folder, *words):
    who = ("-c", "user.name=a", "-c", "user.email=a@localhost", "-c", "commit.gpgsign=false", "-c", "core.fsync=none")
    done = subprocess.run(["git", *who, *words], cwd=folder, check=True, capture_output=True, text=True)
    return done.stdout.strip()


def _commit(folder, subject, **files):
    for name, text in files.items():
        (folder / name.replace("_", ".")).write_text(text)
    _git(folder, "add", "-A")
    _git(folder, "commit", "--allow-empty", "-m", subject)


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """Commits first, second, then a merge of three: one of them mends it, the one before cannot be built; last."""
    folder = tmp_path_factory.mktemp("source")
    _git(folder, "init", "-q", "-b", "main")
    _commit(folder, "first", server_sh="#!/bin/sh\n# has it\n", _gitignore="out\n")
    _commit(folder, "second")
    _git(folder, "checkout", "-q", "-b", "side")
    _commit(folder, "prepare it", broken="")
    (folder / "broken").unlink()
    _commit(folder, "mend it", server_sh="#!/bin/sh\n# is free\n")
    _commit(folder, "tidy up")
    _git(folder, "checkout", "-q", "main")
    _commit(folder, "meanwhile", notes="")
    _git(folder, "merge", "-q", "--no-ff", "-m", "merge side", "side")
    _commit(folder, "last")
    return folder


@pytest.fixture
def played(tmp_path, monkeypatch):
    """Attempts that read in the built server whether it has the bug."""
    made = Counter()

    def play_once(one, store):
        with open(one.request.version) as server:
            has = "has it" in server.read()
        made[one.request.version] += 1
        return attempt_row(SHOWN, "seen") if has else attempt_row(NOT)

    fake_attempts(monkeypatch, play_once)
    monkeypatch.setattr(builds, "cache_home", lambda: tmp_path / "cache")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "late.py").write_text(SCENARIO)
    return made


@pytest.mark.slow
def test_the_commit_inside_the_merge_is_found_and_what_cannot_be_built_is_gone_round(source, played, capfd):
    command = ["bisect", "late.py", "--git", str(source), "--good", "main", "--bad", "main~3", *BUILD]
    assert main(command) == 0
    said = capfd.readouterr()
    first, second = (line for line in said.out.splitlines() if "is the first that is fixed" in line)
    assert "merge side is the first that is fixed" in first
    assert "mend it is the first that is fixed" in second
    assert "prepare it: the build ended with 1" in said.out
    assert _git(source, "worktree", "list").count("\n") == 0, "the worktree has gone"
    made = played.total()
    assert main(command) == 0
    assert played.total() == made
    assert "built in" not in capfd.readouterr().err


def test_commits_on_two_branches_are_refused_with_the_one_they_were_made_from(source, played, capfd):
    assert main(["bisect", "late.py", "--git", str(source), "--good", "side", "--bad", "main~2", *BUILD]) == 64
    assert _git(source, "rev-parse", "main~3")[:12] in capfd.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commit", "words", "status"),
    [
        ("main~3", [], 1),  # has it, as the new commits do
        ("main", [], 0),
        ("main~3", ["--fixed"], 0),
        ("main", ["--fixed"], 1),
        ("side~2", [], 125),  # cannot be built
        ("main", ["--attempts", "0"], 128),
        ("main", ["--no-such-option"], 128),
    ],
)
def test_git_bisect_run_reads_the_status_of_a_checkout(source, played, tmp_path, monkeypatch, commit, words, status):
    _git(source, "checkout", "-q", commit)
    monkeypatch.chdir(source)
    command = ["bisect", str(tmp_path / "late.py"), "--here", "--store", str(tmp_path / "store"), *BUILD, *words]
    monkeypatch.setattr(sys, "argv", ["raftmon", *command])
    try:
        found = main(command)
    except SystemExit as ended:  # argparse's own
        found = ended.code
    assert found == status


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--good", "main", "--bad", "main~3"], "needs --build"),
        ([*BUILD, "--good", "main"], "--git needs --good"),
        ([*BUILD, "--good", "main", "--bad", "nowhere"], "--bad nowhere: there is no such commit"),
        ([*BUILD, "--good", "main", "--bad", "main"], "are the same commit"),
        ([*BUILD[:3], "/etc/passwd", "--good", "main", "--bad", "main~3"], "give its path from the top of the source"),
    ],
)
def test_what_is_missing_is_said(source, played, capfd, words, said):
    assert main(["bisect", "late.py", "--git", str(source), *words]) == 64
    assert said in capfd.readouterr().err
