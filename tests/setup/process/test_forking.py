"""A forked program is like a program in a new interpreter, whatever its parent has set up."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import gc, json, logging, os, signal, sys, warnings
IMPORTER = os.getpid()

def main(arguments):
    logging.error("a log line")
    warnings.warn("a warning")
    handled = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGPIPE)
    print(json.dumps({
        "forked": IMPORTER != os.getpid(),
        "input": input(),
        "descriptors": sorted(map(int, os.listdir("/proc/self/fd"))),
        "handlers": [repr(signal.getsignal(number)) for number in handled],
        "command": open("/proc/self/cmdline").read().rstrip("\\0").split("\\0")[1:],
        "collects": gc.isenabled(),
        "leads session": os.getsid(0) == os.getpid(),
    }))
    return eval(arguments[0])

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
"""
PARENT = """
import atexit, io, json, logging, os, signal, sys, threading, warnings
from subprocess import PIPE
from raftmon.setup.process.forking import preload, start_program

def run():
    streams = {"stdin": PIPE, "stdout": PIPE, "stderr": PIPE}
    child = start_program("program", sys.argv[1:], pass_fds=[50], start_new_session=True, **streams)
    output, errors = child.communicate(b"hello")
    return json.loads(output or "{}") | {"errors": errors.decode(), "status": child.returncode}

os.dup2(2, 50), os.dup2(2, 51)
signal.signal(signal.SIGTERM, lambda *_: None)
signal.signal(signal.SIGHUP, signal.SIG_IGN)
atexit.register(os.write, 2, b"the parent's exit handler")
sys.stdin = sys.stdout = sys.stderr = io.StringIO()
logging.basicConfig()
with warnings.catch_warnings(record=True):
    results = [run()]
    preload("program")
    results.append(run())
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    results.append(run())
print(json.dumps(results), file=sys.__stdout__)
"""


def run_three_ways(folder: Path, ending: str) -> list[dict]:
    """Return what the program saw without preloading, with it, and with it beside a thread."""
    (folder / "program").mkdir()
    (folder / "program/__main__.py").write_text(PROGRAM)
    environment = {**os.environ, "PYTHONPATH": str(folder)}
    return json.loads(subprocess.check_output([sys.executable, "-c", PARENT, ending], env=environment))


def test_only_a_preloaded_program_of_a_single_thread_is_forked_and_it_sees_no_difference(tmp_path):
    executed, forked, beside_thread = run_three_ways(tmp_path, "64")

    assert not executed["forked"]
    assert beside_thread == executed
    assert forked == executed | {"forked": True}
    assert (forked["status"], forked["input"], forked["descriptors"]) == (64, "hello", [0, 1, 2, 3, 50])
    assert "a log line" in forked["errors"]
    assert "a warning" in forked["errors"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ending", "status", "last_words"),
    [("1 / 0", 1, "division by zero"), ("signal.raise_signal(signal.SIGTERM)", -signal.SIGTERM, '"a warning")')],
)
def test_a_failing_fork_ends_without_running_its_parents_code(tmp_path, ending, status, last_words):
    for result in run_three_ways(tmp_path, ending):
        assert result["status"] == status
        assert result["errors"].strip().endswith(last_words)
