"""One value of 10 MB takes some times its size to read: regular expressions kept 200 bytes a letter."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

READ = """
import re, sys
from pathlib import Path
from raftmon.driver.histories.readers.formats import read_history
operations = len(read_history(Path(sys.argv[1])))
# ru_maxrss would be the peak of the parent, if that is larger.
peak_kb = int(re.search("VmHWM:(.*)kB", Path("/proc/self/status").read_text())[1])
print(operations, peak_kb // 1024)
"""


@pytest.mark.slow
def test_its_memory_is_bounded(tmp_path: Path) -> None:
    value = "x" * 10_000_000
    rows = [{"process": 0, "f": f, "value": value, "start": at, "end": at + 1} for f, at in (("write", 1), ("read", 3))]
    path = tmp_path / "history"
    path.write_text("\n".join(map(json.dumps, rows)))
    done = subprocess.run([sys.executable, "-c", READ, str(path)], capture_output=True, text=True, check=True)
    operations, megabytes = map(int, done.stdout.split())
    assert operations == 2
    assert megabytes < 700
