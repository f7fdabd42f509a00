"""A terminal's Ctrl-C ends a command with all processes of its trials, and ``--resume`` makes only the missing ones."""

import contextlib
import json
import os
import signal
import subprocess

import psutil
import pytest

from raftmon.setup.util.waiting import until
from tests.support.command_line import command_line

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
SCENARIO = """
import pathlib, time
from raftmon.scenario import Scenario

SCENARIO = Scenario("waits", "etcd", "a title", nodes=1)
HERE = pathlib.Path(__file__).parent

def play(stage):
    with open(HERE / "played", "a") as file:
        file.write("x")
    if (HERE / "played").read_text() == "xx":
        (HERE / "waits").touch()
        time.sleep(900)
    return "it was seen"
"""


def interrupt(words, folder, is_time):
    """Run a command until ``is_time``, press Ctrl-C, and return its exit status and its messages."""
    with open(folder / "messages", "w") as messages:
        command = subprocess.Popen(command_line(*words), cwd=folder, stderr=messages, start_new_session=True)
    try:
        assert until(lambda: is_time() or command.poll() is not None, 600)
        descendants = psutil.Process(command.pid).children(recursive=True)
        os.killpg(command.pid, signal.SIGINT)
        status = command.wait(60)
    finally:
        command.kill()

    assert descendants
    assert until(lambda: not any(map(is_alive, descendants)), 30), list(filter(is_alive, descendants))
    return status, (folder / "messages").read_text()


def is_alive(process):
    with contextlib.suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


def resume(words, folder):
    done = subprocess.run(command_line(*words), cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.parametrize("where", ["--jobs=1", "--dask=local:1"])
def test_an_attempt_ends_with_its_cluster(tmp_path, where):
    (tmp_path / "waits.py").write_text(SCENARIO)
    words = ["reproduce", "./waits.py", "--repeat=2", "--json", where]

    status, messages = interrupt(words, tmp_path, (tmp_path / "waits").exists)

    assert status == 130
    assert "Traceback" not in messages
    affected = resume([*words, "--resume"], tmp_path)["affected"]
    assert (affected["shown"], (tmp_path / "played").read_text()) == (2, "xxx")
    assert all((tmp_path / run / "results.json").exists() for run in affected["runs"])


def test_a_run_of_a_sweep_is_ended_and_is_not_counted(tmp_path):
    words = ["sweep", "--systems=memory", "--repeat=2", "--jobs=2", "--", "--duration=10m", "--rate=1"]

    def do_both_run():
        return len(list(tmp_path.glob("store/memory-*/2*/config.json"))) == 2

    _, messages = interrupt(words, tmp_path, do_both_run)

    assert "interrupted: --resume continues it" in messages
    (table,) = tmp_path.glob("store/sweep-*/runs.csv")
    assert len(table.read_text().splitlines()) == 1
