"""``raftmon --version`` says what is installed."""

from __future__ import annotations

import configparser
import importlib.metadata
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.driver.cli import main

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("word", ["--version", "-V", "version"])
def test_the_version_is_that_of_the_package(word: str, capsys: pytest.CaptureFixture[str]):
    assert main([word]) == 0
    assert capsys.readouterr().out == f"raftmon {importlib.metadata.version('raftmon')}\n"


def test_a_raftmon_that_was_not_installed_says_so(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    def missing(name: str) -> str:
        raise importlib.metadata.PackageNotFoundError(name)

    monkeypatch.setattr(importlib.metadata, "version", missing)
    assert main(["--version"]) == 0
    assert "not installed as a package" in capsys.readouterr().out


@pytest.mark.slow
def test_the_command_a_run_and_the_changelog_have_the_version_of_setup_cfg(tmp_path, capsys):
    """After a change of the version, ``make install`` renews the installed one. test_wheel.py checks the wheel."""
    source = configparser.ConfigParser()
    source.read(ROOT / "setup.cfg")
    version = source["metadata"]["version"]

    assert main(["--version"]) == 0
    assert capsys.readouterr().out == f"raftmon {version}\n"

    newest_release = re.search(r"^## (?!Unreleased)(\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert newest_release[1] == version

    run = ["run", "--system", "memory", "--duration", "1", "--rate", "50"]
    subprocess.run([sys.executable, "-m", "raftmon", *run], cwd=tmp_path, capture_output=True, check=True)
    assert json.loads((tmp_path / "store/latest/config.json").read_text())["raftmon_version"] == version
