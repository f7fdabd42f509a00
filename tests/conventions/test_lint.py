"""``make lint`` checks all of the project's code, and none that a user saves in the checkout."""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
PROJECT_FILES = {
    f"{folder}/module.py" for folder in ("adapters", "driver", "examples", "monitor", "raftmon", "setup", "tests")
}
USERS_FILES = {"slow_link.py", "found-nats-1-api.py", "my-tests/test_failover.py"}


def test_the_rules_and_findings_of_a_user_are_not_linted(tmp_path):
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    for name in PROJECT_FILES | USERS_FILES:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()

    listed = subprocess.check_output([sys.executable, "-m", "ruff", "check", "--show-files"], cwd=tmp_path, text=True)
    assert {str(Path(line).relative_to(tmp_path)) for line in listed.splitlines()} == {*PROJECT_FILES, "pyproject.toml"}
