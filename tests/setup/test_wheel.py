"""An installed wheel: built from an sdist, in a fresh venv outside any checkout, used in somebody's project folder.

The folder has files with the names of our rooms, and each raises on import: nothing of ours may be importable, or
shadowable, under another top-level name than ``raftmon``. The same is done as root and as an unprivileged user.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import zipfile
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
import yaml

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.process import sandbox
from raftmon.setup.version import read_version
from tests.support.manual_pages import list_broken_links

ROOT = Path(__file__).parents[2]
ROOMS = ("monitor", "adapters", "driver", "setup", "examples", "docs")
UNPRIVILEGED = 54321  # a user without an account, a home or a name
HOSTILE = ("setup.py", "monitor.py", "driver.py", "setup/__init__.py", "tests/__init__.py", "adapters/__init__.py")

RULES = """
from raftmon.rules import delay

def message(view):
    if view.kind == "MsgApp":
        return delay(1)
"""
TEST = """
from raftmon.testing import eventually

def test_a_write_is_read_elsewhere(cluster, monitor):
    cluster.client("n1").write("x", 1)
    eventually(lambda: cluster.client("n2").read("x") == 1, "the write on n2")
    assert monitor.stats()["packets"] > 0
"""
FAILING = """
def test_that_finds_an_anomaly(cluster):
    client = cluster.recorded("n1")
    client.write("x", 1)
    cluster.client("n1").write("x", 2)  # the history lacks this one
    assert client.read("x") == 1
"""


@pytest.fixture(scope="module")  # not session: a sandboxed test's child would tear it down as well
def built() -> Iterator[Path]:
    """A folder that every user can read, with ``source/``, ``raftmon-….tar.gz`` and the wheel made of it."""
    folder = Path(tempfile.mkdtemp(prefix="raftmon-wheel-test-"))
    try:
        folder.chmod(0o755)
        source = folder / "source"
        skipped = shutil.ignore_patterns(".*", "store", "build", "*.egg-info", "__pycache__", "*.so", "*.c")
        shutil.copytree(ROOT, source, symlinks=True, ignore=skipped)
        backend = "from setuptools import build_meta; build_meta.build_sdist('..')"
        run([sys.executable, "-c", backend], source)
        (archive,) = folder.glob("*.tar.gz")
        shutil.unpack_archive(archive, folder)
        unpacked = folder / archive.name.removesuffix(".tar.gz")
        command = [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", folder, "."]
        done = subprocess.run([*command, "-vv"], cwd=unpacked, capture_output=True, text=True, timeout=240, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        assert "would be ignored" not in done.stdout + done.stderr
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@dataclass(frozen=True)
class Installed:
    """A venv with the wheel; ``bin`` is its folder of commands."""

    bin: Path
    site: Path
    servers: Path


@pytest.fixture(scope="module")  # not session: a sandboxed test's child would tear it down as well
def installed(built: Path) -> Installed:
    """The wheel in a venv of its own; its dependencies are links to those that the tests run with."""
    venv = built / "venv"
    run([sys.executable, "-m", "venv", "--without-pip", venv], built)
    site = Path(sysconfig.get_path("purelib", vars={"base": str(venv), "platbase": str(venv)}))
    for entry in Path(sysconfig.get_path("purelib")).iterdir():
        if "raftmon" not in entry.name and entry.suffix != ".pth":
            if entry.is_dir():
                shutil.copytree(entry, site / entry.name, copy_function=_link)
            else:
                _link(entry, site / entry.name)
    (wheel,) = built.glob("*.whl")
    pip = [sys.executable, "-m", "pip", "--python", venv / "bin" / "python"]
    run([*pip, "install", "-q", "--no-deps", "--no-index", wheel], built)
    shutil.copy(Path(sys.executable).with_name("pytest"), venv / "bin" / "pytest")
    script = (venv / "bin" / "pytest").read_text().splitlines()
    (venv / "bin" / "pytest").write_text("\n".join([f"#!{venv}/bin/python", *script[1:]]))
    binary = resolve("etcd")
    servers = built / "servers"
    top = next(parent for parent in binary.path.parents if parent.name == binary.spec)
    shutil.copytree(top, servers / binary.spec, symlinks=True)
    return Installed(venv / "bin", site, servers)


def _link(source: str | Path, target: str | Path) -> str:
    try:
        os.link(source, target)
    except OSError:  # another filesystem
        shutil.copy2(source, target)
    return str(target)


def run(command: list[str | Path], folder: Path, **environment: str) -> str:
    done = subprocess.run(
        command, cwd=folder, env={**os.environ, **environment}, capture_output=True, text=True, timeout=240, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


class Project:
    """Somebody's project folder, and a user who works in it."""

    def __init__(self, installed: Installed, folder: Path, uid: int) -> None:
        self.installed, self.folder, self.uid = installed, folder, uid
        for name in HOSTILE:
            file = folder / name
            file.parent.mkdir(exist_ok=True)
            file.write_text(f"raise SystemError('{name} of the user was imported')\n")
        (folder / "my_rules.py").write_text(RULES)
        (folder / "test_mine.py").write_text(TEST)
        for name in ("my_system.py", "my_server.py"):
            shutil.copy(installed.site / "raftmon" / "examples" / "systems" / name, folder / name)
        cache = folder / "cache" / "raftmon"  # where an installed raftmon looks: $XDG_CACHE_HOME
        cache.mkdir(parents=True)
        shutil.copytree(installed.servers, cache / "servers", symlinks=True)
        for path in (folder, *folder.rglob("*")):
            os.chown(path, uid, uid, follow_symlinks=False)

    def call(self, *words: str, status: int = 0) -> str:
        """Run a command of the venv in the folder and return its output; it must end with ``status``."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTMON", "PYTHON", "VIRT"))}
        environment = {
            **kept,
            "HOME": str(self.folder),
            "XDG_CACHE_HOME": str(self.folder / "cache"),
            "PATH": f"{self.installed.bin}:/usr/sbin:/usr/bin:/sbin:/bin",
            "RAFTMON_INTERPRETED": "1",  # nothing shall be compiled behind these commands
        }
        command = [str(self.installed.bin / words[0]), *words[1:]]
        if self.uid != os.getuid():
            drop = ["setpriv", f"--reuid={self.uid}", f"--regid={self.uid}", "--clear-groups", "--bounding-set=-all"]
            command = [*drop, "--no-new-privs", *command]
        done = subprocess.run(
            command, cwd=self.folder, env=environment, capture_output=True, text=True, timeout=240, check=False
        )
        said = done.stdout + done.stderr
        assert done.returncode == status, f"{' '.join(words)} ended with {done.returncode}\n{said}"
        assert "was imported" not in said
        return said


@pytest.fixture(params=["caller", "unprivileged"])
def project(installed: Installed, request: pytest.FixtureRequest) -> Iterator[Project]:
    if request.param == "unprivileged" and (os.geteuid() != 0 or not shutil.which("setpriv")):
        pytest.skip("needs root and setpriv, to be another user")
    folder = Path(tempfile.mkdtemp(prefix="raftmon-project-test-"))
    try:
        yield Project(installed, folder, os.getuid() if request.param == "caller" else UNPRIVILEGED)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.slow
def test_the_wheel_holds_every_module_once_and_nothing_at_the_top_but_raftmon(built: Path):
    (wheel,) = built.glob("*.whl")
    assert wheel.name == f"raftmon-{read_version()}-py3-none-any.whl"
    names = Counter(name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name)
    assert {name.split("/")[0] for name in names} == {"raftmon"}
    assert max(names.values()) == 1
    assert not any(name.endswith((".so", ".c")) for name in names)
    here = {f"raftmon/{file.relative_to(ROOT)}" for room in ROOMS for file in (ROOT / room).rglob("*.py")}
    here |= {f"raftmon/{file.name}" for file in (ROOT / "raftmon").glob("*.py")}
    assert {name for name in names if name.endswith(".py")} == here
    made = {".py", ".c", ".so", ".pyc", ".sh"}  # setup/image.sh builds from a checkout
    files = (file for room in ROOMS for file in (ROOT / room).rglob("*") if file.is_file() and file.suffix not in made)
    data = {f"raftmon/{file.relative_to(ROOT)}" for file in files}
    assert {*data, "raftmon/py.typed"} <= set(names)


@pytest.mark.slow
def test_every_link_of_the_installed_manual_leads_into_the_wheel(built: Path, tmp_path: Path) -> None:
    (wheel,) = built.glob("*.whl")
    shutil.unpack_archive(wheel, tmp_path, "zip")
    pages = sorted((tmp_path / "raftmon").rglob("*.md"))
    assert len(pages) >= len([*(ROOT / "docs").rglob("*.md")])
    assert [(page.name, link) for page in pages for link in list_broken_links(page)] == []


@pytest.mark.slow
def test_an_editable_install_has_a_plain_path_to_raftmon_alone(built: Path, tmp_path: Path):
    """Type checkers follow no import hook."""
    backend = f"from raftmon.setup.build_backend import build_editable; build_editable({str(tmp_path)!r})"
    run([sys.executable, "-c", backend], built / "source")
    (wheel,) = tmp_path.glob("*.whl")
    folder = Path(zipfile.ZipFile(wheel).read("raftmon-checkout.pth").decode().strip())
    assert [entry.resolve() for entry in folder.iterdir()] == [(built / "source" / "raftmon").resolve()]


@pytest.mark.servers
@pytest.mark.skipif(sandbox.inside(), reason="makes sandboxes of its own")
def test_everything_works_from_a_wheel_in_a_folder_with_names_like_ours(project: Project):
    call = project.call
    thorough = project.uid != os.getuid() or os.getuid() != 0  # once is enough for what does not depend on the user
    ran = call("raftmon", "run", "--duration", "1", "--fault", "none", "--rules", "my_rules.py", "--store", "runs")
    assert "VALID" in ran
    assert "my_rules" in ran
    assert "MsgApp" in call("raftmon", "messages", "--store", "runs", "--stats")
    if project.uid == os.getuid():
        assert "1 passed" in call("python", "-m", "pytest", "-q", "test_mine.py")
    if not thorough:
        return
    check_shipped_files(project)
    assert "MsgVoteResp" in call("python", "-m", "raftmon.examples.recording")
    assert "VALID" in call("raftmon", "check", "--store", "runs").upper()
    assert "VALID" in call("raftmon", "run", "--system", "./my_system.py", "--duration", "1", "--fault", "none")
    call("raftmon", "test", "adapter", "./my_system.py")
    assert "1 passed" in call("raftmon", "test", "all", "-k", "changed_nothing")
    assert "1 passed" in call("pytest", "-q", "test_mine.py")


def check_shipped_files(project: Project) -> None:
    """The pages that help, an error and a verdict name exist, and the examples can be had."""
    call = project.call
    (project.folder / "no.rules").write_text("n1->n2 drop\n")
    idle_rule = ("--rule", "n1->n2 payload > 60000 drop")
    for said in (
        call("raftmon", "--help"),
        call("raftmon", "run", "--rules", "no.rules", status=64),
        call("raftmon", "run", "--duration", "1", "--fault", "none", *idle_rule, status=2),
    ):
        unbroken = re.sub(r"/[ │]*\n[ │]*", "/", said)  # the verdict's box breaks a long path after a slash
        pages = re.findall(r"[^\s(]+\.md\b", unbroken)
        assert pages, said
        assert all(Path(page).is_relative_to(project.installed.site) and Path(page).is_file() for page in pages), pages

    copy = re.search(r"`(cp -r .*)`", call("raftmon", "list", "examples"))[1]
    run(["sh", "-c", copy], project.folder)
    assert (project.folder / "examples" / "rules" / "drop_k1.py").is_file()


@pytest.mark.servers
@pytest.mark.skipif(sandbox.inside(), reason="makes sandboxes of its own")
@pytest.mark.skipif(os.geteuid() != 0, reason="installs Debian packages")
def test_the_workflow_for_ci_does_what_it_says(built: Path, installed: Installed, tmp_path: Path):
    """Its shell steps, one after another, but for what they do to the machine: that is only noted."""
    workflow = yaml.safe_load((ROOT / "examples" / "ci" / "github-actions.yml").read_text())
    commands = tmp_path / "commands"
    commands.mkdir()
    (commands / "sudo").write_text('#!/bin/sh\necho "$@" >> "$0.asked"\n')
    (commands / "python3").write_text(f'#!/bin/sh\nexec {os.path.realpath(sys.executable)} "$@"\n')  # as in its venv
    for command in commands.iterdir():
        command.chmod(0o755)
    (wheel,) = built.glob("*.whl")
    (tmp_path / "test_mine.py").write_text(f"import theirs\n{TEST}")
    (tmp_path / "my etcd.yaml").write_text("snapshot-count: 4321\n")
    (tmp_path / "requirements.txt").write_text("./theirs-1-py3-none-any.whl\n")
    with zipfile.ZipFile(tmp_path / "theirs-1-py3-none-any.whl", "w") as package:
        package.writestr("theirs.py", "")
        package.writestr("theirs-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: theirs\nVersion: 1\n")
        package.writestr("theirs-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        package.writestr("theirs-1.dist-info/RECORD", "")
    environment = {
        **{name: str(value) for name, value in workflow["env"].items()},
        "PATH": f"{commands}:{os.environ['PATH']}",
        "PIP_NO_DEPS": "1",
        "RAFTMON": str(wheel),
        "RAFTMON_CACHE": str(installed.servers.parent),
        "MINE": "test_mine.py",
        "CONFIG": "my etcd.yaml",
        "MAX_OUTAGE": "1m",
        "PACKAGES": "-r requirements.txt",
        "SERVER": str(resolve("etcd").path),
        "TESTS": "sanity restart -k write-and-read",
        "RAFTMON_INTERPRETED": "1",  # nothing shall be compiled behind it
        "VENV": str(installed.bin.parent),
    }
    steps = [step["run"] for step in workflow["jobs"]["cluster"]["steps"] if "run" in step]
    for step in steps:
        run(["bash", "-e", "-o", "pipefail", "-c", step], tmp_path, **environment)
    for file in ("results.xml", "results-mine.xml"):
        results = ElementTree.parse(tmp_path / file).find("testsuite").attrib
        assert int(results["tests"]) > 0
        assert (results["failures"], results["errors"]) == ("0", "0")
    assert "apt-get install" in (commands / "sudo.asked").read_text()
    stored = [path.read_text() for path in (tmp_path / ".raftmon" / "runs").glob("*/*/config.json")]
    assert any("4321" in text and json.loads(text)["config"]["max_outage_s"] == 60 for text in stored)

    (tmp_path / "test_mine.py").write_text(FAILING)
    command = ["bash", "-e", "-c", steps[-2]]
    assert subprocess.run(command, cwd=tmp_path, env={**os.environ, **environment}, check=False).returncode == 1
    run(["bash", "-e", "-c", steps[-1]], tmp_path, **environment)
    artifact = tmp_path / "artifact"
    for file in uploaded(workflow, tmp_path):
        (artifact / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(tmp_path / file, artifact / file)
    assert not [*artifact.rglob("nodes")]
    assert [file.name for file in artifact.glob("*.xml")] == ["results.xml"]  # the other quotes the user's programs
    for command, status in (("explain", 1), ("check", 1), ("timeline", 0)):
        words = [installed.bin / "raftmon", command, "--store", ".raftmon/shared"]
        done = subprocess.run(words, cwd=artifact, capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr


def uploaded(workflow: dict[str, Any], folder: Path) -> list[Path]:
    """Return the files that the workflow's last step uploads. It takes folders, and "!" excludes."""
    patterns = workflow["jobs"]["cluster"]["steps"][-1]["with"]["path"].replace("${{ env.SHARED }}", ".raftmon/shared")
    found: set[Path] = set()
    for pattern in patterns.split():
        chosen = {*folder.glob(pattern.removeprefix("!"))}
        files = {file for one in chosen for file in (one, *one.rglob("*")) if file.is_file()}
        found = found - files if pattern.startswith("!") else found | files
    return [file.relative_to(folder) for file in found]
