"""Ctrl-C and pipes around real commands, on a terminal as a user has it."""

import os
import shlex
import subprocess
import sys

import pytest

from raftmon.driver.storage.run_folder import find_run
from raftmon.testing import eventually
from tests.support.command_line import command_line
from tests.support.results import read_results
from tests.support.terminal import CTRL_C, Terminal

pytestmark = pytest.mark.slow
RUN = ("run", "--system", "memory", "--fault", "none", "--rate", "200")


def run_unread(*words, cwd):
    """Return the exit status of a command whose output is a pipe without a reader."""
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        return subprocess.run(command_line(*words), stdout=pipe, stderr=pipe, cwd=cwd, timeout=120).returncode


@pytest.mark.parametrize("pipe", ["", "| tee log", "2>&1 | tee log"])
def test_ctrl_c_shows_a_verdict_on_the_terminal(tmp_path, pipe):
    command = shlex.join(map(str, command_line(*RUN, "--duration", "1h")))
    script = f"trap : INT; {command} {pipe}; exit ${{PIPESTATUS[0]}}"
    with Terminal(["bash", "-c", script], cwd=tmp_path) as terminal:
        terminal.wait_for("answered")
        terminal.send(CTRL_C)
        assert terminal.wait() == 2
        assert terminal.is_restored

    assert "Ctrl-C again aborts it" in terminal.words
    assert "the run was interrupted" in terminal.words
    assert read_results(find_run(None, tmp_path / "store"))["checkers"]


def test_a_closed_pipe_changes_no_exit_status(tmp_path):
    assert run_unread(*RUN, "--duration", "1", cwd=tmp_path) == 0
    assert run_unread("runs", cwd=tmp_path) == run_unread("--help", cwd=tmp_path) == 0
    assert run_unread("run", "--nodes", "0", cwd=tmp_path) == 64

    (tmp_path / "stale.jsonl").write_text(
        '{"process": 0, "type": "invoke", "f": "read"}\n{"process": 0, "type": "ok", "f": "read", "value": 1}\n'
    )
    assert run_unread("check", "stale.jsonl", "--initial", "0", cwd=tmp_path) == 1


def test_a_reader_that_stops_reading_does_not_hold_up_the_run(tmp_path):
    reader, writer = os.pipe()
    command = command_line(*RUN, "--duration", "2")
    with subprocess.Popen(command, stdout=writer, cwd=tmp_path) as process, open(reader, "rb", buffering=0) as pipe:
        pipe.readline()
        with open(f"/proc/self/fd/{writer}", "wb", buffering=0) as own:  # the run's descriptor stays blocking
            os.set_blocking(own.fileno(), False)
            while own.write(b" "):
                pass
        os.close(writer)
        try:
            eventually(lambda: (tmp_path / "store/latest/results.json").exists(), "the verdict", timeout_s=120)
        finally:
            output = pipe.readall()

    assert process.returncode == 0
    assert b"VALID" in output


@pytest.mark.sandbox
def test_a_contract_that_a_closed_pipe_ends_is_neither_kept_nor_broken(tmp_path):
    assert run_unread("test", "adapter", "memory", cwd=tmp_path) == 141


@pytest.mark.sandbox
def test_ctrl_z_is_answered():
    program = "from raftmon.setup.process.sandbox import enter; enter(); print('inside'); input()"
    with Terminal([sys.executable, "-c", program]) as terminal:
        terminal.wait_for("inside")
        terminal.wait_for(lambda _: terminal.send("\x1a") or "Ctrl-Z does not stop a cluster" in terminal.words)
        terminal.send("\n")
        assert terminal.wait() == 0
