import os
import subprocess

import pytest

from raftmon.driver.run.applications.users import UnixUser, prepare_launcher
from raftmon.setup.process.user_launcher import swap_with_root


@pytest.mark.parametrize(
    ("parent", "new_id", "rows"),
    [
        ("0 1000 1\n", 7, ["7 0 1"]),
        ("0 0 100\n", 7, ["7 0 1", "0 7 1", "1 1 6", "8 8 92"]),
        ("0 0 100\n", 0, ["0 0 1", "1 1 99"]),
        ("0 1000 1\n1 100000 7\n", 7, ["7 0 1", "0 7 1", "1 1 6"]),
    ],
)
def test_only_root_and_the_user_change_their_ids(parent, new_id, rows):
    assert swap_with_root(parent, new_id).splitlines() == rows


@pytest.mark.sandbox
@pytest.mark.root
def test_under_sudo_the_program_reaches_the_callers_private_folder(tmp_path):
    home = tmp_path / "home"
    home.mkdir(mode=0o700)
    os.chown(home, 1234, 1234)
    command = [*prepare_launcher(UnixUser("db", 4321, 4321)), "sh", "-c", "touch home/file && id -u"]
    assert subprocess.check_output(command, cwd=tmp_path, text=True) == "4321\n"
