"""The contracts of setup.cfg see a circle, and an import that goes up, when one is planted in a copy of the package."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytest.importorskip("importlinter")

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def copy(tmp_path_factory):
    """The import package as plain folders, and the contracts."""
    folder = tmp_path_factory.mktemp("contracts")
    for room in ("driver", "adapters", "monitor", "setup"):
        shutil.copytree(ROOT / room, folder / "raftmon" / room, ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    for module in (ROOT / "raftmon").glob("*.py"):
        shutil.copy(module, folder / "raftmon")
    shutil.copy(ROOT / "setup.cfg", folder)
    return folder


def checked(copy: Path, *contracts: str) -> tuple[int, str]:
    """What these contracts say, all if none is named."""
    command = "from importlinter.cli import lint_imports_command; lint_imports_command()"
    options = ["--config", "setup.cfg", "--no-cache", "--no-logo", *(f"--contract={one}" for one in contracts)]
    environment = {**os.environ, "PYTHONPATH": str(copy), "COLUMNS": "200"}
    done = subprocess.run(
        [sys.executable, "-c", command, *options],
        cwd=copy,
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
    )
    return done.returncode, done.stdout + done.stderr


def planted(copy: Path, imports: dict[str, str], kind: str) -> str:
    """What contracts of a kind say while modules import what they must not: module -> imported, one per top folder."""
    files = {copy / f"{module.replace('.', '/')}.py": imported for module, imported in imports.items()}
    before = {file: file.read_text() for file in files}
    try:
        for file, imported in files.items():
            file.write_text(f"{before[file]}\nimport {imported}\n")
        status, text = checked(copy, *(f"{module.split('.')[1]}-{kind}" for module in imports))
    finally:
        for file, content in before.items():
            file.write_text(content)
    assert status != 0, text
    assert f"0 kept, {len(imports)} broken" in text
    return text


@pytest.mark.slow
def test_the_copy_keeps_every_contract(copy):
    status, text = checked(copy)
    assert status == 0, text
    assert ", 0 broken" in text


@pytest.mark.slow
def test_an_upward_import_breaks_the_layers(copy):
    upwards = {
        "raftmon.monitor.packets.view": "raftmon.monitor.rules.rule",
        "raftmon.driver.analysis.run_diff": "raftmon.driver.run.config",
    }
    text = planted(copy, upwards, "layers")
    assert all(f"{module} -> {imported}" in text for module, imported in upwards.items())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "contract"),
    [("driver/cli/messages.py", "driver-layers"), ("adapters/etcd/features/keyspace.py", "core")],
)
def test_the_core_may_import_no_tool(copy, module, contract):
    file = copy / "raftmon" / module
    before = file.read_text()
    file.write_text(f"{before}\nimport raftmon.driver.tools.trials.rows\n")
    try:
        status, text = checked(copy, contract)
    finally:
        file.write_text(before)
    assert status != 0
    assert "-> raftmon.driver.tools.trials.rows" in text


@pytest.mark.slow
@pytest.mark.parametrize(
    "circles",
    [
        {
            "raftmon.monitor.rules.rule": "raftmon.monitor.rules.language",
            "raftmon.driver.scenarios.scenario": "raftmon.driver.scenarios.loader",
        },
        {
            "raftmon.monitor.rules.language.cursor": "raftmon.monitor.rules.language.action_words",
            "raftmon.driver.quantities": "raftmon.driver.run.config",
        },
        {"raftmon.monitor.raft.message": "raftmon.monitor.raft.tracker"},
    ],
)
def test_a_circle_inside_a_folder_breaks_the_contract(copy, circles):
    planted(copy, circles, "circles")
