"""Every kind of file that users save is read as UTF-8, in any locale."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.tools.compare.tables import BEGIN, END

pytestmark = pytest.mark.servers  # some commands look for etcd first

_COMPARE = "compare --scenarios all --systems etcd --repeat 0"
READERS = [
    ("mine.csv", "check mine.csv"),
    ("history.csv.read", "check history.csv"),
    ("mine.toml", "run --system mine.toml"),
    ("mine.py", "run --system mine.py"),
    ("mine.toml", "run --system memory --fault mine.toml"),
    ("mine.toml", "run --system memory --topology mine.toml"),
    ("mine.py", "run --rules mine.py"),
    ("mine.env", "run --system-option config=mine.env"),
    ("mine.toml", "sweep --matrix mine.toml"),
    ("mine.py", "reproduce mine.py"),
    ("keys.log", "monitor --client-ports 2379 --interface lo --tls-keys keys.log"),
    ("mine.json", "atlas --join mine.json"),
    ("mine.csv", f"{_COMPARE} --csv mine.csv"),
    ("mine.md", f"{_COMPARE} --markdown mine.md"),
]


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16", "utf-16-le"])
@pytest.mark.parametrize(("name", "line"), READERS)
def test_another_encoding_is_refused(name, line, encoding, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("history.csv").write_text("client,op,value,start,end\na,write,1,1,2\n")
    Path(name).write_text("# café\n" if encoding == "cp1252" else "# tea\n", encoding)
    assert main(shlex.split(line)) == 64
    assert f"{name} is not UTF-8 text (line 1): save it as UTF-8" in capsys.readouterr().err


def test_a_page_keeps_its_accents_in_an_ascii_locale(tmp_path):
    page = tmp_path / "mine.md"
    page.write_text(f"# Café\n{BEGIN}\n{END}\n", "utf-8")
    ascii_locale = {**os.environ, "LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0"}
    command = [sys.executable, "-m", "raftmon.driver.cli", *_COMPARE.split(), "--markdown", page.name]
    done = subprocess.run(command, cwd=tmp_path, env=ascii_locale, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr
    assert page.read_text("utf-8").startswith(f"# Café\n{BEGIN}\nMeasured on")
