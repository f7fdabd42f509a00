"""The recording of ``make demo`` serves the commands that it suggests."""

import runpy
import shlex
from pathlib import Path

import pytest

from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording


def show_recording(monkeypatch):
    monkeypatch.setattr("sys.argv", ["recording"])
    with pytest.raises(SystemExit) as ended:
        runpy.run_path(str(Path(__file__).parents[2] / "examples/recording/__main__.py"), run_name="__main__")
    return ended.value.code


def test_the_recording_shows_an_election_and_its_suggestions_work(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert show_recording(monkeypatch) == 0
    shown = capsys.readouterr().out
    assert shown.startswith("This is a RECORDING")
    assert "MsgVoteResp" in shown

    *commands, (report,) = [shlex.split(line) for line in shown.splitlines() if line.startswith("    ")]
    for command, expected in zip(commands, ("killed n1", "verdict: valid", "=> drop"), strict=True):
        assert main(command[1:]) == 0
        assert expected in capsys.readouterr().out
    assert "<h1>etcd 3.5.30, 3 nodes, kill-leader</h1>" in Path(report).read_text()
    assert "This is a recording" in Path(report).read_text()
    assert "This is a recording" not in render_report(Recording.open(Path(report).parent))


def test_a_store_that_cannot_be_written_is_bad_input(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "store").touch()
    assert show_recording(monkeypatch) == 64
    assert "use a writable folder" in capsys.readouterr().err


def test_the_killed_leader_is_silent_and_its_successor_logs_the_election(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert show_recording(monkeypatch) == 0
    capsys.readouterr()
    assert main(["messages", "--where", "source = n1"]) == 0
    assert "ms later" not in capsys.readouterr().out
    assert main(["timeline", "--logs"]) == 0
    assert "became leader" in capsys.readouterr().out
