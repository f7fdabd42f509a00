"""``raftmon test`` forks the processes of a cluster, unless a user's code is loaded."""

import json
import subprocess
from pathlib import Path

import pytest

from raftmon.adapters.registry import loads_user_code
from raftmon.setup.process.python_child import module_command
from tests.support.machine import has_fuse

pytestmark = [pytest.mark.servers, pytest.mark.sandbox, pytest.mark.skipif(not has_fuse(), reason="needs FUSE")]

EXAMPLES = Path(__file__).parents[3] / "examples"
ALL_PROGRAMS = ["raftmon.monitor", "raftmon.monitor.recorder", *["raftmon.setup.disks"] * 3]
SCRIPT = """
import json, pathlib, psutil, pytest
PF_FORKNOEXEC = 0x40

@pytest.mark.cluster(disks=True, judge=False)
def test_list_forks(cluster):
    forks = []
    for child in psutil.Process().children(recursive=True):
        flags = pathlib.Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()[6]
        if int(flags) & PF_FORKNOEXEC:
            forks.append(child.cmdline()[3])
    pathlib.Path("forks.json").write_text(json.dumps(sorted(forks)))
"""


@pytest.mark.parametrize(
    ("options", "forks"),
    [
        ([], ALL_PROGRAMS),
        ([f"--raftmon-system={EXAMPLES}/my-raft/my-raft.toml"], ALL_PROGRAMS),
        (["--raftmon-rules=my_rules.py"], ["raftmon.monitor.recorder"]),
    ],
    ids=["built in", "described", "a user's rules"],
)
def test_which_processes_are_forked(tmp_path, options, forks):
    (tmp_path / "test_forks.py").write_text(SCRIPT)
    (tmp_path / "my_rules.py").write_text("def packet(view):\n    return None\n")
    command = module_command("raftmon.driver.testing.command.script_session", "1", "", "test_forks.py", *options)

    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads((tmp_path / "forks.json").read_text()) == forks


@pytest.mark.parametrize(("codec", "is_users"), [("hashicorp-raft", False), (EXAMPLES / "codecs/my_codec.py", True)])
def test_a_described_server_brings_code_only_with_its_own_codec(tmp_path, codec, is_users):
    file = tmp_path / "mine.toml"
    file.write_text(f'maelstrom = "true"\ncodec = "{codec}"\n')

    assert loads_user_code(str(file)) is is_users
