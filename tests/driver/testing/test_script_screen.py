"""What ``raftmon test`` shows on a terminal and writes to a pipe."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from xml.etree import ElementTree

import pytest

from raftmon.driver.storage.run_folder import list_runs
from raftmon.driver.testing.reporting.kept_runs import remove_replaceable
from raftmon.testing import eventually
from tests.support.command_line import command_line
from tests.support.terminal import CTRL_C, Terminal

SHOW_ROWS = """
import sys
from raftmon.driver.testing.outcomes import Ending
from raftmon.driver.testing.reporting.script_output import OutputLine, format_progress
from raftmon.driver.testing.command.script_screen import ScriptScreen

screen = ScriptScreen()
screen.show_progress(format_progress([Ending.OK, Ending.FAILED], 40, ["isolate leader"] * 12, 62))
text = "cut 3.4 s \\x1b]0;title\\a " + "word " * 40
screen.print_rows([OutputLine("  isolate leader   ", "failed", text, Ending.FAILED)])
screen.print_rows([OutputLine("  " + "long_" * 10 + "   ", "ok", "word " * 40, Ending.OK)])
sys.stdin.read()
screen.show_progress("")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("columns", "env", "has_colour", "has_progress"),
    [(80, {}, True, True), (120, {"NO_COLOR": "1"}, False, True), (80, {"TERM": "dumb"}, False, False)],
    ids=["80", "120 without colour", "dumb"],
)
def test_rows_fit_the_terminal_above_the_progress(columns, env, has_colour, has_progress):
    with Terminal([sys.executable, "-c", SHOW_ROWS], columns=columns, env=env) as terminal:
        terminal.wait_for(lambda shown: shown.words.count("word") == 80)
        if has_progress:
            terminal.wait_for(lambda shown: shown.screen[-1].endswith("..."))
            assert terminal.screen[-1].startswith("1:02  2 of 40 done, 1 failed, 12 running: isolate leader, ")
        terminal.send("\x04")
        assert terminal.wait() == 0

    first, second, *_ = terminal.lines
    assert first.startswith("  isolate leader   failed   cut 3.4 s")
    assert second.index("word") == first.index("cut")
    assert "done" not in terminal.text
    assert not terminal.title
    assert terminal.has_shown_colour == has_colour
    assert (b"\x1b" in terminal.received) == has_progress
    assert terminal.overflows == []


@pytest.mark.slow
def test_a_pipe_gets_whole_lines_and_no_progress():
    done = subprocess.run([sys.executable, "-c", SHOW_ROWS], input="\n", capture_output=True, text=True, check=True)
    assert [line.count("word") for line in done.stdout.splitlines()] == [40, 40]
    assert "\x1b" not in done.stdout


@pytest.mark.servers
@pytest.mark.extended
def test_ctrl_c_leaves_the_results_so_far_and_no_data(tmp_path):
    words = ("test", "all", "-k", "cas-of or node_is_restarted", "--jobs", "1", "--junit", "results.xml")
    with Terminal(command_line(*words), cwd=tmp_path) as terminal:
        terminal.wait_for("running 2 tests on etcd: sanity (1), restart (1)")
        terminal.wait_for("1 of 2 done, 1 running: rolling restart")
        terminal.wait_for(lambda _: list(tmp_path.glob("store/*/*/clients")))
        terminal.send(CTRL_C)
        assert terminal.wait() == 130
        assert terminal.is_restored

    assert "1 passed, 1 not run in" in terminal.text
    assert "of 2 done" not in terminal.text
    assert terminal.screen[-1] == "raftmon test: interrupted"
    assert terminal.overflows == []
    assert len(ElementTree.parse(tmp_path / "results.xml").findall(".//testcase")) == 1
    assert sum(run.size_bytes for run in list_runs(tmp_path / "store")) < 10e6


@pytest.mark.servers
@pytest.mark.extended
def test_the_time_limit_of_a_job_leaves_all_results_and_nothing_that_counts_as_changed(tmp_path):
    words = ("test", "all", "-k", "cas-of or node_is_restarted", "--jobs", "1", "--junit", "results.xml", "--json")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command_line(*words), cwd=tmp_path, text=True, start_new_session=True, **pipes) as process:
        eventually(lambda: list(tmp_path.glob("store/*/*/clients")), "the second test's clients", timeout_s=120)
        os.killpg(process.pid, signal.SIGTERM)
        output, rows = process.communicate(timeout=60)

    assert process.returncode == json.loads(output)["exit_status"] == 130
    assert "1 passed, 1 not run in" in rows
    assert len(ElementTree.parse(tmp_path / "results.xml").findall(".//testcase")) == 1
    assert remove_replaceable(tmp_path / "store").changed == []


@pytest.mark.servers
@pytest.mark.extended
def test_a_closed_pipe_ends_the_tests_quietly(tmp_path):
    command = command_line("test", "sanity", "--nodes", "1")
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout.readline().startswith(b"running ")
        process.stdout.close()
        assert process.stderr.read() == b""
    assert process.returncode == 141
