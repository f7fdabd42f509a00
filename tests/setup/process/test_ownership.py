"""A checkout in which its owner has used sudo."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.setup.process import ownership
from raftmon.setup.util import cache

pytestmark = pytest.mark.root

ROOT = Path(__file__).parents[3]
OWNER = 12345
GENERATED = (
    ".venv/bin/raftmon",
    ".cache/setup.lock",
    ".cache/raftmon/compiled/.behind",
    ".mypy_cache/file",
    "raftmon.egg-info/PKG-INFO",
    "setup/util/__pycache__/cache.pyc",
    "store/etcd/run/history.jsonl",
)


def create_files(folder, names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()


def list_roots_files(folder):
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if path.lstat().st_uid == 0)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    folder = tmp_path / "checkout"
    shutil.copytree(ROOT / "setup", folder / "setup", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copytree(ROOT / "raftmon", folder / "raftmon", symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    (folder / "setup.cfg").touch()
    for path in (folder, *folder.rglob("*")):
        os.chown(path, OWNER, OWNER, follow_symlinks=False)
    monkeypatch.setattr(cache, "CHECKOUT", folder)
    monkeypatch.setenv("SUDO_UID", str(OWNER))
    monkeypatch.setenv("SUDO_GID", str(OWNER))
    return folder


def test_the_owner_gets_what_was_generated_and_nothing_else(checkout):
    create_files(checkout, (*GENERATED, "notes.txt", ".cache/hosts/passwd"))
    ownership.hand_over_checkout()
    assert list_roots_files(checkout) == [".cache/hosts", ".cache/hosts/passwd", "notes.txt"]


def test_the_checkout_of_another_user_stays_as_it_is(checkout, monkeypatch):
    create_files(checkout, GENERATED)
    monkeypatch.setenv("SUDO_UID", str(OWNER + 1))
    ownership.hand_over_checkout()
    assert set(GENERATED) < set(list_roots_files(checkout))


def test_no_link_leads_the_change_out_of_the_checkout(checkout, tmp_path):
    create_files(tmp_path / "outside", ["file", "__pycache__/file"])
    for name in (".cache", "store", "tests"):
        (checkout / name).symlink_to(tmp_path / "outside")
    ownership.hand_over_checkout()
    assert list_roots_files(tmp_path / "outside") == ["__pycache__", "__pycache__/file", "file"]


@pytest.mark.slow
def test_an_installation_that_fails_leaves_nothing_of_roots(checkout):
    create_files(checkout, GENERATED)
    done = subprocess.run([sys.executable, checkout / "setup/install.py"], capture_output=True, text=True, check=False)
    assert (done.returncode, "pyproject.toml" in done.stderr) == (70, True)
    assert list_roots_files(checkout) == []


@pytest.mark.slow
def test_work_in_the_background_continues_as_the_owner(checkout):
    program = "import os; from raftmon.setup.process import ownership; ownership.become_caller(); print(os.getresuid())"
    output = subprocess.check_output([sys.executable, "-B", "-c", program], cwd=checkout, text=True)
    assert output == f"{(OWNER,) * 3}\n"


@pytest.mark.sandbox
def test_a_run_that_is_killed_in_its_sandbox_leaves_nothing_of_roots(checkout):
    program = (
        "import os; from raftmon.setup.process import sandbox; sandbox.enter(); "
        "os.makedirs('store/run'); os.kill(os.getpid(), 9)"
    )
    done = subprocess.run([sys.executable, "-c", program], cwd=checkout, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (137, "")
    assert (checkout / "store/run").is_dir()
    assert list_roots_files(checkout) == []
