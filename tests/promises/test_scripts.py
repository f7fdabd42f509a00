"""Shell scripts and programs beside a running command, written after released mains' pages, give what they gave.

What ``programs/COMMIT/NAME.sh`` printed then is in ``NAME.txt``. It runs in a copy of its folder.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.process import sandbox
from raftmon.setup.util.waiting import eventually
from tests.promises.kept import RELEASES, unpacked
from tests.support.command_line import command_line

OLDEST = Path(__file__).with_name("programs") / "786a936"
OLDER = OLDEST.with_name("1aaecc3")
needs_cluster = pytest.mark.skipif(sandbox.inside(), reason="makes a sandbox of its own")

# An interrupted run has 10 s for its verdict, and the slower a script is, the more that run has to decode.
_WITH_PRIORITY = ("sh", "-c", 'echo -5 2>/dev/null >/proc/self/autogroup; exec "$@"', "sh")


def _said(name: str, folder: Path, *words: str | Path) -> str:
    """What the script printed, in a copy of its folder."""
    shutil.copytree(OLDEST, folder / "work")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        [*_WITH_PRIORITY, "sh", f"{name}.sh", *map(str, words)],
        cwd=folder / "work",
        env={**os.environ, "PATH": path},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
        start_new_session=True,  # Linux shares the CPUs by session, and each node of the other tests has its own
    )
    assert done.stderr == ""
    return done.stdout


@pytest.mark.servers
@needs_cluster
@pytest.mark.parametrize("name", ["control", "compared", "sanity"])
def test_a_script_with_clusters(name: str, tmp_path: Path) -> None:
    assert _said(name, tmp_path) == (OLDEST / f"{name}.txt").read_text()


@pytest.mark.net
@pytest.mark.servers
def test_a_cluster_of_ones_own_on_loopback_is_watched(tmp_path: Path) -> None:
    etcd = resolve("etcd@3.4.23").path
    assert _said("loopback", tmp_path, etcd) == (OLDEST / "loopback.txt").read_text()


@pytest.mark.slow
def test_commands_on_a_recorded_run(tmp_path: Path) -> None:
    (run,) = (unpacked(RELEASES[0], tmp_path) / "etcd-kill").iterdir()
    assert _said("commands", tmp_path, run) == (OLDEST / "commands.txt").read_text()


@pytest.mark.slow
def test_the_pages_of_a_store_are_read(old_python: Callable[..., str], tmp_path: Path) -> None:
    store = unpacked(RELEASES[0], tmp_path)
    with (tmp_path / "said").open("wb") as output:
        server = subprocess.Popen(command_line("serve", "--store", store), stdout=output, stderr=output)
    try:
        address = eventually(lambda: re.search(r"http://\S+", (tmp_path / "said").read_text()), "the address")
        assert old_python(OLDER / "served.py", address[0]).splitlines() == ["200 True", "200", "without a token 403"]
    finally:
        server.terminate()
    assert server.wait(60) == 0


@pytest.mark.slow
@needs_cluster
def test_an_installed_package_brings_a_system_and_a_checker(old_python: Callable[..., str], tmp_path: Path) -> None:
    raftmon = Path(sys.executable).with_name("raftmon")
    package = {"path": OLDEST / "package"}
    run = ["run", "--system", "mysys", "--store", tmp_path, "--duration", "1", "--fault", "none"]
    assert "VALID" in old_python(raftmon, *run, **package)
    assert "operations counted" in old_python(raftmon, "check", "--store", tmp_path, "--checker", "mycheck", **package)
