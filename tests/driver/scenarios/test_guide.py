"""The scenario of docs/scenarios.md gives the result that the page states."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.command_line import command_line

PAGE = Path(__file__).parents[3] / "docs" / "scenarios.md"


@pytest.mark.servers
def test_the_example_finds_no_lost_write_in_etcd(tmp_path: Path) -> None:
    example = re.findall(r"^```python\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)[0]
    (tmp_path / "lost_write.py").write_text(example)

    command = command_line("reproduce", "./lost_write.py", "--repeat", 1, "--json")
    process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)

    attempts = json.loads(process.stdout)["affected"]
    assert (attempts["shown"], attempts["of"], attempts["could_not_be_set_up"]) == (0, 1, 0), process.stderr
