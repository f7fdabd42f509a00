"""Hosts whose python3 is too old."""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.setup import newer_python

ROOT = Path(__file__).parents[2]


def create_command(folder, name, script="exit 1"):
    folder.mkdir(exist_ok=True)
    (folder / name).write_text(f"#!/bin/sh\n{script}\n")
    (folder / name).chmod(0o755)


@pytest.fixture
def commands(tmp_path, monkeypatch):
    """The only folder in which commands are found. It has an old python3."""
    create_command(tmp_path / "bin", "python3")
    create_command(tmp_path / "bin", "sudo", "exit 0")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.delenv("RAFTMON_PYTHON", raising=False)
    monkeypatch.setattr(newer_python, "_OTHER_FOLDERS", ())
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    return tmp_path / "bin"


@pytest.mark.parametrize(
    "name", ["setup/install.py", "setup/newer_python.py", "setup/sudo.py", "setup/__init__.py", "raftmon/__init__.py"]
)
def test_python_3_6_can_parse_what_it_must_read(name):
    source = (ROOT / name).read_text()
    ast.parse(source, feature_version=(3, 6))
    assert "__future__" not in source
    assert "with (" not in source


@pytest.mark.slow
def test_the_installer_restarts_itself_with_a_newer_python(tmp_path):
    create_command(tmp_path, "python3.13", 'echo "$@"')
    program = (
        "import runpy, sys; sys.version_info = (3, 8); del sys.argv[0]; runpy.run_path(sys.argv[0], None, '__main__')"
    )
    command = [sys.executable, "-c", program, ROOT / "setup/install.py", "--help"]
    assert subprocess.check_output(command, env={"PATH": str(tmp_path)}, text=True) == f"{command[-2]} --help\n"


def test_the_python_that_the_user_names_comes_first(commands, tmp_path, monkeypatch):
    create_command(commands, "python3.12", "exit 0")
    assert newer_python.find_python() == str(commands / "python3.12")
    create_command(tmp_path, "mine", "exit 0")
    monkeypatch.setenv("RAFTMON_PYTHON", str(tmp_path / "mine"))
    assert newer_python.find_python() == str(tmp_path / "mine")


def test_without_a_newer_python_the_command_is_printed(commands, capsys):
    create_command(commands, "dnf")
    with pytest.raises(SystemExit, match="64"):
        newer_python.restart()
    assert "\n  sudo dnf install python3.12\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("message", "has_sudo"),
    [
        ("sudo: a password is required", True),
        ("sudo-rs: interactive authentication is required", True),
        ("Sorry, user me may not run sudo on this.", False),
        ("sh: sudo: not found", False),
    ],
)
def test_sudo_is_advised_only_to_a_user_who_has_it(commands, message, has_sudo):
    create_command(commands, "dnf")
    create_command(commands, "sudo", f"echo '{message}' >&2; exit 1")
    assert ("sudo" in newer_python.suggest_installation()) == has_sudo


@pytest.mark.parametrize(("codename", "ending"), [("jammy", " python3.11-venv"), ("focal", "uv python install 3.12")])
def test_apt_is_asked_only_for_a_python_that_it_has(commands, tmp_path, codename, ending):
    create_command(commands, "apt-get")
    (tmp_path / "os-release").write_text(f"ID=ubuntu\nUBUNTU_CODENAME={codename}\n")
    assert newer_python.suggest_installation(str(tmp_path / "os-release")).endswith(ending)
