"""A run has one verdict: ``check``, ``explain``, ``runs``, ``serve`` and the report agree with ``raftmon run``."""

from __future__ import annotations

import json
import signal
import subprocess

import pytest

from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.setup.util.waiting import until
from tests.support.command_line import command_line, raftmon
from tests.support.open_ended_runs import run_operations
from tests.support.verdicts import VERDICT_BY_STATUS, ask_verdicts, assert_verdict_everywhere

IN_MEMORY = ("--system", "memory", "--rate", "60", "--seed", "3")
LYING = ("--lie", "stale-read,lost-write", "--system-option", "lie_probability=0.5")
RAISING_RULE = "def packet(view):\n    raise KeyError('no such field')\n"


@pytest.mark.sandbox
@pytest.mark.parametrize(("options", "verdict", "reason"), [((), "valid", None), (LYING, "invalid", "on key 'k")])
def test_a_finished_run(tmp_path, options, verdict, reason):
    done = run_operations(100, *IN_MEMORY, *options, cwd=tmp_path)
    assert VERDICT_BY_STATUS[done.returncode] == verdict
    assert f"─ {verdict.upper()} ─" in done.stdout
    assert_verdict_everywhere(tmp_path / "store" / "latest", verdict, *filter(None, [reason]))


@pytest.mark.sandbox
@pytest.mark.servers
def test_a_run_whose_rule_raised(tmp_path):
    rules = tmp_path / "mine.py"
    rules.write_text(RAISING_RULE)
    store = tmp_path / "store"
    done = raftmon("run", "--duration", "1", "--rate", "20", "--fault", "none", "--rules", rules, "--store", store)
    assert VERDICT_BY_STATUS[done.returncode] == "unknown"
    assert "─ UNKNOWN ─" in done.stdout
    assert_verdict_everywhere(store / "latest", "unknown", "no such field")


@pytest.mark.sandbox
def test_an_interrupted_run(tmp_path):
    history = tmp_path / "latest" / "history.jsonl"
    words = command_line("run", *IN_MEMORY, "--fault", "none", "--duration", "600", "--store", tmp_path)
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            assert until(lambda: history.exists() and b'"ok"' in history.read_bytes(), 120)
        finally:
            process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=120)
    assert VERDICT_BY_STATUS[process.returncode] == "unknown", output
    assert "the run was interrupted" in output
    assert_verdict_everywhere(tmp_path / "latest", "unknown", "the run was interrupted")


def make_failed_run(store):
    run = RunFolder.create(store, "failed")
    run.save(CONFIG, {"config": {"system": "etcd"}, "nodes": {}})
    run.save(RESULTS, {"valid": "unknown", "error": "n2 did not start"})
    return run.path


@pytest.mark.slow
def test_a_run_that_failed_before_its_clients_began(tmp_path):
    run = make_failed_run(tmp_path)
    assert_verdict_everywhere(run, "unknown", "the run failed: n2 did not start")
    assert json.loads(raftmon("check", run, "--json").stdout)["valid"] == "unknown"


@pytest.mark.slow
def test_a_disagreement_is_noticed(tmp_path):
    run = make_failed_run(tmp_path)
    (run / "report.html").write_text('<section class="verdict valid">')
    verdicts = {asked: answer.verdict for asked, answer in ask_verdicts(run).items()}
    assert [asked for asked, verdict in verdicts.items() if verdict != "unknown"] == ["serve's page", "report"]
