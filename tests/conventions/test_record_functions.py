"""``make types`` reports a function of ``dataclasses`` on a record of msgspec."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SOURCE = """\
import dataclasses

import msgspec


class Record(msgspec.Struct):
    size: int = 0


@dataclasses.dataclass
class Plain:
    size: int = 0


dataclasses.replace(Plain(), size=1)
msgspec.structs.replace(Record(), size=1)
dataclasses.replace(Record(), size=1)
dataclasses.asdict(Record())
dataclasses.fields(Record)
"""


@pytest.mark.slow
def test_only_the_calls_that_would_raise_are_reported(tmp_path):
    (tmp_path / "sample.py").write_text(SOURCE)
    command = [sys.executable, "-m", "mypy", "--config-file", ROOT / "setup.cfg", "sample.py"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout

    assert [line.split(":")[1] for line in output.splitlines() if "error:" in line] == ["17", "18", "19"], output
