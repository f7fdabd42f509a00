"""``raftmon explain`` on folders of runs: what is printed, what results and report have of it."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest
from markupsafe import escape

from raftmon.driver.analysis.anomalies.explain import Explanation
from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.analysis.report.timeline import build_story
from raftmon.driver.analysis.results.summary import box
from raftmon.driver.cli import main
from raftmon.driver.cli.console import NeutralConsole
from raftmon.driver.cli.explain import _make_panel
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import RunFolder
from tests.driver.cli.test_output import EVIL
from tests.support.recordings import judge_anew

MS = 1_000_000


def folder_of(tmp_path, second_expected):
    """A run in which process 0 replaced 1 by 2 and process 1 replaced ``second_expected`` by 3."""
    folder = RunFolder.create(tmp_path, "run")
    rows = [
        (0, 1, "invoke", 0, "write", 1),
        (1, 2, "ok", 0, "write", 1),
        (2, 3, "invoke", 0, "cas", [1, 2]),
        (3, 4, "invoke", 1, "cas", [second_expected, 3]),
        (4, 5, "ok", 0, "cas", [1, 2]),
        (5, 6, "ok", 1, "cas", [second_expected, 3]),
    ]
    with folder.history.open("w") as out:
        for index, time_ms, kind, process, f, value in rows:
            event = {"index": index, "time_ns": time_ms * MS, "process": process, "type": kind, "f": f, "key": "k"}
            out.write(json.dumps({**event, "value": value, "node": f"n{process + 1}"}) + "\n")
    folder.save("config.json", {"config": {"workload": "register", "system": "memory"}})
    return folder


def test_an_anomaly_is_explained_and_is_exit_status_1(tmp_path, capsys):
    folder = folder_of(tmp_path, 1)
    assert main(["explain", str(folder.path), "--json"]) == 1
    (found,) = json.loads(capsys.readouterr().out)
    assert "several compare-and-sets of one value win: 2 operations replaced 1" in found["blame"]
    assert any("process 1 cas k" in line and "through n2" in line for line in found["clients"])
    assert found["wire"] == ["no Raft message was decoded"]
    assert main(["explain", str(folder.path)]) == 1
    assert "root cause: the server let several" in capsys.readouterr().out


def test_where_nothing_is_wrong_there_is_nothing_to_explain(tmp_path, capsys):
    assert main(["explain", str(folder_of(tmp_path, 2).path)]) == 0
    assert "nothing to explain" in capsys.readouterr().out


def test_an_attempt_at_a_scenario_is_told_with_its_issue(tmp_path, capsys):
    folder = RunFolder.create(tmp_path, "reproduce-x")  # without clients: its witness is the wire
    folder.save("config.json", {"config": {"workload": "register", "system": "x"}, "scenario": "x"})
    attempt = {"outcome": "shown", "title": "x loses votes", "sentence": "two leaders", "sources": ["https://x.org/1"]}
    folder.save("results.json", {"valid": "unknown", "scenario": attempt | {"forged": ["MsgVote from n1 to n2"]}})
    main(["explain", str(folder.path)])
    assert "two leaders\nforged: MsgVote from n1 to n2\n" in capsys.readouterr().out
    folder.save("results.json", {"valid": "unknown", "scenario": attempt})
    assert main(["explain", str(folder.path)]) == 1
    assert capsys.readouterr().out == "x loses votes\nshown: two leaders\nhttps://x.org/1\nsystem: x\n"
    report = render_report(Recording(folder))
    order = ["SHOWN</b>", ">x loses votes</p>", "<p>shown: two leaders</p><p>https://x.org/1</p>"]
    assert [report.index(words) for words in order] == sorted(report.index(words) for words in order)
    assert "UNKNOWN" not in report
    (folder.path / "events.jsonl").write_text(
        '{"time_ns": 9000000000, "event": "monitor-started", "queue": 1, "mode": "run", "pid": 2}\n'
        '{"time_ns": 9500000000, "event": "a"}\n'
    )
    assert build_story(Recording(folder))["end"] == 1.0  # seconds of the run, not of the machine
    folder.save("results.json", {"valid": "unknown", "scenario": {**attempt, "outcome": "not shown", "sentence": None}})
    assert main(["explain", str(folder.path)]) == 0


def test_a_folder_without_a_run_is_refused(tmp_path):
    assert main(["explain", str(tmp_path / "none"), "--store", str(tmp_path)]) == 64


@pytest.mark.parametrize("second_expected", [1, 2])
def test_results_summary_and_report_have_the_blame_where_there_is_one(tmp_path, second_expected):
    folder = folder_of(tmp_path, second_expected)
    results = judge_anew(folder, RunFacts(began_ns=MS, ended_ns=7 * MS))
    save_results(folder, results)
    assert [one.checker for one in results.explanations] == (["register"] if second_expected == 1 else [])
    page = render_report(Recording(folder))
    assert ("Causes of anomalies" in page) == (second_expected == 1)
    assert ("<figcaption>The operations of the anomaly" in page) == (second_expected == 1)
    assert all(page.count(escape(row.blame)) == 1 for row in results.explanations)
    assert box(results, "x", verbose=True)


def test_a_torn_or_odd_record_of_events_does_not_matter(tmp_path, capsys):
    folder = folder_of(tmp_path, 1)
    (folder.path / "events.jsonl").write_bytes(b'{"event": "node killed", "node": "n1", "time_ns": 3}\n[1]\n{"ev')
    (folder.path / "messages.sqlite").write_text(EVIL.encode("utf-8", "replace").decode())
    with pytest.warns(RuntimeWarning, match="left out line 2 of events.jsonl"):
        assert main(["explain", str(folder.path), "--json"]) == 1
    assert json.loads(capsys.readouterr().out)[0]["wire"] == ["no Raft message was decoded"]


def test_a_missing_capture_is_not_called_a_folder(tmp_path, capsys):
    assert main(["explain", "peers.pcap", "--store", str(tmp_path)]) == 64
    assert "there is no file or folder 'peers.pcap'" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    "source", ["'runs/my run/1' --findings", "'runs/my run/1/packets.pcapng'", "--store runs --findings"]
)
def test_an_advised_command_reads_the_recording_that_was_explained(source, tmp_path, monkeypatch, capsys):
    findings = Path(__file__).parents[1] / "analysis" / "health"
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(findings / "runs" / "pause-beside-rules.tar.xz", "runs/my run/1")
    Path("runs/my run/1/history.jsonl").touch()
    Path("runs/latest").symlink_to("my run/1")

    assert main(["explain", *shlex.split(source)]) == 0
    advised = re.findall(r"`raftmon ((?:messages|timeline)[^`]*)`", capsys.readouterr().out)
    assert advised
    for command in advised:
        assert main(shlex.split(command)) == 0
        assert re.search("MsgApp|paused", capsys.readouterr().out)


@pytest.mark.parametrize("width", [80, 160])
def test_a_panel_has_no_heading_without_evidence(width, capsys):
    explanation = Explanation("holders", "two holders", "no fencing", ("c1 acted",), (), (), finding="two holders")
    NeutralConsole(width=width).print(_make_panel(explanation, width))
    shown = capsys.readouterr().out
    assert "results of clients" in shown
    assert "nodes and disks" not in shown
