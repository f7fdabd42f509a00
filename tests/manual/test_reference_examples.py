"""The examples of the Python reference run. ``tests/examples/test_types.py`` also checks their types."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.command_line import command_line
from tests.support.reference_examples import read_examples
from tests.tools.reference.outline import OUTLINES, list_sections


def write_examples(page: str, folder: Path, name: str, more: str = "") -> str:
    (folder / name).write_text(read_examples(page) + more)
    return str(folder / name)


def run(command: list[str], folder: Path) -> str:
    process = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stdout + process.stderr
    return process.stdout


def test_a_class_with_groups_of_members_has_an_example() -> None:
    sections = [section for _, section in list_sections() if len(section.groups) > 1]
    assert [section.name for section in sections if "example" not in section.text and "```" not in section.text] == []


@pytest.mark.parametrize("page", OUTLINES)
def test_the_examples_define_their_functions_and_classes(page: str) -> None:
    exec(compile(read_examples(page), page, "exec"), {"__name__": page})


@pytest.mark.servers
@pytest.mark.sandbox
def test_the_tests_pass(tmp_path: Path) -> None:
    file = write_examples(
        "python-testing.md", tmp_path, "test_pasted.py", "pytestmark = pytest.mark.cluster(attempts=3)"
    )
    tests = Path(file).read_text().count("\ndef test_")
    assert f"{tests} passed" in run([sys.executable, "-m", "pytest", file], tmp_path)


@pytest.mark.servers
@pytest.mark.sandbox
def test_the_fault_and_the_topology_act_on_a_cluster(tmp_path: Path) -> None:
    fault = write_examples("python-faults.md", tmp_path, "unplug.py")
    topology = write_examples("python-other.md", tmp_path, "far.py")
    options = ["--fault", f"{fault}@1s..2s", "--topology", topology, "--duration", 3, "--rate", 20]
    assert "unplugged n1" in run(command_line("run", *options), tmp_path)
