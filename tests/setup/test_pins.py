"""Every way to install raftmon uses the versions of setup/constraints.txt."""

import re
from pathlib import Path

import pytest

from raftmon.setup.python_packages import LOCK_FILE, Installer

ROOT = Path(__file__).parents[2]
PINS = (ROOT / LOCK_FILE).read_text().split()


@pytest.mark.parametrize("name", ["Dockerfile", "examples/ci/github-actions.yml"])
def test_the_dependencies_are_installed_with_the_pins(name):
    text = (ROOT / name).read_text()
    installations = re.findall(r"(?:bin/pip|-m pip) install (.*)", text)
    ours = [line for line in installations if "--no-deps" not in line and not line.startswith("-q $PACKAGES")]
    assert [" -c " in line for line in ours] == [True]
    assert LOCK_FILE in text


def test_uv_is_fetched_in_its_pinned_version(tmp_path):
    commands = []

    def run(command, **_options):
        commands.append(" ".join(command))
        return (127 if "--version" in command else 0), ""

    Installer(run, "python3", str(tmp_path / "bin/python"), print)
    assert commands[-1].endswith(f" -c {LOCK_FILE} uv")
    assert any(pin.startswith("uv==") for pin in PINS)
